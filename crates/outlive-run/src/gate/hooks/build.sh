#!/bin/sh
# Compiles the gate's programs for the kernel. Run it after changing a C file here, and commit all
# that it writes. It needs Debian's packages clang, llvm and libbpf-dev, which no other build does.
set -eu
cd "$(dirname "$0")"
clang -target bpfel -mcpu=v3 -O2 -g -Wall -Wextra -Werror -fdebug-compilation-dir=. \
    -I"/usr/include/$(cc -dumpmachine)" -c hooks.c -o hooks.o
llvm-strip --strip-debug hooks.o
sha256sum -- *.c *.h hooks.o > SHA256SUMS
