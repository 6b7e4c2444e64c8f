"""Tests the Vault CLI as operators use it, starting with initialization. tests/product/apis/vault runs it against
uninitialized nodes with a Shamir seal:

    try_operator.py VAULT NODE...      the program, and each node's address
"""

import base64
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Self

from program import ask, refused, run, until, vault

# `vault status` and `vault operator init -status` end so where the answer is no.
NO = 2
# Whoever has a share and once logged in: `vault` sends the token with everything.
ENDED = "s.ended"


def main(nodes: list[str]) -> None:
    # Until the nodes have formed their cluster they cannot tell.
    until(lambda: "not initialized" in run("operator", "init", "-status").stdout)
    with PgpHolder() as ann:
        for_ann = [f"-pgp-keys={','.join([ann.exported] * 5)}", f"-root-token-pgp-key={ann.exported}"]
        made = ask("operator", "init", "-key-shares=5", "-key-threshold=3", *for_ann)
        keys, token = [ann.read(key) for key in made["unseal_keys_b64"]], ann.read(made["root_token"])
    assert len(keys) == 5 and run("operator", "init", "-status").returncode == 0
    assert ask("status", code=NO)["sealed"] is True
    assert ask("operator", "unseal", keys[0])["progress"] == 1
    assert ask("operator", "unseal", "-reset")["progress"] == 0
    for node in nodes:
        unseal(node, keys[1:4])
    status = ask("status")
    assert (status["sealed"], status["type"], status["t"], status["n"]) == (False, "shamir", 3, 5)
    assert policies(token) == ["root"]

    keys = rekey(keys)
    vault("operator", "seal")
    assert ask("status", code=NO)["sealed"] is True
    assert ask("status", f"-address={nodes[1]}")["sealed"] is False
    unseal(nodes[0], keys)
    generate_root(keys)
    generate_root_for_pgp_key(keys)
    term = ask("operator", "key-status")["term"]
    vault("operator", "rotate")
    assert ask("operator", "key-status")["term"] == term + 1

    check_members()
    check_what_a_node_tells()
    check_leases()
    check_audit()
    check_tools()
    check_password_policies()
    check_quotas()
    check_certificates()


def policies(token: str) -> list[str]:
    return ask("token", "lookup", token)["data"]["policies"]


def unseal(node: str, keys: list[str]) -> None:
    for key in keys:
        status = ask("operator", "unseal", f"-address={node}", key)
        if not status["sealed"]:
            return
    raise AssertionError(status)


def rekey(keys: list[str]) -> list[str]:
    """With shares that count once they came back."""
    vault("operator", "rekey", "-init", "-key-shares=3", "-key-threshold=2")
    vault("operator", "rekey", "-cancel")
    nonce = ask("operator", "rekey", "-init", "-verify", "-key-shares=3", "-key-threshold=2")["nonce"]
    for key in keys[:3]:
        answer = ask("operator", "rekey", f"-nonce={nonce}", key, VAULT_TOKEN=ENDED)
    assert answer["complete"] and answer["verification_required"], answer
    new = answer["keys_base64"]
    for key in new[1:]:
        verified = vault("operator", "rekey", "-verify", f"-nonce={answer['verification_nonce']}", key)
    assert "successful" in verified, verified
    return new


def generate_root(keys: list[str]) -> None:
    vault("operator", "generate-root", "-init")
    vault("operator", "generate-root", "-cancel")
    begun = ask("operator", "generate-root", "-init")
    assert ask("operator", "generate-root", "-status", VAULT_TOKEN=ENDED)["nonce"] == begun["nonce"]
    for key in keys[:2]:
        answer = ask("operator", "generate-root", f"-nonce={begun['nonce']}", key, VAULT_TOKEN=ENDED)
    encoded = answer["encoded_root_token"]
    token = vault("operator", "generate-root", f"-decode={encoded}", f"-otp={begun['otp']}", VAULT_TOKEN=ENDED)
    assert policies(token) == ["root"]
    vault("token", "revoke", token)


def generate_root_for_pgp_key(keys: list[str]) -> None:
    """Only whoever has the private key reads the token."""
    with PgpHolder() as ann:
        begun = ask("operator", "generate-root", "-init", f"-pgp-key={ann.exported}")
        for key in keys[:2]:
            answer = ask("operator", "generate-root", f"-nonce={begun['nonce']}", key)
        assert answer["pgp_fingerprint"] == begun["pgp_fingerprint"] != "", answer
        token = ann.read(answer["encoded_root_token"])
    assert policies(token) == ["root"]
    vault("token", "revoke", token)


class PgpHolder:
    """Somebody who has a PGP key, and gpg to read what was encrypted for it."""

    def __enter__(self) -> Self:
        self.folder = tempfile.TemporaryDirectory()
        self.exported = str(Path(self.folder.name, "ann.pgp"))
        self.gpg("--quick-gen-key", "ann", "default", "default")
        self.gpg("--output", self.exported, "--export")
        return self

    def __exit__(self, *_: object) -> None:
        subprocess.run(["gpgconf", "--homedir", self.folder.name, "--kill", "all"], check=False)
        self.folder.cleanup()

    def read(self, message: str) -> str:
        return self.gpg("--decrypt", given=base64.b64decode(message)).decode()

    def gpg(self, *arguments: str, given: bytes = b"") -> bytes:
        unasked = ["--batch", "--quiet", "--pinentry-mode", "loopback", "--passphrase", ""]
        command = ["gpg", "--homedir", self.folder.name, *unasked, *arguments]
        return subprocess.run(command, input=given, check=True, capture_output=True).stdout


def check_members() -> None:
    before = peers()
    assert sorted(before) == ["node-1", "node-2", "node-3"], before
    vault("operator", "step-down")
    leaders = [[name for name, leads in nodes.items() if leads] for nodes in (before, peers())]
    assert [len(leads) for leads in leaders] == [1, 1] and leaders[0] != leaders[1], leaders
    state = ask("operator", "raft", "autopilot", "state")
    assert state["Leader"] == leaders[1][0] and len(state["Servers"]) == 3, state
    vault("operator", "raft", "autopilot", "get-config")
    assert vault("operator", "members").count("node-") == 3
    vault("version-history")

    with tempfile.TemporaryDirectory() as folder:
        snapshot = Path(folder, "snapshot")
        vault("operator", "raft", "snapshot", "save", str(snapshot))
        told = ask("operator", "raft", "snapshot", "inspect", str(snapshot))["Meta"]
        assert told["Index"] > 0 and told["Size"] > 0, told
        assert "conclave restore" in refused("operator", "raft", "snapshot", "restore", str(snapshot))
    assert "conclave cluster add" in refused("operator", "raft", "join", os.environ["VAULT_ADDR"])
    assert "no member is called" in refused("operator", "raft", "remove-peer", "node-9")


def peers() -> dict[str, bool]:
    """Which nodes there are, and whether they lead."""
    servers = ask("operator", "raft", "list-peers")["data"]["config"]["servers"]
    return {server["node_id"]: server["leader"] for server in servers}


def check_what_a_node_tells() -> None:
    assert ask("read", "sys/host-info")["data"]["memory"]["total"] > 0
    assert "conclave_term" in vault("read", "-format=raw", "sys/metrics", "format=prometheus")
    assert ask("read", "sys/config/cors")["data"]["enabled"] is False
    assert ask("read", "sys/internal/counters/tokens")["data"]["counters"]["service_tokens"]["total"] > 0


def check_leases() -> None:
    """Whoever logged in is logged out by the lease's id."""
    vault("auth", "enable", "userpass")
    vault("write", "auth/userpass/users/ada", "password=right")
    token = vault("login", "-method=userpass", "-token-only", "username=ada", "password=right")
    path = "auth/userpass/login/ada"
    lease = f"{path}/{ask('list', f'sys/leases/lookup/{path}')[0]}"
    assert ask("lease", "lookup", lease)["data"]["path"] == path
    vault("lease", "revoke", lease)
    refused("token", "lookup", token)
    vault("auth", "disable", "userpass")


def check_audit() -> None:
    assert list(ask("audit", "list")) == ["conclave/"]
    assert "always" in refused("audit", "disable", "conclave")
    refused("audit", "enable", "file", "file_path=discard", "log_raw=true")
    vault("audit", "enable", "file", "file_path=discard")
    assert list(ask("audit", "list")) == ["conclave/", "file/"]
    vault("audit", "disable", "file")
    assert vault("write", "-field=hash", "sys/audit-hash/conclave", "input=a").startswith("hmac-sha256:")


def check_tools() -> None:
    assert len(bytes.fromhex(vault("write", "-field=random_bytes", "sys/tools/random/16", "format=hex"))) == 16
    hashed = vault("write", "-field=sum", "sys/tools/hash/sha2-256", "input=", "format=hex")
    assert hashed.startswith("e3b0c44298fc1c14"), hashed


def check_password_policies() -> None:
    policy = 'length = 20\nrule "charset" {\n  charset = "abc"\n  min-chars = 1\n}\n'
    vault("write", "sys/policies/password/letters", "policy=-", given=policy)
    assert vault("read", "-field=policy", "sys/policies/password/letters") == policy.removesuffix("\n")
    password = vault("read", "-field=password", "sys/policies/password/letters/generate")
    assert len(password) == 20 and set(password) <= set("abc"), password
    assert ask("list", "sys/policies/password") == ["letters"]
    vault("delete", "sys/policies/password/letters")
    assert "invalid password policy" in refused("write", "sys/policies/password/none", "policy=length = 3")


def check_quotas() -> None:
    vault("write", "sys/quotas/rate-limit/few", "path=sys/tools/random", "rate=1", "interval=1h")
    assert ask("read", "sys/quotas/rate-limit/few")["data"]["rate"] == 1
    assert ask("list", "sys/quotas/rate-limit") == ["few"]
    vault("write", "-f", "sys/tools/random")
    assert "429" in refused("write", "-f", "sys/tools/random")
    vault("delete", "sys/quotas/rate-limit/few")
    vault("write", "-f", "sys/tools/random")


def check_certificates() -> None:
    """Whom a role names logs in by what it shows."""
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = (str(Path(folder, name)) for name in ("certificate", "key"))
        made = ["-newkey", "rsa:2048", "-nodes", "-subj", "/CN=web", "-keyout", key, "-out", certificate]
        subprocess.run(["openssl", "req", "-x509", *made], check=True, capture_output=True)
        vault("auth", "enable", "cert")
        vault("write", "auth/cert/certs/web", f"certificate=@{certificate}", "token_ttl=1m")
        own = [f"-client-cert={certificate}", f"-client-key={key}"]
        token = vault("login", "-method=cert", "-token-only", *own, "name=web")
        assert ask("token", "lookup", token)["data"]["path"] == "auth/cert/login"
        vault("auth", "disable", "cert")


if __name__ == "__main__":
    main(sys.argv[2:])
