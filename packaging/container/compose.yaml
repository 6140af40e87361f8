# Three nodes and HAProxy on one machine; see docs/containers.md. Port 5432 reaches all nodes, and port 5433 the leader.
name: mtm

x-node: &node
  image: ${MTM_IMAGE:-localhost/mtm}
  restart: unless-stopped
  stop_grace_period: 120s # SIGTERM drains the node
  shm_size: 256m
  depends_on:
    certs: {condition: service_completed_successfully}
  environment:
    POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?choose a password for the role postgres}
    POSTGRES_DB: ${POSTGRES_DB:-postgres}
    PGDATABASE: ${POSTGRES_DB:-postgres} # for psql in the container
    MTM_ROUTE: ${MTM_ROUTE:-local}
    MTM_NODES: &nodes 1=db1:7433 2=db2:7433 3=db3:7433
    MTM_BACKUP_NODES: ${MTM_BACKUP_NODES:-}
    MTM_RESTORE_FROM: ${MTM_RESTORE_FROM:-}
    MTM_RESTORE_TIME: ${MTM_RESTORE_TIME:-}
    MTM_PROXY_FROM: &balancer 172.30.77.2
  healthcheck:
    test: [CMD, mtmctl, container-ready]
    interval: 5s
    start_period: 2m

services:
  # Creates what the volume lacks, and exits. On separate machines, give each node only its own certificate.
  certs:
    image: ${MTM_IMAGE:-localhost/mtm}
    command: [mtmctl, cert, bundle]
    environment: {MTM_NODES: *nodes}
    volumes: ["certs:/etc/mtm/certs"]

  db1:
    <<: *node
    hostname: db1
    volumes: ["db1:${MTM_VOLUME:-/var/lib/postgresql/data}", "certs:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]
  db2:
    <<: *node
    hostname: db2
    volumes: ["db2:${MTM_VOLUME:-/var/lib/postgresql/data}", "certs:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]
  db3:
    <<: *node
    hostname: db3
    volumes: ["db3:${MTM_VOLUME:-/var/lib/postgresql/data}", "certs:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]

  haproxy:
    image: ${HAPROXY_IMAGE:-docker.io/library/haproxy:lts}
    command: [haproxy, -W, -db, -f, /etc/haproxy.cfg]
    restart: unless-stopped
    depends_on: # so that it does not join the network while that container, its only other member, leaves it
      certs: {condition: service_completed_successfully}
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:5433:5433"]
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro,z"]
    networks:
      default: {ipv4_address: *balancer}

networks:
  default:
    ipam:
      # The nodes believe what comes from HAProxy's address, so no other container may get it.
      config: [{subnet: 172.30.77.0/24, ip_range: 172.30.77.128/25, gateway: 172.30.77.1}]

volumes: {certs: {}, backup: {}, db1: {}, db2: {}, db3: {}}
