#!/usr/bin/env bash
# The steps of tests/upgrade.sh for history, which begins with state machine version 15.
# shellcheck disable=SC2154 # The caller sets $released, $program and $folder.

now() { date -u +%Y-%m-%dT%H:%M:%S.%3NZ; }

write_reader_policy() {
  echo "path \"secret/data/past/*\" { capabilities = [\"$1\"] }" | jq --raw-input '{policy: .}' |
    vault "${CONCLAVE_ADDRESSES%%,*}/v1/sys/policies/acl/past-reader" --data @-
}

# Prints the holder and permissions of each row about that policy or about a gap.
past_access() {
  "$program" report access past/db --json "$@" |
    jq -r --slurp 'map(select(.who | test("past-reader|^history:")) | .who + "=" + (.permissions | join(","))) | join(" ")'
}

change_before_history() {
  write_reader_policy read
  printf first | "$released" put past/db
  before_history=$(now)
}

check_history_before_version_15() {
  # The released node must not answer with today's access.
  if CONCLAVE_ADDRESSES=${CONCLAVE_ADDRESSES##*,} past_access --at "$before_history" 2>"$folder/refusal"; then
    fail "the old node accepted --at"
  fi
  grep 'every node runs 0.5' "$folder/refusal" || fail "$(cat "$folder/refusal")"
  # The upgraded node records nothing yet either.
  write_reader_policy delete
  CONCLAVE_ADDRESSES=${CONCLAVE_ADDRESSES%%,*} names_the_upgrade "$(now)" now
}

# History and the access report name the gap at the time $1, and so does an undo unless $2 is set.
names_the_upgrade() {
  expect history:upgrade=read,write,delete "$(past_access --at "$1")"
  expect upgrade "$("$program" history --since "$1" --prefix past/ --json | jq -r '.gaps[].cause')"
  [ -z "${2:-}" ] || return 0
  if "$program" undo --to "$1" --prefix past/ --yes 2>"$folder/refusal"; then fail "an undo crossed the upgrade"; fi
  grep 'upgrade to 0.5' "$folder/refusal" || fail "$(cat "$folder/refusal")"
}

check_history_after_version_15() {
  local upgraded
  upgraded=$(now)
  expect policy:past-reader=delete "$(past_access)"
  write_reader_policy update
  printf second | "$program" put past/db --activate
  names_the_upgrade "$before_history"

  # The first events have the state that the release stored.
  expect policy:past-reader=delete "$(past_access --at "$upgraded")"
  expect '[[],[1,2]]' "$("$program" history --since "$upgraded" --prefix past/ --json |
    jq -c '[.gaps, (.changes[].events[].secret | [.active_before, .active_after])]')"
  "$program" undo --to "$upgraded" --prefix past/ --yes
  as_root "$program" undo --to "$upgraded" --kind policy --name past-reader --yes
  expect "first policy:past-reader=delete" "$("$program" get past/db) $(past_access)"
}
