#!/bin/bash
# lab/vm/siw.sh CACHE NAME SUITE: compiles the kernel's software iWARP adapter, which Debian
# leaves out, as CACHE/siw-NAME/siw.ko.
# `cargo xtask vm` calls this once, when a test wants it. The compiler is the kernel's own, in a
# folder that it takes for the root:
# that needs root, or user namespaces.
# Exit codes: 0 built, 3 it cannot be had here (the last line says why), others: it failed.
cache=$(realpath "$1")
source "$(dirname "$0")/packages.sh"

folder=$cache/siw-$2
tools=$folder/tools
rm -rf "$folder"
mkdir -p "$tools"/{dev,siw,tmp,usr/{bin,sbin,lib,lib64}}
for name in bin sbin lib lib64; do ln -s usr/$name "$tools/$name"; done

# The headers of just the kernel that the guest runs.
kernel=$(dpkg-deb --field "$cache/linux-$2.deb" Package)
headers=linux-headers-${kernel#linux-image-}
download "$3" "$headers" linux-source make gcc
for archive in "$archives"/*.deb; do
    case $archive in
        */linux-source-[0-9]*)
            # The archive in the package holds all of Linux.
            dpkg-deb --fsys-tarfile "$archive" | tar --extract --to-stdout --wildcards '*.tar.xz' | xz --decompress |
                tar --extract --directory "$tools/siw" --strip-components=5 --wildcards '*/drivers/infiniband/sw/siw'
            ;;
        */base-files_*) ;;
        *) dpkg-deb --extract "$archive" "$tools" ;;
    esac
done
rm -r "$cache/apt-$3"

# What scripts call besides a compiler.
cp "$system"/usr/bin/{bash,busybox} "$tools/usr/bin"
cp --dereference "$system/$libraries/libtinfo.so.6" "$tools/$libraries"
ln -sf bash "$tools/usr/bin/sh"
for applet in $("$system/usr/bin/busybox" --list); do
    [ -e "$tools/usr/bin/$applet" ] || ln -s busybox "$tools/usr/bin/$applet"
done

inside() {
    if [ "$(id -u)" = 0 ]; then chroot "$tools" "$@"; else unshare --map-root-user --root "$tools" "$@"; fi
}
inside /usr/bin/true 2> /dev/null || impossible "software iWARP is compiled in a folder of its own, which takes root or user namespaces"
# Compilers throw output away.
: > "$tools/dev/null"
inside /usr/bin/make --directory "/usr/src/$headers" M=/siw CONFIG_RDMA_SIW=m modules
inside /usr/bin/strip --strip-debug /siw/siw.ko
mv "$tools/siw/siw.ko" "$folder"
rm -r "$tools"
cd "$folder"
sha256sum siw.ko > sums
