"""hvac, unmodified, against a running Conclave cluster. Started by tests/product/apis/vault, which gives the node by the variables
that `conclave dev env` prints."""

import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import hvac
import requests
from certificate import write_certificate
from hvac import exceptions

PREFIX = os.environ.get("CONCLAVE_INTEROP_PREFIX", "")


def main() -> None:
    # hvac reads VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN by itself.
    client = hvac.Client()
    assert client.is_authenticated()
    assert client.sys.is_initialized() and not client.sys.is_sealed()
    assert client.sys.read_health_status(method="GET")["standby"] is False
    assert client.sys.read_health_status().status_code == 200
    client.secrets.kv.default_kv_version = 2
    if kept := os.environ.get("CONCLAVE_INTEROP_KEPT"):
        assert read(client, kept) == {"value": "kept"}
    check_versions(client)
    check_metadata(client)
    check_listing(client)
    check_config(client)
    check_tokens(client)
    check_certificate(client)
    check_refusals(client)


def check_versions(client: hvac.Client) -> None:
    kv, path = client.secrets.kv.v2, PREFIX + "hvac/versions"
    fails(exceptions.InvalidPath, lambda: read(client, path))
    secret = {"user": "a", "größe": [1, 2.5, None], "big": 2**80}
    written = kv.create_or_update_secret(path, secret, cas=0)["data"]
    assert written["version"] == 1 and written["deletion_time"] == "" and not written["destroyed"]
    assert read(client, path) == secret
    fails(exceptions.InvalidRequest, lambda: kv.create_or_update_secret(path, secret, cas=0), "did not match")
    kv.patch(path, {"user": "b"})
    assert read(client, path) == {**secret, "user": "b"}
    assert read(client, path, version=1) == secret

    kv.delete_latest_version_of_secret(path)
    fails(exceptions.InvalidPath, lambda: read(client, path))
    deleted = kv.read_secret_version(path, raise_on_deleted_version=False)["data"]
    assert deleted["data"] is None and deleted["metadata"]["version"] == 2
    kv.undelete_secret_versions(path, [2])
    assert read(client, path)["user"] == "b"
    kv.delete_secret_versions(path, [1])
    kv.destroy_secret_versions(path, [1])
    versions = kv.read_secret_metadata(path)["data"]["versions"]
    assert versions["1"]["destroyed"] and not versions["2"]["destroyed"]
    kv.delete_metadata_and_all_versions(path)
    fails(exceptions.InvalidPath, lambda: kv.read_secret_metadata(path))


def check_metadata(client: hvac.Client) -> None:
    kv, path = client.secrets.kv.v2, PREFIX + "hvac/metadata"
    kv.update_metadata(path, max_versions=7, cas_required=True, custom_metadata={"owner": "a"})
    metadata = kv.read_secret_metadata(path)["data"]
    assert (metadata["max_versions"], metadata["cas_required"], metadata["current_version"]) == (7, True, 0)
    assert metadata["custom_metadata"] == {"owner": "a"}
    fails(exceptions.InvalidRequest, lambda: kv.create_or_update_secret(path, {}), "parameter required")


def check_listing(client: hvac.Client) -> None:
    kv, folder = client.secrets.kv.v2, PREFIX + "hvac/listing"
    for name in ("a", "b/c"):
        kv.create_or_update_secret(f"{folder}/{name}", {"x": "y"})
    assert kv.list_secrets(folder)["data"]["keys"] == ["a", "b/"]
    fails(exceptions.InvalidPath, lambda: kv.list_secrets(folder + "/a"))


def check_config(client: hvac.Client) -> None:
    kv = client.secrets.kv.v2
    kv.configure(max_versions=0, cas_required=False)
    assert kv.read_configuration()["data"]["delete_version_after"] == "0s"


def check_tokens(client: hvac.Client) -> None:
    name, path = "hvac-" + PREFIX.strip("/"), PREFIX + "hvac/tokens"
    policy = f'path "secret/data/{path}" {{ capabilities = ["read"] }}'
    client.sys.create_or_update_policy(name, policy)
    assert client.sys.read_policy(name)["data"]["rules"] == policy
    assert {"default", "root", name} <= set(client.sys.list_policies()["data"]["policies"])
    client.secrets.kv.v2.create_or_update_secret(path, {"a": "b"})
    made = client.auth.token.create(policies=[name], ttl="1h")["auth"]
    assert made["policies"] == ["default", name] and made["renewable"]

    root, client.token = client.token, made["client_token"]
    assert read(client, path) == {"a": "b"}
    fails(exceptions.Forbidden, lambda: client.secrets.kv.v2.create_or_update_secret(path, {}), "permission denied")
    assert client.auth.token.renew_self(increment="2h")["auth"]["lease_duration"] == 7200
    assert client.sys.get_capabilities([f"secret/data/{path}"])["data"]["capabilities"] == ["read"]
    client.auth.token.revoke_self()
    assert not client.is_authenticated()
    client.token = root
    client.sys.delete_policy(name)


def check_certificate(client: hvac.Client) -> None:
    mount = "cert-" + PREFIX.strip("/")
    client.sys.enable_auth_method("cert", path=mount)
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = write_certificate(Path(folder))
        client.auth.cert.create_ca_certificate_role("web", certificate_file=certificate, mount_point=mount)
        own = hvac.Client(token="")
        own.auth.cert.login(cert_pem=certificate, key_pem=key, mount_point=mount)
        assert own.lookup_token()["data"]["path"] == f"auth/{mount}/login"
        write_certificate(Path(folder))
        fails(requests.ConnectionError, lambda: hvac.Client(token="").auth.cert.login("web", False, certificate, key, mount))
    client.sys.disable_auth_method(mount)


def check_refusals(client: hvac.Client) -> None:
    for token in ("", "s.wrong"):
        check_refusal(client, token)


def check_refusal(client: hvac.Client, token: str) -> None:
    known, client.token = client.token, token
    assert not client.is_authenticated()
    fails(exceptions.Forbidden, lambda: read(client, PREFIX + "hvac/metadata"), "permission denied")
    client.token = known


def read(client: hvac.Client, path: str, version: int | None = None) -> dict[str, Any]:
    answer = client.secrets.kv.v2.read_secret_version(path, version, raise_on_deleted_version=True)
    return answer["data"]["data"]


def fails(kind: type[Exception], call: Callable[[], object], words: str = "") -> None:
    try:
        call()
    except kind as error:
        assert words in str(error), f"{error} does not say {words!r}"
    else:
        raise AssertionError(f"{kind.__name__} was expected")


if __name__ == "__main__":
    main()
