# The steps of `Machines`, which calls one function of this file in the rig's namespaces.
#
# FOLDER has the hosts' disks, CGROUP their cgroups, and DEBIAN the files that debian.sh has made.
# A host has its own network, processes, boot id and disk, and sees /proc/sys and /sys read-only.
# shellcheck shell=bash
set -eu
exec 2>&1
cd "$FOLDER"

await() { # SECONDS COMMAND...
    local end=$((SECONDS + $1))
    until "${@:2}" &> /dev/null; do
        [ $SECONDS -lt $end ] || { echo "no success within $1 s: ${*:2}"; return 1; }
        sleep 0.2
    done
}

address() { echo "10.77.0.$(($(printf %d "'$1") - 96))"; }

is_off() { [ ! -e "/proc/$(cat "$1.pid")" ]; }

on() { # HOST COMMAND...
    nsenter --target "$(cat "$1.pid")" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 "${@:2}"
}

make_package() { # OUTLIVE PACKAGING: a package with those files of dist.sh that the services use
    install -Dsm 755 "$1" package/usr/bin/outlive
    install -Dm 644 -t package/usr/lib/systemd/system "$2"/systemd/*
    install -Dm 644 -t package/usr/lib/sysusers.d "$2"/sysusers/*
    install -Dm 755 -t package/DEBIAN "$2"/debian/*
    printf 'Package: outlive\nVersion: 0\nArchitecture: all\nMaintainer: none\nDescription: Outlive\n' > package/DEBIAN/control
    dpkg-deb --root-owner-group -Znone --build package outlive.deb
}

make_disk() { # HOST
    local name
    mkdir -p "$1"/{usr,proc,sys,dev,run,srv,root,home,opt,mnt,.usr,.work}
    mkdir -m 1777 "$1/tmp"
    cp -a "$DEBIAN"/{etc,var,bin,sbin,lib*} outlive.deb "$1"
    echo "$1" > "$1/etc/hostname"
    tr -d - < /proc/sys/kernel/random/uuid > "$1/etc/machine-id"
    rm -rf "$1"/var/lib/{dbus/machine-id,apt/lists/*} "$1/etc/resolv.conf"
    touch "$1/etc/resolv.conf"
    printf '127.0.0.1 localhost\n127.0.1.1 %s\n' "$1" > "$1/etc/hosts"
    for name in a b c; do echo "$(address $name) $name.example"; done >> "$1/etc/hosts"
    # These would change the machine's kernel, or need its console.
    for name in systemd-{sysctl,modules-load,binfmt,random-seed,pstore,remount-fs}.service systemd-journald-audit.socket \
        sys-kernel-{config,debug,tracing}.mount sys-fs-fuse-connections.mount dev-hugepages.mount console-getty.service getty.target; do
        ln -sf /dev/null "$1/etc/systemd/system/$name"
    done
    # The machine may give no controllers to cgroup v2, and a host cannot raise its limits.
    printf '%s\n' '[containers]' 'pids_limit = 0' 'default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]' \
        '[network]' 'firewall_driver = "iptables"' > "$1/etc/containers/containers.conf"
    mkfs.ext4 -q -E lazy_itable_init=1,lazy_journal_init=1 -d "$1" "$1.disk" 8G
    rm -rf "$1"
    mkdir "$1"
}

make_hosts() { # OUTLIVE PACKAGING
    local host
    mount -t tmpfs run /run
    ip link set lo up
    ip link add switch address 02:00:00:00:00:fe up type bridge
    ip address add 10.77.0.254/24 dev switch
    make_package "$@"
    for host in a b c; do
        make_disk $host
        boot $host
        on $host dpkg --install /outlive.deb
        on $host sync -f /
    done
}

enter_root() { # HOST: becomes its process 1
    set -e
    read -r pid _ < /proc/self/stat
    echo "$pid" > "$1.pid"
    mount -o loop,noinit_itable "$1.disk" "$1"
    cd "$1"
    hostname "$1"
    ip link set lo up
    mount -t overlay usr -o "lowerdir=$DEBIAN/usr,upperdir=.usr,workdir=.work" usr
    mount -t tmpfs -o mode=755 run run
    mount -t tmpfs -o mode=755 dev dev
    mkdir dev/{pts,shm,net} run/proc
    mount -t devpts -o newinstance,ptmxmode=666,gid=5 pts dev/pts
    ln -s pts/ptmx dev/ptmx
    mount -t tmpfs shm dev/shm
    for node in null:1:3 zero:1:5 full:1:7 random:1:8 urandom:1:9 tty:5:0 fuse:10:229 net/tun:10:200; do
        IFS=: read -r name major minor <<< "$node"
        mknod -m 666 "dev/$name" c "$major" "$minor"
    done
    mount -t sysfs -o ro sys sys
    mount -t cgroup2 cgroup sys/fs/cgroup
    # The kernel lets a user namespace mount /proc only if one that nothing covers exists.
    mount -t proc proc proc
    mount -t proc proc run/proc
    mount --bind -o ro proc/sys proc/sys
    mount --bind run/proc/sys/net proc/sys/net
    cat /proc/sys/kernel/random/uuid > run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    pivot_root . mnt
    cd /
    hash -r
    umount --lazy /mnt
    mount --make-rshared /
    exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog,-wake_alarm,-audit_control,-audit_read \
        env -i container=other /usr/lib/systemd/systemd
}

boot() { # HOST...
    local host
    for host; do
        ip link delete "to-$host" 2> /dev/null || true
        ip netns delete "$host" 2> /dev/null || true
        ip netns add "$host"
        ip link add "to-$host" up master switch type veth peer name eth0 netns "$host"
        ip -n "$host" link set eth0 address "02:00:00:00:00:0$host" up
        ip -n "$host" address add "$(address "$host")/24" dev eth0
        [ ! -d "$CGROUP/$host" ] || await 30 find "$CGROUP/$host" -depth -type d -exec rmdir {} +
        # The kernel releases the disk a moment after the host's last process.
        await 60 sh -c "! losetup --associated $host.disk | grep -q ."
        mkdir "$CGROUP/$host"
        rm -f "$host.pid"
        (
            echo 0 > "$CGROUP/$host/cgroup.procs"
            exec setsid --fork nsenter --net="/run/netns/$host" unshare --mount --uts --ipc --cgroup --pid --fork \
                bash -c "$(declare -f enter_root); enter_root $host"
        ) < /dev/null &>> "$host.log"
    done
    for host; do
        await 60 on "$host" sh -c '[ -e /run/boot_id ] && systemctl is-active basic.target' || { cat "$host.log"; return 1; }
    done
}

shut_down() { # HOST...
    local host
    for host; do
        # The command may be killed with its host.
        on "$host" systemctl poweroff || true
        await 240 is_off "$host"
    done
}

cut_power() { # HOST...
    local host
    for host; do ip link set "to-$host" down; done
    # EXT4_IOC_SHUTDOWN without a flush. Only a disk of this rig has that file.
    for host; do
        on "$host" python3 -c 'import fcntl, os; os.stat("/outlive.deb"); fcntl.ioctl(os.open("/", 0), 0x8004587d, b"\2\0\0\0")'
    done
    for host; do kill -9 "$(cat "$host.pid")"; done
    for host; do await 60 is_off "$host"; done
}

silence() { # HOST...
    local host
    for host; do ip link set "to-$host" down; done
    for host; do echo 1 > "$CGROUP/$host/cgroup.freeze"; done
}

resume() { # HOST...
    local host
    for host; do ip link set "to-$host" up; done
    for host; do echo 0 > "$CGROUP/$host/cgroup.freeze"; done
}

# The hosts have addresses below 10.77.0.8, and the switch has not.
isolate() { for host; do ip -n "$host" route add blackhole 10.77.0.0/29; done; }

reconnect() { for host; do ip -n "$host" route delete blackhole 10.77.0.0/29; done; }

"$@"
