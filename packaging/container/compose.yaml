# Three nodes and HAProxy on one machine; see docs/containers.md. Port 5432 reaches all nodes, and port 5433 the leader.
name: mtm

x-node: &node
  image: ${MTM_IMAGE:-localhost/mtm}
  restart: unless-stopped
  stop_grace_period: 120s # SIGTERM drains the node
  shm_size: 256m
  tmpfs: ["/run/postgresql:mode=1777"] # it has the password for psql in the container
  depends_on: &certified
    certs: {condition: service_completed_successfully}
  environment:
    POSTGRES_PASSWORD: &password ${POSTGRES_PASSWORD:?choose a password for the role postgres}
    POSTGRES_DB: ${POSTGRES_DB:-postgres}
    PGDATABASE: ${POSTGRES_DB:-postgres} # for psql in the container
    MTM_ROUTE: ${MTM_ROUTE:-local}
    MTM_NODES: &nodes 1=db1:7433 2=db2:7433 3=db3:7433
    MTM_VOLUME: ${MTM_VOLUME:-/var/lib/postgresql/data} # a new node refuses to keep its data anywhere else
    MTM_BACKUP_NODES: ${MTM_BACKUP_NODES:-}
    MTM_RESTORE_FROM: ${MTM_RESTORE_FROM:-}
    MTM_RESTORE_TIME: ${MTM_RESTORE_TIME:-}
    MTM_RESTORE_OPTIONS: ${MTM_RESTORE_OPTIONS:-}
    MTM_PROXY_FROM: &balancer 172.30.77.2
  healthcheck:
    test: [CMD, mtmctl, container-ready]
    interval: 5s
    start_period: 2m

services:
  # The only container with the authority's key. It issues what is missing, copies each key to its owner's volume, and exits.
  certs:
    image: ${MTM_IMAGE:-localhost/mtm}
    user: "0" # a new volume belongs to root
    working_dir: /etc/mtm/certs
    command:
      - sh
      - -ec
      - |
        setpriv --reuid 999 --regid 999 --clear-groups mtmctl cert bundle
        for name in $$(ls /to); do install --compare -o 999 -g 999 -m 400 ca.crt $$name.crt $$name.key /to/$$name; done
    environment: {MTM_NODES: *nodes}
    volumes: ["certs:/etc/mtm/certs", "admin-key:/to/admin", "db1-key:/to/node-1", "db2-key:/to/node-2", "db3-key:/to/node-3"]

  # For mtmctl and psql. It is the only running container with the operator's key.
  admin:
    image: ${MTM_IMAGE:-localhost/mtm}
    command: [sleep, infinity]
    restart: unless-stopped
    depends_on: *certified
    environment: {MTM_NODES: *nodes, PGHOST: haproxy, PGUSER: postgres, PGPASSWORD: *password, PGDATABASE: "${POSTGRES_DB:-postgres}"}
    volumes: ["admin-key:/etc/mtm/certs:ro"]

  db1:
    <<: *node
    hostname: db1
    volumes: ["db1:${MTM_VOLUME:-/var/lib/postgresql/data}", "db1-key:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]
  db2:
    <<: *node
    hostname: db2
    volumes: ["db2:${MTM_VOLUME:-/var/lib/postgresql/data}", "db2-key:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]
  db3:
    <<: *node
    hostname: db3
    volumes: ["db3:${MTM_VOLUME:-/var/lib/postgresql/data}", "db3-key:/etc/mtm/certs:ro", "backup:/var/lib/pgbackrest"]

  haproxy:
    image: ${HAPROXY_IMAGE:-docker.io/library/haproxy:lts}
    command: [haproxy, -W, -db, -f, /etc/haproxy.cfg]
    restart: unless-stopped
    depends_on: *certified # so that it does not join the network while that container, its only other member, leaves it
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:5433:5433"]
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro,z"]
    networks:
      default: {ipv4_address: *balancer}

networks:
  default:
    ipam:
      # The nodes believe what comes from HAProxy's address, so no other container may get it.
      config: [{subnet: 172.30.77.0/24, ip_range: 172.30.77.128/25, gateway: 172.30.77.1}]

volumes: {certs: {}, admin-key: {}, db1-key: {}, db2-key: {}, db3-key: {}, backup: {}, db1: {}, db2: {}, db3: {}}
