#!/bin/bash
# host.sh NAME STATE TOOLS CGROUP...: process 1 of a host of the test cluster. cluster.sh starts it
# in new namespaces. It builds a root through which the machine cannot be changed, and then runs the
# host's daemons.
#
# Hosts are at 10.77.0.1 (hub) and 10.77.0.1N, the pods of node N in 10.78.N.0/24, and Services in
# 10.96.0.0/16.
set -euo pipefail
(($$ == 1)) || { echo "only cluster.sh starts host.sh" >&2; exit 2; }
name=$1 state=$2 tools=$3 cgroups=("${@:4}")
number=${name#n}

make_root() {
    mount -t tmpfs -o mode=755 root "$state/root"
    cd "$state/root"
    mkdir -p usr etc/alternatives var run tmp proc sys dev/{pts,shm} opt cluster old
    for folder in bin sbin lib lib64; do ln -s usr/$folder $folder; done
    mount --bind -o ro /usr usr
    mount --bind -o ro /etc/alternatives etc/alternatives
    mount --bind -o ro "$tools" opt
    mount --bind -o ro "$state/shared" cluster
    mount --bind "$state/$name" var
    mkdir -p var/{lib,tmp}
    ln -sfn /run var/run
    cp /etc/{passwd,group,ld.so.cache} etc
    md5sum <<< "$name" | cut -c 1-32 > etc/machine-id
    echo "127.0.0.1 localhost $name" > etc/hosts
    : > etc/resolv.conf
    make_devices
    mount_kernel
    echo "$name" > /proc/sys/kernel/hostname
    pivot_root . old
    cd /
    umount --lazy /old
    mount --make-rshared /
}

# No disks and no kernel log, because a privileged pod gets every device of its host.
make_devices() {
    cp -a /dev/{null,zero,full,random,urandom,tty,fuse} dev
    chmod 666 dev/fuse
    # The kubelet insists on reading this file. An open FIFO never ends.
    mkfifo dev/kmsg
    exec 9<> dev/kmsg
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
}

mount_kernel() {
    # Only the network's settings belong to a namespace, so all others are read-only.
    mount -t proc proc proc
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    # The kubelet starts only if it reads these values. Plain files show them.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        echo "${setting#*=}" > run/setting
        mount --bind run/setting "proc/sys/${setting%=*}"
        rm run/setting
    done
    mount -t sysfs -o ro sysfs sys
    mount -t tmpfs cgroup sys/fs/cgroup
    for group in "${cgroups[@]}"; do
        kind=$(cut -d / -f 5 <<< "$group")
        mkdir "sys/fs/cgroup/$kind"
        mount --bind "$group" "sys/fs/cgroup/$kind"
    done
}

route_to_pods() {
    for other in 1 2 3; do
        [[ $other == "$number" ]] || ip route add "10.78.$other.0/24" via "10.77.0.1$other"
    done
}

daemon() { "$@" >> "/var/log/$1.log" 2>&1 & }
# cluster.sh bounds these waits.
await() { until "$@" > /dev/null 2>&1; do sleep 0.3; done; }

run_hub() {
    # A bridge without an address of its own would take that of a port, which may be removed.
    ip link add switch address 02:00:00:00:00:ff up type bridge
    ip address add 10.77.0.1/24 dev switch
    route_to_pods
    touch /run/has-root
    daemon etcd --data-dir /var/lib/etcd --unsafe-no-fsync
    # The watch cache needs a newer etcd than conda-forge's 3.4.16.
    daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --watch-cache=false \
        --advertise-address 10.77.0.1 --service-cluster-ip-range 10.96.0.0/16 \
        --allow-privileged --authorization-mode RBAC --token-auth-file /cluster/tokens \
        --tls-cert-file /cluster/api.pem --tls-private-key-file /cluster/api.key \
        --kubelet-preferred-address-types InternalIP --service-account-issuer test \
        --service-account-key-file /cluster/api.key --service-account-signing-key-file /cluster/api.key
    await kubectl get --raw /readyz
    daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --root-ca-file /cluster/ca.pem --service-account-private-key-file /cluster/api.key
    daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
    # Like most clusters, it answers with a replaced pod's old address for up to 30 s.
    cat > /etc/Corefile << END
.:53 {
    bind 10.77.0.1
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG
        ttl 30
    }
    cache 30
}
END
    daemon coredns -conf /etc/Corefile
}

run_node() {
    touch /run/has-root
    await ip link set eth0 up
    ip address add "10.77.0.1$number/24" dev eth0
    ip route add 10.96.0.0/16 via 10.77.0.1
    route_to_pods
    echo 1 > /proc/sys/net/ipv4/ip_forward
    mkdir -p /etc/cni/net.d
    cat > /etc/cni/net.d/pods.conflist << END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.78.$number.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    # Lowering a process's OOM score needs a capability that root in a container lacks.
    cat > /etc/containerd.toml << END
version = 2
root = "/var/lib/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "test.invalid/pause:1"
restrict_oom_score_adj = true
cni.bin_dir = "/opt/bin"
END
    # The machine's free memory and disk must not evict pods or delete images.
    cat > /etc/kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.77.0.1]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/plugins
protectKernelDefaults: true
failSwapOn: false
failCgroupV1: false
oomScoreAdj: 0
evictionHard: {memory.available: 0%, nodefs.available: 0%, imagefs.available: 0%}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
END
    daemon containerd --config /etc/containerd.toml
    await ctr version
    if [[ ! -e /var/lib/has-images ]]; then
        for image in /cluster/images/*.tar; do ctr --namespace k8s.io images import "$image"; done
        touch /var/lib/has-images
    fi
    await kubectl get --raw /readyz
    daemon kubelet --config /etc/kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "10.77.0.1$number"
    # The size of the table of connections is a setting of the whole machine.
    daemon kube-proxy --kubeconfig "$KUBECONFIG" --conntrack-max-per-core 0 --oom-score-adj 0
    daemon keep_logs
}

# The kubelet deletes a pod's logs with the pod. Hard links keep them, and grow with them.
keep_logs() {
    while sleep 3; do cp --archive --link --force /var/log/pods/. /var/log/all-pods || true; done
}

make_root
export PATH=/opt/bin:/usr/sbin:/usr/bin HOME=/var/tmp KUBECONFIG=/cluster/kubeconfig
ip link set lo up
if [[ $name == hub ]]; then run_hub; else run_node; fi
# Process 1 reaps orphans while it waits.
sleep infinity &
wait
