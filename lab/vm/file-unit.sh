# Functions for a guest with $outlive, whose unit keeps a file on the disk and offers RDMA.
set -eEu
mount_disk
work=$(mktemp -d)
disk=/mnt/disk/unit
mkdir -p $disk
export OUTLIVE_CONTEXT=$work/context.json OUTLIVE_RDMA=on
trap 'echo "line $LINENO of $BASH_SOURCE failed: $BASH_COMMAND" >&2' ERR

# launch COMMAND...: starts a server as $unit, and returns when it is ready.
launch() {
    rm -f "$work/ready"
    mkfifo "$work/ready"
    "$@" --data-tls off --scrub-every never --audit-log off --trust $disk/trust --json > "$work/ready" 8<&- 9>&- &
    unit=$!
    read -r _ < "$work/ready"
}

# serve OPTION...: starts the unit and its manager, through the command in $under if that is set.
serve() {
    launch ${under-} "$outlive" serve --media "${media-file:$disk/first,size=96MiB}" --control 10.1.1.1:7780 \
        --data "${data-10.1.1.1}:7781" "$@"
}

# end PROCESS: kills it, and waits until it is gone.
end() {
    kill -9 "$1"
    wait "$1" 2> /dev/null || true
}

# await COMMAND...: repeats it until it succeeds.
await() {
    local deadline=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || { echo "waited in vain for: $*"; "$outlive" status; return 1; } >&2
        sleep 0.1
    done
}

status_has() { "$outlive" status 2>&1 | grep -q "$1"; }
has_lines() { [ "$(wc -l < "$2")" -ge "$1" ]; }

# stop PROCESS: pauses all its threads.
stop() {
    kill -STOP "$1"
    await is_stopped "$1"
}
is_stopped() { ! grep -h State: /proc/"$1"/task/*/status | grep -qv stopped; }

# follow REGION OPTION...: starts a $backup process, which adds a line to $work/seen for each set.
follow() {
    : > "$work/seen"
    "$outlive" watch "$@" --json > "$work/seen" 8<&- 9>&- &
    backup=$!
}

# write_to REGION OPTION...: starts a $primary, which takes lines from 9 and gives receipts to 8.
write_to() {
    rm -f "$work/lines" "$work/receipts"
    mkfifo "$work/lines" "$work/receipts"
    "$outlive" append --lines --receipts "$@" < "$work/lines" > "$work/receipts" &
    primary=$!
    exec 9> "$work/lines" 8< "$work/receipts"
}

# commit FIRST LAST: commits these numbers one at a time, and prints their receipts.
commit() {
    local number receipt
    for ((number = $1; number <= $2; number++)); do
        echo $number >&9
        read -ru 8 receipt
        echo "$receipt"
    done
}

close() {
    exec 9>&-
    wait $primary
}
