# Run in the guest with $outlive: the benchmark compares with raw verbs and takes no fallback for
# RDMA, and the status shows how each member is connected.
set -eu
work=$(mktemp -d)
# The next test finds neither our processes nor our regions.
trap 'jobs -p | xargs -r kill -9' EXIT
unset OUTLIVE_CONTEXT OUTLIVE_RDMA
mount_disk

# serve NAME MEDIUM WHEN: starts a unit with `--rdma WHEN`, for the commands that follow.
serve() {
    export OUTLIVE_CONTEXT=$work/$1.json
    mkfifo "$work/$1.ready"
    "$outlive" serve --media "$2" --rdma "$3" --control 10.1.1.1:0 --data 10.1.1.1:0 --data-tls off \
        --rdma-memory 64MiB --trust "$work/$1" --json > "$work/$1.ready" &
    unit=$!
    read -r _ < "$work/$1.ready"
}

# compares RAW TCP: the benchmark gives so many rows against raw verbs, and against TCP.
compares() {
    "$outlive" bench rdma --touch --folder /mnt/disk > "$work/rows"
    cat "$work/rows"
    [ "$(grep -c 'raw verbs' "$work/rows")" = "$1" ]
    [ "$(grep -c 'Outlive over TCP' "$work/rows")" = "$2" ]
}

# member PORT WHEN PATTERN: starts a member with `--rdma WHEN`, and waits for a line of the status.
member() {
    "$outlive" kv --pair cache --size 32MiB --suspect-after 60s --listen "127.0.0.1:$1" --rdma "$2" &
    local deadline=$((SECONDS + 120))
    until "$outlive" status > "$work/status" && grep "127.0.0.1:$1 $3" "$work/status"; do
        [ $SECONDS -lt $deadline ] || { cat "$work/status"; return 1; }
    done
}

# Three commits, and two saves with two baselines each, on a unit that the benchmark starts in
# memory. Then three commits and a save on a file.
compares 11 4

# Raw verbs cannot flush the file of an existing unit.
serve file file:/mnt/disk/bench.media,size=64MiB on
compares 7 4
kill $unit
wait $unit
rm /mnt/disk/bench.media

# Persistent memory has them for both levels.
serve dax dax:/dev/dax0.0,format on
compares 14 0
kill $unit
wait $unit

serve with memory:size=64MiB on
member 7001 auto '.* primary .* RDMA$'
member 7002 off 'uses .*: RDMA is switched off in this process'
"$outlive" status --json | grep -q '"kind":"rdma"'
jobs -p | xargs -r kill -9
wait

serve without memory:size=64MiB off
if "$outlive" bench rdma --touch --json > "$work/rows" 2> "$work/said"; then exit 1; fi
grep -qx '\[\]' "$work/rows"
grep 'cannot be reached by RDMA' "$work/said"
member 7003 auto 'uses TCP: .*takes no connections of adapters'
jobs -p | xargs -r kill -9
wait
rm -r "$work"
