#!/bin/sh
# install.sh PREFIX [BUILT]: installs libraries, headers, examples, and the files for pkg-config and
# CMake. BUILT is a folder with Cargo's libraries; without it, a release is built first.
set -eu
prefix=${1:?name a prefix, such as /usr/local}
here=$(dirname "$0")
built=${2:-${CARGO_TARGET_DIR:-$here/../../target}/release}
[ $# -gt 1 ] || cargo build --release --locked --manifest-path "$here/Cargo.toml"

install -Dm 644 "$built/liboutlive_c.so" "$prefix/lib/liboutlive.so.0"
ln -sf liboutlive.so.0 "$prefix/lib/liboutlive.so"
install -m 644 "$built/liboutlive_c.a" "$prefix/lib/liboutlive.a"
install -Dm 644 -t "$prefix/include" "$here"/include/*
install -Dm 644 -t "$prefix/lib/pkgconfig" "$here/package/outlive.pc"
install -Dm 644 -t "$prefix/lib/cmake/outlive" "$here"/package/*.cmake
install -Dm 644 -t "$prefix/share/doc/outlive/examples" "$here"/examples/*
[ "$prefix" != /usr/local ] || ldconfig
