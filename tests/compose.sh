#!/usr/bin/env bash
# Tests docker-compose.yml: puts a secret, kills the leader's container, reads the secret again, and checks what
# Prometheus scraped. It starts a private Docker engine in a network namespace and a temporary directory, so the host's
# containers and networks are not touched. Requires root and Debian.
#
#   tests/compose.sh [PROGRAM]     by default the one that `make distribution` builds
#
# The built binary is copied into the image, because compiling it there is slow.
set -euo pipefail
cd "$(dirname "$0")/.."

program=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/distribution/conclave}")
folder=$(mktemp -d)
patience_s=120
source tests/support/steps.sh
source tests/support/image.sh
# Prefer Debian's docker client, which has BuildKit built in, to any other on PATH.
export PATH="/usr/sbin:/usr/bin:$PATH" COMPOSE_PROJECT_NAME=conclave-test

main() {
  scripts/install-compose-deps
  trap stop EXIT
  start_engine
  make_debian_image "$program"
  make_prometheus_image
  build_image "$program"

  step "docker-compose up"
  # Only validate the Grafana service, because its image cannot be built offline.
  docker-compose --profile grafana config --quiet
  lift_no_limit_in_vain
  docker-compose up --detach
  eventually healthy_nodes 3

  step "a secret survives a failover"
  printf 's3cret' | client put app/database-password
  client status
  leader=$(client health | sed -n 's|^https://\(node-[0-9]\):8200 leader$|\1|p')
  docker-compose kill "$leader"
  expect s3cret "$(client get app/database-password)"

  step "Prometheus sees the outage and the recovery"
  docker-compose exec -T prometheus promtool check config /etc/prometheus/prometheus.yml
  eventually tells "up{instance=\"$leader:8202\"}" 0
  docker-compose start "$leader"
  eventually healthy_nodes 3
  eventually tells "up{instance=\"$leader:8202\"}" 1
  query conclave_build_info

  step "certificates are renewed while the nodes serve"
  docker-compose run --rm keys
  docker-compose kill -s HUP node-1 node-2 node-3
  eventually tells 'sum(conclave_reloads_total - conclave_reload_errors_total)' 3

  step "the nodes return when the engine restarts, as after a reboot"
  stop_engine
  start_engine
  eventually healthy_nodes 3

  step "a client outside the containers reads the secret"
  mkdir "$folder/client"
  docker-compose run --rm -T --entrypoint tar client -C /etc/conclave/keys -c . | tar -x -C "$folder/client"
  expect s3cret "$(nsenter --net --target "$engine" \
    "$program" get app/database-password --addresses https://localhost:8200 --ca "$folder/client/node-ca.pem" \
    --client-cert "$folder/client/client.pem" --client-key "$folder/client/client.key")"

  step "passed"
}

stop() {
  local result=$?
  if [ "$result" -ne 0 ]; then
    tail -n 20 "$folder/engine.log"
    docker-compose logs --tail 20 || true
  fi
  docker-compose down --volumes --timeout 5 >/dev/null 2>&1 || true
  stop_engine
  rm -rf "$folder"
}

make_prometheus_image() {
  step "build the Prometheus image"
  (cd "$folder" && apt-get update -q >/dev/null && apt-get download -q prometheus)
  dpkg-deb --fsys-tarfile "$folder"/prometheus_*.deb | tar -C "$folder/debian" -x ./usr/bin
  install -d -o 65534 -g 65534 "$folder/debian/prometheus"
  tar -C "$folder/debian" -c . | docker import --change 'USER 65534' --change 'ENTRYPOINT ["/bin/prometheus"]' \
    --change 'CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]' \
    - "$(sed -n 's/^ *image: \(prom\/.*\)$/\1/p' docker-compose.yml)"
}

# If the engine cannot raise the locked-memory limit (rootless, or in some virtual machines), it refuses to start a
# container that requests it. In that case, override the request with the current limit.
lift_no_limit_in_vain() {
  if (ulimit -H -l unlimited) 2>/dev/null; then return; fi
  echo "the locked-memory limit cannot be raised on this host; keeping the current one"
  local node bytes=$(($(ulimit -H -l) * 1024))
  {
    echo 'services:'
    for node in node-1 node-2 node-3; do echo "  $node: {ulimits: {memlock: $bytes}}"; done
  } >"$folder/limits.yml"
  export COMPOSE_FILE="docker-compose.yml:$folder/limits.yml"
}

client() { docker-compose run --rm -T client "$@"; }

healthy_nodes() {
  [ "$(docker ps --quiet --filter health=healthy --filter label=com.docker.compose.service | wc -l)" -eq "$1" ]
}

query() { docker-compose exec -T prometheus promtool query instant http://localhost:9090 "$1"; }

tells() { query "$1" | grep "=> $2 @"; }

main
