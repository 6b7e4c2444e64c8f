//! Every route of the served OpenAPI document, requested in other spellings. Each spelling is rejected, or is decided like
//! the canonical request.

use super::{start, with_policy};
use conclave_testkit::{
    setec::{TestResponse, send},
    vault::Vault,
};
use futures::{StreamExt, stream};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

const EVERYTHING: &str =
    r#"capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"]"#;
/// Replaces every path parameter.
const NAME: &str = "Prod";
const CONCURRENT_REQUESTS: usize = 16;

/// One operation on one path.
struct Route {
    method: &'static str,
    path: String,
    /// The body's fields and their OpenAPI types.
    fields: Vec<(String, String)>,
}

#[tokio::test]
async fn no_spelling_of_a_path_bypasses_a_deny() {
    let (_cluster, root) = start().await;
    let routes = routes(&root).await;
    let denied = restricted(&root, &routes, |_| r#"capabilities = ["deny"]"#.to_owned()).await;

    let check = async |route: &Route| {
        let canonical = call(&denied, route.method, &route.path, "{}").await.status;
        // These show only what concerns the token, so every token may read them.
        let is_open = route.path.starts_with("sys/internal/");
        assert!(
            canonical == 403 || is_open,
            "{} {}: {canonical}",
            route.method,
            route.path
        );
        let mut bypasses = Vec::new();
        for path in spellings(route) {
            let response = call(&denied, route.method, &path, "{}").await;
            if response.status != canonical && !is_rejected(&response) && !is_open {
                bypasses.push(format!(
                    "{} {path}: {} {}",
                    route.method,
                    response.status,
                    response.text()
                ));
            }
        }
        bypasses
    };
    let bypasses: Vec<String> = stream::iter(&routes)
        .map(check)
        .buffered(CONCURRENT_REQUESTS)
        .concat()
        .await;
    assert!(bypasses.is_empty(), "{bypasses:#?}");
}

/// The server itself shows where case is ignored: an object that is written as `Prod` can then be read as `pROD`.
#[tokio::test]
async fn a_deny_on_a_name_covers_every_case_that_reaches_the_object() {
    let (cluster, root) = start().await;
    let certificate = std::fs::read_to_string(cluster.layout().ca_certificate()).expect("the CA is readable");
    let bodies = [
        json!({"password": "a password"}),
        json!({"certificate": certificate}),
        json!({"policy": "# nothing"}),
        json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "a"}),
        json!({"bound_service_account_names": "a", "bound_service_account_namespaces": "a"}),
        json!({"rate": 100_000, "path": "kv1/"}),
    ];
    let routes = routes(&root).await;
    let other_case = |path: &str| path.replace(NAME, "pROD");
    let mut case_insensitive = Vec::new();
    for route in routes
        .iter()
        .filter(|route| route.method == "POST" && route.path.ends_with(NAME))
    {
        for body in &bodies {
            if root.post(&route.path, body.clone()).await.status < 300 {
                break;
            }
        }
        if root.get(&other_case(&route.path)).await.status == 200 {
            case_insensitive.push(route.path.as_str());
        }
    }
    assert!(case_insensitive.len() >= 9, "{case_insensitive:?}");

    let denied = restricted(&root, &routes, |_| r#"capabilities = ["deny"]"#.to_owned()).await;
    let is_affected = |route: &&Route| case_insensitive.iter().any(|path| route.path.starts_with(*path));
    for route in routes.iter().filter(is_affected) {
        let response = call(&denied, route.method, &other_case(&route.path), "{}").await;
        assert_eq!(response.status, 403, "{} {}", route.method, route.path);
    }
}

#[tokio::test]
async fn a_query_does_not_supply_a_required_parameter_of_a_write() {
    let (_cluster, root) = start().await;
    let mut routes = routes(&root).await;
    routes.retain(|route| matches!(route.method, "POST" | "PATCH"));
    let rule = |_: &Route| format!("{EVERYTHING}\nrequired_parameters = [\"needed\"]");
    let client = restricted(&root, &routes, rule).await;

    let check = async |route: &Route| {
        for body in ["", "null", "{}"] {
            let response = call(&client, route.method, &format!("{}?needed=1", route.path), body).await;
            assert_eq!(response.status, 403, "{} {} {body:?}", route.method, route.path);
        }
    };
    stream::iter(&routes)
        .for_each_concurrent(CONCURRENT_REQUESTS, check)
        .await;
    let with_parameter = json!({"needed": 1, "data": {"a": "b"}});
    client.post("secret/data/Prod", with_parameter).await.expect(200);
}

#[tokio::test]
async fn no_spelling_of_a_value_bypasses_denied_parameters() {
    let (_cluster, root) = start().await;
    let mut routes = routes(&root).await;
    routes.retain(|route| route.method == "POST" && !route.fields.is_empty());
    let rule = |route: &Route| {
        let denied = route
            .fields
            .iter()
            .map(|(name, _)| format!("{name:?} = [\"admin\"]\n"));
        format!(
            "{EVERYTHING}\ndenied_parameters = {{\n{}}}",
            denied.collect::<String>()
        )
    };
    let client = restricted(&root, &routes, rule).await;

    let check = async |route: &Route| {
        // The router treats all fields of one type alike.
        let first_of = |field_kind: &str| route.fields.iter().find(|(_, kind)| kind == field_kind);
        for (name, _) in first_of("array").into_iter().chain(first_of("string")) {
            for value in [
                json!("admin"),
                json!(["app", "admin"]),
                json!("app, admin"),
                json!([" Admin"]),
            ] {
                let response = client.post(&route.path, json!({ name: value })).await;
                assert_eq!(response.status, 403, "{} {name}: {value}", route.path);
            }
            let form = client
                .request("POST", &route.path)
                .body(format!("{name}=app&{name}=%61dmin"));
            let response = send(form.header(CONTENT_TYPE, "application/x-www-form-urlencoded")).await;
            assert_eq!(response.status, 403, "{} {name} in a form", route.path);
        }
    };
    stream::iter(&routes)
        .for_each_concurrent(CONCURRENT_REQUESTS, check)
        .await;
    let user = json!({"password": "a password", "token_policies": ["app"]});
    client.post("auth/userpass/users/Prod", user).await.expect(204);
}

/// Every operation that needs a token.
async fn routes(root: &Vault) -> Vec<Route> {
    let document = root.get("sys/internal/specs/openapi").await.expect(200).json();
    let mut routes = Vec::new();
    for (template, item) in document["paths"].as_object().expect("paths") {
        let segments = template.trim_start_matches('/').split('/');
        let segments = segments.map(|segment| if segment.starts_with('{') { NAME } else { segment });
        let path = segments.collect::<Vec<_>>().join("/");
        // The root of a mount is documented with its slash.
        if item["x-vault-unauthenticated"] == true || path.ends_with('/') {
            continue;
        }
        let parameters = item["get"]["parameters"].as_array();
        let lists = parameters.is_some_and(|all| all.iter().any(|parameter| parameter["name"] == "list"));
        for (method, key) in [
            ("GET", "get"),
            ("LIST", "get"),
            ("POST", "post"),
            ("PATCH", "patch"),
            ("DELETE", "delete"),
        ] {
            if item[key].is_null() || (method == "LIST" && !lists) {
                continue;
            }
            let schema = &item[key]["requestBody"]["content"]["application/json"]["schema"];
            let fields = schema["properties"].as_object().into_iter().flatten();
            let kind = |field: &Value| field["type"].as_str().unwrap_or_default().to_owned();
            routes.push(Route {
                method,
                path: path.clone(),
                fields: fields.map(|(name, field)| (name.clone(), kind(field))).collect(),
            });
        }
    }
    assert!(routes.len() > 250, "only {} routes", routes.len());
    routes
}

/// A client that may do everything, except that `rule` applies to the path of each route.
async fn restricted(root: &Vault, routes: &[Route], rule: impl Fn(&Route) -> String) -> Vault {
    let rules = routes
        .iter()
        .map(|route| format!("path {:?} {{\n{}\n}}\n", route.path, rule(route)));
    let policy = format!("path \"*\" {{ {EVERYTHING} }}\n{}", rules.collect::<String>());
    with_policy(root, "restricted", &policy).await
}

fn spellings(route: &Route) -> Vec<String> {
    let path = &route.path;
    let encoded: String = path.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let mut spellings = vec![encoded, path.replacen('/', "//", 1), path.to_uppercase()];
    // In a KV mount, `a/` and `a` are different names. `a/` cannot be written, so there is nothing to read or
    // delete.
    let is_store = ["secret/", "kv1/", "cubbyhole/"]
        .iter()
        .any(|mount| path.starts_with(*mount));
    if !(is_store && matches!(route.method, "GET" | "DELETE")) {
        spellings.extend([format!("{path}/"), format!("{path}%2F")]);
    }
    spellings
}

/// Whether the router rejected the request, so that no handler ran.
fn is_rejected(response: &TestResponse) -> bool {
    let messages = [
        "cannot write to a path ending in '/'",
        "no handler for route",
        "unsupported path",
        "unsupported operation",
    ];
    messages.iter().any(|message| response.text().contains(message))
}

async fn call(client: &Vault, method: &str, path: &str, body: &'static str) -> TestResponse {
    let request = client.request(method, path);
    send(match method {
        "POST" => request.body(body),
        "PATCH" => request
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .body(body),
        _ => request,
    })
    .await
}
