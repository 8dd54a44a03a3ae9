#!/bin/bash
# A Kubernetes cluster with real kubelets on this machine. `cargo xtask kube` drives it.
#
#   cluster.sh FOLDER up BINARY             FOLDER/tools must have been filled by tools.sh
#   cluster.sh FOLDER on HOST COMMAND...    for example: on hub kubectl get pods
#   cluster.sh FOLDER init HOST             prints the id of the host's first process
#   cluster.sh FOLDER lose NODE
#   cluster.sh FOLDER start NODE
#   cluster.sh FOLDER down                  leaves the logs in FOLDER/logs
#
# The hosts are `hub` (control plane, DNS and the switch) and the nodes n1 to n3. Each has its own
# namespaces and cgroups, and no route out. The namespaces have no names, so they end with their
# processes. Every host sees the chart at /cluster/chart, and the test's values beside it.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
folder=$(realpath "$1")
state=$folder/cluster tools=$folder/tools
nodes=(n1 n2 n3)

up() {
    mkdir "$state"
    mkdir -p "$state"/{root,shared/images}
    # Recorded, because later calls may come from other cgroups.
    while IFS=: read -r _ kind path; do
        kind=${kind#name=}
        [[ ! -d /sys/fs/cgroup/${kind:=unified} ]] || echo "/sys/fs/cgroup/$kind${path%/}/outlive-kube-$$"
    done < /proc/self/cgroup > "$state/cgroups"
    "$here/images.sh" "$state/shared/images" "$tools" "$(realpath "$1")"
    cp -r "$here/../../packaging/helm/outlive" "$state/shared/chart"
    cp "$here"/{values,volumes}.yaml "$state/shared"
    make_credentials
    for host in hub "${nodes[@]}"; do start "$host"; done
    await "the nodes did not register" on hub kubectl get nodes "${nodes[@]}"
    on hub kubectl wait nodes --all --for condition=Ready --timeout 5m > /dev/null
    on hub kubectl apply --filename /cluster/volumes.yaml > /dev/null
}

# One key serves the API and signs service accounts, and all daemons share one token. Pods have only
# the rights of their roles.
make_credentials() (
    cd "$state/shared"
    umask 077
    new=(openssl req -x509 -newkey rsa:2048 -nodes -days 30)
    "${new[@]}" -subj /CN=cluster -keyout ca.key -out ca.pem 2> /dev/null
    "${new[@]}" -subj /CN=api -keyout api.key -out api.pem -CA ca.pem -CAkey ca.key \
        -addext subjectAltName=IP:10.77.0.1,IP:10.96.0.1,DNS:kubernetes.default.svc \
        -addext basicConstraints=critical,CA:FALSE 2> /dev/null
    token=$(openssl rand -hex 16)
    echo "$token,admin,1,system:masters" > tokens
    cat > kubeconfig << END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
clusters: [{name: test, cluster: {server: "https://10.77.0.1:6443", certificate-authority: ca.pem}}]
users: [{name: admin, user: {token: "$token"}}]
END
)

start() {
    local host=$1 groups
    mkdir -p "$state/$host"/{log,volume}
    mapfile -t groups < <(cgroups "$host")
    for group in "${groups[@]}"; do
        mkdir "$group"
        if [[ -e $group/cpuset.cpus ]]; then
            for file in cpuset.{cpus,mems}; do cat "$group/../$file" > "$group/$file"; done
        fi
        # Beside other work, a cgroup would get only the share of one thread for all its daemons.
        [[ ! -e $group/cpu.shares ]] || echo $((8 * 1024)) > "$group/cpu.shares"
    done
    (
        for group in "${groups[@]}"; do echo $BASHPID > "$group/cgroup.procs"; done
        exec env -i PATH=/usr/sbin:/usr/bin setsid unshare --net --mount --pid --uts --ipc --cgroup \
            --kill-child "$here/host.sh" "$host" "$state" "$tools" "${groups[@]}"
    ) < /dev/null >> "$state/$host/log/host.log" 2>&1 {lock}<&- &
    await "$host did not start" on "$host" test -e /run/has-root
    [[ $host == hub ]] ||
        nsenter --target "$(init hub)" --net ip link add "$host" up master switch type veth \
            peer name eth0 address "02:00:00:00:00:0${host#n}" netns "$(init "$host")"
}

# The link goes first, so that no peer gets a reset. Files keep what was in the page cache.
lose() {
    on hub ip link delete "$1"
    end "$1"
}

down() {
    [[ -e $state/cgroups ]] || { rm -rf "$state"; return; }
    rm -rf "$folder/logs"
    mkdir "$folder/logs"
    for host in "${nodes[@]}" hub; do
        end "$host"
        [[ ! -d $state/$host/log ]] || mv "$state/$host/log" "$folder/logs/$host"
    done
    rm -rf "$state"
}

end() { await "$1 did not end" kill_and_remove "$1"; }
kill_and_remove() {
    local group
    # Process 1 is among them, and takes the pods with it.
    processes "$1" | xargs --no-run-if-empty kill -KILL
    while read -r group; do
        [[ ! -d $group ]] || find "$group" -depth -type d -delete || return
    done < <(cgroups "$1")
}

cgroups() { sed "s/\$/-$1/" "$state/cgroups"; }
processes() { cat "$(cgroups "$1" | grep '^/sys/fs/cgroup/pids/')/cgroup.procs"; }
init() {
    for process in $(processes "$1" 2> /dev/null); do
        if grep -qsP '^NSpid:\t.*\t1$' "/proc/$process/status"; then echo "$process" && return; fi
    done
    echo "$1 is not running" >&2
    return 1
}

on() {
    local target
    target=$(init "$1") || return
    nsenter --target "$target" --all env -i HOME=/var/tmp KUBECONFIG=/cluster/kubeconfig \
        PATH=/opt/bin:/usr/sbin:/usr/bin "${@:2}"
}

await() { # COMPLAINT COMMAND...
    local deadline=$((SECONDS + 300))
    until "${@:2}" > /dev/null 2>&1; do
        ((SECONDS < deadline)) || { echo "$1" >&2; exit 1; }
        sleep 0.3
    done
}

case ${2:-} in
    on | init) "${@:2}" ;;
    up | start | lose | down)
        # `down` waits for a start that is under way, so it misses no process.
        exec {lock}< "$tools"
        flock "$lock"
        "${@:2}"
        ;;
    *) sed -n '2,/^set/s/^# \?//p' "$0" >&2; exit 2 ;;
esac
