#!/usr/bin/env bash
# compiler.sh FOLDER: prints the path of a C compiler that links with glibc 2.28, the version of
# RHEL 8. It fetches the compiler from conda-forge into FOLDER, unless it is there.
#
# Zig could link for that version too, but with an unwinder of its own. Python ends its threads with
# that of libgcc, and one process must not mix the two.
set -euo pipefail
folder=$(realpath --canonicalize-missing "$1")
machine=$(uname -m)
compiler=$folder/bin/$machine-conda-linux-gnu-gcc

if [[ ! -e $folder/ready ]]; then
    command -v micromamba > /dev/null ||
        { echo "dist: micromamba is missing: install it, to fetch a compiler for glibc 2.28" >&2; exit 1; }
    rm -rf "$folder"
    platform=linux-${machine/x86_64/64}
    micromamba create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge \
        "gcc_impl_$platform=13" "sysroot_$platform=2.28" >&2
    # Otherwise every program would look for its libraries in this folder.
    sed --in-place 's/%{!static:-rpath [^}]*}//' "$("$compiler" -print-file-name=specs)"
    touch "$folder/ready"
fi
echo "$compiler"
