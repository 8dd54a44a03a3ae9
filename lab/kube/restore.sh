#!/bin/bash
# restore.sh FOLDER: backs the installed chart up to a folder of n1, destroys it with its volumes
# and Secrets, and restores it as docs/guides/kubernetes.md says.
set -euo pipefail
cluster=("$(dirname "$0")/cluster.sh" "$1")

on() { "${cluster[@]}" on "$1" timeout 400 env --chdir /var/tmp "${@:2}"; }
kubectl() { on hub kubectl "$@"; }
helm() {
    on hub helm "$1" outlive /cluster/chart --values /cluster/values.yaml --values backup.yaml --wait "${@:2}"
}
outlive() { kubectl exec deployment/outlive-backup -- outlive "$@"; }
redis() { on n1 redis-cli -h "$(kubectl get service "$1" -o 'jsonpath={.spec.clusterIP}')" "${@:2}"; }
secret() { kubectl get secret "$1" -o "jsonpath={.data.${2//./\\.}}" | base64 -d; }
write() { on "$1" install -m 600 -o 65532 /dev/fd/0 "$2"; }
create_secrets() {
    kubectl create secret tls site-authority --cert authority.pem --key authority.key.pem
    kubectl create secret generic backup-key --from-file key=backup.key
}
expect() { # TEXT COMMAND...
    local said
    said=$("${@:2}" 2>&1) || true
    [[ $said == *"$1"* ]] || { echo "\`${*:2}\` did not say \"$1\": $said" >&2; exit 1; }
}

on n1 install -d -o 65532 /var/backups
write hub backup.yaml << END
authoritySecret: site-authority
backup:
  to: /backups/site
  keySecret: backup-key
  keepFor: 30d
  nodeSelector: {kubernetes.io/hostname: n1}
  volumeMounts: [{name: backups, mountPath: /backups}]
  volumes: [{name: backups, hostPath: {path: /var/backups}}]
END
openssl rand -hex 32 | write hub backup.key
secret outlive-authority tls.crt | write hub authority.pem
secret outlive-authority tls.key | write hub authority.key.pem
secret outlive-pair-kv context.json | write n1 /var/backups/client.json

expect "there is no TLS Secret" helm upgrade
kubectl create secret tls other --cert /cluster/ca.pem --key /cluster/ca.key
expect "another authority" helm upgrade --set authoritySecret=other
create_secrets
helm upgrade
outlive status --wait 5m
for pair in redis kv; do expect OK redis $pair set order:17 paid; done

# The pod sends the last commits when it ends.
kubectl delete deployment outlive-backup --cascade=foreground
on hub helm uninstall outlive
kubectl delete pods --all --now
kubectl delete secrets,persistentvolumeclaims,persistentvolumes --all
for node in n1 n2 n3; do on $node find /var/volume -mindepth 1 -delete; done
kubectl apply --filename /cluster/volumes.yaml

create_secrets
helm install --set backup.to=/backups/site-2 --set programs=null,kv=null
outlive restore /backups/site --all
helm upgrade --set backup.to=/backups/site-2
outlive status --wait 5m
for pair in redis kv; do expect paid redis $pair get order:17; done
outlive --context /backups/client.json region show kv
outlive backup verify /backups/site-2
