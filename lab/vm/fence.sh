# Run in the guest with $outlive: a primary that writes by RDMA without a pause is taken over from;
# nothing of it lands any more, and it is told.
set -eu
work=$(mktemp -d)
# The next test finds neither our processes nor our region.
trap 'jobs -p | xargs -r kill -9' EXIT
export OUTLIVE_CONTEXT=$work/context.json OUTLIVE_RDMA=on

mkfifo "$work/ready"
"$outlive" serve --media dax:/dev/dax0.0,format --control 10.1.1.1:0 --data 10.1.1.1:0 --data-tls off \
    --trust "$work/trust" --json > "$work/ready" &
unit=$!
read -r ready < "$work/ready"
echo "$ready"

"$outlive" region create contested --slots 2 --size 64MiB
for round in 1 2 3; do
    # Each round gets the whole journal, because a primary that has filled it ends before its fence.
    echo state | "$outlive" save --trust-pipe contested
    yes "round $round" | "$outlive" append --lines --take-over contested > "$work/committed" 2> "$work/told" &
    primary=$!
    # It writes when sets of its own can be read.
    until "$outlive" load --updates --lines contested | grep -q "round $round"; do kill -0 $primary; done
    "$outlive" takeover contested
    "$outlive" load --updates contested > "$work/before"
    status=0
    wait $primary || status=$?
    cat "$work/told"
    [ $status = 8 ]
    "$outlive" load --updates contested | cmp - "$work/before"
done
"$outlive" region rm contested --yes
kill $unit
wait $unit
"$outlive" fsck dax:/dev/dax0.0
rm -r "$work"
