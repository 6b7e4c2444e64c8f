//! Which credentials survive `restore` and `cluster recover`, and what the commands report.

use super::{file, json_of, lose_node, stderr_of, text};
use conclave_testkit::{
    TestCluster,
    setec::send,
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{
    fs,
    sync::{Arc, OnceLock},
};

const APPROLE: &str = "team/auth/approle";

/// Credentials of each kind, by name. Those of AppRole are in a namespace.
struct Credentials {
    tokens: Vec<(&'static str, String)>,
    role_id: Value,
    secret_ids: Vec<(&'static str, Value)>,
    scaleway_keys: Vec<(&'static str, String)>,
}

impl Credentials {
    async fn create(cluster: &TestCluster) -> Self {
        let root_token = cluster.succeed(&["vault", "root-token"]).trim().to_owned();
        let root = Vault::with_token(cluster, &root_token);
        let mut tokens = vec![("root token", root_token)];
        for (name, uses) in [("expiring token", 0), ("counted token", 100)] {
            let body = json!({"policies": ["default"], "ttl": "700h", "num_uses": uses});
            tokens.push((name, root.create_token(body).await.0.token().to_owned()));
        }
        root.post("cubbyhole/note", json!({"a": "b"})).await.expect(204);
        let wrapping = root.request("POST", "sys/wrapping/wrap");
        let wrapping = wrapping.header("X-Vault-Wrap-TTL", "1h").body(r#"{"a":"b"}"#);
        send(wrapping).await.expect(200);
        begin_oidc_login(&root).await;

        root.post("sys/namespaces/team", json!({})).await.expect(200);
        let method = json!({"type": "approle"});
        root.post("team/sys/auth/approle", method).await.expect(204);
        let role = format!("{APPROLE}/role/web");
        root.post(&role, json!({"token_ttl": "1h"})).await.expect(204);
        let role_id = root.get(&format!("{role}/role-id")).await.expect(200).json();
        let mut secret_ids = Vec::new();
        for (name, body) in [
            ("permanent secret-id", json!({})),
            ("expiring secret-id", json!({"ttl": "720h"})),
            ("counted secret-id", json!({"num_uses": 100})),
        ] {
            let response = root.post(&format!("{role}/secret-id"), body).await.expect(200);
            secret_ids.push((name, response.json()["data"]["secret_id"].clone()));
        }

        let scaleway_key = |more: &[&str]| {
            let create = [&["keys", "create-scaleway", "--permission", "read"], more].concat();
            let key = json_of(cluster, &create);
            key["secret_key"].as_str().expect("a key").to_owned()
        };
        cluster.succeed(&["keys", "create-api", "--scope", "all"]);
        cluster.succeed(&["keys", "create", "--reusable"]);
        cluster.succeed(&["keys", "create"]);
        Self {
            tokens,
            role_id: role_id["data"]["role_id"].clone(),
            secret_ids,
            scaleway_keys: vec![
                ("permanent key", scaleway_key(&[])),
                ("expiring key", scaleway_key(&["--ttl", "365d"])),
            ],
        }
    }

    /// The names of those that the cluster accepts.
    async fn accepted(&self, cluster: &TestCluster) -> Vec<&'static str> {
        let mut accepted = Vec::new();
        for (name, token) in &self.tokens {
            let response = Vault::with_token(cluster, token)
                .get("auth/token/lookup-self")
                .await;
            assert!(
                [200, 403].contains(&response.status),
                "{name}: {}",
                response.text()
            );
            accepted.extend((response.status == 200).then_some(*name));
        }
        for (name, secret_id) in &self.secret_ids {
            let status = self.log_in(cluster, secret_id).await;
            assert!([200, 400].contains(&status), "{name}: {status}");
            accepted.extend((status == 200).then_some(*name));
        }
        for (name, key) in &self.scaleway_keys {
            let secrets = format!(
                "{}/secret-manager/v1beta1/regions/fr-par/secrets?project_id=00000000-0000-4000-8000-000000000000",
                cluster.api(0)
            );
            let response = send(cluster.http(None).get(secrets).header("X-Auth-Token", key)).await;
            assert!(
                [200, 401].contains(&response.status),
                "{name}: {}",
                response.text()
            );
            accepted.extend((response.status == 200).then_some(*name));
        }
        accepted
    }

    async fn log_in(&self, cluster: &TestCluster, secret_id: &Value) -> u16 {
        let body = json!({"role_id": self.role_id, "secret_id": secret_id});
        let login = Vault::with_token(cluster, "").without_token("POST", &format!("{APPROLE}/login"));
        send(login.body(body.to_string())).await.status
    }
}

/// Leaves a pending login at a provider on loopback.
async fn begin_oidc_login(root: &Vault) {
    let own_url = Arc::new(OnceLock::<String>::new());
    let jwk = Signer::new("one").jwk();
    let provider = MockProviderServer::start_with_tls({
        let own_url = Arc::clone(&own_url);
        move |question: ProviderRequest| {
            let url = own_url.get().expect("it was started");
            std::future::ready(Reply::of(match question.path.as_str() {
                "/keys" => json!({"keys": [jwk]}),
                _ => json!({
                    "issuer": url, "jwks_uri": format!("{url}/keys"),
                    "authorization_endpoint": format!("{url}/login"), "token_endpoint": format!("{url}/token"),
                }),
            }))
        }
    })
    .await;
    own_url.set(provider.url.clone()).expect("it is set once");
    root.post("sys/auth/oidc", json!({"type": "oidc"}))
        .await
        .expect(204);
    let config = json!({
        "oidc_discovery_url": provider.url, "oidc_discovery_ca_pem": provider.authority,
        "oidc_client_id": "us", "oidc_client_secret": "password",
    });
    root.post("auth/oidc/config", config).await.expect(204);
    let redirect_uri = "http://localhost:8250/oidc/callback";
    let role = json!({"user_claim": "sub", "allowed_redirect_uris": redirect_uri});
    root.post("auth/oidc/role/dev", role).await.expect(204);
    let body = json!({"role": "dev", "redirect_uri": redirect_uri});
    let begin = root.without_token("POST", "auth/oidc/oidc/auth_url");
    let begun = send(begin.body(body.to_string())).await.expect(200).json();
    assert_ne!(begun["data"]["auth_url"], "");
}

/// The report for [`Credentials`], given how many of each kind are kept.
fn counts([tokens, secret_ids, scaleway_keys, api_keys, auth_keys]: [u64; 5]) -> Value {
    let of = |kept_count: u64, all: u64| json!({"kept": kept_count, "revoked": all - kept_count});
    json!({
        "vault_token": of(tokens, 3), "secret_id": of(secret_ids, 3), "scaleway_key": of(scaleway_keys, 2),
        "tailscale_api_key": of(api_keys, 1), "tailscale_auth_key": of(auth_keys, 2),
        "wrapping_token": of(0, 1), "pending_login": of(0, 1),
    })
}

const PERMANENT: [&str; 3] = ["root token", "permanent secret-id", "permanent key"];
const UNCOUNTED: [&str; 6] = [
    "root token",
    "expiring token",
    "permanent secret-id",
    "expiring secret-id",
    "permanent key",
    "expiring key",
];

#[tokio::test]
async fn each_mode_keeps_and_revokes_what_it_reports() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let credentials = Credentials::create(&cluster).await;
    let (backup, config) = (file(&cluster, "backup"), text(&cluster.node(0).config));
    cluster.succeed(&["backup", &backup]);

    // The counts come before the question, and without a confirmation nothing changes.
    cluster.kill(0).await;
    let recover = ["cluster", "recover", "--config", &config];
    let stderr = stderr_of(&cluster, &recover, 2);
    let total = stderr
        .find("8 kept, 5 revoked")
        .unwrap_or_else(|| panic!("{stderr}"));
    assert!(
        stderr.contains("AppRole secret-ids") && stderr[total..].contains("add --yes"),
        "{stderr}"
    );
    let recovered = json_of(&cluster, &[&recover[..], &["--yes"]].concat());
    assert_eq!(recovered["credentials"], counts([2, 2, 2, 1, 1]));
    cluster.restart(0).await;
    assert_eq!(credentials.accepted(&cluster).await, UNCOUNTED);

    let restore = ["restore", &backup, "--config", &config];
    stderr_of(
        &cluster,
        &[&restore[..], &["--keep-credentials", "--revoke-credentials"]].concat(),
        2,
    );
    let modes: [(&[&str], [u64; 5], &[&str]); 3] = [
        (&[], [1, 1, 1, 0, 0], &PERMANENT),
        (&["--keep-credentials"], [2, 2, 2, 1, 1], &UNCOUNTED),
        (&["--revoke-credentials"], [0; 5], &[]),
    ];
    for (flags, kept_counts, accepted) in modes {
        lose_node(&mut cluster).await;
        let restored = json_of(&cluster, &[&restore[..], flags].concat());
        assert_eq!(restored["credentials"], counts(kept_counts), "{flags:?}");
        cluster.restart(0).await;
        assert_eq!(credentials.accepted(&cluster).await, accepted, "{flags:?}");
    }

    // The internal leases of the namespace, the mount and the role were spared, so they still issue credentials.
    let root = Vault::with_token(&cluster, cluster.succeed(&["vault", "root-token"]).trim());
    let response = root
        .post(&format!("{APPROLE}/role/web/secret-id"), json!({}))
        .await;
    let secret_id = response.expect(200).json()["data"]["secret_id"].clone();
    assert_eq!(credentials.log_in(&cluster, &secret_id).await, 200);
    cluster.succeed(&["cluster", "verify"]);
}

/// The backup has a Shamir seal, a namespace, a device and credentials of all APIs.
#[tokio::test]
async fn the_leases_in_a_released_backup_are_identified() {
    let released = conclave_testkit::repository().join("tests/released/format-2");
    let stored = fs::read(released.join("credentials.json")).expect("the fixture");
    let stored: Value = serde_json::from_slice(&stored).expect("JSON");
    let shares: Vec<String> = serde_json::from_value(stored["shares"].clone()).expect("shares");
    let builder = TestCluster::builder().nodes(1).with_shamir_seal();
    let cluster = builder.start_only(&[]).launch();
    let (backup, config) = (text(&released.join("backup")), text(&cluster.node(0).config));
    let keys = file(&cluster, "unseal-keys");
    fs::write(&keys, shares.join("\n")).expect("a file");
    let restore = ["restore", &backup, "--config", &config, "--unseal-keys", &keys];
    let restored = json_of(&cluster, &[&restore[..], &["--revoke-credentials"]].concat());
    let counts = &restored["credentials"];
    // The fixture's other credentials expire.
    for kind in ["secret_id", "oauth_client"] {
        assert_eq!(counts[kind], json!({"kept": 0, "revoked": 1}), "{counts}");
    }
    assert_eq!(counts["unidentified"], Value::Null);
    assert!(
        restored["living_leases"].as_u64() > Some(0),
        "internal leases are spared"
    );
}
