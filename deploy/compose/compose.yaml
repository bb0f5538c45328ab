# Three masters and three agents on one machine, with Prometheus and Grafana. In this directory:
#
#   docker compose up -d --build                      # or podman-compose
#   docker compose exec m1 trimast run -- echo hello
#   docker compose kill m1                            # if it led, another master does now
#   docker compose down --volumes
#
# http://127.0.0.1:5050 is the web page, for reading; :9090 is Prometheus, :3000 Grafana.
name: trimast

x-settings: &settings
  TRIMAST_CLUSTER: compose
  TRIMAST_MASTERS: m1:5052,m2:5052,m3:5052
  # The file or directory of `identities` that a service uses is in TRIMAST_JOIN.
  TRIMAST_IDENTITY: /var/lib/trimast/identity

x-master-settings: &master-settings
  <<: *settings
  TRIMAST_HOST: 0.0.0.0
  TRIMAST_BACKUP_DIR: /var/lib/trimast/backups
  TRIMAST_SUPERVISOR: external
  TRIMAST_PEERS: m1=m1:5053/m1:5052/m1:5050,m2=m2:5053/m2:5052/m2:5050,m3=m3:5053/m3:5052/m3:5050

x-master: &master
  image: ${TRIMAST_IMAGE:-localhost/trimast}
  command: [master, run]
  # Process 1 cannot freeze itself in a drill.
  init: true
  restart: always
  depends_on:
    identities: {condition: service_completed_successfully}
  healthcheck: {test: [CMD, trimast, health], interval: 5s, timeout: 5s, start_period: 30s}

x-agent: &agent
  image: ${TRIMAST_IMAGE:-localhost/trimast}
  command: [agent, run]
  restart: always
  # Reaps processes that tasks leave behind.
  init: true
  depends_on: [m1, m2, m3]
  environment:
    <<: *settings
    TRIMAST_JOIN: /identities/all/agents/token
    TRIMAST_HTTP_HOST: 0.0.0.0
    TRIMAST_RESOURCES: cpus:2;mem:1024;disk:4096
  healthcheck:
    test: [CMD, trimast, health, "127.0.0.1:5051"]
    interval: 5s
    timeout: 5s
    start_period: 30s

services:
  # Creates the certificates of all others. Prometheus, which runs as another user, may read those for monitoring.
  identities:
    image: ${TRIMAST_IMAGE:-localhost/trimast}
    build: {context: ../.., dockerfile: deploy/container/Containerfile}
    entrypoint: [sh, -c]
    command:
      - >-
        test -e /var/lib/trimast/all || {
        trimast tls provision --dir /var/lib/trimast/new --cluster compose --masters m1=m1,m2=m2,m3=m3 &&
        chmod -R a+rX /var/lib/trimast/new/monitoring && chmod a+x /var/lib/trimast /var/lib/trimast/new &&
        mv /var/lib/trimast/new /var/lib/trimast/all; }
    volumes: ["identities:/var/lib/trimast"]

  m1:
    <<: *master
    hostname: m1
    environment: {<<: *master-settings, TRIMAST_ID: m1, TRIMAST_JOIN: /identities/all/masters/m1}
    volumes: ["m1:/var/lib/trimast", "identities:/identities:ro"]
  m2:
    <<: *master
    hostname: m2
    environment: {<<: *master-settings, TRIMAST_ID: m2, TRIMAST_JOIN: /identities/all/masters/m2}
    volumes: ["m2:/var/lib/trimast", "identities:/identities:ro"]
  m3:
    <<: *master
    hostname: m3
    environment: {<<: *master-settings, TRIMAST_ID: m3, TRIMAST_JOIN: /identities/all/masters/m3}
    volumes: ["m3:/var/lib/trimast", "identities:/identities:ro"]

  a1: {<<: *agent, hostname: a1, volumes: ["a1:/var/lib/trimast", "identities:/identities:ro"]}
  a2: {<<: *agent, hostname: a2, volumes: ["a2:/var/lib/trimast", "identities:/identities:ro"]}
  a3: {<<: *agent, hostname: a3, volumes: ["a3:/var/lib/trimast", "identities:/identities:ro"]}

  # Browsers have no certificate, so this service adds that of a viewer.
  web:
    image: ${TRIMAST_IMAGE:-localhost/trimast}
    command: [proxy, --host, 0.0.0.0, --port, "5050"]
    restart: always
    depends_on: [m1, m2, m3]
    environment: {<<: *settings, TRIMAST_IDENTITY: /identities/all/monitoring}
    # The first is for whichever master answers, the others are for one master each.
    ports: ["127.0.0.1:5050:5050", "127.0.0.1:5051:5051", "127.0.0.1:5052:5052", "127.0.0.1:5053:5053"]
    volumes: ["identities:/identities:ro"]

  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    restart: always
    depends_on: [m1, m2, m3]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - ./targets.json:/etc/prometheus/targets/compose.json:ro
      - identities:/identities:ro
      - prometheus:/prometheus

  grafana:
    image: docker.io/grafana/grafana:12.1.0
    restart: always
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer}
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/etc/grafana/dashboards:ro

volumes:
  identities:
  m1:
  m2:
  m3:
  a1:
  a2:
  a3:
  prometheus:
