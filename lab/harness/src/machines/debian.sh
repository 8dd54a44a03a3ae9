#!/bin/bash
# debian.sh FOLDER: makes the Debian 13 that `Machines` boots, unless it has all packages already.
# DEBIAN_MIRROR may name a mirror. Exits with 3 if this machine cannot run the hosts.
set -eu
debian=$1
packages=(postgresql redis-server docker.io docker-cli docker-compose podman crun catatonit iptables busybox-static
    nats-server gunicorn python3-plyvel nftables ufw firewalld)

lacks() { echo "the hosts need $1" >&2; exit 3; }
[ "$(id -u)" = 0 ] || lacks root
[ -e /dev/loop-control ] && [ -e /dev/fuse ] || lacks "loop devices and /dev/fuse"
grep -qw cgroup2 /proc/mounts || lacks "cgroup v2"
for program in ip mkfs.ext4 dpkg-deb nsenter setpriv strip; do
    command -v $program > /dev/null || lacks $program
done

# A test that needs the newest Compose is skipped without it.
add_newest_compose() {
    local newest=$debian/usr/local/share/newest/docker-compose folder
    [ ! -e "$newest" ] && command -v micromamba > /dev/null || return 0
    folder=$(mktemp -d)
    ! micromamba create --yes --quiet --prefix "$folder/env" --channel conda-forge docker-compose ||
        install -D "$folder/env/bin/docker-compose" "$newest"
    rm -rf "$folder"
}
if grep -qsxF "${packages[*]}" "$debian/.complete"; then
    add_newest_compose
    exit 0
fi

command -v debootstrap > /dev/null || apt-get install --yes debootstrap || lacks debootstrap
rm -rf --one-file-system "$debian"
debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libpam-systemd,iproute2,procps,python3 \
    trixie "$debian" ${DEBIAN_MIRROR:+"$DEBIAN_MIRROR"}
printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin "$debian/usr/sbin/policy-rc.d"
apt=(env DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io)
chroot "$debian" "${apt[@]}" update
chroot "$debian" "${apt[@]}" --download-only install "${packages[@]}"
# PostgreSQL takes the first free port, so it must not see the machine's.
# shellcheck disable=SC2016
unshare --net --mount --uts --ipc --pid --fork sh -c 'ip link set lo up && mount -t proc proc "$0/proc" && chroot "$0" "$@"' \
    "$debian" "${apt[@]}" install "${packages[@]}"
chroot "$debian" apt-get clean
rm "$debian/usr/sbin/policy-rc.d"
# A test enables the services that it wants.
rm -f "$debian"/etc/systemd/system/{multi-user,sockets,timers}.target.wants/*
# Docker would start firewalld by asking for it.
rm -f "$debian"/etc/systemd/system/dbus-org.fedoraproject.FirewallD1.service
add_newest_compose
echo "${packages[*]}" > "$debian/.complete"
