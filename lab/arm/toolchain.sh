#!/bin/bash
# toolchain.sh FOLDER: prints a sysroot that has Rust's library for aarch64. That is the toolchain's
# own if it has the target. Otherwise the library is compiled into FOLDER, once for each compiler.
# Ends with 3 if this machine cannot build for aarch64, or run the result.
set -euo pipefail
target=aarch64-unknown-linux-gnu
libraries=lib/rustlib/$target/lib

impossible() { echo "no aarch64 here: $*" >&2; exit 3; }

if ! hash aarch64-linux-gnu-gcc qemu-aarch64 2> /dev/null || [[ ! -e /usr/aarch64-linux-gnu/lib/libc.so ]]; then
    impossible "run \`apt-get install gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user\`"
fi

sysroot=$(rustc --print sysroot)
if [[ ! -d $sysroot/$libraries ]]; then
    version=$(rustc --version | cut -d ' ' -f 2)
    sysroot=$1/rust-$version
fi
if [[ ! -d $sysroot/$libraries ]]; then
    command -v micromamba > /dev/null || impossible "run \`rustup target add $target\`"
    # Outside the checkout, whose workspace and settings must not apply.
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    micromamba create --quiet --yes --prefix "$work/source" --override-channels --channel conda-forge \
        --no-deps "rust-src=$version" >&2 || impossible "run \`rustup target add $target\`"
    cargo init --quiet --vcs none --lib --name empty empty
    RUSTC_BOOTSTRAP=1 __CARGO_TESTS_ONLY_SRC_ROOT=$work/source/lib/rustlib/src/rust/library \
        cargo build --quiet --release -Zbuild-std=std,test --manifest-path empty/Cargo.toml \
        --target $target --target-dir built
    mkdir -p "$sysroot/$libraries.new"
    cp built/$target/release/build/*/*/out/*.{rlib,rmeta} "$sysroot/$libraries.new"
    mv "$sysroot/$libraries.new" "$sysroot/$libraries"
fi
echo "$sysroot"
