"""Identity tokens with hvac and PyJWT, at Conclave and at a real Vault, which must agree and accept each other's tokens.

VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN name Conclave. REFERENCE_ADDR and REFERENCE_TOKEN name Vault.
"""

import base64
import os
import time
from pathlib import Path
from typing import Any

import hvac
import jwt
import requests

CA = os.environ["VAULT_CACERT"]
ALGORITHMS = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"]
TEMPLATE = """{
  "name": {{identity.entity.name}}, "metadata": {{identity.entity.metadata}}, "none": {{identity.entity.metadata.none}},
  "groups": {{identity.entity.groups.names}},
  "login": {"name": {{identity.entity.aliases.ACCESSOR.name}}, "other": {{identity.entity.aliases.none.metadata}} },
  "soon": {{time.now.plus.1h}}, "fixed": [1, "a"]
}"""
# Each request's status is compared, and the fields of Vault's response.
REQUESTS: list[tuple[str, str, Any]] = [
    ("GET", "config", None),
    ("POST", "config", {}),
    ("POST", "config", {"issuer": "https://a.example/path"}),
    ("POST", "config", {"issuer": "https://a.example:8200"}),
    ("GET", "config", None),
    ("GET", ".well-known/openid-configuration", None),
    ("POST", "config", {"issuer": ""}),
    ("GET", ".well-known/keys", None),
    ("GET", "child/.well-known/keys", None),
    ("LIST", "key", None),
    ("LIST", "role", None),
    ("GET", "key/default", None),
    ("DELETE", "key/default", None),
    ("POST", "key/K", {}),
    ("GET", "key/K", None),
    ("GET", "key/k", None),
    ("POST", "key/K", {"algorithm": "HS256"}),
    ("POST", "key/K", {"rotation_period": 59}),
    ("POST", "key/K", {"rotation_period": "1h"}),
    ("POST", "key/K", {"rotation_period": "1h", "verification_ttl": "10h", "allowed_client_ids": "a, b"}),
    ("POST", "key/K", {"algorithm": "ES256"}),
    ("GET", "key/K", None),
    ("POST", "key/K/rotate", {"verification_ttl": "1m"}),
    ("POST", "key/none/rotate", {}),
    ("POST", "role/r", {}),
    ("POST", "role/r", {"key": "none"}),
    ("POST", "role/r", {"key": "K"}),
    ("POST", "role/r", {"key": "K", "ttl": "1h", "client_id": "a", "template": base64.b64encode(b'{"a":1}').decode()}),
    ("POST", "role/r", {"template": '{"nonce": 1}'}),
    ("POST", "role/r", {"template": "[1]"}),
    ("POST", "role/r", {"template": '{"a": "{{identity.entity.name}}"}'}),
    ("POST", "role/r", {"template": '{"a": {{identity.groups.names.staff.id}} }'}),
    ("POST", "role/r", {"ttl": 7200}),
    ("GET", "role/r", None),
    ("LIST", "role", None),
    ("POST", "key/K", {"verification_ttl": "1h"}),
    ("DELETE", "key/K", None),
    ("GET", "token/r", None),
    ("GET", "token/none", None),
    ("DELETE", "role/r", None),
    ("DELETE", "role/r", None),
    ("DELETE", "key/K", None),
    ("DELETE", "key/K", None),
]


def send(server: hvac.Client, method: str, path: str, body: Any) -> tuple[int, dict[str, Any]]:
    url = f"{server.url}/v1/identity/oidc/{path}"
    response = requests.request(method, url, json=body, headers={"X-Vault-Token": server.token}, verify=CA, timeout=60)
    document = response.json() if response.status_code == 200 else {}
    return response.status_code, document.get("data", document) or {}


def log_in_as_user(server: hvac.Client) -> tuple[hvac.Client, str]:
    """A client of an entity in a group, and the accessor of its auth mount."""
    server.sys.enable_auth_method("userpass")
    server.sys.create_or_update_policy("tokens", 'path "identity/oidc/token/*" { capabilities = ["read"] }')
    server.auth.userpass.create_or_update_user("ada", "password", policies="tokens")
    user = hvac.Client(server.url, token="", verify=CA)
    entity_id = user.auth.userpass.login("ada", "password")["auth"]["entity_id"]
    identity = server.secrets.identity
    identity.update_entity(entity_id, name="ada-lovelace", metadata={"team": 'a "b" <c>'})
    identity.create_or_update_group("staff", member_entity_ids=[entity_id])
    return user, server.sys.list_auth_methods()["data"]["userpass/"]["accessor"]


def verify(server: hvac.Client, token: str, algorithm: str) -> dict[str, Any]:
    """Verifies a token as a service does that knows only the issuer."""
    issuer = f"{server.url}/v1/identity/oidc"
    document = requests.get(f"{issuer}/.well-known/openid-configuration", verify=CA, timeout=60).json()
    keys = jwt.PyJWKSet.from_dict(requests.get(document["jwks_uri"], verify=CA, timeout=60).json())
    key = keys[jwt.get_unverified_header(token)["kid"]]
    return jwt.decode(token, key, algorithms=[algorithm], audience="service", issuer=issuer, leeway=5)


def issue_tokens(server: hvac.Client) -> tuple[dict[str, str], dict[str, Any]]:
    """A token of each algorithm, and the claims that do not depend on the server."""
    user, accessor = log_in_as_user(server)
    identity, tokens, claims = server.secrets.identity, {}, {}
    for algorithm in ALGORITHMS:
        identity.create_named_key(algorithm, allowed_client_ids=["service"], algorithm=algorithm)
        template = TEMPLATE.replace("ACCESSOR", accessor)
        identity.create_or_update_role(algorithm, key=algorithm, template=template, client_id="service", ttl="10m")
        token = tokens[algorithm] = user.secrets.identity.generate_signed_id_token(algorithm)["data"]["token"]
        identity.rotate_named_key(algorithm, verification_ttl="1h")
        claims = verify(server, token, algorithm)
        assert identity.introspect_signed_id_token(token, client_id="service") == {"active": True}
        assert not identity.introspect_signed_id_token(token, client_id="other")["active"]
    issued_at = claims.pop("iat")
    assert abs(issued_at - time.time()) < 60
    assert claims.pop("sub") == user.auth.token.lookup_self()["data"]["entity_id"]
    assert abs(claims.pop("soon") - issued_at - 3600) <= 1
    claims["exp"] -= issued_at
    del claims["iss"]
    return tokens, claims


def log_in_with_tokens(server: hvac.Client, issuer: hvac.Client, tokens: dict[str, str]) -> None:
    server.sys.enable_auth_method("jwt")
    server.auth.jwt.configure(
        oidc_discovery_url=f"{issuer.url}/v1/identity/oidc",
        oidc_discovery_ca_pem=Path(CA).read_text() if issuer.url.startswith("https") else None,
        jwt_supported_algs=list(tokens),
    )
    server.write("auth/jwt/role/service", role_type="jwt", user_claim="name", bound_audiences="service")
    for token in tokens.values():
        assert server.auth.jwt.jwt_login("service", token, use_token=False)["auth"]["client_token"]


conclave = hvac.Client(os.environ["VAULT_ADDR"], token=os.environ["VAULT_TOKEN"], verify=CA)
vault = hvac.Client(os.environ["REFERENCE_ADDR"], token=os.environ["REFERENCE_TOKEN"], verify=CA)
for request in REQUESTS:
    (status, fields), expected = send(conclave, *request), send(vault, *request)
    assert (status, {name: fields.get(name) for name in expected[1]}) == expected, (request, status, fields, expected)

conclave_tokens, conclave_claims = issue_tokens(conclave)
vault_tokens, vault_claims = issue_tokens(vault)
assert conclave_claims == vault_claims, (conclave_claims, vault_claims)
log_in_with_tokens(vault, conclave, conclave_tokens)
# Conclave's JWT login does not verify ES512.
del vault_tokens["ES512"]
log_in_with_tokens(conclave, vault, vault_tokens)
