# Three nodes, HAProxy, the archive in Postgres, and Prometheus, on one machine. See docs/reference/packages.md.
#   docker compose run --rm --user "$(id -u):$(id -g)" init --network hoodi --fee-recipient ADDRESS --beacon-url URL
#   docker compose up --wait
# The first command builds the image below, unless you have built it already (deploy/package --image).
# The nodes call URL from their containers, so it cannot be localhost. Without a beacon node, give --no-doppelganger-protection.
name: consigner

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging: {driver: local}

x-consigner: &consigner
  <<: *confined
  image: consigner:0.6.0

x-prepared: &prepared
  prepare: {condition: service_completed_successfully}

# Nodes do not wait for Postgres: they sign without it.
x-node: &node
  <<: *consigner
  depends_on: *prepared
  restart: unless-stopped
  stop_grace_period: 15s
  environment:
    CONSIGNER_METRICS_LISTEN: 0.0.0.0:9002
    CONSIGNER_METRICS_HOST_ALLOWLIST: node1,node2,node3
    CONSIGNER_ARCHIVE_POSTGRES_URL: postgres://archive_writer@postgres/consigner
    CONSIGNER_ARCHIVE_POSTGRES_CA: /etc/consigner/db-ca.pem
    CONSIGNER_ARCHIVE_POSTGRES_CERT: /etc/consigner/archive_writer.pem
    CONSIGNER_ARCHIVE_POSTGRES_KEY: /etc/consigner/archive_writer.key
    CONSIGNER_ARCHIVE_POSTGRES_PASSWORD_FILE: /etc/consigner/archive_writer.password

x-admin: &admin
  <<: *consigner
  healthcheck: {disable: true}
  working_dir: /etc/consigner
  environment: {CONSIGNER_PROFILE: /etc/consigner/profile.yaml}
  volumes: ["admin-config:/etc/consigner:ro"]
  tmpfs: [/tmp]

services:
  # Writes ./cluster. Further flags of `consigner init` may follow.
  init:
    <<: *consigner
    build: {context: ../.., dockerfile: deploy/container/Dockerfile}
    profiles: [tools]
    network_mode: none
    healthcheck: {disable: true}
    working_dir: /compose
    volumes: [".:/compose"]
    entrypoint: [/usr/bin/consigner, init, --no-steps, --no-backups, --to, cluster, --host, "node1,node2,node3"]

  # Any command, as the administrator: docker compose run --rm cli cluster status
  cli:
    <<: *admin
    profiles: [tools]
    command: [cluster, status]

  # Gives each service its own files, and no others. This image is used for its shell and openssl.
  prepare:
    <<: *confined
    image: postgres:15-bookworm
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    network_mode: none
    entrypoint: [bash, /compose/prepare]
    volumes:
      - .:/compose:ro
      - node1-config:/to/node1
      - node2-config:/to/node2
      - node3-config:/to/node3
      - admin-config:/to/admin
      - haproxy-config:/to/haproxy
      - postgres-config:/to/postgres
      - prometheus-config:/to/prometheus
      - ../prometheus:/rules:ro

  node1:
    <<: *node
    volumes: ["node1-config:/etc/consigner:ro", "node1-data:/var/lib/consigner"]
  node2:
    <<: *node
    volumes: ["node2-config:/etc/consigner:ro", "node2-data:/var/lib/consigner"]
  node3:
    <<: *node
    volumes: ["node3-config:/etc/consigner:ro", "node3-data:/var/lib/consigner"]

  # Forms the cluster, or finds that it exists.
  form:
    <<: *admin
    command: [cluster, init, --wait, 2m]
    depends_on: [node1, node2, node3]

  haproxy:
    <<: *confined
    image: haproxy:2.6
    user: "99:99"
    restart: unless-stopped
    command: [haproxy, -f, /etc/haproxy/haproxy.cfg]
    ports: ["127.0.0.1:9000:9000"]
    volumes: ["haproxy-config:/etc/haproxy:ro"]
    depends_on:
      form: {condition: service_completed_successfully}

  postgres:
    <<: *confined
    image: postgres:15-bookworm
    user: "999:999"
    restart: unless-stopped
    command:
      - postgres
      - --hba_file=/etc/archive/pg_hba.conf
      - --ssl=on
      - --ssl_ca_file=/etc/archive/db-ca.pem
      - --ssl_cert_file=/etc/archive/postgres.pem
      - --ssl_key_file=/etc/archive/postgres.key
    environment: {POSTGRES_PASSWORD_FILE: /etc/archive/postgres.password}
    # While the database is created, process 1 is still the image's script, and a temporary server answers.
    healthcheck: {test: "grep -qx postgres /proc/1/comm && pg_isready", interval: 5s, start_period: 60s}
    volumes:
      - postgres-config:/etc/archive:ro
      - postgres-data:/var/lib/postgresql/data
      - ./archive.sql:/docker-entrypoint-initdb.d/archive.sql:ro
    tmpfs: [/tmp, "/run/postgresql:uid=999,gid=999"]
    depends_on: *prepared

  # Creates or upgrades the archive's tables.
  migrate:
    <<: *admin
    command: >-
      archive migrate --url postgres://archive_owner@postgres/consigner --db-ca db-ca.pem --db-cert archive_owner.pem
      --db-key archive_owner.key --db-password-file archive_owner.password --writer archive_writer --reader archive_reader
    depends_on:
      postgres: {condition: service_healthy}

  prometheus:
    <<: *confined
    image: prom/prometheus:v3.5.0
    user: "65534:65534"
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["prometheus-config:/etc/prometheus:ro", "prometheus-data:/prometheus"]
    depends_on:
      migrate: {condition: service_completed_successfully}

# `docker compose down --volumes` deletes the validator keys and their slashing history.
volumes:
  node1-data:
  node2-data:
  node3-data:
  postgres-data:
  prometheus-data:
  node1-config:
  node2-config:
  node3-config:
  admin-config:
  haproxy-config:
  postgres-config:
  prometheus-config:
