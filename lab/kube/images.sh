#!/bin/bash
# images.sh FOLDER TOOLS BINARY: assembles the test cluster's images from this machine's files, as
# archives in FOLDER. BINARY is the `outlive` to test.
set -euo pipefail
out=$1 tools=$2 binary=$3
work=$(mktemp -d "$out/work.XXXXXX")
trap 'rm -rf "$work"' EXIT
case $(uname -m) in
    aarch64) architecture=arm64 ;;
    *) architecture=amd64 ;;
esac

begin() { # NAME
    name=$1 root=$work/$1/root
    mkdir -p "$root/usr/bin"
    mkdir -m 1777 "$root/tmp"
}
add_libraries() { # PROGRAM...: a static one has none
    for library in $(ldd "$@" 2> /dev/null | grep -o '[[:space:]]/[^ ]*'); do
        install -D "$library" "$root$library"
    done
}
add_busybox() { # COMMAND...
    cp "$tools/bin/busybox" "$root/usr/bin"
    for command; do ln -s busybox "$root/usr/bin/$command"; done
}
finish() { # ENTRYPOINT, as JSON
    cd "$work/$name"
    tar --create --file layer.tar --directory root .
    cat > config.json << END
{"architecture": "$architecture", "os": "linux",
 "config": {"Entrypoint": $1, "Env": ["PATH=/usr/bin", "HOME=/var/lib/outlive"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c 1-64)"]}}
END
    cat > manifest.json << END
[{"Config": "config.json", "RepoTags": ["test.invalid/$name:1"], "Layers": ["layer.tar"]}]
END
    tar --create --file "$out/$name.tar" manifest.json config.json layer.tar
}

# Holds each pod's namespaces.
begin pause
add_busybox sleep
finish '["sleep", "2147483647"]'

# Like the released image, it has no shell and no accounts.
begin outlive
install --strip "$binary" "$root/usr/bin/outlive"
add_libraries "$binary"
finish '["/usr/bin/outlive"]'

# A user's image, without Outlive. The libraries let it run a binary that is not static, too.
begin redis
redis=$(command -v redis-server)
install "$redis" "$root/usr/bin"
add_libraries "$redis" "$binary"
add_busybox sh cat ls
mkdir "$root/etc"
ln -s usr/bin "$root/bin"
printf '%s\n' root:x:0:0::/:/bin/sh redis:x:999:999::/tmp:/bin/sh > "$root/etc/passwd"
printf '%s\n' root:x:0: redis:x:999: > "$root/etc/group"
finish '[]'
