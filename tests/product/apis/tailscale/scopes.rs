//! Scopes in the Tailscale API. Every request is tried with a key of each scope, and read-only scopes change
//! nothing.

use super::conformance::{client, listed_ids};
use conclave_testkit::{
    TestCluster, requests,
    tailscale::{Tailnet, TestDevice, assert_error, id, secret},
};
use serde_json::{Value, json};

const SCOPES: [&str; 11] = [
    "auth_keys",
    "auth_keys:read",
    "oauth_keys",
    "oauth_keys:read",
    "devices:core",
    "devices:core:read",
    "api_access_tokens",
    "api_access_tokens:read",
    "all",
    "all:read",
    "secrets",
];

/// The resource that a request addresses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Keys,
    AuthKey,
    ApiKey,
    Client,
    Devices,
    Device,
}

#[tokio::test]
async fn each_scope_allows_only_its_own_requests() {
    super::run(1, async |cluster, tailnet| {
        check_each_scope(cluster, tailnet).await;
        // The search for leaked secrets that follows covers every kind of key.
        let minted = tailnet.issued_secrets().all();
        assert!(minted.len() > 20, "{} secrets", minted.len());
        for kind in ["tskey-auth-", "tskey-api-", "tskey-client-"] {
            assert!(minted.iter().any(|secret| secret.starts_with(kind)), "{kind}");
        }
    })
    .await;
}

async fn check_each_scope(cluster: &TestCluster, tailnet: &Tailnet) {
    let mut holders = Vec::new();
    for scope in SCOPES {
        holders.push((scope, tailnet.with_new_key(cluster, &["--scope", scope]).await));
    }
    let auth = json!({ "capabilities": { "devices": {} } });
    let reader = json!({ "keyType": "client", "scopes": ["oauth_keys:read"] });
    let (nothing, yes, tags) = (
        Value::Null,
        json!({ "authorized": true }),
        json!({ "tags": ["tag:scopes"] }),
    );
    for (method, target, behind, body, opened_by) in [
        (
            "GET",
            Target::Keys,
            "",
            &nothing,
            &["auth_keys", "oauth_keys", "api_access_tokens"][..],
        ),
        ("POST", Target::Keys, "", &auth, &["auth_keys"]),
        ("POST", Target::Keys, "", &reader, &["oauth_keys"]),
        ("GET", Target::AuthKey, "", &nothing, &["auth_keys"]),
        ("GET", Target::Client, "", &nothing, &["oauth_keys"]),
        ("GET", Target::ApiKey, "", &nothing, &["api_access_tokens"]),
        ("PUT", Target::Client, "", &reader, &["oauth_keys"]),
        ("DELETE", Target::AuthKey, "", &nothing, &["auth_keys"]),
        ("DELETE", Target::Client, "", &nothing, &["oauth_keys"]),
        ("DELETE", Target::ApiKey, "", &nothing, &["api_access_tokens"]),
        ("GET", Target::Devices, "", &nothing, &["devices:core"]),
        ("GET", Target::Device, "", &nothing, &["devices:core"]),
        ("POST", Target::Device, "/authorized", &yes, &["devices:core"]),
        ("POST", Target::Device, "/tags", &tags, &["devices:core"]),
        ("DELETE", Target::Device, "", &nothing, &["devices:core"]),
    ] {
        let is_opened_by = |granted_scope: &str| {
            let reads = method == "GET";
            let mut scopes = ["all"].iter().chain(opened_by);
            scopes.any(|scope| {
                granted_scope == *scope || reads && granted_scope.strip_suffix(":read") == Some(*scope)
            })
        };
        let ask = async |holder: &Tailnet, path: &str| {
            let body = Some(body).filter(|body| !body.is_null());
            let body = body.map(Value::to_string).unwrap_or_default();
            holder.send_body(method, &format!("{path}{behind}"), body).await
        };
        let (open, closed): (Vec<_>, Vec<_>) = holders
            .iter()
            .partition(|(granted_scope, _)| is_opened_by(granted_scope));
        let path = target.path(cluster, tailnet).await;
        let before = tailnet.get(&path).await.expect(200).json();
        for (granted_scope, holder) in closed {
            let response = ask(holder, &path).await;
            let what = format!(
                "{method} {target:?}{behind} with {granted_scope}: {}",
                response.text()
            );
            assert_eq!(response.status, 403, "{what}");
            assert_error(&response, 403, opened_by[0]);
        }
        let after = tailnet.get(&path).await.expect(200).json();
        assert_eq!(before, after, "{method} {target:?}{behind}");
        for (granted_scope, holder) in open {
            let path = if method == "DELETE" {
                target.path(cluster, tailnet).await
            } else {
                path.clone()
            };
            let response = ask(holder, &path).await;
            let what = format!(
                "{method} {target:?}{behind} with {granted_scope}: {}",
                response.text()
            );
            assert_eq!(response.status, 200, "{what}");
        }
    }
    lists_show_only_what_the_scope_allows(&holders).await;
    a_key_without_read_scopes_sees_only_itself(&holders).await;
    let records = requests::audit(cluster).await;
    let denied = records.iter().filter(|record| record.outcome == "denied");
    let words = "the key lacks the scope devices:core:read";
    let mut denied = denied.filter_map(|record| record.detail.as_deref());
    assert!(denied.any(|detail| detail == words), "{words}");
}

async fn lists_show_only_what_the_scope_allows(holders: &[(&str, Tailnet)]) {
    for (granted_scope, expected) in [
        ("auth_keys:read", &["auth"][..]),
        ("oauth_keys", &["client"]),
        ("api_access_tokens", &["api"]),
        ("all:read", &["api", "auth", "client"]),
    ] {
        let response = client_with_scope(holders, granted_scope)
            .get("tailnet/-/keys?all=true")
            .await;
        let listed = response.expect(200).json();
        let keys = listed["keys"].as_array().expect("a list").iter();
        let mut kinds: Vec<&str> = keys.map(|key| key["keyType"].as_str().expect("a kind")).collect();
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds, expected, "{granted_scope}");
    }
}

/// Checks that a key without a read scope sees only itself, and cannot tell whether another key ID exists.
async fn a_key_without_read_scopes_sees_only_itself(holders: &[(&str, Tailnet)]) {
    let secrets = client_with_scope(holders, "secrets");
    let own = format!("tailnet/-/keys/{}", secrets.key_id());
    let key_view = secrets.get(&own).await.expect(200).json();
    assert_eq!(key_view["scopes"], json!(["secrets"]));
    assert_error(&secrets.delete(&own).await, 403, "scope");
    assert_error(&secrets.get("tailnet/-/keys/k0").await, 403, "scope");
    let all = client_with_scope(holders, "all");
    assert_error(&all.get("tailnet/-/keys/k0").await, 404, "");
    assert!(listed_ids(&all.get("tailnet/-/keys").await).contains(&secrets.key_id().to_owned()));
}

fn client_with_scope<'a>(holders: &'a [(&str, Tailnet)], scope: &str) -> &'a Tailnet {
    let mut holders = holders.iter();
    let entry = holders.find(|(granted_scope, _)| *granted_scope == scope);
    &entry.expect("one of each").1
}

impl Target {
    /// The resource's path. Creates the resource if it is a single key or device.
    async fn path(self, cluster: &TestCluster, tailnet: &Tailnet) -> String {
        let key = |id: &str| format!("tailnet/-/keys/{id}");
        match self {
            Self::Keys => "tailnet/-/keys".to_owned(),
            Self::Devices => "tailnet/-/devices".to_owned(),
            Self::AuthKey => key(id(&tailnet.auth_key(json!({})).await)),
            Self::Client => key(id(&client(tailnet, json!(["all:read"]), json!([])).await)),
            Self::ApiKey => key(tailnet
                .with_new_key(cluster, &["--scope", "all:read"])
                .await
                .key_id()),
            Self::Device => {
                let key = tailnet.auth_key(json!({ "ephemeral": true })).await;
                let joined = tailnet.join(secret(&key), &TestDevice::new("scopes")).await;
                let joined = joined.expect(200).json();
                format!("device/{}", joined["device"].as_str().expect("an id"))
            }
        }
    }
}
