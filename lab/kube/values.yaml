# What `cargo xtask kube` installs. All timeouts have the chart's defaults.
image: test.invalid/outlive:1
site:
  mediumSize: 256MiB
programs:
  redis:
    image: test.invalid/redis:1
    command: [redis-server, --appendonly, "yes", --appendfsync, "no", --protected-mode, "no"]
    port: 6379
    user: redis
    size: 64MiB
kv:
  kv:
    size: 32MiB
    insecure: true
