# What the scripts of this folder share. They set `here` and `work`.
# shellcheck shell=bash disable=SC2154

kill_all() {
    jobs -pr | xargs -r kill -KILL
    wait
}
trap 'kill_all; rm -r "$work"' EXIT

serve() {
    : > "$1.out"
    outlive --retry-for 60s serve --media "file:$1.media,size=64MiB" "${@:2}" > "$1.out" &
    until grep -q '^ready: ' "$1.out"; do
        kill -0 $!
        sleep 0.2
    done
}

# Runs the pair `accounts` twice, and kills it with the server.
pay_and_kill_all() {
    cp "$here/account.py" .
    printf 'ann\nbob\n' | python3 account.py
    coproc { exec python3 account.py; }
    for name in ann cy ann bob ann; do
        echo $name >&"${COPROC[1]}"
        read -r _ <&"${COPROC[0]}"
        # The primary journals a checksum of its state meanwhile.
        sleep 0.5
    done
    kill_all
}
