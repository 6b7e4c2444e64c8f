#!/usr/bin/env bash
# Tests the artifacts of `make release`: checksums, SBOMs and archives. It then uses them on another host, which is a minimal
# Debian in a temporary directory with no network, toolchain, checkout or cache. Requires root and Debian.
#
#   tests/release.sh [DIRECTORY]     by default target/artifacts
set -euo pipefail

artifacts=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/artifacts}")
script=$(realpath "$0")
cd "$(dirname "$0")/.."
# The second argument is for the script's own run in the other host's namespaces.
folder=${2:-$(mktemp -d)}
host=$folder/debian
patience_s=60
source tests/support/steps.sh

server=$(basename "$artifacts"/conclave-[0-9]*.tar.gz .tar.gz)
client=$(basename "$artifacts"/conclave-client-*.tar.gz .tar.gz)

main() {
  trap 'rm -rf "$folder"' EXIT
  command -v debootstrap >/dev/null || { apt-get update -q && apt-get install -y -q --no-install-recommends debootstrap; }

  step "checksums"
  (cd "$artifacts" && sha256sum --check --strict SHA256SUMS)
  expect 5 "$(wc -l <"$artifacts/SHA256SUMS")"
  expect 6 "$(find "$artifacts" -mindepth 1 | wc -l)"

  step "archives"
  check_archive "$server"
  check_archive "$client"

  step "SBOMs"
  scripts/check-sbom "$artifacts/$server.cdx.json" "$artifacts/$client.cdx.json"
  check_sbom "$server" "rocksdb mimalloc aws-lc openraft preact rustls rust-std" "proptest bindgen esbuild windows-sys"
  check_sbom "$client" "clap rustls rust-std" "rocksdb librocksdb-sys openraft preact conclave-server"

  step "create a minimal Debian"
  debootstrap --variant=minbase --include=ca-certificates bookworm "$host" >"$folder/debootstrap.log"
  mkdir "$host/opt/release"
  cp "$artifacts"/* "$host/opt/release"
  (cd "$host/opt" && apt-get download -qq systemd-standalone-sysusers)
  [[ $server != *-draft-* ]] || copy_prebuilt_rocksdb
  unshare --net --mount --pid --fork --kill-child "$script" "$artifacts" "$folder"
  step "passed"
}

check_archive() {
  local name=$1 archive=$artifacts/$1.tar.gz file
  expect "$name" "$(tar --list --file "$archive" | cut -d / -f 1 | sort -u)"
  # All entries have one owner and one time, and are sorted.
  expect 0/0 "$(tar --list --verbose --full-time --file "$archive" | awk '{ print $2, $4, $5 }' | sort -u | cut -d ' ' -f 1)"
  tar --list --file "$archive" | tr / '\001' | LC_ALL=C sort --check
  tar --extract --file "$archive" --directory "$folder"
  for file in LICENSE share/doc/conclave/licences share/man/man1/conclave.1.gz share/bash-completion/completions/conclave \
    share/zsh/site-functions/_conclave share/fish/vendor_completions.d/conclave.fish; do
    [ -s "$folder/$name/$file" ] || fail "$name lacks $file"
  done
  grep -E 'glibc 2\.[0-9]+ or later' "$folder/$name/README"
}

check_sbom() {
  local name=$1 sbom=$artifacts/$1.cdx.json present=$2 absent=$3 component program=$folder/$1/bin/conclave
  expect "$(sha256sum <"$program" | cut -d ' ' -f 1)" "$(jq -r '.metadata.component.hashes[0].content' "$sbom")"
  jq -r '.components[].name' "$sbom" >"$folder/components"
  for component in $present; do grep -qxF "$component" "$folder/components" || fail "$sbom lacks $component"; done
  for component in $absent; do ! grep -qxF "$component" "$folder/components" || fail "$sbom has $component"; done
  # No local paths. The CPE of a crate such as same-file is not a URL.
  expect '[]' "$(jq -c '[.. | strings | select(test("^/|file:/|(?<!-)file:|/(tmp|home|root)/"))]' "$sbom")"
  expect '[]' "$(jq -c '[.components[] | select(.licenses == null) | .name]' "$sbom")"
  expect true "$(jq '([.components[]."bom-ref"] | sort) == ([.dependencies[].dependsOn[]] | unique)' "$sbom")"

  # Evidence from the binary itself: its panic messages name the sources of many of its crates. A draft may have been
  # built together with other packages, which adds crates.
  jq -r '.components[] | "\(.name)-\(.version)"' "$sbom" >"$folder/listed"
  LC_ALL=C grep -aoE '/registry/src/[^/]+/[A-Za-z0-9_.+-]+/src/' "$program" | cut -d / -f 5 | sort -u >"$folder/compiled"
  if grep -vxFf "$folder/listed" "$folder/compiled"; then
    [[ $name == *-draft-* ]] || fail "$sbom lacks these crates"
  fi
}

copy_prebuilt_rocksdb() {
  local library
  for library in $(ldd "$folder/$server/bin/conclave" | grep -o '/[^ ]*librocksdb[^ ]*'); do
    install -D "$library" "$host$library"
  done
  chmod a+x "$host/root"
}

on_the_other_host() {
  local laptop=/root/.local/bin/conclave command
  trap '[ $? -eq 0 ] || tail -n 20 "$folder/node.log" 2>/dev/null' EXIT
  ip link set lo up
  mount -t proc proc "$host/proc"

  step "unpack and install both archives"
  inside sh -c "umask 077 && tar -xf /opt/release/$server.tar.gz && tar -xf /opt/release/$client.tar.gz"
  inside "$server/install"
  inside sh -c "cd $client && mkdir -p ~/.local && cp -Rf bin share ~/.local"
  expect "$(head -n 1 "$folder/$server/README")" "$(inside conclave version)"
  expect "$(head -n 1 "$folder/$client/README")" "$(inside "$laptop" version)"
  inside ls /usr/local/share/doc/conclave/{quick-start,upgrade}.md

  step "create a cluster with the client, and install its node"
  inside "$laptop" init --name test --hosts node-1=127.0.0.1 --public-address none --seal file --backups none --audit-archive none
  inside conclave init install conclave-cluster/bundles/node-1.bundle
  read -ra command < <(sed -n 's/^ExecStart=//p' "$host/usr/local/lib/systemd/system/conclave.service")
  inside setpriv --reuid conclave --regid conclave --init-groups "${command[@]}" >"$folder/node.log" 2>&1 &
  eventually inside "$laptop" health

  step "the client puts and gets, and the node serves the console"
  printf 's3cret' | inside "$laptop" put app/database-password
  expect s3cret "$(inside "$laptop" get app/database-password)"
  console "$(console /ui/ | grep -o '/ui/assets/console-[^"]*\.js')" >/dev/null

  step "the archive installs over a running node, this time with systemd-sysusers"
  inside sh -c 'dpkg --install /opt/systemd-standalone-sysusers_*.deb'
  inside "$server/install"
  expect s3cret "$(inside "$laptop" get app/database-password)"

  step "the package has the same binary, and the archive does not install over it"
  inside sh -c 'dpkg --force-confold --install /opt/release/*.deb'
  inside cmp /usr/bin/conclave /usr/local/bin/conclave
  inside /usr/bin/conclave version
  if inside "$server/install"; then fail "the archive was installed over the package"; fi
}

inside() { chroot "$host" env --ignore-environment --chdir /root HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"; }
console() { curl --noproxy '*' --fail --silent --show-error --cacert "$host/etc/conclave/keys/node-ca.pem" "https://127.0.0.1:8200$1"; }
fail() { echo "$*"; exit 1; }

if [ $# -eq 2 ]; then on_the_other_host; else main; fi
