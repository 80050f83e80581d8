# Fetches the updates before the node is drained. After a new major version of the system or of a
# role's package, the other nodes might no longer read the data.
if uses_dnf; then
    dnf -y --refresh --setopt='*.skip_if_unavailable=false' upgrade --downloadonly
    for package in $WOLFPACK_PACKAGES; do
        new=$(dnf -q repoquery --upgrades --latest-limit 1 --qf '%{version}\n' "$package")
        [ -z "$new" ] || [ "${new%%.*}" = "$(rpm -q --qf '%{VERSION}' -- "$package" | cut -d . -f 1)" ] ||
            fail "$package would get a new major version, which cannot be taken back"
    done
    exit 0
fi
apt_get update --error-on=any
plan=$(apt_get --simulate --with-new-pkgs upgrade)
for package in base-files $WOLFPACK_PACKAGES; do
    printf '%s\n' "$plan" | awk -v package="$package" '
        function major(version) { sub(/^.([0-9]+:)?/, "", version); sub(/[^0-9].*/, "", version); return version }
        $1 == "Inst" && $2 == package && $3 ~ /^\[/ && major($3) != major($4) { exit 1 }' ||
        fail "$package would get a new major version, which cannot be taken back: see 'A new release of Debian' in the manual"
done
for package in $(apt-mark showhold); do
    ! printf %s "$WOLFPACK_PACKAGES" | grep -qxF -- "$package" || remark "warning: package $package is on hold on node $WOLFPACK_NODE"
done
apt_get --download-only --with-new-pkgs upgrade
