# Copies what has changed, now that the application has stopped. Only a whole copy gets the role's name.
enter_disk
copy_pass
(cd .moving-in && hook "$WOLFPACK_CONFIGURE")
sync -f .
[ ! -e "./$WOLFPACK_ROLE" ] || mv -T "./$WOLFPACK_ROLE" "./$WOLFPACK_ROLE.replaced-$(date -u +%Y%m%dT%H%M%SZ)"
mv -T .moving-in "./$WOLFPACK_ROLE"
rm -f .last-pass .changed
sync -f .
