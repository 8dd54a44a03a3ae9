# Runs in the guest, after lines that the host writes before it: the functions `share` (mounts the
# host's folders) and `program` (what is to be run), and the variables `net`, `interface`,
# `addresses` and `dax`. Whatever fails here ends the machine without a status.
set -e

# Ends the machine immediately; powering off would take a second more.
finish() {
    sync
    printf '\0' | dd of=/dev/port bs=1 seek=$((0x501)) conv=notrunc 2> /dev/null
}

# The interface for RDMA: the cable to another machine, or one of its own with two addresses, so
# that both ends of a connection may be here.
bring_up_network() {
    ip link set lo up
    [ "$net" = none ] && return
    modprobe -a dummy virtio_net rdma_ucm ib_uverbs
    [ "$interface" = rdma0 ] && ip link add rdma0 type dummy
    ip link set "$interface" mtu 4200 up
    for address in $addresses; do ip address add "$address/24" dev "$interface"; done
    case $net in
        rxe) modprobe rdma_rxe ;;
        siw)
            modprobe libcrc32c
            insmod /run/machine/siw.ko
            ;;
    esac
    rdma link add "${net}0" type "$net" netdev "$interface"
}

# The NVDIMM as /dev/dax0.0, or as an ext4 file system whose files are mapped without a page cache.
# What an earlier machine left there is kept.
bring_up_memory() {
    [ "$dax" = none ] && return
    modprobe -a crc32c_generic ext4 nfit nd_pmem dax_pmem device_dax
    cat /sys/bus/nd/devices/ndbus0/wait_probe > /dev/null
    mkdir -p /mnt/pmem
    case $dax in
        device)
            [ -e /dev/dax0.0 ] ||
                ndctl create-namespace --force --reconfig=namespace0.0 --mode=devdax --map=mem > /dev/null
            ;;
        files)
            mount -t ext4 -o dax=always /dev/pmem0 /mnt/pmem 2> /dev/null && return
            ndctl create-namespace --force --reconfig=namespace0.0 --mode=fsdax --map=mem > /dev/null
            mke2fs -q -F -t ext4 -b 4096 /dev/pmem0
            mount -t ext4 -o dax=always /dev/pmem0 /mnt/pmem
            ;;
    esac
}

# The disk as an ext4 file system. What an earlier machine left there is kept.
mount_disk() {
    modprobe -a crc32c_generic ext4 virtio_blk
    mkdir -p /mnt/disk
    grep -q ' /mnt/disk ' /proc/mounts || mount -t ext4 /dev/vda /mnt/disk 2> /dev/null ||
        { mke2fs -q -F -t ext4 -m 0 /dev/vda && mount -t ext4 /dev/vda /mnt/disk; }
}
export -f mount_disk

trap finish EXIT
ulimit -l unlimited
bring_up_network
bring_up_memory
share
set +e
(program) > /dev/vport0p1 2> /dev/vport0p2 < /dev/null
echo $? > /run/machine/status
