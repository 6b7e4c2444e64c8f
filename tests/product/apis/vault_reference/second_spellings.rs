//! The routes below `/v1/` that Vault lacks. A `deny` on Vault's spelling of an operation denies them too.

use super::{
    openapi::{DOCUMENT, MOUNTS, document, paths, pattern},
    server::{RealServer, send_as, tokens_with_policy},
};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A method, a path that only Conclave has, and Vault's path for the same operation.
const SPELLINGS: [(&str, &str, &str); 15] = [
    ("LIST", "secret/detailed-metadata/", "secret/metadata/"),
    ("LIST", "secret/detailed-metadata/hr/", "secret/metadata/hr/"),
    ("LIST", "sys/policies/acl/team/", "sys/policies/acl/"),
    ("LIST", "sys/policy/team/", "sys/policy/"),
    ("POST", "sys/rotate/keyring", "sys/rotate"),
    ("POST", "sys/rotate/root", "sys/rotate"),
    ("GET", "sys/rotate/keyring/config", "sys/rotate/config"),
    (
        "DELETE",
        "sys/generate-root-token/attempt",
        "sys/generate-root/attempt",
    ),
    ("DELETE", "sys/rotate/root/init", "sys/rekey/init"),
    ("DELETE", "sys/rotate/root/verify", "sys/rekey/verify"),
    ("GET", "sys/rotate/root/backup", "sys/rekey/backup"),
    (
        "DELETE",
        "sys/rotate/recovery/init",
        "sys/rekey-recovery-key/init",
    ),
    (
        "DELETE",
        "sys/rotate/recovery/verify",
        "sys/rekey-recovery-key/verify",
    ),
    (
        "GET",
        "sys/rotate/recovery/backup",
        "sys/rekey/recovery-key-backup",
    ),
    (
        "GET",
        "sys/rekey-recovery-key/backup",
        "sys/rekey/recovery-key-backup",
    ),
];

/// Routes that only a root token may use, whatever a policy allows.
const ROOT_ONLY: [(&str, &str); 8] = [
    ("POST", "sys/import/earlier-names"),
    ("POST", "sys/import/entity"),
    ("POST", "sys/import/group"),
    ("POST", "sys/import/oidc-client/source"),
    ("POST", "sys/import/prune-secret"),
    ("POST", "sys/import/read-secrets"),
    ("POST", "sys/import/records/source"),
    ("POST", "sys/import/token"),
];

/// The other routes that the OpenAPI document of a development Vault lacks.
const WITHOUT_EQUIVALENT: [&str; 38] = [
    // They take no token.
    "auth/jwt/oidc/poll",
    "identity/oidc/provider/{}/check",
    "sys/generate-root-token/update",
    "sys/rotate/recovery/update",
    "sys/rotate/root/update",
    // Vault has them, under a wildcard or with Raft storage.
    "cubbyhole",
    "kv1",
    "sys/internal/counters/{}",
    "sys/storage/raft/autopilot/configuration",
    "sys/storage/raft/autopilot/state",
    "sys/storage/raft/configuration",
    "sys/storage/raft/join",
    "sys/storage/raft/remove-peer",
    "sys/storage/raft/snapshot",
    "sys/storage/raft/snapshot-force",
    // No path of Vault's does the same.
    "auth/ldap/check",
    "database/start-rotation",
    "identity/oidc/client/{}/rotate-secret",
    "sys/import-blocks",
    "sys/import-blocks/lift",
    "sys/import-blocks/remove",
    "sys/internal/counters/tokens",
    "sys/internal/ui/access-changes",
    "sys/internal/ui/certificate-mounts",
    "sys/internal/ui/effective-access",
    "sys/internal/ui/people-mounts",
    "sys/internal/ui/policy-holders/{}",
    "sys/internal/ui/role-mounts",
    "sys/internal/ui/token-leases",
    "sys/internal/ui/user-mounts",
    "sys/storage/raft/demote",
    "sys/storage/raft/promote",
    "transit/deleted-keys",
    "transit/deleted-keys/{}",
    "transit/deleted-keys/{}/recover",
    "transit/keys/{}/usage",
    // A `deny` on `users/NAME/password` covers it, which `people::links` tests.
    "auth/userpass/users/{}/change-password",
    // The pattern of a path in `SPELLINGS`.
    "secret/detailed-metadata/{}",
];

/// The routes of database and AWS mounts that Vault lacks. All need `sudo`, and no path of Vault's does the same.
const ACCOUNT_ROUTES: [&str; 7] = [
    "drop-leftovers/{}",
    "reconcile/{}",
    "reports/leftovers",
    "reports/leftovers/{}",
    "reports/reconciliation",
    "reports/users",
    "reports/users/{}",
];

/// The routes of an SSH mount that Vault lacks.
const SSH_ROUTES: [&str; 14] = [
    // A `deny` on `config/ca` covers them, which `ssh::issuers` tests.
    "config/issuers",
    "issuer/{}",
    "issuers",
    "issuers/import",
    "issuers/import/{}",
    // They take no token.
    "issuer/{}/public_key",
    "krl",
    "public_keys",
    // No path of Vault's does the same.
    "inventory",
    "krl/confirm",
    "krl/import",
    "revocation-status",
    "revoke",
    "revoke-key",
];

/// The routes of a PKI mount that Vault's document lacks.
const PKI_ROUTES: [&str; 8] = [
    // A `deny` on `certs/` and on `revoke` covers them, which `pki::revocation` tests.
    "inventory",
    "certs/import",
    // They take no token, and Vault has them under a wildcard.
    "cert/ca",
    "cert/ca/raw",
    "cert/ca/raw/pem",
    // No path of Vault's does the same.
    "crl/confirm",
    "crl/import",
    "revocation-status",
];

/// The resources of an ACME directory that Vault lacks. They take no token.
const ACME_RESOURCES: [&str; 3] = ["key-change", "orders/{}", "renewal-info/{}"];

const EVERYTHING: &str =
    r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;

fn everything_except(path: &str) -> String {
    format!("{EVERYTHING}\npath {path:?} {{ capabilities = [\"deny\"] }}")
}

async fn token_with(root: &Vault, policy: &str) -> Vault {
    root.write_policy("tested", policy).await;
    root.create_token(json!({"policies": ["tested"]})).await.0
}

async fn status(token: &Vault, method: &str, path: &str) -> u16 {
    let request = token.without_token(method, path);
    send_as(request, token.token(), &Value::Null).await.status
}

#[tokio::test]
async fn a_deny_covers_the_second_spelling() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (method, second, first) in SPELLINGS {
        let denied = token_with(&root, &everything_except(first)).await;
        assert_eq!(status(&denied, method, second).await, 403, "{second}");
        let allowed = token_with(&root, EVERYTHING).await;
        assert_ne!(status(&allowed, method, second).await, 403, "{second}");
    }
    let token = token_with(&root, EVERYTHING).await;
    for (method, path) in ROOT_ONLY {
        assert_eq!(status(&token, method, path).await, 403, "{path}");
    }
}

#[tokio::test]
async fn only_a_rule_for_the_second_spelling_denies_the_first() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (denied, path, expected) in [
        ("sys/rotate/keyring", "sys/rotate", 403),
        ("sys/rotate/keyring", "sys/rotate/root", 403),
        ("sys/rotate/*", "sys/rotate", 204),
    ] {
        let token = token_with(&root, &everything_except(denied)).await;
        assert_eq!(status(&token, "POST", path).await, expected, "{denied}: {path}");
    }
}

#[tokio::test]
async fn detailed_lists_and_scans_omit_what_has_a_deny() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for name in ["open", "private", "hr/pay"] {
        root.put(name, json!({"value": "x"})).await;
    }
    let policy = r#"path "secret/*" { capabilities = ["list", "scan"] }
                    path "secret/metadata/private" { capabilities = ["deny"] }
                    path "secret/metadata/hr/*" { capabilities = ["deny"] }"#;
    let token = token_with(&root, policy).await;
    for (method, keys) in [
        ("LIST", json!(["hr/", "open", "private"])),
        ("SCAN", json!(["open", "private"])),
    ] {
        let list = async |path: &str| {
            let response = send_as(token.without_token(method, path), token.token(), &Value::Null).await;
            response.expect(200).json()["data"].take()
        };
        assert_eq!(list("secret/metadata/").await["keys"], keys);
        let detailed = list("secret/detailed-metadata/").await;
        assert_eq!(detailed["keys"], keys);
        assert_eq!(detailed["key_info"]["open"]["current_version"], 1);
        assert_eq!(detailed["key_info"]["private"], json!({}));
    }
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn what_vault_denies_is_denied_in_every_spelling() {
    let real = RealServer::start().await;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (method, second, first) in SPELLINGS {
        let (at_vault, at_conclave) = tokens_with_policy(&real, &root, &everything_except(first)).await;
        let by_vault = send_as(real.without_token(method, first), &at_vault, &Value::Null).await;
        assert_eq!(by_vault.status, 403, "{first}");
        assert_eq!(status(&at_conclave, method, second).await, 403, "{second}");
    }
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn every_route_that_vault_lacks_is_accounted_for() {
    let real = RealServer::start().await;
    for (path, kind) in MOUNTS {
        real.call("POST", path, json!({ "type": kind })).await;
    }
    let cluster = TestCluster::builder().nodes(1).start().await;
    let patterns = |document: &Value| -> BTreeSet<String> {
        paths(document).map(|(path, _)| pattern(&path[1..])).collect()
    };
    let mut known = patterns(&real.call("GET", DOCUMENT, Value::Null).await);
    known.extend(SPELLINGS.map(|(_, second, _)| pattern(second)));
    known.extend(SSH_ROUTES.map(|route| format!("ssh/{route}")));
    for mount in ["database", "aws"] {
        known.extend(ACCOUNT_ROUTES.map(|route| format!("{mount}/{route}")));
    }
    known.extend(PKI_ROUTES.map(|route| format!("pki/{route}")));
    for directory in ["", "roles/{}/", "issuer/{}/", "issuer/{}/roles/{}/"] {
        known.extend(ACME_RESOURCES.map(|resource| format!("pki/{directory}acme/{resource}")));
    }
    known.extend(ROOT_ONLY.map(|(_, path)| path.replace("source", "{}")));
    known.extend(WITHOUT_EQUIVALENT.map(str::to_owned));
    let served = patterns(&document(&Vault::root(&cluster)).await);
    let unknown: Vec<_> = served.difference(&known).collect();
    assert!(
        unknown.is_empty(),
        "say which of Vault's paths do the same: {unknown:#?}"
    );
}
