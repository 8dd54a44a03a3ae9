#!/bin/bash
# lab/vm/system.sh CACHE: unpacks QEMU and the guest's programs into CACHE/system. `cargo xtask
# vm` calls this once.
# Exit codes: 0 built, 3 the packages cannot be had here (the last line says why), others: it
# failed.
cache=$(realpath "$1")
source "$(dirname "$0")/packages.sh"

# Debian 13: programs built on older systems run there, and it knows RDMA FLUSH.
suite=trixie
packages="qemu-system-x86 bash busybox-static e2fsprogs ibverbs-providers ibverbs-utils iproute2 kmod ndctl perftest
    rdmacm-utils strace util-linux"

rm -rf "$system"
mkdir "$system"
download $suite $packages
# It has the links between /bin and /usr/bin, through which the others are unpacked.
dpkg-deb --extract "$archives"/base-files_*.deb "$system"
for archive in "$archives"/*.deb; do dpkg-deb --extract "$archive" "$system"; done
rm -r "$cache/apt-$suite"
cd "$system"
sha256sum usr/bin/qemu-system-x86_64 $(needed_by usr/bin/qemu-system-x86_64) > sums
