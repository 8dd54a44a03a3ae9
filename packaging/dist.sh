#!/usr/bin/env bash
# Makes what people install: a static binary in a tar archive, a Debian package, and an OCI image.
# `cargo xtask dist` runs it.
# Needs the Rust target for musl, a C compiler for it, and dpkg-deb. The same commit gives the same
# files.
set -euo pipefail
cd "$(dirname "$0")/.."

machine=$(uname -m)
target=$machine-unknown-linux-musl
out=${1:-target/dist}
# To try the scripts themselves: PROFILE=dev is built sooner.
profile=${PROFILE:-release}

missing() { echo "dist: $1 is missing: $2" >&2; exit 1; }
[[ -d $(rustc --print sysroot)/lib/rustlib/$target/lib ]] || missing "Rust's library for $target" "run \`rustup target add $target\`"
command -v musl-gcc > /dev/null || missing musl-gcc "run \`apt-get install musl-tools\`"
command -v dpkg-deb > /dev/null || missing dpkg-deb "run \`apt-get install dpkg\`"
case $machine in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) missing "a name for $machine in Debian and OCI" "add it to $0" ;;
esac

cargo build --profile "$profile" --locked --package outlive-cli --bin outlive --target "$target"
binary=$(cargo metadata --format-version 1 --no-deps | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')/$target/${profile/dev/debug}/outlive

# Times in archives are the commit's.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || echo 0)}
export SOURCE_DATE_EPOCH
version=$("$binary" --version | cut -d ' ' -f 2)
pack() { # FOLDER: as a tar archive on standard output, the same each time
    tar --create --directory "$1" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner .
}

rm -rf "$out"
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# What every form has, as it lies below /.
root=$work/root
install -Dm 755 "$binary" "$root/usr/bin/outlive"
strip "$root/usr/bin/outlive"
install -Dm 644 -t "$root/usr/share/doc/outlive" LICENSE-APACHE LICENSE-MIT README.md CHANGELOG.md
install -Dm 644 -t "$root/usr/share/doc/outlive/examples" packaging/kv/*.env packaging/run/*.env packaging/prometheus/outlive.rules.yml
install -Dm 644 -t "$root/usr/lib/systemd/system" packaging/systemd/*.service
completions() { # SHELL FILE
    mkdir -p "$(dirname "$root/$2")"
    "$binary" completions "$1" > "$root/$2"
}
completions bash usr/share/bash-completion/completions/outlive
completions zsh usr/share/zsh/vendor-completions/_outlive
completions fish usr/share/fish/vendor_completions.d/outlive.fish
"$binary" man "$root/usr/share/man/man1"
gzip --no-name "$root"/usr/share/man/man1/*
find "$root" -type d -exec chmod 755 {} +

# 1. An archive to be unpacked anywhere: its folder holds the binary itself, and the rest beside it.
name=outlive-$version-$machine-linux
mkdir -p "$work/archive/$name"
cp -r "$root/usr/bin/outlive" "$root/usr/lib" "$root/usr/share" "$work/archive/$name"
pack "$work/archive" | gzip --no-name > "$out/$name.tar.gz"

# 2. A Debian package.
package=$work/package
cp -r "$root" "$package"
mkdir "$package/DEBIAN"
cat > "$package/DEBIAN/control" << END
Package: outlive
Version: $version
Architecture: $architecture
Maintainer: The Outlive project <outlive@localhost>
Installed-Size: $(du -sk "$root" | cut -f 1)
Section: admin
Priority: optional
Description: lets the state of a process outlive the process
 A persistent memory unit with its manager, a checkpoint store for scripts, and
 key-value pairs that fail over in milliseconds.
END
dpkg-deb --root-owner-group -Zgzip --build "$package" "$out/outlive_${version}_$architecture.deb" > /dev/null

# 3. An OCI image, laid out as a folder in a tar archive: `docker load`, `podman load` and `skopeo
# copy oci-archive:` take it.
image=$work/image
mkdir -p "$image/blobs/sha256" "$work/layer/var/lib/outlive" "$work/layer/tmp"
cp -r "$root/usr" "$work/layer"
rm -r "$work/layer/usr/lib"
chmod 1777 "$work/layer/tmp"
put() { # FILE: into the image; prints what refers to it
    local digest size
    digest=$(sha256sum "$1" | cut -d ' ' -f 1)
    size=$(stat --format=%s "$1")
    mv "$1" "$image/blobs/sha256/$digest"
    echo "\"digest\":\"sha256:$digest\",\"size\":$size"
}
pack "$work/layer" > "$work/layer.tar"
content=$(sha256sum "$work/layer.tar" | cut -d ' ' -f 1)
gzip --no-name "$work/layer.tar"
layer=$(put "$work/layer.tar.gz")
created=$(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
cat > "$work/config.json" << END
{"created":"$created","architecture":"$architecture","os":"linux",
 "config":{"Entrypoint":["/usr/bin/outlive"],"Cmd":["--help"],"Env":["HOME=/var/lib/outlive"],"WorkingDir":"/var/lib/outlive",
           "Volumes":{"/var/lib/outlive":{}}},
 "rootfs":{"type":"layers","diff_ids":["sha256:$content"]}}
END
config=$(put "$work/config.json")
cat > "$work/manifest.json" << END
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
 "config":{"mediaType":"application/vnd.oci.image.config.v1+json",$config},
 "layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar+gzip",$layer}]}
END
manifest=$(put "$work/manifest.json")
cat > "$image/index.json" << END
{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json",
 "manifests":[{"mediaType":"application/vnd.oci.image.manifest.v1+json",$manifest,
               "annotations":{"org.opencontainers.image.ref.name":"outlive:$version"}}]}
END
echo '{"imageLayoutVersion":"1.0.0"}' > "$image/oci-layout"
pack "$image" > "$out/outlive-$version-$architecture.oci.tar"

# 4. The Python package, which `cargo xtask dist` has made before, with the same binary.
if [[ -n ${WHEEL:-} ]]; then
    cp "$WHEEL"/*.whl "$out"
    python3 python/backend/with_command.py "$out"/*.whl "$root/usr/bin/outlive"
fi

(cd "$out" && sha256sum -- * > SHA256SUMS && cat SHA256SUMS)
