#!/bin/bash
# lab/vm/linux.sh CACHE NAME SUITE: unpacks the kernel of a suite of Debian into
# CACHE/linux-NAME, with an initramfs of what CACHE/system holds. `cargo xtask vm` calls this once
# for each kernel.
# Exit codes: 0 built, 3 the packages cannot be had here (the last line says why), others: it
# failed.
here=$(dirname "$(realpath "$0")")
cache=$(realpath "$1")
source "$here/packages.sh"

# What the guest gets of the system, along with the libraries that these need.
programs="usr/bin/bash usr/bin/busybox usr/bin/ib* usr/bin/ip usr/bin/ndctl usr/bin/rdma* usr/bin/rping usr/bin/ss
    usr/bin/strace usr/sbin/mke2fs usr/sbin/tc $libraries/libgcc_s.so.1 $libraries/libpthread.so.0 $libraries/librt.so.1
    usr/bin/fallocate $libraries/libibverbs/librxe* $libraries/libibverbs/libsiw*"
files="etc/libibverbs.d/rxe.driver etc/libibverbs.d/siw.driver"
modules="9p 9pnet_virtio crc32_generic crc32c_generic crc32c_intel dax_pmem device_dax dummy ext4 ib_uverbs
    libcrc32c nd_pmem nfit rdma_rxe rdma_ucm sch_netem tcp_diag veth virtio_blk virtio_console virtio_net virtio_pci"

# copy_modules KERNEL GUEST: the modules that the guest loads, and those that they need, unpacked.
copy_modules() {
    local version path
    version=$(ls "$1/lib/modules")
    loader --argv0 depmod "$system/usr/bin/kmod" --basedir "$1" "$version"
    loader --argv0 modprobe "$system/usr/bin/kmod" --dirname "$1" --set-version "$version" --show-depends --all $modules |
        sed -n 's/^insmod \([^ ]*\).*/\1/p' | sort -u | while read -r path; do
        mkdir -p "$2/$(dirname "${path#"$1/"}")"
        case $path in
            *.xz) xz --decompress --stdout "$path" > "$2/$(dirname "${path#"$1/"}")/$(basename "$path" .xz)" ;;
            *) cp "$path" "$2/${path#"$1/"}" ;;
        esac
    done
    cp "$1/lib/modules/$version"/modules.{builtin,builtin.modinfo,order} "$2/lib/modules/$version/"
    loader --argv0 depmod "$system/usr/bin/kmod" --basedir "$2" "$version"
}

folder=$cache/linux-$2
kernel=$folder/kernel
guest=$folder/guest
rm -rf "$folder"
mkdir -p "$kernel" "$guest"/{dev,etc/libibverbs.d,proc,root,run,sys,tmp,usr/{bin,sbin,lib/x86_64-linux-gnu,lib64}}
# Kept, so that the rest can be built again without a network.
archive=$cache/linux-$2.deb
if [ ! -e "$archive" ]; then
    download "$3" linux-image-amd64
    # The package without a version only points to the kernel's own.
    mv "$archives"/linux-image-[0-9]*.deb "$archive"
    rm -r "$cache/apt-$3"
fi
dpkg-deb --extract "$archive" "$kernel"
[ -d "$kernel/usr/lib" ] && ln -s usr/lib "$kernel/lib"
mv "$kernel"/boot/vmlinuz-* "$folder/vmlinuz"

for name in bin sbin lib lib64; do ln -s usr/$name "$guest/$name"; done
cd "$system"
cp --parents --dereference $programs $files $(needed_by $programs) "$guest"
copy_modules "$kernel" "$guest"
cd "$guest"
for applet in $(usr/bin/busybox --list); do [ -e "usr/bin/$applet" ] || ln -s busybox "usr/bin/$applet"; done
ln -sf ../bin/busybox usr/sbin/modprobe
install -m 755 "$here/init" init
# Not compressed: the guest would take longer to unpack it than to read it.
usr/bin/busybox find . | usr/bin/busybox cpio -o -H newc > "$folder/initramfs"
rm -r "$kernel" "$guest"
cd "$folder"
sha256sum vmlinuz initramfs > sums
