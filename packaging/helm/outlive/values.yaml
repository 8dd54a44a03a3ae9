# The guide is docs/guides/kubernetes.md. The cluster needs three nodes, and pods with IPv4.

# Required: the image that `cargo xtask dist` makes, in a registry that your nodes reach.
image: ""
# For all pods, as in a pod's spec.
imagePullSecrets: []

# A TLS Secret with the authority that signs all certificates. Default: the chart generates one.
authoritySecret: ""
# How long certificates last. Only `helm upgrade` renews them.
certificateDays: 3650

# Three pods on three nodes, each with a unit, a manager and a volume.
site:
  # Each unit's medium. A region takes its size on two of the three. It can be raised later, up to
  # what the volume holds.
  mediumSize: 8GiB
  # Kubernetes does not let an upgrade change these two. Local disks suit best, because Outlive
  # mirrors by itself. No class means the cluster's default.
  volumeSize: 10Gi
  storageClassName: ""
  # More arguments, such as [--metrics=0.0.0.0:7790, --metrics-public] for the manager.
  unitOptions: []
  managerOptions: []
  # As in a container's spec. Without a CPU request, a busy node starves a pod, which then counts as
  # dead. A unit's memory limit should be mediumSize plus 1 GiB.
  unitResources: {requests: {cpu: 200m}}
  managerResources: {requests: {cpu: 100m}}
  # As in a pod's spec.
  nodeSelector: {}
  tolerations: []

# One pod that keeps an encrypted backup of the whole site.
backup:
  # The target, such as s3://BUCKET/PATH. It turns the backup on, which needs authoritySecret.
  to: ""
  # Required: a Secret with the key `key`. Keep a copy of both Secrets outside the cluster.
  keySecret: ""
  # How far back a restore must reach, such as 30d. Default: keep everything.
  keepFor: ""
  # More arguments of `outlive backup`, such as [--every=10s].
  options: []
  # The store's credentials come from variables (`outlive backup --help`), or from the cloud role of
  # a service account.
  env: []
  envFrom: []
  serviceAccountName: ""
  # As in the spec of a container or pod. A place that is a folder must be in one of these mounts.
  resources: {requests: {cpu: 100m}}
  volumeMounts: []
  volumes: []
  nodeSelector: {}
  tolerations: []

# Unmodified programs under `outlive run`. Each gets a region, two privileged pods and a Service,
# all with its name. Removing an entry leaves its region.
programs: {}
#  shop:
#    # Required: your image, which needs nothing of Outlive.
#    image: redis:7
#    # Required: the whole command. The image's entrypoint is not used.
#    command: [redis-server, --appendonly, "yes", --appendfsync, "no"]
#    # Required: the port at which the program listens on all addresses. Outlive uses 7784.
#    port: 6379
#    # The image's account that runs the program. Default: root, whatever the image says.
#    user: redis
#    # The directory that survives. The program starts in it.
#    directory: /data
#    # The region's first size. It grows by itself.
#    size: 512MiB
#    # How to tell that the program answers (docs/reference/run.md). Default: tcp:PORT.
#    check: tcp:6379
#    # Seconds that the program has to end when it is stopped.
#    stopWithin: 30
#    # Silence after which the standby takes over. From 3s on, a takeover can collide with the
#    # election of a manager, and then takes longer.
#    suspectAfter: 2s
#    # More arguments of `outlive run`. A database that syncs, such as PostgreSQL, is faster with
#    # --trust-syncs.
#    options: [--stop-signal=TERM]
#    # As in the spec of a container or pod. Mount nothing in the directory.
#    env: []
#    envFrom: []
#    resources: {requests: {cpu: 100m}}
#    volumeMounts: []
#    volumes: []
#    nodeSelector: {}
#    tolerations: []

# Pairs of `outlive kv`. Each gets a region, two unprivileged pods and a Service on port 6379, all
# with its name. The Service leads to the primary, so clients need no sentinel.
kv: {}
#  sessions:
#    # A Secret with the key `password`, and one of type kubernetes.io/tls. Pods read them at their
#    # start. Both are required, unless `insecure` is true.
#    passwordSecret: sessions-password
#    tlsSecret: sessions-tls
#    insecure: false
#    # The region's first size. It grows by itself.
#    size: 256MiB
#    # More arguments of `outlive kv`.
#    options: [--suspect-after=1s]
#    # As in the spec of a container or pod.
#    resources: {requests: {cpu: 100m}}
#    nodeSelector: {}
#    tolerations: []
