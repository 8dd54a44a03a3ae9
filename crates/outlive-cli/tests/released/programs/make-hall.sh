#!/bin/bash
# Writes what the example `box_office` of `outlive-pair` stores with a release.
#
#     make-hall.sh LASTING EXAMPLE ARCHIVE
#
# `outlive` and the built EXAMPLE must be that release's. LASTING is the same example with a
# century as its KEYS_KEPT_FOR, so that a test still finds its keys.
# The archive holds no private keys.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
lasting=$(realpath "$1") example=$(realpath "$2") archive=$(realpath "$3")
work=$(mktemp -d)
cd "$work"
export OUTLIVE_CONTEXT=$work/context.json
# shellcheck source=/dev/null
. "$here/servers.sh"

address=127.255.70.1:8001
start() {
    # Nothing listens at the webhook's address, so all events stay.
    "$1" $address 127.255.70.1:8000 &
    curl -fsS --retry 30 --retry-all-errors --retry-delay 1 $address/primary
}
order() {
    curl -fsS $address/orders -H "Idempotency-Key: $1" -d "$2"
}
hold() {
    order "hold $1" '{"Hold":{"seat":'"$1"',"customer":"ann","for_ms":'"$2"'}}'
}
century=3155760000000

serve unit --control 127.0.0.1:0 --data 127.0.0.1:0
outlive region create hall --size 4MiB
start "$lasting"
hold 1 $century
hold 2 $century
order 'pay 1' '{"Pay":{"seat":1,"customer":"ann"}}'
# That saves a snapshot.
outlive stop hall
start "$example"
hold 3 $century
# Its timer falls due while nobody runs.
hold 4 5000
# The primary journals a checksum of its state meanwhile.
sleep 2
kill_all

tar -cSJf "$archive" unit.media
