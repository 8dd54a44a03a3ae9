#!/usr/bin/env bash
# `cargo xtask dist` runs this to build a tar archive, a Debian package and an OCI image, all
# reproducibly. docs/internals/decisions.md explains which of them has which build of the command.
# Run by hand, it links with this host's glibc, and not with the old one of compiler.sh.
set -euo pipefail
cd "$(dirname "$0")/.."

machine=$(uname -m)
out=${1:-target/dist}
# To try the scripts themselves: PROFILE=dev is built sooner, and STATIC and DYNAMIC name binaries
# that are built already. The C libraries lie beside the latter.
profile=${PROFILE:-release}
# `cargo xtask dist` makes a copy of the README and the manual without links to the sources.
manual=${MANUAL:-.}
maintainer=${MAINTAINER:-The Outlive project <outlive@outlive.invalid>}
umask 022

missing() { echo "dist: $1 is missing: $2" >&2; exit 1; }
sysroot=$(rustc --print sysroot)
if [[ -z ${STATIC:-} ]]; then
    musl=$machine-unknown-linux-musl
    [[ -d $sysroot/lib/rustlib/$musl/lib ]] || missing "Rust's library for $musl" "run \`rustup target add $musl\`"
    command -v musl-gcc > /dev/null || missing musl-gcc "run \`apt-get install musl-tools\`"
fi
command -v dpkg-deb > /dev/null || missing dpkg-deb "build on Debian or Ubuntu"
command -v python3 > /dev/null || missing python3 "run \`apt-get install python3\`"
rust_notices=$sysroot/share/doc/rust/COPYRIGHT-library.html
[[ -f $rust_notices ]] || missing "$rust_notices" "install Rust with rustup"
musl_notice=/usr/share/doc/musl/copyright
[[ -f $musl_notice ]] || missing $musl_notice "run \`apt-get install --reinstall musl\`"
# Only the public authorities: the build host's own bundle may have private ones, too.
authorities=/usr/share/ca-certificates/mozilla
authorities_notice=/usr/share/doc/ca-certificates/copyright
[[ -d $authorities && -f $authorities_notice ]] || missing ca-certificates "run \`apt-get install --reinstall ca-certificates\`"
# Since Debian 13 and Ubuntu 24.04, librdmacm1 is only a name that librdmacm1t64 provides.
connections=librdmacm1t64
dpkg-query --listfiles $connections &> /dev/null || connections=librdmacm1
rdma_packages=(libibverbs1 "$connections" ibverbs-providers)
dpkg-query --listfiles "${rdma_packages[@]}" &> /dev/null || missing rdma-core "run \`apt-get install ${rdma_packages[*]}\`"
case $machine in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) missing "a name for $machine in Debian and OCI" "add it to $0" ;;
esac

build() { # C_LIBRARY [ARGUMENT...]: prints where the binary is
    local target=$machine-unknown-linux-$1 folder
    cargo build --profile "$profile" --locked --package outlive-cli "${@:2}" --target "$target" || return
    folder=$(cargo metadata --format-version 1 --no-deps | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
    echo "$folder/$target/${profile/dev/debug}/outlive"
}
binary=${STATIC:-$(build musl)}
dynamic=${DYNAMIC:-$(build gnu --package outlive-c)}
# The version names the commit, and the static binary starts no dynamic one of another version.
if [[ $("$binary" --version) != "$("$dynamic" --version)" ]]; then
    echo "dist: the two builds differ in their versions: run it again, and leave the checkout alone meanwhile" >&2
    exit 1
fi

# Times in archives are the commit's.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || echo 0)}
export SOURCE_DATE_EPOCH
version=$("$binary" --version | cut -d ' ' -f 2)
pack() { # FOLDER [ENTRY]: as a tar archive on standard output, the same each time
    tar --create --directory "$1" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "${2:-.}"
}

rm -rf "$out"
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# What every form has, as it lies below /.
root=$work/root
docs=usr/share/doc/outlive
add_binary() { # BINARY PATH
    install -Dm 755 "$1" "$2"
    strip --remove-section=.comment "$2"
}
add_library() { # PREFIX
    crates/outlive-c/install.sh "$1" "$(dirname "$dynamic")"
    strip --strip-unneeded "$1/lib/liboutlive.so.0"
    strip --strip-debug --enable-deterministic-archives --remove-section=.llvmbc "$1/lib/liboutlive.a"
}
install -Dm 644 -t "$root/$docs" "$manual/README.md" CHANGELOG.md
cp -r --no-preserve=mode "$manual/docs" "$root/$docs"
python3 packaging/notices.py "$machine"-unknown-linux-{gnu,musl} > "$root/$docs/NOTICES-crates"
install -m 644 "$rust_notices" "$root/$docs/NOTICES-rust.html"
install -Dm 644 -t "$root/usr/lib/sysusers.d" packaging/sysusers/outlive.conf
install -Dm 644 -t "$root/usr/share/doc/outlive/examples" packaging/backup/*.env packaging/kv/*.env packaging/proxy/*.env packaging/run/*.env packaging/prometheus/outlive.rules.yml
install -Dm 644 -t "$root/$docs/examples/python" python/examples/*.py
install -Dm 644 -t "$root/usr/lib/systemd/system" packaging/systemd/*.service
completions() { # SHELL FILE
    mkdir -p "$(dirname "$root/$2")"
    "$binary" completions "$1" > "$root/$2"
}
completions bash usr/share/bash-completion/completions/outlive
completions zsh usr/share/zsh/vendor-completions/_outlive
completions fish usr/share/fish/vendor_completions.d/outlive.fish
"$binary" man "$root/usr/share/man/man1"
gzip --best --no-name "$root"/usr/share/man/man1/*
find "$root" -type d -exec chmod 755 {} +
package=$work/package
cp -r "$root" "$package"
add_binary "$dynamic" "$package/usr/bin/outlive"
add_library "$package/usr"
add_binary "$binary" "$root/usr/bin/outlive"
add_binary "$dynamic" "$root/usr/bin/outlive-rdma"
install -m 644 -t "$root/$docs" LICENSE-APACHE LICENSE-MIT
install -m 644 $musl_notice "$root/$docs/NOTICES-musl"

# 1. An archive to be unpacked anywhere: its folder holds the binaries, and the rest beside them.
name=outlive-$version-$machine-linux
mkdir -p "$work/archive/$name"
cp -r "$root"/usr/bin/* "$root/usr/lib" "$root/usr/share" "$work/archive/$name"
add_library "$work/archive/$name"
ln -s share/doc/outlive/docs "$work/archive/$name/manual"
pack "$work/archive" "./$name" | gzip --no-name > "$out/$name.tar.gz"

# 2. A Debian package.
cat - LICENSE-MIT > "$package/$docs/copyright" << END
Copyright $(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y) The Outlive contributors

You may use Outlive under the Apache License 2.0
(/usr/share/common-licenses/Apache-2.0), or under the MIT License below.

The program contains code of others. Its licences and copyright notices are in
NOTICES-crates.gz and NOTICES-rust.html in this folder.

END
gzip --best --no-name > "$package/$docs/changelog.gz" << END
outlive ($version) unstable; urgency=medium

  * CHANGELOG.md.gz in this folder lists the changes.

 -- $maintainer  $(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
END
gzip --best --no-name "$package/$docs"/{CHANGELOG.md,NOTICES-crates}
install -Dm 755 -t "$package/DEBIAN" packaging/debian/postinst
echo 'activate-noawait ldconfig' > "$package/DEBIAN/triggers"
echo "liboutlive 0 outlive (>= $version)" > "$package/DEBIAN/shlibs"
# dpkg-shlibdeps would go by this host's glibc, in which functions have moved between the libraries.
glibc=$(readelf --version-info "$package"/usr/{bin/outlive,lib/liboutlive.so.0} | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -1)
(cd "$package" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum > DEBIAN/md5sums)
cat > "$package/DEBIAN/control" << END
Package: outlive
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$package/usr" | cut -f 1)
Depends: libc6 (>= $glibc), libgcc-s1 | libgcc1
Recommends: ca-certificates, libibverbs1, librdmacm1, ibverbs-providers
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
# Backups verify an object store's certificate with these.
mkdir -p "$work/layer/etc/ssl/certs"
(LC_ALL=C && awk 1 "$authorities"/*.crt) > "$work/layer/etc/ssl/certs/ca-certificates.crt"
install -m 644 $authorities_notice "$work/layer/$docs/NOTICES-ca-certificates"
packaging/libraries.sh "$work/layer" "$dynamic" "${rdma_packages[@]}"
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
               "annotations":{"io.containerd.image.name":"docker.io/library/outlive:$version",
                              "org.opencontainers.image.ref.name":"outlive:$version"}}]}
END
# Docker's classic image store reads only this file.
blob() { sed 's|.*sha256:\([0-9a-f]*\).*|blobs/sha256/\1|' <<< "$1"; }
cat > "$image/manifest.json" << END
[{"Config":"$(blob "$config")","RepoTags":["outlive:$version"],"Layers":["$(blob "$layer")"]}]
END
echo '{"imageLayoutVersion":"1.0.0"}' > "$image/oci-layout"
pack "$image" > "$out/outlive-$version-$architecture.oci.tar"

# 4. The Python package, which `cargo xtask dist` has made before, with both binaries.
if [[ -n ${WHEEL:-} ]]; then
    cp "$WHEEL"/*.whl "$out"
    python3 python/backend/with_command.py "$out"/*.whl "$root/usr/bin/outlive" "$root/$docs"/NOTICES-* \
        --dynamic "$root/usr/bin/outlive-rdma"
fi

(cd "$out" && sha256sum -- * > SHA256SUMS && cat SHA256SUMS)
