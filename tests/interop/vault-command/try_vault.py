"""Tests the Vault CLI and Vault Agent as applications and administrators use them. tests/product/apis/vault runs it with the
variables of `conclave dev env`, and the path of `vault` as the first argument."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from program import ask, until, vault

KV, APPROLE = "command-kv", "command-approle"

AGENT = """
vault {{ address = "{address}" ca_cert = "{authority}" }}
auto_auth {{
  method "approle" {{
    mount_path = "auth/{approle}"
    config = {{
      role_id_file_path = "{folder}/role-id"
      secret_id_file_path = "{folder}/secret-id"
      secret_id_response_wrapping_path = "auth/{approle}/role/app/secret-id"
    }}
  }}
  sink "file" {{ config = {{ path = "{folder}/token" }} }}
}}
template_config {{ static_secret_render_interval = "1s" }}
template {{
  contents = "{{{{ with secret \\"{kv}/data/app/login\\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}"
  destination = "{folder}/rendered"
}}
"""


def main() -> None:
    assert ask("status")["sealed"] is False
    vault("secrets", "enable", f"-path={KV}", "-version=2", "kv")
    vault("kv", "put", f"-mount={KV}", "app/login", "user=a", "password=one")
    assert vault("kv", "get", f"-mount={KV}", "-field=password", "app/login") == "one"
    assert ask("kv", "list", f"-mount={KV}", "app") == ["login"]
    check_tokens()
    with tempfile.TemporaryDirectory() as folder:
        check_agent(Path(folder))
    vault("kv", "patch", f"-mount={KV}", "app/login", "user=b")
    assert vault("kv", "get", f"-mount={KV}", "-field=user", "app/login") == "b"
    vault("auth", "disable", APPROLE)
    vault("secrets", "disable", KV)


def check_tokens() -> None:
    policy = f'path "{KV}/data/*" {{ capabilities = ["read"] }}'
    vault("policy", "write", KV, "-", given=policy)
    assert vault("policy", "read", KV) == policy
    wrapping = vault("token", "create", f"-policy={KV}", "-ttl=5m", "-wrap-ttl=60s", "-field=wrapping_token")
    token = vault("unwrap", "-field=token", wrapping)
    assert vault("token", "capabilities", token, f"{KV}/data/app/login") == "read"
    vault("token", "revoke", token)


def check_agent(folder: Path) -> None:
    """It logs in with a wrapped secret-id, and renders a file anew when the secret changes."""
    vault("auth", "enable", f"-path={APPROLE}", "approle")
    role = f"auth/{APPROLE}/role/app"
    vault("write", role, f"token_policies={KV}", "token_ttl=20m", "secret_id_num_uses=1")
    (folder / "role-id").write_text(vault("read", "-field=role_id", f"{role}/role-id"))
    secret_id = vault("write", "-f", "-wrap-ttl=2m", "-field=wrapping_token", f"{role}/secret-id")
    (folder / "secret-id").write_text(secret_id)
    address, authority = os.environ["VAULT_ADDR"], os.environ["VAULT_CACERT"]
    config = AGENT.format(address=address, authority=authority, approle=APPROLE, kv=KV, folder=folder)
    (folder / "agent.hcl").write_text(config)

    # Without the root token: it has to log in.
    environment = {name: value for name, value in os.environ.items() if name != "VAULT_TOKEN"}
    with (folder / "log").open("w") as log:
        command = [sys.argv[1], "agent", f"-config={folder}/agent.hcl"]
        agent = subprocess.Popen(command, env={**environment, "HOME": str(folder)}, stdout=log, stderr=log)
        rendered = folder / "rendered"
        try:
            until(lambda: rendered.exists() and rendered.read_text() == "one")
            vault("kv", "put", f"-mount={KV}", "app/login", "user=a", "password=two")
            until(lambda: rendered.read_text() == "two")
        except AssertionError as error:
            raise AssertionError((folder / "log").read_text()) from error
        finally:
            agent.terminate()
            agent.wait()


if __name__ == "__main__":
    main()
