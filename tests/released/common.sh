# What the scripts from make-format-4 on have in common. It reads their arguments, PROGRAM and DIRECTORY, and they set `host`.
# A change must not alter what an earlier format's script stores.
# shellcheck shell=bash disable=SC2016 # The variables in single quotes are jq's.
set -euo pipefail
shopt -s inherit_errexit
program=$(realpath "$1") out=$(realpath "$2") scripts=$(realpath "$(dirname "$0")/../../scripts")
valkey_server=$("$scripts/install-valkey") moto_server=$("$scripts/install-moto") vault_server=$("$scripts/install-vault-server")
directory=/srv/conclave
[ ! -e "$directory" ] || { echo "$directory exists" >&2; exit 1; }
lifetime=438000h

# create_cluster [DEV_OPTION...]
create_cluster() {
  mkdir -p "$directory" "$out"
  trap 'jobs -pr | xargs --no-run-if-empty kill; wait || true; rm -rf "$directory"' EXIT
  cd "$directory"
  echo '{}' | tee "$out/issued.json" >"$out/responses.json"
  start_cluster --port-base 0 \
    --set cluster.snapshot_log_bytes=65536 --set cluster.snapshot_keep_log_bytes=16384 --set usage.write_every_ms=500 \
    --set "backup.to=$directory/backups" --set backup.every=5s --set backup.keep=1 "$@"
}
start_cluster() {
  rm -f log
  "$program" dev --data-dir cluster "$@" >log 2>&1 &
  dev=$!
  wait_for grep -qs 'Ctrl-C stops' log
  eval "$("$program" dev --data-dir cluster env)"
  export CONCLAVE_TOKEN=$VAULT_TOKEN
}
stop_cluster() {
  kill -INT "$dev"
  wait "$dev" || true
}
run_steps() {
  local step
  for step; do
    echo "$step" >&2
    "$step" >/dev/null
  done
}

# A secret whose audit entries are all pruned, so that only the heads file and the pruned file know it.
audit_files() {
  printf idle | conclave put app/idle
  printf busy | conclave put app/busy
  conclave audit limit --bytes 65536 --yes
  wait_for has_every_kind_of_audit_file
  conclave audit limit --bytes 1048576 --yes
}
has_every_kind_of_audit_file() {
  get 'secret/data/app/busy#[1-20]'
  for file in cluster/node-{1,2,3}/data/state/*/audit-*.{segment,heads,pruned}; do [ -e "$file" ] || return 1; done
}

# These two set `port`. Valkey's administrator is that of the testkit's servers, so that a test can point the connection at one.
start_valkey() {
  port=$(free_port)
  "$valkey_server" --bind "$host" --port "$port" --save '' --user default off \
    --user conclave on '>first-admin-password' '~*' '&*' +@all --user app on '>initial' '~*' +@read >valkey.log &
  wait_for grep -qs 'Ready to accept' valkey.log
}
start_moto() {
  port=$(free_port)
  "$moto_server" -H "$host" -p "$port" >moto.log 2>&1 &
  wait_for grep -qs 'Running on' moto.log
}

import_ledger() {
  local source id
  source=$host:$(free_port)
  "$vault_server" server -dev -dev-no-store-token -dev-root-token-id=source -dev-listen-address="$source" &>vault.log &
  wait_for grep -qs 'Root Token' vault.log
  VAULT_ADDR=http://$source VAULT_TOKEN=source wait_for post secret/data/imported '{data: {password: "imported"}}'
  env -u VAULT_CACERT VAULT_TOKEN=source "$program" import vault --all --from "http://$source"
  id=$(http "http://$source/v1/sys/health" | jq -j .cluster_id | sha256sum | head -c 16)
  record secret/data/imported "sys/import/records/$id"
}

cli_files() {
  local cli=(env -i CONCLAVE_CONTEXTS_FILE="$directory/contexts.toml" "$program")
  local connection=(--addresses "$CONCLAVE_ADDRESSES" --ca "$CONCLAVE_CA")
  echo "$VAULT_TOKEN" | "${cli[@]}" login --context production "${connection[@]}"
  "${cli[@]}" context set operator "${connection[@]}" --client-cert "$CONCLAVE_CLIENT_CERT" --client-key "$CONCLAVE_CLIENT_KEY" --namespace team
  cp contexts.toml "$out/"
  conclave audit follow --json --after 0 --until now --state "$out/siem-position" >/dev/null
  printf 'not delivered' | conclave put app/after-position
}

pack_everything() {
  # Two more backups, so that the retained one has all of the above.
  for _ in 1 2; do
    touch now
    wait_for has_newer_backup
  done
  conclave audit checkpoint >"$out/checkpoint"
  conclave audit key >"$out/keys"
  conclave audit export -o "$out/audit-export"
  cp cluster/root-token cluster/seal.key "$out/"

  kill -9 "$(jq '.nodes[2].pid' cluster/dev.json)"
  printf 'without node-3' | conclave put app/after-kill

  stop_cluster
  for node in node-1 node-2 node-3; do
    pack --file "$out/$node.tar.xz" --exclude='LOG*' --exclude=runtime.json --directory "cluster/$node" data
  done
  pack --file "$out/backups.tar.xz" backups
}
has_newer_backup() { find backups -name '*.backup' -newer now | grep -q .; }
pack() { tar --create --xz --sort=name --owner=0 --group=0 --numeric-owner "$@"; }

conclave() { "$program" "$@"; }
http() { curl --noproxy '*' --silent --show-error --fail --cacert "$CONCLAVE_CA" "$@"; }
get() { http --header "X-Vault-Token: $VAULT_TOKEN" "$VAULT_ADDR/v1/$1" "${@:2}"; }
# post PATH [JQ_EXPRESSION [JQ_OPTION...]]
post() { jq -n --arg host "$host" --arg lifetime "$lifetime" "${@:3}" "${2:-{\}}" | get "$1" --data-binary @-; }
mount() { post "sys/mounts/$1" "{type: \"$2\", config: {max_lease_ttl: \$lifetime}}"; }

# Adds standard input to issued.json under this name.
keep() {
  jq --exit-status --slurp --arg name "$1" '.[0] + {($name): (.[1] | values)}' "$out/issued.json" - >kept
  cp kept "$out/issued.json"
}
# Adds these reads to responses.json. A static role's `ttl` counts down.
record() {
  local path
  for path; do printf '"%s"' "$path" && get "$path" || return; done >responses
  jq --slurp '.[0] + ([range(1; length; 2) as $i | {(.[$i]): .[$i + 1].data}] | add) | del(."database/static-creds/app".ttl)' \
    "$out/responses.json" responses >kept
  cp kept "$out/responses.json"
}

base64url() { basenc --base64url --wrap 0 | tr -d =; }
# jws RSA_KEY_FILE HEADER PAYLOAD
jws() {
  local protected payload
  protected=$(printf %s "$2" | base64url) payload=$(printf %s "$3" | base64url)
  printf '{"protected":"%s","payload":"%s","signature":"%s"}' "$protected" "$payload" \
    "$(printf %s "$protected.$payload" | openssl dgst -sha256 -sign "$1" | base64url)"
}
free_port() { python3 -c "import socket; s = socket.socket(); s.bind(('$host', 0)); print(s.getsockname()[1])"; }
wait_for() {
  for _ in $(seq 600); do
    if "$@"; then return; fi
    sleep 0.2
  done
  echo "timed out: $*" >&2
  return 1
}
