#!/usr/bin/env bash
# Functions that build the Dockerfile's image around an existing binary. They use a private Docker engine in a network
# namespace and in $folder, isolated from the host's. No image is pulled: the base images are built from Debian packages
# and tagged with the names that the Dockerfile uses. Requires scripts/install-compose-deps.

: "${folder:?}"

start_engine() {
  step "start a Docker engine"
  export DOCKER_HOST="unix://$folder/engine.sock" DOCKER_BUILDKIT=1
  # shellcheck disable=SC2016 # The inner shell expands them.
  unshare --net --mount sh -c 'ip link set lo up && exec dockerd "$@"' sh --data-root "$folder/data" \
    --exec-root "$folder/run" --pidfile "$folder/engine.pid" --host "$DOCKER_HOST" >"$folder/engine.log" 2>&1 &
  engine=$!
  eventually docker ps
}

stop_engine() {
  kill "$engine"
  wait "$engine" || true
}

# Builds the base image and leaves its files in $folder/debian. Includes the shared RocksDB that a `make dev` build
# links.
make_debian_image() {
  local program=$1 library
  step "build the Debian image"
  # The engine has no network, so Dockerfile cannot install the CA roots.
  debootstrap --variant=minbase --include=ca-certificates bookworm "$folder/debian" >"$folder/debootstrap.log"
  for library in $(ldd "$program" | grep -o '/[^ ]*librocksdb[^ ]*'); do install -D "$library" "$folder/debian$library"; done
  chmod a+x "$folder/debian/root"
  tar -C "$folder/debian" -c . | docker import - "$(sed -n 's/^FROM \(debian:.*\)$/\1/p' Dockerfile)"
}

# Builds the Dockerfile and tags the image `conclave`.
build_image() {
  local program=$1
  step "build the image from $program"
  install -D "$program" "$folder/program/conclave"
  strip "$folder/program/conclave"
  scripts/write-licences "$folder/program/licences"
  tar -C "$folder/program" -c . | docker import - conclave-program
  docker build --build-arg PROGRAM=conclave-program --tag conclave .
}
