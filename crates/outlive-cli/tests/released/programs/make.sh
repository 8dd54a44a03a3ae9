#!/bin/bash
# Writes what the programs in this folder store with a release, and a site that it has recovered.
#
#     make.sh HEADERS LIBRARY ARCHIVE
#
# `outlive` and the package of `python3` must be that release's, as must the folder HEADERS and the
# shared C LIBRARY. The archive holds no keys.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
headers=$(realpath "$1") library=$(realpath "$2") archive=$(realpath "$3")
work=$(mktemp -d)
cd "$work"
export OUTLIVE_CONTEXT=$work/context.json
# shellcheck source=/dev/null
. "$here/servers.sh"

serve unit --control 127.0.0.1:0 --data 127.0.0.1:0
ln -s "$library" liboutlive.so.0
c++ -std=c++20 "-I$headers" "$here/heaps.cpp" liboutlive.so.0
LD_LIBRARY_PATH=. ./a.out
python3 "$here/tune.py"
pay_and_kill_all
rm context.json

serve first --site 127.255.68.1:9780
serve second --site 127.255.68.2:9780 --join first.media.trust/second-host.token --context 2.json
serve recovered --site 127.255.68.3:9780 --join first.media.trust/third-host.token --context 3.json
outlive status --wait 60s
outlive region create notes --size 1MiB --copies 3 --min-copies 1
printf 'before the recovery' | outlive save notes
kill_all
export OUTLIVE_CONTEXT=$work/3.json
serve recovered --recover --yes
printf 'after the recovery' | outlive append notes
kill_all

tar -cSJf "$archive" unit.media account.py base tuned.safetensors recovered.media recovered.media.trust/site.json
