#!/usr/bin/env bash
# Sourced by every installer. It lets concurrent callers share one installation, and never accepts an unfinished one.

cache="${XDG_CACHE_HOME:-$HOME/.cache}/conclave"
# EX_UNAVAILABLE: this host lacks a prerequisite. A test skips itself on this exit status, and fails on any other error.
unavailable_status=69

say() { printf '%s: %s\n' "${0##*/}" "$*" >&2; }
fail() { say "$@"; exit 1; }
unavailable() { say "$@"; exit "$unavailable_status"; }
# Whether all of these programs, or files with absolute paths, exist.
have() {
  local name
  for name; do
    [[ $name = /* && -e $name ]] || command -v "$name" >/dev/null || return 1
  done
}
need() {
  local name
  for name; do have "$name" || unavailable "$name is missing"; done
}
need_root() { [ "$(id -u)" -eq 0 ] || unavailable "run this as root, or install Debian's packages $*"; }

# Usage: lock PATH
# Locks an existing file or directory until this shell or subshell exits. Children inherit the lock, so one that outlives
# a killed installer still keeps the next installer out.
lock() { exec 9<"$1" && flock 9; }

# Usage: install_once DIRECTORY CHECK COMMAND...
# Runs COMMAND unless DIRECTORY is complete, which the function CHECK confirms. Both find it in $directory. COMMAND checks
# its prerequisites, calls `begin`, and installs. Do not call this in a condition, where Bash ignores `set -e`.
#
# Virtual environments and conda prefixes contain their own path, so they cannot be renamed into place. The atomic step is
# the removal of a marker instead.
install_once() {
  local directory=$1 check=$2
  shift 2
  mkdir -p "${directory%/*}"
  (
    flock 9
    if [ -e "$directory.incomplete" ] || ! "$check"; then
      "$@"
      "$check" || fail "the installation in $directory is incomplete"
      rm "$directory.incomplete"
    fi
  ) 9>"$directory.lock" >&2
}

begin() {
  say "installing into $directory"
  touch "$directory.incomplete"
  rm -rf "$directory"
  # The directory may have been on PATH.
  hash -r
}

# Usage: create_venv PACKAGE...
# A COMMAND for `install_once`. `is_venv` is its CHECK.
create_venv() {
  python3 -c 'import ensurepip, venv' 2>/dev/null || unavailable "Python 3 with the module venv is missing"
  begin
  python3 -m venv "$directory"
  "$directory/bin/pip" install --quiet --disable-pip-version-check "$@"
  touch "$directory/installed"
}
is_venv() { [ -e "$directory/installed" ] && [ -x "$directory/bin/python" ]; }

# Usage: conda_create CLIENT PACKAGE...
# One at a time, because all prefixes share the client's cache of packages.
conda_create() {
  flock "$cache/conda.lock" "$1" create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge "${@:2}"
}

# Usage: npm_install FILE [OPTION...]
# Installs the packages of the current directory unless they are up to date and include FILE. The caller keeps the lock, so
# that nobody replaces the packages while it uses them.
npm_install() {
  # npm writes this file last.
  local marker=node_modules/.package-lock.json file=$1
  shift
  need node npm
  lock .
  if ! [ "$marker" -nt package-lock.json ] || ! [ -e "node_modules/$file" ]; then
    rm -f "$marker"
    npm ci --ignore-scripts --no-audit --no-fund --loglevel error "$@" >&2
  fi
}

# Usage: apt_install PACKAGE...
# The lock is for the whole host, because `apt-get update` does not wait for another one. Services must not inherit it.
apt_install() (
  have apt-get || unavailable "install $* yourself: this script supports only apt-get"
  apt=(env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600)
  if [ "$(id -u)" -ne 0 ]; then
    have sudo || need_root "$@"
    apt=(sudo "${apt[@]}")
  fi
  say "installing $*"
  lock /etc/apt && { "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "$@"; } >&2 9<&-
)

# Usage: apt_finished PACKAGE...
# Fails if dpkg has begun to install one of them and has not finished. A package's programs appear before they work.
apt_finished() {
  ! [[ $(dpkg-query --status "$@" 2>/dev/null | grep '^Status:') =~ half-|unpacked ]]
}
