//! Logs in at either server, and describes the result in a form that must be equal on both.

use super::{server::Api, text};
use crate::ldap::server::password_of;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_testkit::setec::send;
use serde_json::{Value, json};

pub(super) const REDIRECT_URI: &str = "https://grafana.example.com/login/generic_oauth";

/// `None` if the login is rejected.
pub(super) async fn log_in(server: &Api, path: &str, body: Value) -> Option<Api> {
    let response = server.with_token("").call("POST", path, body).await;
    (response.status == 200).then(|| server.with_token(&text(&response.json()["auth"]["client_token"])))
}

pub(super) async fn ldap_user(server: &Api, name: &str) -> Option<Api> {
    log_in(
        server,
        &format!("auth/ldap/login/{name}"),
        json!({"password": password_of(name)}),
    )
    .await
}

pub(super) async fn github_user(server: &Api, name: &str) -> Option<Api> {
    log_in(
        server,
        "auth/github/login",
        json!({"token": format!("HIDDEN-{name}")}),
    )
    .await
}

/// A token's policies, TTL, entity and groups, and which secrets of `apps` it can read.
pub(super) async fn describe(root: &Api, session: &Api) -> Value {
    let token = session.read("auth/token/lookup-self").await;
    let entity = root
        .read(&format!("identity/entity/id/{}", text(&token["entity_id"])))
        .await;
    let mut readable = Vec::new();
    for name in ["admins", "builds", "grouped", "named", "staff"] {
        if session.status(&format!("apps/data/{name}/db")).await == 200 {
            readable.push(name);
        }
    }
    json!({
        "policies": sorted(&token["policies"]),
        "identity_policies": sorted(&token["identity_policies"]),
        "ttl": token["creation_ttl"],
        "entity": [entity["id"], entity["name"]],
        "groups": sorted(&entity["group_ids"]),
        "readable": readable,
    })
}

/// The claims of an identity token of the role `workload`.
pub(super) async fn identity_claims(session: &Api) -> Value {
    stable_claims(&session.read("identity/oidc/token/workload").await["token"])
}

/// Signs in to a client of the provider `company`, and returns the ID token's claims. `None` if the user is not admitted.
pub(super) async fn sign_in(session: &Api, client: &Value) -> Option<Value> {
    const PROVIDER: &str = "identity/oidc/provider/company";
    let (client_id, client_secret) = (text(&client["client_id"]), text(&client["client_secret"]));
    let request = json!({
        "client_id": client_id, "redirect_uri": REDIRECT_URI, "response_type": "code", "scope": "openid profile",
        "state": "state", "nonce": "nonce",
    });
    let response = session
        .call("POST", &format!("{PROVIDER}/authorize"), request)
        .await
        .json();
    if response["error"] == "access_denied" {
        return None;
    }
    let code = response["code"].as_str().unwrap_or_else(|| panic!("{response}"));
    let form = form_urlencoded::Serializer::new(String::new())
        .extend_pairs([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", REDIRECT_URI),
        ])
        .finish();
    let request = session
        .with_token("")
        .request("POST", &format!("{PROVIDER}/token"), Value::Null);
    let request = request
        .basic_auth(client_id, Some(client_secret))
        .header("Content-Type", "application/x-www-form-urlencoded");
    let tokens = send(request.body(form)).await.expect(200).json();
    let request = session
        .with_token("")
        .request("GET", &format!("{PROVIDER}/userinfo"), Value::Null);
    let user = send(request.bearer_auth(text(&tokens["access_token"])))
        .await
        .expect(200)
        .json();
    let claims = stable_claims(&tokens["id_token"]);
    assert_eq!((&user["sub"], &user["login"]), (&claims["sub"], &claims["login"]));
    Some(claims)
}

/// A JWT's claims, with its lifetime in place of those that differ each time.
fn stable_claims(jwt: &Value) -> Value {
    let payload = URL_SAFE_NO_PAD.decode(text(jwt).split('.').nth(1).expect("a payload"));
    let mut claims: Value = serde_json::from_slice(&payload.expect("base64")).expect("JSON");
    claims["lifetime_s"] =
        json!(claims["exp"].as_u64().expect("a time") - claims["iat"].as_u64().expect("a time"));
    claims["groups"] = json!(sorted(&claims["groups"]));
    // Each server has its own IDs for the other namespaces.
    claims["namespace"] = json!(claims["namespace"] == "root");
    let members = claims.as_object_mut().expect("an object");
    members.retain(|name, _| !["at_hash", "auth_time", "c_hash", "exp", "iat"].contains(&name.as_str()));
    claims
}

fn sorted(list: &Value) -> Vec<String> {
    let mut names: Vec<String> = list.as_array().into_iter().flatten().map(text).collect();
    names.sort();
    names
}
