//! The JWT and OIDC auth methods, with mock providers on loopback.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

const POLICY: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;

fn now_s() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("a time after 1970").as_secs()
}

/// Valid claims for this subject.
fn claims(subject: &str) -> Value {
    let now_s = now_s();
    json!({"iss": "https://idp.example", "sub": subject, "aud": ["conclave"], "iat": now_s, "exp": now_s + 300})
}

async fn login(vault: &Vault, mount: &str, role: &str, jwt: &str) -> TestResponse {
    let body = json!({"role": role, "jwt": jwt}).to_string();
    let path = format!("auth/{mount}/login");
    send(vault.without_token("POST", &path).body(body)).await
}

#[track_caller]
fn assert_error(response: &TestResponse, status: u16, words: &str) {
    assert_eq!(response.status, status, "{}", response.text());
    assert!(response.text().contains(words), "{}", response.text());
}

/// Starts a cluster whose JWT mount has the default role `app` and trusts the two signers that are returned.
async fn start(nodes: usize) -> (TestCluster, Vault, [Signer; 2]) {
    let cluster = TestCluster::builder().nodes(nodes).start().await;
    let root = Vault::root(&cluster);
    root.write_policy("app", POLICY).await;
    root.put("app", json!({"a": "b"})).await;
    root.post("sys/auth/jwt", json!({"type": "jwt"}))
        .await
        .expect(204);
    root.get("auth/jwt/config").await.expect(404);
    let (signer, other) = (Signer::rsa("one"), Signer::new("two"));
    assert_error(
        &login(&root, "jwt", "app", "a").await,
        400,
        "could not load configuration",
    );
    let config = json!({
        "jwt_validation_pubkeys": [signer.pem(), other.pem()],
        "bound_issuer": "https://idp.example",
        "default_role": "App",
    });
    root.post("auth/jwt/config", config).await.expect(204);
    let config = root.get("auth/jwt/config").await.expect(200).json();
    assert_eq!(config["data"]["status"], "valid");
    assert_eq!(config["data"]["default_role"], "app");
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": ["app"],
        "bound_claims": {"groups": ["dev*"]}, "bound_claims_type": "glob", "claim_mappings": {"/mail/0": "mail"},
        "token_ttl": "10m",
    });
    root.post("auth/jwt/role/app", role).await.expect(204);
    let role_view = root.get("auth/jwt/role/app").await.expect(200).json();
    assert_eq!(
        (&role_view["data"]["token_ttl"], &role_view["data"]["role_type"]),
        (&json!(600), &json!("jwt"))
    );
    let roles = send(root.request("LIST", "auth/jwt/role"))
        .await
        .expect(200)
        .json();
    assert_eq!(roles["data"]["keys"], json!(["app"]));

    (cluster, root, [signer, other])
}

/// Claims that the role `app` accepts.
fn valid_claims() -> Value {
    let mut good = claims("ann");
    good["groups"] = json!(["ops", "developers"]);
    good["mail"] = json!(["ann@example.com"]);
    good
}

#[tokio::test]
async fn a_valid_jwt_logs_in_at_every_node_until_its_role_is_deleted() {
    let (cluster, root, [signer, other]) = start(3).await;
    let good = valid_claims();

    // Log in on each node and with each key, using the default role.
    for (node, signer) in [&signer, &other, &signer].into_iter().enumerate() {
        let response = login(&root.at(node), "jwt", "", &signer.sign(&good))
            .await
            .expect(200)
            .json();
        let auth = &response["auth"];
        assert_eq!(auth["policies"], json!(["app", "default"]));
        assert_eq!(
            auth["metadata"],
            json!({"role": "app", "mail": "ann@example.com"})
        );
        assert_eq!(auth["lease_duration"], 600);
        let holder = root.with(auth["client_token"].as_str().expect("a token"));
        assert_eq!(holder.fields("app").await.0, json!({"a": "b"}));
        holder.post("auth/token/renew-self", json!({})).await.expect(200);
    }

    // After a role is deleted, no node accepts its logins or renewals.
    let response = login(&root, "jwt", "app", &signer.sign(&good))
        .await
        .expect(200)
        .json();
    let holder = root.with(response["auth"]["client_token"].as_str().expect("a token"));
    root.delete("auth/jwt/role/app").await.expect(204);
    for node in 0..3 {
        let response = login(&root.at(node), "jwt", "app", &signer.sign(&good)).await;
        assert_error(&response, 400, "could not be found");
        assert!(
            holder
                .at(node)
                .post("auth/token/renew-self", json!({}))
                .await
                .status
                >= 400
        );
    }
    assert!(!cluster.logs().contains(&signer.sign(&good)), "no JWT is logged");
}

#[tokio::test]
async fn an_invalid_jwt_is_rejected_with_the_reason() {
    let (cluster, root, [signer, _]) = start(1).await;
    let good = valid_claims();
    let with = |name: &str, value: Value| {
        let mut claims = good.clone();
        claims[name] = value;
        signer.sign(&claims)
    };
    let none = signer.sign_with(&json!({"alg": "none"}), &good.to_string());
    let hmac = signer.sign_with(&json!({"alg": "HS256", "kid": "one"}), &good.to_string());
    for (jwt, words) in [
        (none, "unexpected algorithm"),
        (hmac, "unexpected algorithm"),
        (with("aud", json!("other")), "invalid audience (aud) claim"),
        (
            with("iss", json!("https://other.example")),
            "invalid issuer (iss) claim",
        ),
        (with("nbf", json!(now_s() + 3_600)), "token not yet valid"),
        (with("exp", json!(now_s() - 3_600)), "token is expired"),
        (with("exp", json!("soon")), "must be a number"),
        (
            with("groups", json!(["ops"])),
            "does not match any associated bound claim values",
        ),
        (with("groups", json!(null)), "is missing"),
        (with("sub", json!(7)), "could not be converted to string"),
        (Signer::new("one").sign(&good), "error verifying token signature"),
        ("no.jwt".to_owned(), "malformed"),
        (String::new(), "missing token"),
    ] {
        assert_error(&login(&root, "jwt", "app", &jwt).await, 400, words);
    }
    let large = with("more", "a".repeat(64 << 10).into());
    assert_error(
        &login(&root, "jwt", "app", &large).await,
        400,
        "more than 65536 bytes",
    );
    assert_error(
        &login(&root, "jwt", "nobody", "a").await,
        400,
        "could not be found",
    );
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains("auth/jwt/login as app"), "{log}");
}

#[tokio::test]
async fn the_create_capability_does_not_change_a_role() {
    let (_cluster, root, _) = start(1).await;
    let making = r#"path "auth/jwt/role/*" { capabilities = ["create"] }"#;
    root.write_policy("making", making).await;
    let (maker, _) = root.create_token(json!({"policies": ["making"]})).await;
    for (name, status) in [("other", 204), ("other", 403), ("App", 403)] {
        let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "a"});
        let path = format!("auth/jwt/role/{name}");
        assert_eq!(maker.post(&path, role).await.status, status, "{name}");
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_hanging_or_faulty_provider_does_not_affect_other_requests() {
        let cluster = TestCluster::builder().nodes(3).start().await;
        let root = Vault::root(&cluster);
        root.put("app", json!({"a": "b"})).await;
        let signer = Signer::new("one");
        let set = json!({"keys": [signer.jwk()]}).to_string();
        let good = MockProviderServer::start_with_tls(move |_: ProviderRequest| {
            let set = set.clone();
            async move { Reply::of(set) }
        })
        .await;
        let hanging = MockProviderServer::start(|_: ProviderRequest| std::future::pending::<Reply>()).await;
        let lying =
            MockProviderServer::start(|_: ProviderRequest| async { Reply::of("<html>hidden</html>") }).await;
        let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"});
        for (mount, provider) in [("good", &good), ("hanging", &hanging), ("lying", &lying)] {
            let path = format!("sys/auth/{mount}");
            root.post(&path, json!({"type": "jwt"})).await.expect(204);
            let mut config =
                json!({"jwks_url": format!("{}/keys", provider.url), "jwks_ca_pem": provider.authority});
            let path = format!("auth/{mount}/config");
            if mount != "good" {
                let response = root.post(&path, config.clone()).await;
                assert_error(&response, 400, "error checking jwks URL");
                assert!(!response.text().contains("hidden"));
                config["skip_jwks_validation"] = json!(true);
                let warned = root.post(&path, config).await.expect(200).json();
                assert!(warned["warnings"].to_string().contains("without TLS"), "{warned}");
            } else {
                root.post(&path, config).await.expect(204);
            }
            root.post(&format!("auth/{mount}/role/app"), role.clone())
                .await
                .expect(204);
        }
        let jwt = signer.sign(&claims("ann"));
        login(&root, "good", "app", &jwt).await.expect(200);
        assert_error(
            &login(&root, "lying", "app", &jwt).await,
            502,
            "identity provider",
        );

        // While many logins wait for the hanging provider, other logins, writes and reads succeed.
        let storm: Vec<_> = (0..150)
            .map(|_| {
                let (vault, jwt) = (root.clone(), jwt.clone());
                tokio::spawn(async move { login(&vault, "hanging", "app", &jwt).await.status })
            })
            .collect();
        for node in 0..3 {
            // A request that is held up beyond the node's request timeout fails.
            login(&root.at(node), "good", "app", &jwt).await.expect(200);
            assert_eq!(root.at(node).fields("app").await.0, json!({"a": "b"}));
        }
        for status in storm {
            let status = status.await.expect("a response");
            assert!(matches!(status, 502 | 429), "{status}");
        }
    }
}

/// A mock OIDC issuer. It authenticates every user as Ann, and remembers each code's PKCE challenge.
struct Issuer {
    provider: MockProviderServer,
    /// The query of each authorization request, by the code that it was given.
    asked: Arc<Mutex<BTreeMap<String, BTreeMap<String, String>>>>,
    /// Whether the user has approved the device flow.
    has_agreed: Arc<Mutex<bool>>,
}

fn pairs(query: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

impl Issuer {
    async fn start() -> Self {
        let authorizations: Arc<Mutex<BTreeMap<String, BTreeMap<String, String>>>> = Arc::default();
        let has_agreed: Arc<Mutex<bool>> = Arc::default();
        let (codes, agreed) = (Arc::clone(&authorizations), Arc::clone(&has_agreed));
        let signer = Arc::new(Signer::rsa("one"));
        let url = Arc::new(Mutex::new(String::new()));
        let own = url.clone();
        let provider = MockProviderServer::start_with_tls(move |question: ProviderRequest| {
            let url = own.lock().expect("a lock").clone();
            let reply = Self::reply(&url, &signer, &codes, &agreed, &question);
            async move { reply }
        })
        .await;
        *url.lock().expect("a lock") = provider.url.clone();
        Self {
            provider,
            asked: authorizations,
            has_agreed,
        }
    }

    fn reply(
        url: &str,
        signer: &Signer,
        codes: &Mutex<BTreeMap<String, BTreeMap<String, String>>>,
        has_agreed: &Mutex<bool>,
        question: &ProviderRequest,
    ) -> Reply {
        let tokens = |nonce: Option<&String>| {
            let mut claims = claims("ann");
            claims["iss"] = json!(url);
            claims["aud"] = json!("us");
            claims["nonce"] = json!(nonce);
            let id_token = signer.sign(&claims);
            Reply::of(json!({"id_token": id_token, "access_token": "access", "token_type": "Bearer"}))
        };
        match question.path.as_str() {
            "/.well-known/openid-configuration" => Reply::of(json!({
                "issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": format!("{url}/login"),
                "token_endpoint": format!("{url}/token"), "userinfo_endpoint": format!("{url}/user"),
                "device_authorization_endpoint": format!("{url}/device"),
            })),
            "/keys" => Reply::of(json!({"keys": [signer.jwk()]})),
            "/user" => {
                assert_eq!(question.authorization, "Bearer access");
                Reply::of(json!({"sub": "ann", "groups": ["developers"]}))
            }
            "/device" => Reply::of(json!({
                "device_code": "device", "user_code": "ABCD", "verification_uri": format!("{url}/agree"), "interval": 1,
            })),
            "/token" => {
                let parameters = pairs(&question.body);
                // `us:pass word`, with each part URL-encoded.
                assert_eq!(question.authorization, "Basic dXM6cGFzcyt3b3Jk");
                if parameters.get("device_code").is_some_and(|code| code == "device") {
                    return match *has_agreed.lock().expect("a lock") {
                        true => tokens(None),
                        false => Reply::with(400, json!({"error": "authorization_pending"})),
                    };
                }
                let begun = codes.lock().expect("a lock").remove(&parameters["code"]);
                let Some(begun) = begun else {
                    return Reply::with(400, json!({"error": "invalid_grant"}));
                };
                let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&parameters["code_verifier"]));
                assert_eq!(begun["code_challenge"], challenge);
                assert_eq!(begun["redirect_uri"], parameters["redirect_uri"]);
                tokens(begun.get("nonce"))
            }
            path => panic!("{path} is requested"),
        }
    }

    /// Simulates the browser's visit to the authorization URL, and returns the callback's state and code.
    fn log_in(&self, address: &str, code: &str) -> String {
        let (address, query) = address.split_once('?').expect("an address with a query");
        assert_eq!(address, format!("{}/login", self.provider.url));
        let parameters = pairs(query);
        let state = parameters["state"].clone();
        assert_eq!(
            (parameters["response_type"].as_str(), parameters["scope"].as_str()),
            ("code", "openid groups")
        );
        self.asked
            .lock()
            .expect("a lock")
            .insert(code.to_owned(), parameters);
        state
    }
}

#[tokio::test]
async fn an_oidc_login_completes_once_at_any_node() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let issuer = Issuer::start().await;
    root.post("sys/auth/oidc", json!({"type": "oidc"}))
        .await
        .expect(204);
    let config = json!({
        "oidc_discovery_url": issuer.provider.url, "oidc_discovery_ca_pem": issuer.provider.authority,
        "oidc_client_id": "us", "oidc_client_secret": "pass word", "default_role": "dev",
    });
    root.post("auth/oidc/config", config).await.expect(204);
    let config_response = root.get("auth/oidc/config").await.expect(200);
    assert!(!config_response.text().contains("pass word"));
    let redirect_uri = "http://localhost:8250/oidc/callback";
    let role = json!({
        "user_claim": "sub", "allowed_redirect_uris": redirect_uri, "groups_claim": "groups", "oidc_scopes": "groups",
        "bound_claims": {"groups": "developers"}, "token_policies": "app",
    });
    root.post("auth/oidc/role/dev", role.clone()).await.expect(204);
    let begin = async |node: usize, body: Value| {
        let request = root.at(node).without_token("POST", "auth/oidc/oidc/auth_url");
        let response = send(request.body(body.to_string())).await.expect(200).json();
        response["data"].clone()
    };
    let finish = async |node: usize, query: &str| {
        let path = format!("auth/oidc/oidc/callback?{query}");
        send(root.at(node).without_token("GET", &path)).await
    };

    let elsewhere = json!({"redirect_uri": "http://evil.example/"});
    assert_eq!(begin(0, elsewhere).await["auth_url"], "");
    // The authorization URL is never wrapped.
    let wrapped = root.without_token("POST", "auth/oidc/oidc/auth_url");
    let wrapped = wrapped.header("X-Vault-Wrap-TTL", "60");
    let body = json!({ "redirect_uri": redirect_uri }).to_string();
    let response = send(wrapped.body(body)).await.expect(200).json();
    assert!(
        response["data"]["auth_url"]
            .as_str()
            .is_some_and(|address| !address.is_empty()),
        "{response}"
    );
    let auth_request = json!({"role": "dev", "redirect_uri": redirect_uri, "client_nonce": "n"});
    let address = begin(0, auth_request.clone()).await["auth_url"]
        .as_str()
        .expect("an address")
        .to_owned();
    let state = issuer.log_in(&address, "code-1");
    let query = format!("state={state}&code=code-1&client_nonce=n");
    let response = finish(1, &query).await.expect(200).json();
    assert_eq!(response["auth"]["policies"], json!(["app", "default"]));
    assert_eq!(response["auth"]["metadata"], json!({"role": "dev"}));
    for node in 0..3 {
        assert_error(&finish(node, &query).await, 400, "Expired or missing OAuth state");
    }

    // Of many identical callbacks, one gets a token. With another nonce, none does.
    let address = begin(2, auth_request.clone()).await["auth_url"]
        .as_str()
        .expect("an address")
        .to_owned();
    let query = format!(
        "state={}&code=code-2&client_nonce=n",
        issuer.log_in(&address, "code-2")
    );
    let race = futures::future::join_all((0..9).map(|caller| finish(caller % 3, &query))).await;
    assert_eq!(race.iter().filter(|response| response.status == 200).count(), 1);
    let address = begin(0, auth_request.clone()).await["auth_url"]
        .as_str()
        .expect("an address")
        .to_owned();
    let state = issuer.log_in(&address, "code-3");
    let other = finish(1, &format!("state={state}&code=code-3&client_nonce=m")).await;
    assert_error(&other, 400, "invalid client_nonce");
    let address = begin(0, auth_request).await["auth_url"]
        .as_str()
        .expect("an address")
        .to_owned();
    let state = issuer.log_in(&address, "code-4");
    let other = finish(1, &format!("state={state}&code=unknown&client_nonce=n")).await;
    assert_error(&other, 400, "invalid_grant");
    assert_error(
        &finish(0, "state=st_unknown&code=a").await,
        400,
        "Expired or missing OAuth state",
    );

    // The device flow polls until the user approves.
    let mut device = role;
    device["callback_mode"] = json!("device");
    root.post("auth/oidc/role/device", device.clone())
        .await
        .expect(204);
    let device_flow = begin(0, json!({"role": "device", "client_nonce": "n"})).await;
    assert_eq!(
        (&device_flow["user_code"], &device_flow["poll_interval"]),
        (&json!("ABCD"), &json!("1"))
    );
    let poll = async |node: usize| {
        let body = json!({"state": device_flow["state"], "client_nonce": "n"}).to_string();
        let request = root.at(node).without_token("POST", "auth/oidc/oidc/poll");
        send(request.body(body)).await
    };
    assert_error(&poll(1).await, 400, "authorization_pending");
    *issuer.has_agreed.lock().expect("a lock") = true;
    let response = poll(2).await.expect(200).json();
    assert_eq!(response["auth"]["metadata"], json!({"role": "device"}));
    assert_error(&poll(0).await, 400, "Expired or missing OAuth state");

    // The role's interval replaces the issuer's.
    device["poll_interval"] = json!(7);
    root.post("auth/oidc/role/device", device).await.expect(204);
    assert_eq!(
        begin(0, json!({"role": "device", "client_nonce": "n"})).await["poll_interval"],
        "7"
    );
}
