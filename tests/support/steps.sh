#!/usr/bin/env bash
# Helpers for the shell tests. The caller sets $folder, which stores the output of the last attempt, and the timeout
# $patience_s.

expect() { [ "$1" = "$2" ] || { echo "expected $1, not $2"; exit 1; }; }

# Retries a command until it succeeds, for at most $patience_s seconds.
eventually() {
  local deadline=$((SECONDS + patience_s))
  until "$@" >"$folder/tried" 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { cat "$folder/tried"; echo "timed out: $*"; exit 1; }
    sleep 1
  done
  cat "$folder/tried"
}

step() { printf '\n== %s\n' "$*"; }
