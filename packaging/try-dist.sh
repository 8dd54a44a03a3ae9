#!/usr/bin/env bash
# Checks that each package, alone in a root folder, keeps a state across a server's crash.
set -euo pipefail
dist=$(realpath "${1:-$(dirname "$0")/../target/dist}")
[[ $(id --user) == 0 ]] || { echo "try-dist: chroot needs root" >&2; exit 1; }

chroot=$(PATH=$PATH:/usr/sbin command -v chroot)
work=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill -9 "$server" 2> /dev/null || true; rm -rf "$work"' EXIT

try() { # NAME ROOT PROGRAM
    local name=$1 root=$2 program=$3
    inside() { env -i HOME=/home "$chroot" "$root" "$program" "$@"; }
    mkdir -p "$root/home" "$root/tmp" "$root/proc" "$root/dev"
    inside --version
    start() {
        rm -f "$work/said"
        mkfifo "$work/said"
        env -i HOME=/home "$chroot" "$root" "$program" serve --media file:/home/unit.media,size=64MiB \
            --control 127.0.0.1:0 --data 127.0.0.1:0 > "$work/said" &
        server=$!
        # One line, when it is ready.
        read -r _ < "$work/said"
    }
    start
    inside region create notes --size 16MiB
    echo "kept by $name" | inside save notes
    kill -9 "$server"
    wait "$server" 2> /dev/null || true
    start
    [[ $(inside load notes) == "kept by $name" ]]
    kill "$server"
    wait "$server"
    server=
    echo "$name: works in a clean root"
}

try_library() { # NAME PREFIX
    cc "$2/share/doc/outlive/examples/words.c" -I"$2/include" -L"$2/lib" -loutlive -o "$work/words"
    echo "$1: an example links with its library"
}

mkdir "$work/archive" "$work/prefix"
tar --extract --file "$dist"/outlive-*-linux.tar.gz --directory "$work/prefix" --strip-components=1
try_library archive "$work/prefix"
tar --extract --file "$dist"/outlive-*-linux.tar.gz --directory "$work/archive" --strip-components=2
try archive "$work/archive" /outlive

dpkg-deb --extract "$dist"/outlive_*.deb "$work/package"
try_library package "$work/package/usr"
# The libraries of its dependencies.
ldd "$work/package/usr/bin/outlive" | grep --only-matching '/[^ ]*' | xargs cp --dereference --parents --target-directory "$work/package"
try package "$work/package" /usr/bin/outlive
"$work/package/usr/bin/outlive" doctor --json | grep '"build_has_rdma":true' > /dev/null
if command -v lintian > /dev/null; then
    lintian --allow-root --fail-on error "$dist"/outlive_*.deb
else
    echo "SKIPPED: lintian is not installed"
fi

# As an engine does: index, manifest, configuration, layers, each found by its digest and checked.
mkdir "$work/image" "$work/container"
tar --extract --file "$dist"/outlive-*.oci.tar --directory "$work/image"
(cd "$work/image/blobs/sha256" && for blob in *; do echo "$blob  $blob"; done | sha256sum --check --quiet)
digests() { grep --only-matching 'sha256:[0-9a-f]*' "$1" | cut -d : -f 2; }
manifest=$(digests "$work/image/index.json")
mapfile -t parts < <(digests "$work/image/blobs/sha256/$manifest")
tar --extract --gzip --file "$work/image/blobs/sha256/${parts[1]}" --directory "$work/container"
entry=$(sed -n 's/.*"Entrypoint":\["\([^"]*\)"\].*/\1/p' "$work/image/blobs/sha256/${parts[0]}")
try image "$work/container" "$entry"
grep --quiet 'BEGIN CERTIFICATE' "$work/container/etc/ssl/certs/ca-certificates.crt"
echo "image: has the public authorities"

# Both ways in which engines read the archive.
if command -v skopeo > /dev/null; then
    for format in oci-archive docker-archive; do
        skopeo --insecure-policy copy --quiet "$format:$(echo "$dist"/outlive-*.oci.tar)" "dir:$work/$format"
    done
else
    echo "SKIPPED: skopeo is not installed"
fi
