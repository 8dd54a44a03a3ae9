#!/bin/bash
# tools.sh FOLDER: fetches the test cluster's programs into FOLDER/bin, unless they are there.
# Packages are only unpacked: nothing is installed on this machine, and no service starts.
# Ends with 3 if this machine cannot run the cluster.
set -euo pipefail
tools=$1

conda_packages=(kubernetes-{server,node,client}=1.34 kubernetes-helm coredns etcd)
conda_programs=(kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl helm coredns etcd)
debian_packages=(containerd runc containernetworking-plugins busybox-static)
debian_programs=(containerd containerd-shim-runc-v2 ctr runc ptp host-local loopback busybox)

impossible() { echo "no test cluster here: $*" >&2; exit 3; }
need() { command -v "$1" > /dev/null || impossible "$1 is missing: $2"; }
has_all() { for program; do [[ -x $tools/bin/$program ]] || return 1; done; }
take() { # FOLDER PROGRAM...: each appears whole or not at all
    for program in "${@:2}"; do
        cp "$(find "$1" -type f -executable -name "$program" -print -quit)" "$work/$program"
        mv "$work/$program" "$tools/bin"
    done
}

((EUID == 0)) || impossible "namespaces and cgroups need root"
[[ -c /dev/fuse ]] || impossible "/dev/fuse is missing"
[[ -d /sys/fs/cgroup/memory && -d /sys/fs/cgroup/pids && ! -e /sys/fs/cgroup/cgroup.controllers ]] ||
    impossible "it needs cgroups of version 1: boot with systemd.unified_cgroup_hierarchy=0"
for pair in ip:iproute2 iptables:iptables nsenter:util-linux openssl:openssl strip:binutils \
    redis-server:redis-server; do
    need "${pair%:*}" "run \`apt-get install ${pair#*:}\`"
done

mkdir -p "$tools/bin"
work=$(mktemp -d "$tools/fetch.XXXXXX")
trap 'rm -rf "$work"' EXIT

if ! has_all "${conda_programs[@]}"; then
    need micromamba "install it, or put these programs into $tools/bin: ${conda_programs[*]}"
    echo "fetching from conda-forge: ${conda_packages[*]}"
    micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$work/conda" \
        --channel conda-forge "${conda_packages[@]}" || impossible "micromamba cannot fetch them"
    take "$work/conda/bin" "${conda_programs[@]}"
fi

if ! has_all "${debian_programs[@]}"; then
    need apt-get "put these programs into $tools/bin: ${debian_programs[*]}"
    echo "fetching from Debian: ${debian_packages[*]}"
    (cd "$work" && apt-get -qq -o APT::Sandbox::User=root download "${debian_packages[@]}") ||
        impossible "apt cannot fetch them: run \`apt-get update\`"
    for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/debian"; done
    take "$work/debian" "${debian_programs[@]}"
fi
