#!/bin/bash
# Writes a heap that has grown, a pair with checks in its journal, and a site of three hosts that is
# killed in the middle of a move, when the new mirror has a gap record.
#
#     make-moving.sh ARCHIVE
#
# `outlive` and the package of `python3` must be the release's. The archive holds no keys.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
archive=$(realpath "$1")
work=$(mktemp -d)
cd "$work"
export OUTLIVE_CONTEXT=$work/context.json
# shellcheck source=/dev/null
. "$here/servers.sh"

serve unit --control 127.0.0.1:0 --data 127.0.0.1:0
python3 - << 'END'
import os, outlive
heap = outlive.connect().heap("days", size="1MiB")
for day in range(6):
    heap.array(f"day {day}", 1 << 19, "uint8")[:] = day + 1
    heap.commit()
os._exit(0)
END
pay_and_kill_all
rm context.json

echo 'flush=0ms' > disk
serve 1 --site 127.255.69.1:9780 --rehearse-disk disk
serve 2 --site 127.255.69.2:9780 --rehearse-disk disk --join 1.media.trust/second-host.token --context 2.json
serve 3 --site 127.255.69.3:9780 --rehearse-disk disk --join 1.media.trust/third-host.token --context 3.json
outlive status --wait 60s > /dev/null
outlive region create orders --size 48MiB --copies 2
{ yes order || true; } | head -c 12000000 | outlive save orders
printf 'one\ntwo\n' | outlive append orders --lines
read -r mirror _ witness < <(outlive region show orders --json | python3 -c 'import json, sys
print(*(it["host"] for it in sorted(json.load(sys.stdin)["members"], key=lambda it: it["witness"])))')
echo 'flush=0ms rate=1MB/s' > disk
outlive region move orders --from "$mirror" --to "$witness" &
until grep -qa OutlvGAP "${witness##*.}.media"; do
    kill -0 $!
    sleep 0.2
done
outlive region show orders
kill_all

tar -cSJf "$archive" unit.media account.py {1,2,3}.media {1,2,3}.media.trust/site.json
