# Three nodes and Prometheus on one host. See docs/install-compose.md. Tested by tests/compose.sh.
x-conclave: &conclave
  image: conclave
  # The service `keys` builds it.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *conclave
  # With `unless-stopped`, the engine takes `kill -s HUP` for a stop, and the node does not return after a reboot.
  restart: always
  # Must exceed limits.shutdown_grace_ms.
  stop_grace_period: 30s
  ulimits:
    nofile: 16384
    # A node locks its memory only if this is unlimited.
    memlock: -1
  depends_on:
    keys:
      condition: service_completed_successfully

services:
  # Creates the certificates and the seal key, then exits.
  keys:
    <<: *conclave
    # Only one service builds, because concurrent builds of one tag can fail.
    build:
      context: .
      # The commit that `conclave version` prints.
      args:
        CONCLAVE_BUILD_COMMIT: ${CONCLAVE_BUILD_COMMIT:-}
    entrypoint: [/make-keys, /keys, "10001"]
    user: "0:0"
    cap_add: [CHOWN, FOWNER]
    network_mode: none
    tmpfs: [/tmp]
    volumes:
      - ./deployment/make-keys:/make-keys:ro
      - authority:/keys/authority
      - node-1-keys:/keys/node-1
      - node-2-keys:/keys/node-2
      - node-3-keys:/keys/node-3
      - client-keys:/keys/client

  node-1:
    <<: *node
    environment:
      CONCLAVE_NODE_NAME: node-1
      CONCLAVE_METRICS__LISTEN: 0.0.0.0:8202
    ports: ["127.0.0.1:8200:8200"]
    volumes:
      - ./deployment/node.toml:/etc/conclave/node.toml:ro
      - ./deployment/grants.toml:/etc/conclave/grants.toml:ro
      - node-1-keys:/etc/conclave/keys:ro
      - node-1-data:/var/lib/conclave

  node-2:
    <<: *node
    environment:
      CONCLAVE_NODE_NAME: node-2
      CONCLAVE_METRICS__LISTEN: 0.0.0.0:8202
    ports: ["127.0.0.1:8210:8200"]
    volumes:
      - ./deployment/node.toml:/etc/conclave/node.toml:ro
      - ./deployment/grants.toml:/etc/conclave/grants.toml:ro
      - node-2-keys:/etc/conclave/keys:ro
      - node-2-data:/var/lib/conclave

  node-3:
    <<: *node
    environment:
      CONCLAVE_NODE_NAME: node-3
      CONCLAVE_METRICS__LISTEN: 0.0.0.0:8202
    ports: ["127.0.0.1:8220:8200"]
    volumes:
      - ./deployment/node.toml:/etc/conclave/node.toml:ro
      - ./deployment/grants.toml:/etc/conclave/grants.toml:ro
      - node-3-keys:/etc/conclave/keys:ro
      - node-3-data:/var/lib/conclave

  # The CLI, run on demand: `docker-compose run --rm client status`.
  client:
    <<: *conclave
    profiles: [client]
    environment:
      CONCLAVE_ADDRESSES: https://node-1:8200,https://node-2:8200,https://node-3:8200
      CONCLAVE_CLIENT_CERT: /etc/conclave/keys/client.pem
      CONCLAVE_CLIENT_KEY: /etc/conclave/keys/client.key
    volumes:
      - client-keys:/etc/conclave/keys:ro

  # Update the Prometheus and Grafana tags for security patches. docs/reference/installation.md shows how to pin a digest.
  prometheus:
    image: prom/prometheus:v3.5.0
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./docs/monitoring:/etc/prometheus:ro
      - prometheus-data:/prometheus

  # Optional: `docker-compose --profile grafana up --detach`. Anyone who can reach the port has read-only access.
  grafana:
    image: grafana/grafana:12.1.0
    profiles: [grafana]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/conclave.json
    tmpfs: [/tmp]
    volumes:
      - ./deployment/grafana:/etc/grafana/provisioning:ro
      - ./docs/monitoring/dashboard.json:/dashboards/conclave.json:ro
      - grafana-data:/var/lib/grafana

volumes:
  authority:
  client-keys:
  grafana-data:
  node-1-keys:
  node-1-data:
  node-2-keys:
  node-2-data:
  node-3-keys:
  node-3-data:
  prometheus-data:
