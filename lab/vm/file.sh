# Tests of RDMA to a file, one in each function. They run in the guest with $outlive.
. lab/vm/file-unit.sh
# The next test finds neither our processes nor our files.
clean_up() {
    jobs -p | xargs -r kill -9 2> /dev/null || true
    wait
    rm -rf $disk "$work"
}
trap clean_up EXIT

# fails CODE PATTERN COMMAND...: the command ends with this code, and says this.
fails() {
    local status=0
    "${@:3}" > "$work/said" 2>&1 || status=$?
    cat "$work/said"
    [ $status = "$1" ] && grep -q -e "$2" "$work/said"
}

# has_numbers REGION LAST OPTION...: its updates are the numbers from 1 to LAST.
has_numbers() { "$outlive" load --updates --lines "$1" "${@:3}" | cmp - <(seq 1 "$2"); }
saves_by_rdma() { "$outlive" save "$@" | grep 'is persistent.*by RDMA'; }
pinned_kib() { awk '/VmPin/ { print $2 }' /proc/$unit/status; }
pins_nothing() { [ "$(pinned_kib)" = 0 ]; }
flushes() { "$outlive" status --json | grep -o '"flushes":[0-9]*' | head -1 | tr -dc 0-9; }
loopback_bytes() { cat /sys/class/net/lo/statistics/rx_bytes; }
primary_sent() { ss -tinpO dport = :7781 | grep "pid=$primary," | grep -o 'bytes_sent:[0-9]*'; }

# locking KIB COMMAND...: runs it with this limit, which binds root only in a user namespace.
locking() {
    ulimit -l "$1"
    exec unshare -r "${@:2}"
}

counts() {
    serve --rdma-memory 64MiB
    "$outlive" region create small --slots 2 --size 4MiB
    "$outlive" region create large --slots 2 --size 20MiB --max-snapshot 8MiB
    echo state | "$outlive" save --trust-pipe large --rdma off
    pins_nothing

    write_to small
    commit 1 1 | grep 'is persistent.*by RDMA'
    local sent flushed
    modprobe tcp_diag
    sent=$(primary_sent)
    flushed=$(flushes)
    commit 2 101 > /dev/null
    flushed=$(($(flushes) - flushed))
    echo "100 commits: $flushed flushes, $sent before and $(primary_sent) after"
    # The unit also flushes by itself now and then.
    ((flushed >= 100 && flushed <= 110))
    [ "$(primary_sent)" = "$sent" ]

    follow small
    await has_lines 101 "$work/seen"
    stop $backup
    commit 102 150 > /dev/null
    stop $unit
    kill -CONT $backup
    await has_lines 150 "$work/seen"
    kill -CONT $unit
    close
    end $backup

    head -c 8000000 /dev/urandom > "$work/state"
    follow large
    await status_has 'large is pinned'
    strace -f -e trace=pwrite64 -e raw=pwrite64 -o "$work/calls" -p $unit 2> "$work/tracing" &
    local tracer=$! direct=0 start limit address len
    await grep -q attached "$work/tracing"
    sent=$(loopback_bytes)
    saves_by_rdma large "$work/state"
    sent=$(($(loopback_bytes) - sent))
    kill $tracer
    wait $tracer || true
    # The bytes that the kernel has taken straight from a mapping of the pinned memory.
    sed -n 's/.*pwrite64([^,]*, \([^,]*\), \([^,]*\),.*/\1 \2/p' "$work/calls" > "$work/writes"
    while IFS='- ' read -r start limit _; do
        while read -r address len; do
            if ((address >= 0x$start && address < 0x$limit)); then direct=$((direct + len)); fi
        done < "$work/writes"
    done < <(grep memfd: /proc/$unit/maps)
    echo "a snapshot of 8000000 bytes: $direct from pinned pages, $sent over all TCP connections"
    ((direct >= 8000000 && direct < 8100000 && sent < 200000))
}

same_bytes() {
    serve --rdma-memory 64MiB
    "$outlive" region create orders --slots 2 --size 8MiB
    head -c 1000000 /dev/urandom > "$work/state"
    saves_by_rdma orders "$work/state"
    follow orders
    await has_lines 1 "$work/seen"
    stop $backup
    seq 1 10 | "$outlive" append --lines orders --rdma off
    has_numbers orders 10

    # Placed commits survive the unit's process, and need no RDMA afterwards.
    write_to orders --level placed
    commit 11 30 | tail -1 | grep 'is placed.*by RDMA'
    end $unit
    end $primary
    end $backup
    serve --rdma off
    has_numbers orders 30 --rdma off
    end $unit

    serve --rdma-memory 64MiB
    seq 31 40 | "$outlive" append --lines orders --take-over
    "$outlive" region resize orders --size 24MiB --max-snapshot 8MiB
    has_numbers orders 40
    "$outlive" load orders | cmp - "$work/state"
    head -c 8000000 /dev/urandom > "$work/state"
    await saves_by_rdma orders "$work/state"
    "$outlive" load orders --rdma off | cmp - "$work/state"
    "$outlive" backup orders --to "$work/stored"
    "$outlive" restore "$work/stored" --as restored
    "$outlive" load restored | cmp - "$work/state"
    await pins_nothing
    # A scrub reads the file.
    "$outlive" scrub
    pins_nothing
    end $unit
    "$outlive" fsck file:$disk/first
}

# member OPTION...: starts the only $member of a pair, and connects 7 to it when it serves.
member() {
    "$outlive" kv --pair store --suspect-after 60s --heartbeat 200ms --listen 127.0.0.1:7001 "$@" &
    member=$!
    await status_has '7001 .* primary '
    exec 7<> /dev/tcp/127.0.0.1/7001
}

# answers REQUEST REPLY: the member gives this reply.
answers() {
    local reply
    echo "$1" >&7
    read -ru 7 reply
    [ "$reply" = "$2"$'\r' ]
}

growth() {
    media=file:$disk/first,size=16MiB serve --rdma-memory 128MiB --grow
    member --size 4MiB --max-size 64MiB
    local key value
    for key in $(seq 1 100); do
        value=$(head -c 45000 /dev/urandom | base64 -w 0)
        await answers "SET $key $value" +OK
    done
    await status_has '7001 .* primary .* RDMA$'
    answers 'SET last value' +OK
    "$outlive" status | grep 'store is pinned'
    (($(pinned_kib) > 8192 && $(stat -c %s $disk/first) > 16 << 20))
    end $unit
    end $member
    media=file:$disk/first serve --rdma off --grow
    member --rdma off
    await answers DBSIZE :101
}

fence() {
    serve --rdma-memory 64MiB
    "$outlive" region create contested --slots 2 --size 16MiB
    follow contested
    await status_has 'contested is pinned'
    stop $backup
    local round
    for round in 1 2 3; do
        echo state | saves_by_rdma --trust-pipe contested
        while echo "round $round"; do sleep 0.001; done | "$outlive" append --lines --receipts contested > "$work/$round" &
        primary=$!
        await has_lines 50 "$work/$round"
        echo successor | "$outlive" append --lines --take-over contested
        wait $primary && false || [ $? = 8 ]
        "$outlive" load --updates --lines contested > "$work/pinned"
        [ "$(tail -1 "$work/pinned")" = successor ]
        has_lines $(($(wc -l < "$work/$round") + 1)) "$work/pinned"
        "$outlive" load --updates --lines contested --rdma off | cmp - "$work/pinned"
    done
    end $unit
    serve --rdma off
    "$outlive" load --updates --lines contested --rdma off | cmp - "$work/pinned"
}

# another_unit PORT OPTION...: starts a unit without a manager.
another_unit() {
    launch "$outlive" unit --media "file:$disk/$1,size=96MiB" --admin "127.0.0.1:$1" --data "10.1.1.1:1$1" \
        --rdma-memory 32MiB "${@:2}"
}
saves_on_all() { echo state | saves_by_rdma --trust-pipe mirrored --copies 3 | grep 'on 3 units'; }

mirrors() {
    serve --rdma-memory 32MiB
    local port
    for port in 7792 7793; do
        another_unit $port --new-medium
        "$outlive" unit add 127.0.0.1:$port --host host$port
    done
    "$outlive" region create mirrored --slots 2 --size 4MiB --copies 3
    await saves_on_all
    write_to mirrored
    commit 1 20 | tail -1
    end $unit
    commit 21 40 | tail -1 | grep 'on 2 units'
    another_unit 7793
    close
    seq 41 50 | "$outlive" append --lines mirrored --copies 3
    has_numbers mirrored 50
    has_numbers mirrored 50 --rdma off
    "$outlive" scrub mirrored
    await saves_on_all
}

limits() {
    fails 1 --rdma-memory "$outlive" serve --media file:$disk/first,size=96MiB --data 10.1.1.1:0 --trust $disk/trust
    serve --rdma-memory 24MiB
    "$outlive" region create first --slots 2 --size 16MiB
    "$outlive" region create huge --slots 2 --size 32MiB
    echo state > "$work/state"
    fails 10 "raise the unit's --rdma-memory" "$outlive" save huge "$work/state" --retry-for 1s
    "$outlive" save huge "$work/state" --rdma auto | grep -v RDMA
    follow first
    await status_has 'first is pinned'
    member --size 16MiB --rdma auto
    await status_has '7001 uses TCP: .*other regions leave only'
    end $backup
    await status_has '7001 .* primary .* RDMA$'
    answers 'SET key value' +OK
    end $member
    end $unit

    under="locking 8192" serve --rdma-memory 64MiB
    fails 10 'limit on locked memory is 8192 KiB' "$outlive" save first "$work/state" --retry-for 1s
    write_to first --rdma auto
    commit 1 1 | grep -v RDMA
    await status_has 'first is not pinned: .*LimitMEMLOCK'
}

bad_disk() {
    serve --rdma-memory 64MiB
    "$outlive" region create orders --slots 2 --size 32MiB --max-snapshot 4MiB
    write_to orders
    commit 1 1
    close
    # Takes away the blocks behind the last set, which a medium otherwise owns from the start.
    echo 'the end of the journal' | "$outlive" append --lines orders
    local at
    at=$(strings -t d $disk/first | awk '/the end of the journal/ { at = $1 } END { print at }')
    fallocate --punch-hole --offset $((at / 4096 * 4096 + 65536)) --length 2MiB $disk/first
    sync
    fallocate --length 1GiB $disk/filler || true
    cat /dev/zero > $disk/rest || true
    head -c 1500000 /dev/urandom > "$work/update"
    follow orders
    await status_has 'orders is pinned'
    fails 6 'full' "$outlive" append orders "$work/update"
    rm $disk/filler $disk/rest
    sync
    echo later | "$outlive" append orders | grep 'is persistent.*by RDMA'
    "$outlive" load --updates orders > "$work/pinned"

    write_to orders 2> "$work/told"
    commit 2 2 | grep 'by RDMA'
    mount -o remount,abort /mnt/disk
    echo 3 >&9
    exec 9>&-
    [ -z "$(cat <&8)" ]
    grep 'medium failed' "$work/told"
    end $unit
    umount /mnt/disk
    mount_disk
    serve --rdma off
    echo -n 2 >> "$work/pinned"
    "$outlive" load --updates orders --rdma off | head -c "$(wc -c < "$work/pinned")" | cmp - "$work/pinned"
}

two_adapters() {
    ip link add rdma1 up type dummy
    ip address add 10.1.2.1/24 dev rdma1
    rdma link add rxe1 type rxe netdev rdma1
    data=0.0.0.0 serve --rdma-memory 64MiB --advertise-data 10.1.2.1:7781
    "$outlive" region create orders --slots 2 --size 8MiB
    echo state | saves_by_rdma --trust-pipe orders
    (($(pinned_kib) < 2 * 8192))
    end $unit

    # The limit lets only one of the adapters register the medium.
    local address reached=0
    for address in 10.1.1.1 10.1.2.1; do
        media=memory:size=64MiB data=0.0.0.0 under="locking 100000" serve --advertise-data $address:7781
        "$outlive" region create orders --slots 2 --size 8MiB
        if echo state | "$outlive" save --trust-pipe orders --rdma auto | grep 'by RDMA'; then reached=$((reached + 1)); fi
        end $unit
    done
    rdma link delete rxe1
    ip link delete rdma1
    [ $reached = 1 ]
}

# steps NUMBER: that block of commands of the guide, for this machine.
steps() {
    awk -v wanted="$1" '/^```/ { inside = $0 == "```sh" && ++block == wanted; next } inside' docs/operating/rdma.md |
        sed "s/10\.0\.0\.1/10.1.1.1/g; s|/mnt/nvme|$disk|; s/100GiB/256MiB/"
}

guide() {
    unset OUTLIVE_CONTEXT OUTLIVE_RDMA
    PATH=$(dirname "$outlive"):$PATH
    mkdir "$work/server" "$work/client"
    # Detached processes are no jobs of this shell.
    trap 'HOME=$work/client outlive stop cache || true; HOME=$work/server outlive stop --server || true; clean_up' EXIT
    HOME=$work/server bash -ec "cd $work; $(steps 1; steps 2)"
    export HOME=$work/client
    bash -ec "cd $work; $(steps 3; steps 4)" | tee "$work/said"
    grep -q 'is persistent.*by RDMA' "$work/said"
    await status_has 'primary .* RDMA$'
}
