//! Sends the same requests to a real Vault and to Conclave, and compares the responses.

use super::fixture::{CALLBACK, CHALLENGE, VERIFIER, merged, text};
use crate::real_vault::{ROOT_TOKEN, RealServer};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::{TestCluster, setec::send};
use serde_json::{Value, json};

/// Members whose values are random or free text. Only their presence is compared.
const VARYING: [&str; 11] = [
    "access_token",
    "at_hash",
    "c_hash",
    "client_id",
    "client_secret",
    "code",
    "error_description",
    "exp",
    "iat",
    "id_token",
    "aud",
];
/// Members that only Conclave returns.
const ADDED: [&str; 2] = ["scope", "auth_time"];

struct Server {
    http: reqwest::Client,
    address: String,
    root_token: String,
    /// Each request with its normalized response.
    transcript: Vec<String>,
    entity_id: String,
}

impl Server {
    async fn send(&self, (method, path): (&str, &str), token: &str, body: &Value) -> (u16, Value) {
        let request = self
            .http
            .request(method.parse().unwrap(), format!("{}/v1/{path}", self.address));
        let request = if token.is_empty() {
            request
        } else {
            request.bearer_auth(token)
        };
        let response = send(if body.is_null() {
            request
        } else {
            request.json(body)
        })
        .await;
        (
            response.status,
            serde_json::from_slice(&response.body).unwrap_or_default(),
        )
    }

    /// Sends a request below `identity/oidc/`, and adds it to the transcript.
    async fn call_as(&mut self, token: &str, method: &str, path: &str, body: Value) -> Value {
        let (status, mut response) = self
            .send((method, &format!("identity/oidc/{path}")), token, &body)
            .await;
        if let Some(data) = response.get_mut("data") {
            response = data.take();
        } else if response.get("errors").is_some() {
            response = Value::Null;
        }
        self.record(&format!("{method} {path}: {status}"), response.clone());
        response
    }

    async fn call(&mut self, method: &str, path: &str, body: Value) -> Value {
        self.call_as(&self.root_token.clone(), method, path, body).await
    }

    fn record(&mut self, label: &str, mut response: Value) {
        normalize(&mut response);
        let response = response
            .to_string()
            .replace(&self.address, "ADDRESS")
            .replace(&self.entity_id, "ENTITY");
        self.transcript.push(format!("{label} {response}"));
    }

    async fn run(mut self) -> Vec<String> {
        let (root, password) = (self.root_token.clone(), json!({"password": "password"}));
        self.send(("POST", "sys/auth/userpass"), &root, &json!({"type": "userpass"}))
            .await;
        self.send(("POST", "auth/userpass/users/ada"), &root, &password)
            .await;
        let (_, login) = self
            .send(("POST", "auth/userpass/login/ada"), "", &password)
            .await;
        let user = text(&login["auth"]["client_token"]);
        self.entity_id = text(&login["auth"]["entity_id"]);
        self.configure().await;
        self.sign_in(&user).await;
        for path in [
            "provider/default",
            "assignment/allow_all",
            "assignment/staff",
            "scope/id",
            "key/default",
        ] {
            self.call("DELETE", path, Value::Null).await;
        }
        for path in ["client/wiki", "client/wiki", "assignment/staff", "provider/none"] {
            self.call("DELETE", path, Value::Null).await;
        }
        self.transcript
    }

    async fn configure(&mut self) {
        let template = r#"{"id": {{identity.entity.id}}, "missing": {{identity.entity.metadata.none}}}"#;
        for (path, body) in [
            ("scope/id", json!({"template": template, "description": "The ID"})),
            ("scope/openid", json!({})),
            ("scope/reserved", json!({"template": r#"{"iss": 1}"#})),
            (
                "assignment/staff",
                json!({"entity_ids": [self.entity_id], "group_ids": "B, a,b"}),
            ),
            ("assignment/empty", json!({})),
            ("assignment/allow_all", json!({})),
            (
                "client/wiki",
                json!({"redirect_uris": [CALLBACK, "http://127.0.0.1:1/a"], "assignments": "staff"}),
            ),
            (
                "client/wiki",
                json!({"id_token_ttl": "1h", "access_token_ttl": 60, "key": "default"}),
            ),
            ("client/wiki", json!({"client_type": "public"})),
            ("client/app", json!({"client_type": "public"})),
            ("client/long", json!({"id_token_ttl": "25h"})),
            ("client/lost", json!({"assignments": "none"})),
            ("provider/default", json!({"scopes_supported": "id"})),
            ("provider/closed", json!({})),
            ("provider/wrong", json!({"issuer": "sso.example"})),
        ] {
            self.call("POST", path, body).await;
            self.call("GET", path, Value::Null).await;
        }
        for kind in ["scope", "assignment", "client", "provider"] {
            self.call("GET", &format!("{kind}?list=true"), Value::Null).await;
        }
        for path in [
            "default/.well-known/openid-configuration",
            "closed/.well-known/keys",
            "none/.well-known/keys",
        ] {
            self.call_as("", "GET", &format!("provider/{path}"), Value::Null)
                .await;
        }
    }

    async fn sign_in(&mut self, user: &str) {
        let client = self.call("GET", "client/wiki", Value::Null).await;
        let request = json!({
            "client_id": client["client_id"], "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid id other",
            "state": "s", "nonce": "n", "code_challenge": CHALLENGE, "code_challenge_method": "S256",
        });
        let (authorize, token) = ("provider/default/authorize", "provider/default/token");
        for changes in [
            json!({"client_id": null}),
            json!({"client_id": "other"}),
            json!({"redirect_uri": null}),
            json!({"redirect_uri": "https://other.example/"}),
            json!({"redirect_uri": "http://127.0.0.1:2/a"}),
            json!({"redirect_uri": "http://localhost:1/a"}),
            json!({"scope": "id"}),
            json!({"response_type": "token"}),
            json!({"code_challenge": "short"}),
            json!({"code_challenge_method": "other"}),
            json!({"max_age": 3600}),
        ] {
            self.call_as(user, "POST", authorize, merged(request.clone(), changes))
                .await;
        }
        self.call("POST", authorize, request.clone()).await;
        self.call_as(user, "POST", "provider/closed/authorize", request.clone())
            .await;
        self.call_as(user, "POST", "provider/none/authorize", request.clone())
            .await;

        for changes in [
            json!({"client_secret": "wrong"}),
            json!({"client_id": null}),
            json!({"grant_type": "password"}),
            json!({"code": "unknown"}),
            json!({"redirect_uri": "http://127.0.0.1:1/a"}),
            json!({"code_verifier": null}),
            json!({"code_verifier": CHALLENGE}),
            json!({}),
        ] {
            let code = self.call_as(user, "POST", authorize, request.clone()).await["code"].take();
            let form = json!({
                "client_id": client["client_id"], "client_secret": client["client_secret"], "code": code,
                "grant_type": "authorization_code", "redirect_uri": CALLBACK, "code_verifier": VERIFIER,
            });
            let tokens = self
                .call_as("", "POST", token, merged(form.clone(), changes))
                .await;
            if let Some(id_token) = tokens["id_token"].as_str() {
                let claims = URL_SAFE_NO_PAD
                    .decode(id_token.split('.').nth(1).unwrap())
                    .unwrap();
                self.record("claims", serde_json::from_slice(&claims).unwrap());
                self.call_as(
                    &text(&tokens["access_token"]),
                    "GET",
                    "provider/default/userinfo",
                    Value::Null,
                )
                .await;
                self.call_as("", "POST", token, form).await;
            }
        }
    }
}

fn normalize(value: &mut Value) {
    let Value::Object(members) = value else {
        return;
    };
    members.retain(|name, _| !ADDED.contains(&name.as_str()));
    members.sort_keys();
    // Vault lists providers in a random order.
    if members.contains_key("key_info")
        && let Some(Value::Array(names)) = members.get_mut("keys")
    {
        names.sort_by_key(Value::to_string);
    }
    for (name, member) in members {
        match VARYING.contains(&name.as_str()) {
            true => *member = json!("*"),
            false => normalize(member),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real Vault: make references"]
async fn a_real_vault_responds_alike() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let real_server = RealServer::start().await;
    let server = |http, address, root_token| Server {
        http,
        address,
        root_token,
        transcript: Vec::new(),
        entity_id: String::new(),
    };
    let conclave = server(
        cluster.http(None),
        cluster.api(0),
        cluster.layout().root_token().unwrap().to_string(),
    );
    let vault = server(
        reqwest::Client::builder().no_proxy().build().unwrap(),
        real_server.address.clone(),
        ROOT_TOKEN.to_owned(),
    );
    let (expected, actual) = (vault.run().await, conclave.run().await);
    let differences: Vec<_> = expected
        .iter()
        .zip(&actual)
        .filter(|(expected, actual)| expected != actual)
        .collect();
    assert!(
        differences.is_empty() && expected.len() == actual.len(),
        "Vault, then Conclave: {differences:#?}"
    );
    assert!(
        expected.iter().any(|line| line.starts_with("claims")),
        "{expected:#?}"
    );
}
