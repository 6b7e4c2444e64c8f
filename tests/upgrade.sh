#!/usr/bin/env bash
# Tests a rolling upgrade under load from a released build to this one: no write is lost and no node halts. Before that,
# one node is upgraded and rolled back. A release with the segment log (0.2 and later) continues on the same data; one with
# the RocksDB log (0.1) must reject it, and rejoins with an empty data directory. Afterwards the released CLI
# and the released verify_audit.py must still export and verify one secret's audit entries, and a period with a policy change.
#   tests/upgrade.sh [RELEASED [PROGRAM]]     by default the last release, and the program that `make dev` builds
# RELEASED_COMMIT is the commit of RELEASED. The default is the one that it reports, or else that of 0.4 or 0.3.
# Needs curl, jq and Python's `cryptography`.
set -euo pipefail
cd "$(dirname "$0")/.."

released=${1:-$(scripts/build-baseline --dev "${RELEASED_COMMIT:-}")}
released=$(realpath "$released")
program=$(realpath "${2:-${CARGO_TARGET_DIR:-target}/debug/conclave}")
released_commit=${RELEASED_COMMIT:-$("$released" version --json | jq -r '.commit // {"0.4.0": "cf5bf211"}[.version] // "21be7b9a"')}
# The state machine version that the upgrade must reach. The release may already have it.
newest_version=15
folder=$(mktemp -d)
patience_s=60
source tests/support/steps.sh
source tests/support/upgrade-access.sh
source tests/support/upgrade-history.sh

main() {
  step "start three nodes of $("$released" version | head -n 1)"
  trap stop EXIT
  CONCLAVE_ROOT_TOKEN=root "$released" dev --data-dir "$folder/cluster" --port-base 0 >"$folder/dev.log" 2>&1 &
  dev=$!
  eventually grep -q 'Ctrl-C stops' "$folder/dev.log"
  eval "$("$released" dev --data-dir "$folder/cluster" env)"
  # For a release without Vault's API, which creates no root token.
  export CONCLAVE_ROOT_TOKEN_FILE="$folder/root-token"
  (umask 077 && echo root >"$CONCLAVE_ROOT_TOKEN_FILE")
  printf 'audited' | "$released" put audited
  expect audited "$("$released" get audited)"
  "$released" audit key >"$folder/keys"
  "$released" audit checkpoint >"$folder/checkpoint"
  from_0_4 set_up_access_with_the_release
  from_0_4 change_before_history
  put_without_end &
  load=$!

  step "upgrade node-1 and roll it back"
  had_segments=$(find "$folder/cluster/node-1/data/log" -name '*.segment')
  run_with "$program" node-1
  [ "$released_commit" != 21be7b9a ] || write_what_version_13_extends
  check_mixed_versions
  from_0_4 check_refusals_before_version_15
  from_0_4 check_cas_before_version_15
  from_0_4 check_history_before_version_15
  stop_node node-1
  if [ -z "$had_segments" ]; then
    if timeout "$patience_s" "$released" server --config "$folder/cluster/node-1/node.toml" >"$folder/refused" 2>&1; then
      fail "the released build started on the new log"
    fi
    grep -q 'CURRENT file corrupted' "$folder/refused" || fail "$(cat "$folder/refused")"
    find "$folder/cluster/node-1/data" -mindepth 1 -delete
  fi
  start_node "$released" node-1
  [ "$released_commit" != 21be7b9a ] || read_it_after_the_rollback

  for node in node-1 node-2 node-3; do
    step "upgrade $node"
    run_with "$program" "$node"
    # Whichever node responds first does the rotation, so each build must read what the other wrote.
    "$program" seal rotate --wait
  done

  step "write through the Vault API on each node"
  nodes=${CONCLAVE_ADDRESSES//https:\/\//}
  # The Vault API becomes available once all nodes support its state machine version.
  eventually vault --output /dev/null --data '{"data":{"value":"kept"}}' \
    "https://{$nodes}/v1/secret/data/vault/[1-50]"
  expect kept "$("$program" get vault/50)"

  step "continue the audit log in segment files"
  eventually all_have_the_newest_version
  from_0_4 repair_the_released_access
  from_0_4 check_history_after_version_15
  # A segment is closed at 1/16 of the limit. These entries fill several, and nothing is pruned.
  "$program" audit limit --bytes 8388608 --yes
  vault --output /dev/null "https://${nodes%%,*}/v1/secret/data/audited#[1-4000]"
  for node in node-1 node-2 node-3; do
    compgen -G "$folder/cluster/$node/data/state/*/audit-*.segment" >/dev/null || fail "$node has no segment file"
  done

  step "export and verify one secret and one period with the released tools"
  export_and_verify

  step "nothing is lost"
  kill "$load"
  wait "$load" || true
  puts=$(wc -l <"$folder/acknowledged")
  [ "$puts" -gt 20 ] || fail "only $puts puts were acknowledged"
  [ ! -s "$folder/failed" ] || fail "$(head -n 3 "$folder/failed")"
  # No put failed, so the numbers have no gaps and one curl call can read them all.
  vault --write-out '\n' "https://${nodes%%,*}/v1/secret/data/load/[1-$puts]" |
    sed 's/.*"data":{"value":"\([^"]*\)"}.*/\1/' >"$folder/read"
  diff <(cut -d ' ' -f 2- "$folder/acknowledged") "$folder/read" >"$folder/lost" || fail "$(head "$folder/lost")"
  expect "value $puts" "$("$program" get "load/$puts")"
  "$program" cluster verify
  "$program" status
  "$program" doctor --json | jq --exit-status --slurp 'map(select(.check == "versions") | .result) == ["ok"]'
  step "passed: $puts puts"
}

# With one node upgraded, `status` shows each node's own version, and `doctor` warns without failing.
check_mixed_versions() {
  local old new
  old=$("$released" version --json | jq -r .version) new=$("$program" version --json | jq -r .version)
  expect "$new $old $old" "$("$program" status --json | jq -r --slurp 'map(.status) | sort_by(.node_name) | map(.version) | join(" ")')"
  "$program" doctor >"$folder/doctor" || fail "$(cat "$folder/doctor")"
  grep -E '^warn +versions .*node-2.*node-3' "$folder/doctor" || fail "$(cat "$folder/doctor")"
  "$released" status
}

# In a mixed cluster, no ACME role is weakened, and deletions report what they could not do.
check_cas_before_version_15() {
  local new=${CONCLAVE_ADDRESSES%%,*} old=${CONCLAVE_ADDRESSES##*,} address
  "$released" pki setup --domain example.com --acme bound --cluster-url "$old" >/dev/null
  "$released" ssh setup >/dev/null
  if CONCLAVE_ADDRESSES=$old "$program" pki setup --domain lab.example.com --role lab --acme open --update 2>"$folder/refusal"; then
    fail "the old node added an ACME role"
  fi
  grep 'other roles' "$folder/refusal"
  expect always-required "$(vault "$old/v1/pki/config/acme" | jq -r .data.eab_policy)"
  for address in "$old" "$new"; do
    "$released" ssh issuers add spare >/dev/null
    CONCLAVE_ADDRESSES=$address "$program" ssh issuer destroy spare --yes 2>&1 | grep 'not on the KRL'
  done
  vault "$old/v1/pki/issue/default" --data '{"common_name": "a.example.com"}' | jq '.data | {serial_number}' |
    vault --output /dev/null "$old/v1/pki/revoke" --data @-
  vault --request DELETE "$new/v1/pki/root" | grep 'An older node remains'
}

# At the upgraded node of a mixed cluster: a mount that moves twice, a batch role with a secret ID, and aggregated denials.
write_what_version_13_extends() {
  local api=${CONCLAVE_ADDRESSES%%,*}/v1 secret_id token
  vault "$api/sys/mounts/first" --data '{"type": "kv"}'
  vault "$api/first/db" --data '{"password": "moved"}'
  vault --output /dev/null "$api/sys/remount" --data '{"from": "first", "to": "second"}'
  vault --output /dev/null "$api/sys/remount" --data '{"from": "second", "to": "third"}'
  vault "$api/sys/auth/approle" --data '{"type": "approle"}'
  vault --output /dev/null "$api/auth/approle/role/job" --data '{"role_id": "job", "token_type": "batch"}'
  secret_id=$(vault "$api/auth/approle/role/job/secret-id" --data '{}' | jq .data.secret_id)
  token=$(vault "$api/auth/approle/login" --data "{\"role_id\": \"job\", \"secret_id\": $secret_id}" | jq -r .auth.client_token)
  echo "$token" >"$folder/batch-token"
  as_batch_token --output /dev/null "$api/secret/data/denied/[1-16]"
  # The released nodes would let an imported batch token create tokens.
  expect 503 "$(vault --no-fail --output /dev/null --write-out '%{http_code}' "$api/sys/import/token" \
    --data '{"token": "hvb.a-batch-token-of-another-server", "settings": {"ttl": 600, "batch": true}}')"
}

read_it_after_the_rollback() {
  local api=${CONCLAVE_ADDRESSES%%,*}/v1
  expect moved "$(vault "$api/third/db" | jq -r .data.password)"
  expect job "$(as_batch_token "$api/auth/token/lookup-self" | jq -r .data.meta.role_name)"
  expect 400 "$(as_batch_token --output /dev/null --write-out '%{http_code}' --data '{}' "$api/auth/token/renew-self")"
  "$released" audit list --outcome denied | grep -F denied/1 >/dev/null
  "$released" cluster verify
}

as_batch_token() {
  curl --noproxy '*' --silent --show-error --cacert "$CONCLAVE_CA" --header "X-Vault-Token: $(cat "$folder/batch-token")" "$@"
}

all_have_the_newest_version() {
  "$program" status --json | jq --exit-status --slurp --argjson version "$newest_version" \
    'length == 3 and all(.status.rules_version >= $version)'
}

# The secret has entries from before the upgrade, in segment files and in the open segment.
export_and_verify() {
  local bundle=$folder/bundle keys since
  expect audited "$("$released" get audited)"
  # A node that rejoined with an empty data directory has a new key.
  keys=$(cat "$folder/keys" <("$released" audit key) | sort -u)
  "$released" audit export --output "$bundle" --secret audited --previous "$folder/checkpoint"
  expect 4003 "$(jq --slurp 'map(select(.action == "put" or .action == "get")) | length' "$bundle")"
  "$released" audit verify "$bundle" --key "$keys" --previous "$folder/checkpoint"
  git show "$released_commit:docs/verify_audit.py" >"$folder/verify_audit.py"
  python3 "$folder/verify_audit.py" "$bundle" "$keys" --previous "$folder/checkpoint"

  # A control: both notice that an entry is missing.
  sed 1000d "$bundle" >"$bundle.short"
  if "$released" audit verify "$bundle.short" --key "$keys" || python3 "$folder/verify_audit.py" "$bundle.short" "$keys"; then
    fail "a bundle without one entry was accepted"
  fi

  # The entry of a policy change has a summary, a field that the release does not know.
  since=$(now)
  vault "${CONCLAVE_ADDRESSES%%,*}/v1/sys/policies/acl/summarized" --data '{"policy": "path \"a\" { capabilities = [\"read\"] }"}'
  "$released" audit export --output "$bundle.period" --since "$since" --previous "$folder/checkpoint"
  expect created "$(jq -r '.opening.plain // empty | fromjson | select(.detail == "vault policy summarized") | .summary' "$bundle.period")"
  "$released" audit verify "$bundle.period" --key "$keys" --previous "$folder/checkpoint"
  python3 "$folder/verify_audit.py" "$bundle.period" "$keys" --previous "$folder/checkpoint"
}

# Puts secrets forever, alternating between the CLIs of the two builds, because old clients must keep working.
put_without_end() {
  local number=0 client
  while true; do
    number=$((number + 1))
    client=$released
    [ $((number % 2)) -eq 0 ] || client=$program
    if printf 'value %s' "$number" | "$client" put "load/$number" >/dev/null 2>>"$folder/failed"; then
      printf 'load/%s value %s\n' "$number" "$number" >>"$folder/acknowledged"
    fi
  done
}

vault() { curl --noproxy '*' --fail --fail-early --silent --show-error --cacert "$CONCLAVE_CA" --header 'X-Vault-Token: root' "$@"; }

# Stops a node, starts it with the given binary, and waits until it is ready.
run_with() {
  stop_node "$2"
  start_node "$1" "$2"
}
stop_node() {
  local pid
  pid=$(jq .pid "$folder/cluster/$1/data/runtime.json")
  kill "$pid"
  eventually gone "$pid"
}
start_node() {
  "$1" server --config "$folder/cluster/$2/node.toml" >>"$folder/cluster/$2/node.log" 2>&1 &
  eventually all_serve
}
from_0_4() { [[ $released_commit != cf5bf21* ]] || "$@"; }
fail() { echo "$*"; exit 1; }
gone() { ! kill -0 "$1" 2>/dev/null; }
all_serve() { [ "$("$program" health 2>/dev/null | grep -c 'leader$\|follower$')" -eq 3 ]; }

stop() {
  local result=$?
  if [ "$result" -ne 0 ]; then tail -n 5 "$folder"/cluster/node-*/node.log "$folder/dev.log"; fi
  # The load and the nodes that this script started. `dev` stops the others.
  jobs -pr | grep -vx "$dev" | xargs --no-run-if-empty kill 2>/dev/null || true
  kill -INT "$dev" 2>/dev/null || true
  wait || true
  rm -rf "$folder"
}

main
