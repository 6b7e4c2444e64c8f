//! The mounts, policies, applications and secrets of the demo.

use conclave_types::random::random_bytes;
use serde_json::{Value, json};

/// Each KV mount's namespace, path, version and description, in addition to the default mount.
pub(super) const MOUNTS: [(&str, &str, &str, &str); 4] = [
    ("", "payments", "2", "Payment providers"),
    ("", "platform", "2", "Infrastructure and CI"),
    ("", "legacy", "1", "Systems that are being retired"),
    ("eu/", "shop", "2", "The European shop"),
];

/// Each AppRole role, which has the policy of the same name, and the paths that it reads. The first one reads them only once.
pub(super) const APPLICATIONS: [(&str, &[&str]); 4] = [
    ("reporting", &["secret/data/prod/checkout/database"]),
    (
        "checkout",
        &[
            "secret/data/prod/checkout/database",
            "secret/data/prod/checkout/cache",
            "secret/data/prod/checkout/session-key",
            "payments/data/prod/gateway",
            "payments/data/prod/webhook",
        ],
    ),
    (
        "catalog",
        &[
            "secret/data/prod/catalog/database",
            "secret/data/prod/search/index",
        ],
    ),
    (
        "ci",
        &["platform/data/ci/registry", "platform/data/ci/deploy-key"],
    ),
];

pub(super) const POLICIES: [(&str, &str); 7] = [
    (
        "platform",
        r#"# The platform team runs the cluster and manages all secrets.
path "*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"]
}

path "sys/conclave/audit" {
  capabilities = ["read"]
}

path "sys/conclave/operate" {
  capabilities = ["update"]
}
"#,
    ),
    (
        "auditor",
        r#"# Auditors see who did what and who may, but no values.
path "sys/conclave/audit" {
  capabilities = ["read"]
}

path "+/metadata/*" {
  capabilities = ["read", "list"]
}

path "sys/policies/acl/*" {
  capabilities = ["read", "list"]
}
"#,
    ),
    (
        "developer",
        r#"# Developers own the development environment, and can read staging.
path "secret/+/dev/*" {
  capabilities = ["create", "read", "update", "delete", "list"]
}

path "secret/+/staging/*" {
  capabilities = ["read", "list"]
}
"#,
    ),
    (
        "checkout",
        r#"path "secret/data/prod/checkout/*" {
  capabilities = ["read"]
}

path "payments/data/prod/*" {
  capabilities = ["read"]
}

path "transit/encrypt/orders" {
  capabilities = ["update"]
}

path "identity/oidc/token/warehouse" {
  capabilities = ["read"]
}
"#,
    ),
    (
        "catalog",
        r#"path "secret/data/prod/catalog/*" {
  capabilities = ["read"]
}

path "secret/data/prod/search/index" {
  capabilities = ["read"]
}

path "pki/issue/services" {
  capabilities = ["update"]
}
"#,
    ),
    (
        "reporting",
        r#"path "secret/data/prod/+/database" {
  capabilities = ["read"]
}

path "transit/decrypt/orders" {
  capabilities = ["update"]
}
"#,
    ),
    (
        "ci",
        r#"path "platform/data/ci/*" {
  capabilities = ["read"]
}

path "transit/sign/releases" {
  capabilities = ["update"]
}

path "ssh/issue/user" {
  capabilities = ["update"]
}
"#,
    ),
];

/// In a value, this stands for a random string that differs between versions.
const RANDOM: &str = "RANDOM";

/// A secret in a KV v2 mount.
pub(super) struct DemoSecret {
    /// The mount's path from the root namespace.
    pub(super) mount: &'static str,
    pub(super) name: String,
    pub(super) versions: u32,
    /// The body of its KV metadata, or null.
    pub(super) metadata: Value,
    fields: Value,
}

impl DemoSecret {
    fn new(mount: &'static str, name: &str, versions: u32, fields: Value) -> Self {
        Self {
            mount,
            name: name.to_owned(),
            versions,
            metadata: Value::Null,
            fields,
        }
    }

    fn owned_by(self, owner: &str, rotate_every: &str) -> Self {
        let metadata = json!({"custom_metadata": {"owner": owner, "rotate_every": rotate_every}});
        Self { metadata, ..self }
    }

    /// The value of a new version.
    pub(super) fn value(&self) -> Value {
        let mut value = self.fields.clone();
        for field in value
            .as_object_mut()
            .into_iter()
            .flat_map(|fields| fields.values_mut())
        {
            if *field == RANDOM {
                *field = random_text().into();
            }
        }
        value
    }
}

pub(super) fn random_text() -> String {
    format!("{:032x}", u128::from_be_bytes(random_bytes()))
}

pub(super) fn secrets() -> Vec<DemoSecret> {
    let mut catalog = Vec::new();
    for (stage, versions) in [("prod", 3), ("staging", 2), ("dev", 1)] {
        let secret =
            |name: &str, fields| DemoSecret::new("secret", &format!("{stage}/{name}"), versions, fields);
        let host = |name: &str| format!("{name}.{stage}.shop.example");
        for service in ["accounts", "catalog", "checkout"] {
            let database =
                json!({"host": host("postgres"), "port": 5432, "username": service, "password": RANDOM});
            catalog.push(secret(&format!("{service}/database"), database).owned_by(service, "2160h"));
        }
        catalog.extend([
            secret(
                "accounts/oauth-client",
                json!({"client_id": "shop-web", "client_secret": RANDOM}),
            ),
            secret(
                "checkout/cache",
                json!({"url": format!("rediss://{}:6379", host("redis")), "password": RANDOM}),
            ),
            secret(
                "mail/smtp",
                json!({"host": host("smtp"), "username": "no-reply", "password": RANDOM}),
            ),
            secret(
                "search/index",
                json!({"url": format!("https://{}", host("search")), "api_key": RANDOM}),
            ),
        ]);
    }
    let gateway = || json!({"merchant_id": "shop-001", "api_key": RANDOM});
    let mut vendor = DemoSecret::new(
        "platform",
        "vendor/support-login",
        1,
        json!({"username": "support", "password": RANDOM}),
    );
    vendor.metadata = json!({"delete_version_after": "72h"});
    catalog.extend([
        // The cluster is new, so only a period this short lets the demo show an overdue secret.
        DemoSecret::new("secret", "prod/checkout/session-key", 1, json!({"key": RANDOM}))
            .owned_by("checkout", "10s"),
        DemoSecret::new("payments", "prod/gateway", 4, gateway()).owned_by("payments", "720h"),
        DemoSecret::new("payments", "prod/webhook", 2, json!({"signing_secret": RANDOM})),
        DemoSecret::new("payments", "sandbox/gateway", 1, gateway()),
        DemoSecret::new(
            "platform",
            "ci/registry",
            2,
            json!({"username": "ci", "token": RANDOM}),
        )
        .owned_by("platform", "720h"),
        DemoSecret::new("platform", "ci/deploy-key", 1, json!({"token": RANDOM})),
        DemoSecret::new("platform", "monitoring/pager", 1, json!({"routing_key": RANDOM})),
        DemoSecret::new(
            "platform",
            "dns/api-token",
            2,
            json!({"zone": "shop.example", "token": RANDOM}),
        ),
        DemoSecret::new("eu/shop", "prod/gateway", 2, gateway()),
        DemoSecret::new("eu/shop", "prod/tax-service", 1, json!({"api_key": RANDOM})),
        vendor,
    ]);
    catalog
}
