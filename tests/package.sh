#!/usr/bin/env bash
# Tests the Debian package from `make package`: install, configure, upgrade, remove, purge. The package is installed in
# a systemd container in a temporary directory, not on the host. Requires root and Debian.
#
#   tests/package.sh [PACKAGE]
set -euo pipefail
cd "$(dirname "$0")/.."

version=$(dpkg-parsechangelog --file deployment/debian/changelog --show-field Version)
package=$(realpath "${1:-$(ls "${CARGO_TARGET_DIR:-target}"/debian/conclave_"$version"_*.deb)}")
folder=$(mktemp -d)
patience_s=60
source tests/support/steps.sh

main() {
  install_dependencies

  step "lintian"
  lintian --allow-root --fail-on error "$package"
  expect "$version" "$(dpkg-deb --field "$package" Version)"
  expect logrotate "$(dpkg-deb --field "$package" Recommends)"

  start_debian
  cp "$package" "$folder/debian/root/conclave.deb"
  make_newer_package "$folder/debian/root/newer.deb"

  step "install"
  inside dpkg --install /root/conclave.deb
  expect disabled "$(inside systemctl is-enabled conclave || true)"
  expect inactive "$(inside systemctl is-active conclave || true)"
  inside ls /usr/share/doc/conclave/{troubleshooting.md,reference/cli.md,dev/decisions/keys.md,repository/README.md}

  step "the packaged make-keys works with the packaged configuration"
  inside /usr/share/doc/conclave/examples/make-keys /root/keys
  inside grep --count node-1-api.pem /root/keys/authority/issued.txt
  inside cp -r /etc/conclave /root/packaged
  inside cp -rT /root/keys/node-1 /root/packaged/keys
  inside conclave config check --config /root/packaged/node.toml

  step "conclave init sets up a cluster of one node, with backups in a directory"
  echo '127.0.1.1 node-1' >>"$folder/debian/etc/hosts"
  inside conclave init --dir /root/cluster --name test --hosts node-1 --public-address none --seal file \
    --backups /srv/backups --audit-archive /srv/audit
  inside conclave init install - <"$folder/debian/root/cluster/bundles/node-1.bundle"
  expect enabled "$(inside systemctl is-enabled conclave)"
  # One node with a key file fails the checklist, but has its recovery keys and a backup.
  expect 6 "$(inside conclave init finish --dir /root/cluster >&2; echo $?)"
  client doctor --recovery --unseal-keys /root/cluster/recovery-keys
  printf 's3cret' | client put app/database-password

  step "neither the same bundle nor a renewal restarts the node"
  process=$(inside systemctl show --property MainPID conclave)
  inside conclave init install /root/cluster/bundles/node-1.bundle
  inside conclave init renew --dir /root/cluster
  inside conclave init install /root/cluster/bundles/node-1.renewal.bundle | grep 'serves the installed certificates'
  expect "$process" "$(inside systemctl show --property MainPID conclave)"

  step "an upgrade restarts the node and keeps its configuration, without a question"
  inside dpkg --install /root/newer.deb </dev/null
  [ "$process" != "$(inside systemctl show --property MainPID conclave)" ] || { echo "the node was not restarted"; exit 1; }
  eventually client health
  expect s3cret "$(client get app/database-password)"

  step "removal stops the node and keeps configuration, keys and data; reinstalling resumes it"
  inside dpkg --remove conclave
  expect inactive "$(inside systemctl is-active conclave || true)"
  inside ls /etc/conclave/node.toml
  inside dpkg --install /root/newer.deb
  eventually client health
  expect s3cret "$(client get app/database-password)"

  step "systemd decrypts the seal key, and a drop-in allows backups to a directory"
  inside systemd-creds encrypt --with-key=host --name=seal.key /etc/conclave/keys/seal.key /etc/conclave/seal.key.cred
  inside install -D -m 644 -t /etc/systemd/system/conclave.service.d \
    /usr/share/doc/conclave/examples/{seal-credential,backup-directory}.conf
  inside sed -i 's|^key_file = .*|key_file = "/run/credentials/conclave.service/seal.key"|' /etc/conclave/node.toml
  inside install -d -o conclave -g conclave -m 700 /srv/conclave-backups
  echo CONCLAVE_BACKUP__TO=/srv/conclave-backups >"$folder/debian/etc/conclave/environment"
  inside systemctl daemon-reload
  inside systemctl restart conclave
  eventually client health
  expect s3cret "$(client get app/database-password)"
  eventually inside sh -c 'find /srv/conclave-backups -name "*.backup" | grep .'
  inside rm /etc/conclave/{seal.key.cred,environment}

  step "a purge leaves only keys and data"
  inside dpkg --purge conclave
  expect "installed.json keys" "$(inside ls /etc/conclave | xargs)"
  inside ls /etc/conclave/keys/seal.key /var/lib/conclave/log/CURRENT

  step "after a purge, the package and the first bundle bring the node back"
  inside rm /etc/systemd/system/conclave.service.d/seal-credential.conf
  inside dpkg --install /root/conclave.deb
  inside conclave init install /root/cluster/bundles/node-1.bundle
  eventually client health
  expect s3cret "$(client get app/database-password)"

  step "passed"
}

install_dependencies() {
  if dpkg --status lintian debootstrap systemd-container >/dev/null 2>&1; then return; fi
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends lintian debootstrap systemd-container
}

start_debian() {
  step "start a Debian system"
  debootstrap --variant=minbase --include=systemd-sysv,ca-certificates bookworm "$folder/debian" >"$folder/debootstrap.log"
  trap stop EXIT
  systemd-nspawn --directory "$folder/debian" --boot --private-network --register=no --keep-unit --console=pipe \
    </dev/null >"$folder/system.log" 2>&1 &
  container=$!
  eventually pgrep --parent "$container"
  system=$(pgrep --parent "$container")
  eventually inside systemctl is-active multi-user.target
}

stop() {
  local result=$?
  if [ "$result" -ne 0 ]; then
    inside journalctl --unit conclave --no-pager --lines 20 || true
  fi
  # Shuts the container down.
  kill "$container" && wait "$container" || true
  rm -rf "$folder"
}

make_newer_package() {
  dpkg-deb --raw-extract "$package" "$folder/newer"
  sed -i 's/^Version: .*/&+newer/' "$folder/newer/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$folder/newer" "$1"
}

inside() { nsenter --all --target "$system" env --ignore-environment HOME=/root PATH=/usr/sbin:/usr/bin "$@"; }

client() { inside conclave "$@"; }

main
