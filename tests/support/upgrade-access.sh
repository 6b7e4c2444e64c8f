#!/usr/bin/env bash
# The steps of tests/upgrade.sh for 0.4's teams and applications, and for the settings that need state machine version 15.
# shellcheck disable=SC2154 # The caller sets $released, $program and $folder.

# Runs a CLI with the root token at node-1, which is upgraded first.
as_root() { CONCLAVE_TOKEN=root CONCLAVE_ADDRESSES=${CONCLAVE_ADDRESSES%%,*} "$@"; }

set_up_access_with_the_release() {
  local api=${CONCLAVE_ADDRESSES%%,*}/v1
  vault "$api/sys/auth/userpass" --data '{"type": "userpass"}'
  vault --output /dev/null "$api/auth/userpass/users/ada" --data '{"password": "correct horse"}'
  as_root "$released" team add web --write web/ --read web/prod/ --user ada
  vault "$api/auth/userpass/login/ada" --data '{"password": "correct horse"}' >"$folder/ada"
  # With a static key, no issuer is contacted.
  vault "$api/sys/auth/github-actions" --data '{"type": "jwt"}'
  jq --raw-input --slurp '{jwt_validation_pubkeys: [.], bound_issuer: "https://ci.invalid"}' "$CONCLAVE_CA" |
    vault --output /dev/null "$api/auth/github-actions/config" --data @-
  as_root "$released" app add deploy --read shop/ --github acme/shop --repository-id 1 --branch main >/dev/null
}

# Passes each command that needs version 15 to the function $1.
each_new_setting() {
  "$1" "$program" team update web --user ada --until 30d
  "$1" "$program" team update web --read-secret audited
  "$1" "$program" auth update github-actions --group-max-age 8h
  "$1" "$program" api write "identity/entity/id/$(jq -r .auth.entity_id "$folder/ada")" certificate_principals=cn:ada
  "$1" "$program" app update deploy --own-entity
}

check_refusals_before_version_15() {
  local api=${CONCLAVE_ADDRESSES%%,*}/v1
  each_new_setting needs_the_upgrade
  needs_the_upgrade vault --no-fail --fail-with-body "$api/identity/group/name/team-web" \
    --data "$(jq '{member_ends_ms: {(.auth.entity_id): 1}}' "$folder/ada")"
  needs_the_upgrade "$program" sso setup --client-id conclave --client-secret-file - --admin-user ada --issuer-ca "$CONCLAVE_CA" \
    --issuer "$(vault "$api/identity/oidc/provider/default/.well-known/openid-configuration" | jq -r .issuer)" <<<dummy
  vault "$api/sys/auth/mixed" --data '{"type": "jwt"}'
  expect null "$(vault "$api/sys/auth/mixed/tune" | jq .data.group_max_age)"
}

needs_the_upgrade() {
  if as_root "$@" >"$folder/refusal" 2>&1; then fail "accepted before version 15: $*"; fi
  grep -E 'version 15|once every node runs this version' "$folder/refusal" || fail "$*: $(cat "$folder/refusal")"
}

repair_the_released_access() {
  expect null "$(vault "${CONCLAVE_ADDRESSES%%,*}/v1/sys/auth/github-actions/tune" | jq .data.group_max_age)"
  # The upgrade changed no policy, so the read prefix is still writable.
  expect 200 "$(ada_writes web/prod/db)"
  as_root "$program" doctor >"$folder/doctor" || fail "$(cat "$folder/doctor")"
  grep 'team repair' "$folder/doctor" || fail "$(cat "$folder/doctor")"
  as_root "$program" team repair
  expect "403 200" "$(ada_writes web/prod/db) $(ada_writes web/test/db)"
  expect '[]' "$(as_root "$program" team repair --dry-run --json | jq -c .items)"
  each_new_setting as_root
  # The released CLI must not drop what it does not know.
  as_root "$released" team change web --read docs/
  as_root "$released" app change deploy --read docs/ >/dev/null
  as_root "$program" team show web --json | jq --exit-status '.users[0].until and (.grants | length == 1)'
  as_root "$program" app show deploy --json | jq --exit-status '[.. | .own_entity?] | any'
}

ada_writes() {
  curl --noproxy '*' --silent --show-error --cacert "$CONCLAVE_CA" --output /dev/null --write-out '%{http_code}' \
    --header "X-Vault-Token: $(jq -r .auth.client_token "$folder/ada")" --data '{"data": {"a": "b"}}' \
    "${CONCLAVE_ADDRESSES%%,*}/v1/secret/data/$1"
}
