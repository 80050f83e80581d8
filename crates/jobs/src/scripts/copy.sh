# Copies the data while the application runs.
enter_disk
for path in $WOLFPACK_DATA; do
    case $WOLFPACK_EXISTING in
        keep) [ -d "./$WOLFPACK_ROLE$path" ] || fail "the disk has no $WOLFPACK_ROLE$path to keep" ;;
        '') [ ! -e "./$WOLFPACK_ROLE$path" ] ||
            fail "the disk has data of this role already: choose with --existing-data keep or replace" ;;
    esac
done
[ "$WOLFPACK_EXISTING" != keep ] || exit 0
rm -rf .moving-in .passes
# A full disk would stop the applications that are in the group already.
[ "$(df -B1 --output=avail . | tail -n 1)" -gt "$WOLFPACK_BYTES" ] || [ ! -e "./$WOLFPACK_ROLE" ] ||
    fail "the group's disk has too little room"
# The directories above the originals may have kept other users out.
mkdir -m 700 .moving-in .passes
data copy-in
