x-debian: &debian
  image: debian
  volumes: ["/usr:/usr:ro"]

services:
  # Passes its clients on to the store.
  app:
    <<: *debian
    command: busybox nc -ll -p 8000 -e busybox nc db 6379
    stop_signal: SIGKILL
    ports: ["8000:8000"]
  # Writes to the store all the time, and logs each reply.
  worker:
    <<: *debian
    command: bash -c 'while true; do redis-cli -h db -r -1 -i 0.05 incr beats; sleep 0.1; done'
    stop_signal: SIGKILL
  db:
    <<: *debian
    command: redis-server --dir /data --appendonly yes --appendfsync no --protected-mode no
    volumes: ["/usr:/usr:ro", "/srv/shop/db:/data"]
