//! The native routes for interactive clients: `store/directory`, `store/permissions` and `env/parse`.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

async fn call(http: &Setec, token: Option<&Vault>, route: &str, body: Value) -> TestResponse {
    let mut request = http.bare_request(Method::POST, &format!("/conclave/v1/{route}"));
    if let Some(token) = token {
        request = request.header("X-Vault-Token", token.token());
    }
    send(request.body(body.to_string())).await
}

#[tokio::test]
async fn a_directory_lists_one_level_of_what_the_caller_can_see() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, http) = (Vault::root(&cluster), Setec::new(&cluster, None));
    for name in ["app/a", "app/a/b", "app/deep/er/c", "app/z", "other/d"] {
        root.put(name, json!({"value": "x"})).await;
    }
    let edit = json!({"secret": "app/a", "edit": {"description": "The first", "tags": ["t"]}});
    call(&http, Some(&root), "store/metadata", edit).await.expect(200);

    let request = json!({"directory": "app/", "limit": 3});
    let page = call(&http, Some(&root), "store/directory", request).await;
    let page = page.expect(200).json();
    assert_eq!(page["directories"], json!(["app/a/", "app/deep/"]));
    let secret = &page["secrets"][0];
    assert_eq!(
        json!([
            secret["name"],
            secret["active"],
            secret["description"],
            secret["tags"]
        ]),
        json!(["app/a", 1, "The first", ["t"]])
    );
    let request = json!({"directory": "app/", "after": page["next"]});
    let page = call(&http, Some(&root), "store/directory", request).await;
    let page = page.expect(200).json();
    assert_eq!(
        json!([page["directories"], page["secrets"][0]["name"], page["next"]]),
        json!([[], "app/z", null])
    );

    // It may not list the top of the mount, and still finds its way down.
    let policy = r#"path "secret/metadata/app/deep/*" { capabilities = ["read", "list"] }"#;
    root.write_policy("deep", policy).await;
    let (narrow, _) = root.create_token(json!({"policies": ["deep"]})).await;
    for (directory, below) in [("", "app/"), ("app/", "app/deep/")] {
        let request = json!({"directory": directory});
        let page = call(&http, Some(&narrow), "store/directory", request).await;
        let expected = json!({"directories": [below], "secrets": [], "next": null});
        assert_eq!(page.expect(200).json(), expected);
    }
    for request in [json!({"directory": "app"}), json!({"limit": 0})] {
        call(&http, Some(&root), "store/directory", request)
            .await
            .expect(400);
    }
}

#[tokio::test]
async fn permissions_follow_policies_and_grants() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .grant("uri:app", &["get", "put"], &["app/*"])
        .start()
        .await;
    let (root, http) = (Vault::root(&cluster), Setec::new(&cluster, None));
    root.post("sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    let policy = r#"
        path "secret/data/app/*" { capabilities = ["read", "update"] }
        path "secret/data/inbox/*" { capabilities = ["create"] }
        path "secret/undelete/app/*" { capabilities = ["update"] }"#;
    root.write_policy("app", policy).await;
    let (token, _) = root.create_token(json!({"policies": ["app"]})).await;
    let granted = Setec::principal(&cluster, "uri:app");

    for (http, token, mount, secret, actions) in [
        (
            &http,
            Some(&token),
            "secret",
            "app/x",
            json!(["get", "put", "activate", "undelete"]),
        ),
        (&http, Some(&token), "secret", "inbox/x", json!(["create"])),
        (&http, Some(&token), "secret", "other", json!([])),
        (
            &http,
            Some(&root),
            "old",
            "x",
            json!(["info", "get", "create", "put", "delete"]),
        ),
        (
            &granted,
            None,
            "secret",
            "app/x",
            json!(["get", "create", "put", "metadata"]),
        ),
    ] {
        let request = json!({"location": {"mount": mount}, "secret": secret});
        let response = call(http, token, "store/permissions", request).await;
        assert_eq!(
            response.expect(200).json()["actions"],
            actions,
            "{mount}/{secret}"
        );
    }
    let entries = audit(&cluster).await;
    assert!(entries.iter().all(|entry| json!(entry)["outcome"] != "denied"));

    // A mount in which the token can do nothing looks like one that does not exist.
    for mount in ["old", "missing"] {
        let request = json!({"location": {"mount": mount}, "secret": "x"});
        call(&http, Some(&token), "store/permissions", request)
            .await
            .expect(403);
    }
}

#[tokio::test]
async fn an_env_file_is_parsed_without_quoting_values_in_errors() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, http) = (Vault::root(&cluster), Setec::new(&cluster, None));
    let file = |text: &str| json!({"file": STANDARD.encode(text)});

    let parsed = call(&http, Some(&root), "env/parse", file("# note\nexport A='b c'\n")).await;
    let variable = json!({"name": "A", "value": STANDARD.encode("b c"), "line": 2, "warning": null});
    assert_eq!(parsed.expect(200).json(), json!({"variables": [variable]}));

    let broken = call(&http, Some(&root), "env/parse", file("A=1\nB='hunter2")).await;
    let message = broken.expect(400).text();
    assert!(
        message.contains("line 2") && !message.contains("hunter2"),
        "{message}"
    );
    for (format, text) in [("yaml", "\nA: 1e3"), ("json", "{\n\"A\": 1e3}")] {
        let request = json!({"file": STANDARD.encode(text), "format": format});
        let parsed = call(&http, Some(&root), "env/parse", request).await;
        let variable = json!({"name": "A", "value": STANDARD.encode("1e3"), "line": 2, "warning": null});
        assert_eq!(parsed.expect(200).json(), json!({"variables": [variable]}));
    }
    let unknown = root.with("hvs.unknown");
    call(&http, Some(&unknown), "env/parse", file("A=1"))
        .await
        .expect(403);
}
