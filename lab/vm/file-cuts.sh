# The guest's part of `cargo xtask vm demo` and of `file-power-cuts`. The host reads the receipts on
# standard output. Each moment of a cut has a function, and a region with the same name.
. lab/vm/file-unit.sh

kills() {
    "$outlive" demo --media file:/mnt/disk/demo.media,size=256MiB --host 10.1.1.1 --kills 3 --seconds 12 --clients 2 >&2
    echo "now a client commits numbered sets until the machine loses its power" >&2
}

start() {
    : > "$work/speed"
    serve --rdma-memory 64MiB --rehearse-disk "$work/speed"
}

# begin REGION: makes the first commits.
begin() {
    "$outlive" region create "$1" --slots 2 --size 4MiB > /dev/null
    write_to "$1" --level persistent
    commit 1 20
}

cut() {
    echo "cut the power"
    # A receipt that comes now is a promise, too.
    cat <&8
}

# The last set is in pinned memory only.
before_copy() {
    begin before_copy
    follow before_copy
    await has_lines 20 "$work/seen"
    stop $unit
    echo 21 >&9
    await has_lines 21 "$work/seen"
    cut
}

# The last set is in the page cache, where a reader over TCP finds it.
before_flush() {
    begin before_flush
    follow before_flush --rdma off
    await has_lines 20 "$work/seen"
    echo flush=60s > "$work/speed"
    echo 21 >&9
    await has_lines 21 "$work/seen"
    cut
}

after_answer() {
    begin after_answer
    stop $unit
    cut
}

under_load() {
    begin under_load
    commit 21 500
    echo "cut the power"
    commit 501 10000
}

# count REGION: prints how many sets it has, and fails unless they are the numbers in order.
count() {
    local sets
    "$outlive" load --updates --lines "$1" > "$work/found" || true
    sets=$(wc -l < "$work/found")
    seq 1 "$sets" | cmp - "$work/found"
    echo "found $sets"
}
