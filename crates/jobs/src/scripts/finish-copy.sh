# Copies what has changed, now that the application has stopped. Only a whole copy gets the role's name.
enter_disk
data finish-copy-in
# An undo tells by these two files what the role has changed, and what the application has.
mark() {
    sleep .02
    cat /proc/sys/kernel/random/boot_id > ".passes/$1-$WOLFPACK_BEGAN"
    sleep .02
}
mark copied
(cd .moving-in && hook "$WOLFPACK_CONFIGURE")
mark configured
sync -f .
if [ ! -e "./$WOLFPACK_ROLE" ]; then
    mv -T .moving-in "./$WOLFPACK_ROLE"
else
    replaced=./$WOLFPACK_ROLE.replaced-$(date -u +%Y%m%dT%H%M%SZ)
    for path in $WOLFPACK_DATA; do
        if [ -e "./$WOLFPACK_ROLE$path" ]; then
            (umask 077; mkdir -p "$replaced${path%/*}")
            mv -T "./$WOLFPACK_ROLE$path" "$replaced$path"
        fi
        mkdir -p "./$WOLFPACK_ROLE${path%/*}"
        mv -T ".moving-in$path" "./$WOLFPACK_ROLE$path"
    done
    rm -r .moving-in
fi
sync -f .
