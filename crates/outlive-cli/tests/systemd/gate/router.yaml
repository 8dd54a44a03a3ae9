x-debian: &debian
  image: debian
  volumes: ["/usr:/usr:ro"]

services:
  # Forwards its clients' packets to the store, and has no socket for them.
  router:
    <<: *debian
    command:
      - sh
      - -ec
      - |
        iptables-nft -t nat -A PREROUTING -p tcp --dport 8000 -j DNAT --to-destination 172.30.0.10:6379
        iptables-nft -t nat -A POSTROUTING -d 172.30.0.10 -j MASQUERADE
        exec sleep infinity
    cap_add: [NET_ADMIN]
    sysctls: { net.ipv4.ip_forward: 1 }
    stop_signal: SIGKILL
    ports: ["8000:8000"]
  db:
    <<: *debian
    command: redis-server --dir /data --appendonly yes --appendfsync no --protected-mode no
    volumes: ["/usr:/usr:ro", "/srv/shop/db:/data"]
    networks: { default: { ipv4_address: 172.30.0.10 } }

networks:
  default:
    ipam: { config: [{ subnet: 172.30.0.0/24 }] }
