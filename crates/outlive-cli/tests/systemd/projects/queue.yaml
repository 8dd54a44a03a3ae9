# Workers in a profile, and a broker that names its files after its host, in an anonymous volume.
x-common: &common
  image: application
  pull_policy: never
  volumes: ["/usr:/usr:ro"]
  restart: always

services:
  web:
    <<: *common
    command: gunicorn --bind :8000 'applications:queue()'
    depends_on: [broker]
  worker:
    <<: *common
    command: sh -c 'while true; do redis-cli -h broker blmove jobs done right left 0 || sleep 1; done'
    depends_on: [broker]
    stop_signal: SIGKILL
    profiles: [live]
  broker:
    <<: *common
    command: sh -c 'exec redis-server --dir /data --protected-mode no --appendonly yes --appendfsync no --appenddirname $$(cat /etc/hostname)'
    image: broker
