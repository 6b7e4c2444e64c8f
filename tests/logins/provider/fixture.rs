//! Users, and an application that signs them in over HTTP.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    setec::{TestResponse, send},
    vault::Vault,
};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};
use serde_json::{Value, json};

pub(super) const CALLBACK: &str = "https://app.example/callback";
/// The example of RFC 7636, appendix B.
pub(super) const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
pub(super) const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

pub(super) async fn one_node() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    (cluster, root)
}

pub(super) fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no text"))
        .to_owned()
}

pub(super) async fn data(vault: &Vault, path: &str) -> Value {
    vault.get(path).await.expect(200).json()["data"].take()
}

/// Adds and replaces members of an object. `null` removes one.
pub(super) fn merged(mut object: Value, changes: Value) -> Value {
    let members = object.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    object
}

#[track_caller]
pub(super) fn assert_oauth_error(response: &TestResponse, status: u16, code: &str) {
    let body = response.json();
    assert_eq!(
        (response.status, body["error"].as_str()),
        (status, Some(code)),
        "{body}"
    );
}

/// The audit entries as `ACTION OUTCOME: DETAIL`.
pub(super) async fn audit_lines(cluster: &TestCluster) -> Vec<String> {
    let entries = audit(cluster).await.into_iter();
    entries
        .map(|entry| {
            format!(
                "{} {}: {}",
                entry.action,
                entry.outcome,
                entry.detail.unwrap_or_default()
            )
        })
        .collect()
}

pub(super) struct User {
    pub(super) vault: Vault,
    pub(super) entity_id: String,
}

impl User {
    /// Creates a userpass user, and logs in. `namespace` is empty or ends in a slash.
    pub(super) async fn new(root: &Vault, namespace: &str, name: &str) -> Self {
        let path = format!("{namespace}auth/userpass/users/{name}");
        root.post(&path, json!({"password": "password"}))
            .await
            .expect(204);
        Self::log_in(root, namespace, name).await
    }

    pub(super) async fn log_in(vault: &Vault, namespace: &str, name: &str) -> Self {
        let path = format!("{namespace}auth/userpass/login/{name}");
        let response = vault
            .post(&path, json!({"password": "password"}))
            .await
            .expect(200)
            .json();
        Self {
            vault: vault.with(&text(&response["auth"]["client_token"])),
            entity_id: text(&response["auth"]["entity_id"]),
        }
    }
}

#[derive(Clone)]
pub(super) struct Application {
    /// Its token is never sent.
    pub(super) http: Vault,
    /// The provider's path below `/v1/`.
    pub(super) provider: String,
    pub(super) id: String,
    /// Empty for a public client.
    pub(super) secret: String,
}

impl Application {
    /// Registers a client of the default provider. Unless `settings` say otherwise, everyone may sign in.
    pub(super) async fn register(root: &Vault, namespace: &str, name: &str, settings: Value) -> Self {
        let path = format!("{namespace}identity/oidc/client/{name}");
        let settings = merged(
            json!({"redirect_uris": [CALLBACK], "assignments": ["allow_all"]}),
            settings,
        );
        root.post(&path, settings).await.expect(204);
        let client = data(root, &path).await;
        Self {
            http: root.clone(),
            provider: format!("{namespace}identity/oidc/provider/default"),
            id: text(&client["client_id"]),
            secret: client["client_secret"].as_str().unwrap_or_default().to_owned(),
        }
    }

    pub(super) fn at(&self, node: usize) -> Self {
        Self {
            http: self.http.at(node),
            ..self.clone()
        }
    }

    pub(super) fn using(&self, provider: &str) -> Self {
        Self {
            provider: provider.to_owned(),
            ..self.clone()
        }
    }

    pub(super) fn parameters(&self, changes: Value) -> Value {
        let parameters = json!({
            "client_id": self.id, "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid", "state": "the state",
        });
        merged(parameters, changes)
    }

    pub(super) async fn authorize(&self, user: &Vault, changes: Value) -> TestResponse {
        user.post(&format!("{}/authorize", self.provider), self.parameters(changes))
            .await
    }

    pub(super) async fn code(&self, user: &User, changes: Value) -> String {
        text(&self.authorize(&user.vault, changes).await.expect(200).json()["code"])
    }

    /// Sends a token request as a form. It uses HTTP Basic authentication unless the form has a `client_id`.
    pub(super) async fn exchange(&self, code: &str, changes: Value) -> TestResponse {
        let form = merged(
            json!({"grant_type": "authorization_code", "code": code, "redirect_uri": CALLBACK}),
            changes,
        );
        let mut request = self
            .http
            .without_token("POST", &format!("{}/token", self.provider));
        if form.get("client_id").is_none() {
            request = request.basic_auth(&self.id, Some(&self.secret));
        }
        send(
            request
                .header("Content-Type", "application/x-www-form-urlencoded")
                .body(encode(&form)),
        )
        .await
    }

    /// The token response of a sign-in.
    pub(super) async fn sign_in(&self, user: &User, changes: Value) -> Value {
        let code = self.code(user, changes).await;
        self.exchange(&code, json!({})).await.expect(200).json()
    }

    pub(super) async fn userinfo(&self, tokens: &Value) -> TestResponse {
        let request = self
            .http
            .without_token("GET", &format!("{}/userinfo", self.provider));
        send(request.bearer_auth(text(&tokens["access_token"]))).await
    }

    pub(super) async fn well_known(&self, name: &str) -> Value {
        let request = self
            .http
            .without_token("GET", &format!("{}/.well-known/{name}", self.provider));
        send(request).await.expect(200).json()
    }

    /// Verifies the RS256 signature of an ID token with the provider's published keys, and returns its claims.
    pub(super) async fn claims(&self, tokens: &Value) -> Value {
        let id_token = text(&tokens["id_token"]);
        let (signing_input, signature) = id_token.rsplit_once('.').unwrap();
        let (header, claims) = signing_input.split_once('.').unwrap();
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).unwrap();
        let header: Value = serde_json::from_slice(&decode(header)).unwrap();
        let keys = self.well_known("keys").await;
        let key = keys["keys"]
            .as_array()
            .unwrap()
            .iter()
            .find(|key| key["kid"] == header["kid"]);
        let [n, e] = ["n", "e"].map(|name| decode(&text(&key.expect("the key is published")[name])));
        let key = RsaPublicKeyComponents { n, e };
        key.verify(
            &RSA_PKCS1_2048_8192_SHA256,
            signing_input.as_bytes(),
            &decode(signature),
        )
        .unwrap();
        serde_json::from_slice(&decode(claims)).unwrap()
    }
}

/// Encodes an object of strings as a form or query.
pub(super) fn encode(form: &Value) -> String {
    let pairs = form
        .as_object()
        .unwrap()
        .iter()
        .map(|(name, value)| (name, text(value)));
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}
