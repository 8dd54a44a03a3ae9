#!/usr/bin/env bash
# Checks that each package, alone in a root folder, keeps a state across a server's crash, that
# it needs no glibc after 2.28, and that it can load the RDMA libraries.
set -euo pipefail
dist=$(realpath "${1:-$(dirname "$0")/../target/dist}")
[[ $(id --user) == 0 ]] || { echo "try-dist: chroot needs root" >&2; exit 1; }

chroot=$(PATH=$PATH:/usr/sbin command -v chroot)
compiler=$("$(dirname "$0")/compiler.sh" "$(dirname "$0")/../target/glibc")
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
            --control 127.0.0.1:0 --data 127.0.0.1:0 --volatile-medium > "$work/said" &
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
    local example=("$2/share/doc/outlive/examples/words.c" -I"$2/include" -o "$work/words")
    "$compiler" "${example[@]}" -L"$2/lib" -loutlive
    "$compiler" "${example[@]}" "$2/lib/liboutlive.a" -lpthread -lm -ldl
    echo "$1: an example links with its libraries and glibc 2.28"
}

add_old_glibc() { # ROOT
    mkdir -p "$1/lib64" "$1/lib"
    cp -a "$("$compiler" -print-sysroot)"/lib64/{ld-,lib{c,dl,m,pthread,rt,util}[.-]}*so* "$1/lib64"
    cp --dereference "$("$compiler" -print-file-name=libgcc_s.so.1)" "$1/lib64"
    # The loader's folder on aarch64.
    ln -sr "$1"/lib64/ld-linux* "$1/lib"
}

# The command loads the libraries only if the kernel lists an adapter. It needs /proc and /dev/null
# to start its dynamic build.
with_adapter() { # ROOT COMMAND...
    mkdir -p "$1/sys/class/infiniband/pretended"
    # shellcheck disable=SC2016
    timeout 60 unshare --mount sh -c 'mount --rbind /proc "$1/proc" && mount --rbind /dev "$1/dev" && exec "$0" "$@"' "$chroot" "$@"
}

# Prints which build of the command has run, and how far it came with RDMA.
rdma_in() { # ROOT PROGRAM
    case $(with_adapter "$@" doctor --json) in
        *'"no_adapters":"this static binary'*) echo static ;;
        *'"no_adapters":"libibverbs.so.1 cannot be loaded'*) echo dynamic ;;
        *'"no_adapters":"'*'cannot be loaded'*) echo incomplete ;;
        *'"build_has_rdma":true'*) echo loaded ;;
    esac
}

expect() { # WHAT EXPECTED FOUND
    [[ $2 == "$3" ]] || { echo "try-dist: $1: expected \"$2\", found \"$3\"" >&2; exit 1; }
    echo "$1: $2"
}

try_install() { # NAME ROOT PROGRAM
    with_adapter "$2" "$3" install /installed
    cmp "$2/installed/outlive" "$2$3"
    "$chroot" "$2/installed" /outlive --version
    echo "$1: installs a copy that needs no library, also on a host with an adapter"
}

# The static binary goes on by itself, and says why.
expect_refusal() { # NAME ROOT REASON
    expect "$1, its build" static "$(rdma_in "$2" /outlive)"
    expect "$1, the reason" "$3" "$(with_adapter "$2" /outlive doctor | grep --only-matching --fixed-strings "$3")"
}

try_both_builds() { # NAME ROOT
    try "$@" /outlive
    expect_refusal "$@" "glibc is missing"
    add_old_glibc "$2"
    expect "$1 with glibc 2.28" dynamic "$(rdma_in "$2" /outlive)"
    try_install "$@" /outlive
}

# An entry for `.` would give its owner and mode to the folder in which the archive is unpacked.
mkdir --mode=700 "$work/home"
tar --extract --file "$dist"/outlive-*-linux.tar.gz --directory "$work/home"
expect "the mode of a folder in which the archive is unpacked" 700 "$(stat --format=%a "$work/home")"

mkdir "$work/archive"
tar --extract --file "$dist"/outlive-*-linux.tar.gz --directory "$work/archive" --strip-components=2
try_library archive "$work/archive"
try_both_builds archive "$work/archive"
"$compiler" -x c - -o "$work/archive/outlive-rdma" <<< 'int puts(const char *); int main(void) { return puts("outlive 0.0.0") < 0; }'
expect_refusal archive "$work/archive" 'it is "outlive 0.0.0"'
cp "$work/archive/outlive" "$work/archive/outlive-rdma"
expect_refusal archive "$work/archive" "it is a static binary too"
rm "$work/archive/outlive-rdma"
expect_refusal archive "$work/archive" "the file is missing"

# `cargo xtask dist` has checked the version of glibc that the Python module needs.
for wheel in "$dist"/*.whl; do
    [[ -e $wheel ]] || { echo "SKIPPED: there is no wheel"; break; }
    python3 -m zipfile --extract "$wheel" "$work/unzipped"
    install -D -t "$work/wheel" "$work"/unzipped/*.data/scripts/*
    try_both_builds wheel "$work/wheel"
done

dpkg-deb --extract "$dist"/outlive_*.deb "$work/package"
dpkg --compare-versions "$(dpkg-deb --field "$dist"/outlive_*.deb Depends | grep -oP 'libc6 \(>= \K[0-9.]+')" le 2.28
try_library package "$work/package/usr"
add_old_glibc "$work/package"
try package "$work/package" /usr/bin/outlive
expect "package with glibc 2.28" dynamic "$(rdma_in "$work/package" /usr/bin/outlive)"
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
expect "image, its RDMA libraries" loaded "$(rdma_in "$work/container" "$entry")"
try_install image "$work/container" "$entry"

# Both ways in which engines read the archive.
if command -v skopeo > /dev/null; then
    for format in oci-archive docker-archive; do
        skopeo --insecure-policy copy --quiet "$format:$(echo "$dist"/outlive-*.oci.tar)" "dir:$work/$format"
    done
else
    echo "SKIPPED: skopeo is not installed"
fi
