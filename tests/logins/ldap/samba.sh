#!/usr/bin/env bash
# Usage: unshare --mount --net --pid --fork --kill-child --mount-proc samba.sh PACKAGES FILES COMMAND...
# Starts the Active Directory domain example.test on 127.0.0.1, and runs the command. Samba's ports are fixed, so it needs a
# network namespace. FILES has ca.pem, server.pem and server.key. It must be run as root.
set -euo pipefail

packages=$1 files=$2
shift 2
[ $$ -eq 1 ] || { echo "samba.sh: run it with unshare, as its header shows" >&2; exit 1; }
ip link set lo up
mount -t overlay overlay -o "lowerdir=$packages/usr:/usr" /usr
mount -t tmpfs tmpfs /run
chmod 600 "$files/server.key"

options=(
  "interfaces=127.0.0.1" "bind interfaces only=yes" "server services=ldap" "log file=$files/log"
  "tls cafile=$files/ca.pem" "tls certfile=$files/server.pem" "tls keyfile=$files/server.key"
  "posix:eadb=$files/eadb" "xattr_tdb:file=$files/xattr.tdb" "vfs objects=dfs_samba4 acl_xattr xattr_tdb"
)
samba-tool domain provision --quiet --targetdir "$files" --realm EXAMPLE.TEST --domain EXAMPLE --host-name dc \
  --host-ip 127.0.0.1 --dns-backend SAMBA_INTERNAL --adminpass Administrator-password-1 "${options[@]/#/--option=}" >&2
export SMB_CONF_PATH=$files/etc/smb.conf
samba --interactive --model single >"$files/samba.out" 2>&1 </dev/null &
until (exec 3<>/dev/tcp/127.0.0.1/636) 2>/dev/null; do
  kill -0 $! || { cat "$files/samba.out" >&2; exit 1; }
  sleep 0.1
done
"$@"
