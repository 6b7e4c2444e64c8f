"""Scaleway's SDK for Python, unmodified, against a running Conclave cluster. Started by tests/product/apis/scaleway, which gives the
node by the variables that `conclave dev env` prints. It calls every method, and meets every error."""

import json
import os
import time
import uuid
import zlib
from base64 import b64decode, b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from scaleway import Client, ScalewayException
from scaleway.secret.v1beta1 import (
    EphemeralPolicy,
    EphemeralPolicyAction,
    EphemeralProperties,
    ListSecretsRequestOrderBy,
    Product,
    Secret,
    SecretType,
    SecretV1Beta1API,
    SecretVersionStatus,
)

# Of one run; others in the same cluster have their own.
FOLDER = "/" + os.environ.get("CONCLAVE_INTEROP_PREFIX", "python").strip("/")
TAG = FOLDER.strip("/")
PATIENCE_S = 30
CALLED: set[str] = set()


class Recording(SecretV1Beta1API):
    """Knows which methods were called."""

    def __getattribute__(self, name: str) -> Any:
        CALLED.add(name)
        return super().__getattribute__(name)


def main() -> None:
    client = Client.from_env()
    assert client.api_url.startswith("https://127.0.0.1:"), "this program asks nodes of this machine only"
    api = Recording(client)
    match os.environ.get("CONCLAVE_INTEROP_STAGE"):
        case "alone":
            check_alone(api)
        case "crowded":
            check_crowded(api)
        case _:
            check_everything(api, client)


def check_alone(api: SecretV1Beta1API) -> None:
    """Too few other nodes are left to tell."""
    error = fails(503, "transient_state", lambda: kept(api, "latest"))
    assert error["current_state"] and error["resource"], error


def check_crowded(api: SecretV1Beta1API) -> None:
    """This node allows few requests a second."""

    def ask(_: int) -> dict[str, Any]:
        try:
            api.list_tags()
        except ScalewayException as error:
            return error.response.json()
        return {}

    with ThreadPoolExecutor(50) as pool:
        refused = [said for said in pool.map(ask, range(50)) if said]
    assert refused and all(said["type"] == "too_many_requests" for said in refused), refused
    assert refused[0]["help_message"] and refused[0]["reset_seconds"] > 0, refused[0]


def check_everything(api: SecretV1Beta1API, client: Client) -> None:
    assert b64decode(kept(api, "latest_enabled")) == b"kept"
    secret = check_secret(api)
    check_versions(api, secret)
    check_types(api)
    check_lists(api)
    check_ends(api)
    check_deletion(api, secret)
    check_refusals(api, client)
    methods = {name for name in vars(SecretV1Beta1API) if not name.startswith("_")}
    assert methods <= CALLED, f"not called: {sorted(methods - CALLED)}"


def kept(api: SecretV1Beta1API, revision: str) -> str:
    """What another API wrote, before a node was killed."""
    return api.access_secret_version_by_path(secret_path="/", secret_name="kept", revision=revision).data


def check_secret(api: SecretV1Beta1API) -> Secret:
    made = api.create_secret(
        name="first", path=FOLDER, protected=False, description="größe", tags=[TAG, "b"], type_=SecretType.OPAQUE
    )
    assert (made.name, made.path, made.description, made.tags) == ("first", FOLDER, "größe", [TAG, "b"])
    assert (made.type_, made.status, made.version_count) == (SecretType.OPAQUE, "ready", 0)
    assert (made.protected, made.managed, made.used_by, made.key_id) == (False, False, [], None)
    assert (made.project_id, made.region) == (api.client.default_project_id, api.client.default_region)
    assert made.created_at is not None and made.created_at.tzinfo is not None
    assert api.get_secret(secret_id=made.id) == made

    taken = fails(409, "already_exists", lambda: api.create_secret(name="first", path=FOLDER, protected=False))
    assert taken["resource"] == "secret" and taken["resource_id"] and taken["help_message"], taken

    changed = api.update_secret(secret_id=made.id, name="renamed", path=FOLDER + "/deeper/", tags=[], description="")
    assert (changed.id, changed.name, changed.path) == (made.id, "renamed", FOLDER + "/deeper")
    assert (changed.tags, changed.description) == ([], "")
    back = api.update_secret(secret_id=made.id, name="first", path=FOLDER, tags=[TAG])
    assert (back.name, back.path, back.tags) == ("first", FOLDER, [TAG])
    return back


def check_versions(api: SecretV1Beta1API, secret: Secret) -> None:
    where = {"secret_id": secret.id}
    fails(404, "not_found", lambda: api.get_secret_version(**where, revision="latest"))
    first = api.create_secret_version(**where, data=encoded(b"one"), description="the first")
    assert (first.revision, first.status, first.latest) == (1, SecretVersionStatus.ENABLED, True)
    assert (first.secret_id, first.description) == (secret.id, "the first")
    checksum = zlib.crc32(b"two")
    second = api.create_secret_version(**where, data=encoded(b"two"), data_crc32=checksum, disable_previous=True)
    assert second.revision == 2
    assert api.get_secret_version(**where, revision="1").status == SecretVersionStatus.DISABLED
    got = api.access_secret_version(**where, revision="latest")
    assert (b64decode(got.data), got.revision, got.data_crc32) == (b"two", 2, checksum)
    assert (got.secret_id, got.type_) == (secret.id, SecretType.OPAQUE)
    wrong = fails(
        400, "invalid_arguments", lambda: api.create_secret_version(**where, data=encoded(b"x"), data_crc32=1)
    )
    assert wrong["details"][0]["argument_name"] == "data_crc32", wrong

    # Disabling the newest version rolls back.
    api.enable_secret_version(**where, revision="1")
    disabled = api.disable_secret_version(**where, revision="2")
    assert disabled.status == SecretVersionStatus.DISABLED
    assert b64decode(by_path(api, secret, "latest_enabled")) == b"one"
    refused = fails(412, "precondition_failed", lambda: by_path(api, secret, "latest"))
    assert refused["precondition"] and refused["help_message"], refused
    assert api.enable_secret_version(**where, revision="2").status == SecretVersionStatus.ENABLED
    assert b64decode(by_path(api, secret, "latest")) == b"two"

    ends = datetime.now(UTC) + timedelta(days=3)
    properties = EphemeralProperties(action=EphemeralPolicyAction.DISABLE, expires_at=ends)
    changed = api.update_secret_version(**where, revision="1", description="of old", ephemeral_properties=properties)
    assert changed.description == "of old"
    assert changed.ephemeral_properties is not None and changed.ephemeral_properties.expires_at == ends

    api.delete_secret_version(**where, revision="1")
    deleted = api.get_secret_version(**where, revision="1")
    assert deleted.status == SecretVersionStatus.SCHEDULED_FOR_DELETION and deleted.deletion_requested_at is not None
    listed = api.list_secret_versions_all(**where)
    assert [version.revision for version in listed] == [2, 1]
    enabled = api.list_secret_versions(**where, status=[SecretVersionStatus.ENABLED, SecretVersionStatus.DISABLED])
    assert ([version.revision for version in enabled.versions], enabled.total_count) == ([2], 1)
    assert api.restore_secret_version(**where, revision="1").status != SecretVersionStatus.SCHEDULED_FOR_DELETION


def check_types(api: SecretV1Beta1API) -> None:
    made = api.create_secret(name="login", path=FOLDER, protected=False, type_=SecretType.BASIC_CREDENTIALS)
    login = json.dumps({"username": "a", "password": "b"}).encode()
    api.create_secret_version(secret_id=made.id, data=encoded(login))
    assert json.loads(b64decode(by_path(api, made, "latest")))["password"] == "b"
    wrong = fails(
        400, "invalid_arguments", lambda: api.create_secret_version(secret_id=made.id, data=encoded(b"no JSON"))
    )
    assert (wrong["details"][0]["argument_name"], wrong["details"][0]["reason"]) == ("data", "format"), wrong


def check_lists(api: SecretV1Beta1API) -> None:
    names = [f"listed-{number}" for number in range(5)]
    for name in names:
        api.create_secret(name=name, path=FOLDER + "/lists", protected=False, tags=[TAG, "listed"])
    where: dict[str, Any] = {"scheduled_for_deletion": False, "path": FOLDER + "/lists"}
    assert [secret.name for secret in api.list_secrets_all(**where, page_size=2)] == names
    page = api.list_secrets(**where, page=2, page_size=2, order_by=ListSecretsRequestOrderBy.NAME_DESC)
    assert ([secret.name for secret in page.secrets], page.total_count) == (["listed-2", "listed-1"], 5)
    assert len(api.list_secrets(**where, tags=[TAG, "listed"], type_=SecretType.OPAQUE, ephemeral=False).secrets) == 5
    assert api.list_secrets(**where, name="listed-3").secrets[0].name == "listed-3"
    assert api.list_secrets(**where, ephemeral=True).total_count == 0

    level = api.browse_secrets(prefix=FOLDER)
    assert level.current_path.rstrip("/") == FOLDER
    folders = [item.name for item in level.items if item.folder is not None]
    secrets = {item.name: item.secret for item in level.items if item.secret is not None}
    assert [name.strip("/") for name in folders] == ["lists"], folders
    assert set(secrets) == {"first", "login"} and secrets["first"].version_count == 2
    assert {TAG, "listed"} <= set(api.list_tags_all())
    assert api.list_tags(page_size=1).total_count >= 2
    assert SecretType.OPAQUE in api.list_secret_types_all()
    assert api.list_secret_types().total_count >= 1


def check_ends(api: SecretV1Beta1API) -> None:
    once = EphemeralPolicy(action=EphemeralPolicyAction.DISABLE, time_to_live="1800s", expires_once_accessed=True)
    made = api.create_secret(name="once", path=FOLDER, protected=False, ephemeral_policy=once)
    assert made.ephemeral_policy == once
    api.create_secret_version(secret_id=made.id, data=encoded(b"once"))
    assert b64decode(by_path(api, made, "1")) == b"once"
    fails(412, "precondition_failed", lambda: by_path(api, made, "1"))

    short = replace(once, time_to_live="1s", expires_once_accessed=False)
    assert api.update_secret(secret_id=made.id, ephemeral_policy=short).ephemeral_policy == short
    api.create_secret_version(secret_id=made.id, data=encoded(b"short"))
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            by_path(api, made, "2")
        except ScalewayException:
            break
        assert time.monotonic() < until, "it never ends"
    ended = fails(410, "resource_expired", lambda: by_path(api, made, "2"))
    assert ended["resource"] and ended["resource_id"] and datetime.fromisoformat(ended["expired_since"]), ended


def check_deletion(api: SecretV1Beta1API, secret: Secret) -> None:
    where = {"secret_id": secret.id}
    assert api.protect_secret(**where).protected
    refused = fails(412, "precondition_failed", lambda: api.delete_secret(**where))
    assert (refused["precondition"], refused["help_message"]) == (
        "protected_resource",
        "cannot delete a protected secret",
    )
    assert not api.unprotect_secret(**where).protected
    api.add_secret_owner(**where, product=Product.EDGE_SERVICES)

    api.delete_secret(**where)
    assert api.get_secret(**where).deletion_requested_at is not None
    fails(412, "precondition_failed", lambda: api.access_secret_version(**where, revision="latest"))
    for scheduled in (True, False):
        listed = api.list_secrets(scheduled_for_deletion=scheduled, path=FOLDER, name="first")
        assert listed.total_count == int(scheduled)
    assert api.restore_secret(**where).deletion_requested_at is None
    assert b64decode(by_path(api, secret, "latest")) == b"two"

    # The name is free at once, as programs that replace a secret want it.
    api.delete_secret(**where)
    again = api.create_secret(name="first", path=FOLDER, protected=False)
    assert again.id != secret.id
    api.delete_secret(secret_id=again.id)
    assert api.get_secret(secret_id=again.id).deletion_requested_at is not None
    unknown = "00000000-0000-4000-8000-000000000001"
    gone = fails(404, "not_found", lambda: api.get_secret(secret_id=unknown))
    assert (gone["resource"], gone["resource_id"]) == ("secret", unknown)


def check_refusals(api: SecretV1Beta1API, client: Client) -> None:
    def holding(secret_key: str) -> SecretV1Beta1API:
        return SecretV1Beta1API(replace(client, secret_key=secret_key))

    stranger = holding(str(uuid.uuid4()))
    denied = fails(401, "denied_authentication", lambda: stranger.list_secrets(scheduled_for_deletion=False))
    assert (denied["method"], denied["reason"]) == ("api_key", "not_found"), denied

    reader = holding(os.environ["CONCLAVE_INTEROP_READER"])
    assert reader.list_secrets(scheduled_for_deletion=False, path=FOLDER).total_count > 0
    refused = fails(403, "permissions_denied", lambda: reader.create_secret(name="x", path=FOLDER, protected=False))
    assert refused["details"][0]["resource"] and refused["details"][0]["action"], refused

    wrong = fails(400, "invalid_arguments", lambda: api.create_secret(name="a/b", path=FOLDER, protected=False))
    assert wrong["details"][0]["argument_name"] == "name" and wrong["details"][0]["help_message"], wrong
    elsewhere = str(uuid.uuid4())
    fails(404, "not_found", lambda: api.get_secret(secret_id=elsewhere))


def by_path(api: SecretV1Beta1API, secret: Secret, revision: str) -> str:
    return api.access_secret_version_by_path(
        secret_path=secret.path, secret_name=secret.name, revision=revision
    ).data


def encoded(value: bytes) -> str:
    return b64encode(value).decode()


def fails(status: int, kind: str, call: Callable[[], object]) -> dict[str, Any]:
    """What the error says."""
    try:
        call()
    except ScalewayException as error:
        said = error.response.json()
        assert (error.status_code, said["type"]) == (status, kind) and said["message"], f"{error.status_code}: {error}"
        return said
    raise AssertionError(f"{kind} was expected")


if __name__ == "__main__":
    main()
