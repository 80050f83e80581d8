# Copies the data while the application runs.
enter_disk
if [ "$WOLFPACK_EXISTING" = keep ]; then
    for path in $WOLFPACK_DATA; do
        [ -d "./$WOLFPACK_ROLE$path" ] || fail "the disk has no $WOLFPACK_ROLE$path to keep"
    done
    exit 0
fi
[ ! -e "./$WOLFPACK_ROLE" ] || [ "$WOLFPACK_EXISTING" = replace ] ||
    fail "the disk has data of this role already: choose with --existing-data keep or replace"
rm -rf .moving-in .last-pass
# The directories above the originals may have kept other users out.
mkdir -m 700 .moving-in
began=$(date +%s)
copy_pass
# After a long pass much has changed, which should not prolong the stop.
[ $(($(date +%s) - began)) -lt 30 ] || copy_pass
sync -f .
