# Functions for two guests of which one is killed, or is paused for a while. $outlive is the
# command, $work a folder of the host that both see, and $suspect_after the silence after which the
# backup takes over. What they print tells the host how far they are.
set -eu
export OUTLIVE_CONTEXT=$work/context.json OUTLIVE_RDMA=on

# member ADDRESS: one of the pair, whose changes of role can be read from 3.
member() {
    mkfifo /tmp/roles
    "$outlive" kv --retry-for 60s --pair orders --size 64MiB --listen "$1:7000" --insecure --heartbeat 100ms \
        --suspect-after "$suspect_after" --json > /tmp/roles &
    exec 3< /tmp/roles
}

# await ROLE: passes on the changes until the member has this one.
await() {
    local event
    while read -ru 3 event; do
        echo "$event"
        case $event in *"\"role\":\"$1\""*) return ;; esac
    done
    return 1
}

# The guest that is lost: it sets 1 to 1, 2 to 2 and so on without waiting for replies, and prints
# those. It ends when its member knows that it is primary no more.
primary() {
    member 10.1.1.2
    await primary
    until "$outlive" status --json | grep -q '"role":"backup"'; do :; done
    exec 4<> /dev/tcp/10.1.1.2/7000
    awk 'BEGIN { for (n = 1; ; n++) printf "SET %d %d\r\n", n, n }' >&4 &
    tr -d '\r' <&4 &
    # Not between the replies.
    await backup >&2
}

# The guest that is left: when its member has taken over, it counts the sets and looks at each.
unit_and_backup() {
    mkfifo /tmp/ready
    "$outlive" serve --media dax:/dev/dax0.0,format --control 10.1.1.1:7780 --data 10.1.1.1:7781 --data-tls off \
        --trust "$work/trust" --json > /tmp/ready &
    read -r ready < /tmp/ready
    echo "$ready"
    until "$outlive" status --json | grep -q '"role":"primary"'; do :; done
    member 10.1.1.1
    await backup
    await primary
    exec 4<> /dev/tcp/10.1.1.1/7000
    echo DBSIZE >&4
    read -ru 4 size
    size=${size//[^0-9]/}
    awk -v size="$size" 'BEGIN { for (n = 1; n <= size; n++) printf "GET %d\r\n", n }' >&4 &
    awk -v size="$size" 'BEGIN { for (n = 1; n <= size; n++) printf "$%d\r\n%d\r\n", length(n), n }' > /tmp/expected
    head -n $((2 * size)) <&4 | cmp - /tmp/expected
    echo "$size sets are there"
    wait
}
