# Run in the guest with $medium and $outlive: keeps checkpoints, kills the unit, loads them again,
# checks the medium.
set -eu
work=$(mktemp -d)
# The next test finds neither our processes nor our region.
trap 'jobs -p | xargs -r kill -9' EXIT
export OUTLIVE_CONTEXT=$work/context.json

# Starts the unit and returns when it is ready.
serve() {
    rm -f "$work/ready"
    mkfifo "$work/ready"
    "$outlive" serve --media "$medium" --trust "$work/trust" --json > "$work/ready" &
    unit=$!
    read -r ready < "$work/ready"
    echo "$ready"
}

head -c 3000000 /dev/urandom > "$work/state"
serve
"$outlive" region create orders --slots 2 --size 16MiB
"$outlive" save orders "$work/state"
seq 1 500 | "$outlive" append --lines orders
kill -9 $unit
wait $unit || true

serve
"$outlive" load orders | cmp - "$work/state"
"$outlive" load --updates --lines orders | cmp - <(seq 1 500)
"$outlive" region rm orders --yes
kill $unit
wait $unit
"$outlive" fsck "${medium%%,*}"
rm -r "$work"
