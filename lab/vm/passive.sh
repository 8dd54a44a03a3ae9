# Run in the guest with $outlive: while the unit's process is stopped, a primary commits and a
# backup reads, by RDMA.
set -eu
work=$(mktemp -d)
# The next test finds neither our processes nor our region.
trap 'jobs -p | xargs -r kill -9' EXIT
export OUTLIVE_CONTEXT=$work/context.json OUTLIVE_RDMA=on

mkfifo "$work/ready" "$work/changes"
"$outlive" serve --media dax:/dev/dax0.0,format --control 10.1.1.1:0 --data 10.1.1.1:0 --data-tls off \
    --trust "$work/trust" --json > "$work/ready" &
unit=$!
read -r ready < "$work/ready"
echo "$ready"
"$outlive" status --json | grep -q '"binding":"Windows"'

# Waits until the backup has seen so many sets.
await() {
    until [ "$(wc -l < "$work/seen")" -ge "$1" ]; do
        kill -0 $backup
        read -rt 0.1 _ <> "$work/clock" || true
    done
}

"$outlive" region create calm --slots 2 --size 4MiB
echo state | "$outlive" save calm | tee "$work/receipt"
grep -q "flushed by the unit's adapter" "$work/receipt"
mkfifo "$work/clock"
: > "$work/seen"
"$outlive" watch calm --json > "$work/seen" &
backup=$!
"$outlive" append --lines calm < "$work/changes" > "$work/committed" &
primary=$!
exec 9> "$work/changes"
echo before >&9
await 2

kill -STOP $unit
until grep -q 'State:.*stopped' /proc/$unit/status; do :; done
seq 1 100 >&9
await 102
grep 'State:.*stopped' /proc/$unit/status
kill -CONT $unit

exec 9>&-
wait $primary
cat "$work/committed"
grep -q '101 sets' "$work/committed"
kill $backup
wait $backup || true
"$outlive" region rm calm --yes
kill $unit
wait $unit
"$outlive" fsck dax:/dev/dax0.0
rm -r "$work"
