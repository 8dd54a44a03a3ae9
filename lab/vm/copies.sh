# Run in the guest with $outlive and $rdma: starts three units for the test that counts a client's
# copies and registrations, and asks doctor about them.
set -eu
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9; rm -rf "$work"' EXIT
export OUTLIVE_CONTEXT=$work/context.json OUTLIVE_RDMA=on

"$outlive" doctor | grep 'rdma copies *no large snapshot'
(ulimit -l 8192; "$outlive" doctor) | grep 'rdma copies *all data, because the limit on locked memory'

# Starts a server, and waits until it is ready.
start() {
    mkfifo "$work/$1"
    "$outlive" "${@:2}" --media memory:size=64MiB --data 10.1.1.1:0 --data-tls off --scrub-every never \
        --audit-log off --trust "$work/trust" --json > "$work/$1" &
    read -r _ < "$work/$1"
}

start first serve --control 127.0.0.1:0
for port in 7792 7793; do
    start $port unit --admin 127.0.0.1:$port
    "$outlive" unit add 127.0.0.1:$port --host host$port
done
"$rdma" --ignored --nocapture --test-threads 1
