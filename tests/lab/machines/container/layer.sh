#!/bin/sh -e
# Installs packages into a layer above a base image, and starts none of their servers. This runs in
# mount and PID namespaces of its own.
base=$1 layer=$2 customize=$3
shift 3
cd "$layer"
mkdir files work root
mount -t overlay -o "lowerdir=$base,upperdir=files,workdir=work" overlay root
mount -t proc proc root/proc
for file in /etc/hosts /etc/resolv.conf; do
    touch "root$file"
    mount --bind -o ro "$file" "root$file"
done
printf '#!/bin/sh\nexit 101\n' > root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 PATH=/usr/sbin:/usr/bin
# NAME/RELEASE is a package that an upgrade of Debian has left behind.
printf '%s\n' "$@" | sed -n 's|.*/||p' | while read -r release; do
    awk -v release="$release" '{ $3 = release; print; exit }' root/etc/apt/sources.list > "root/etc/apt/sources.list.d/$release.list"
done
chroot root apt-get -q update --error-on=any
chroot root apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install "$@"
# With Debian's lists, each call of apt in a scenario would take seconds.
chroot root sh -ec 'apt-get clean; rm -r /usr/sbin/policy-rc.d /var/lib/apt/lists/*'
chroot root sh -ec "$customize"
