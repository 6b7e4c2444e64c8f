//! Tests of the `access` report, which must agree with what requests are allowed to do.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

async fn request(cluster: &TestCluster, principal: &str, selection: Value) -> (u16, String) {
    let url = format!("{}/conclave/v1/reports/access", cluster.api(0));
    let response = cluster
        .http(Some(&cluster.identity(principal)))
        .post(url)
        .header("content-type", "application/json")
        .body(json!({ "selection": selection }).to_string())
        .send()
        .await
        .unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

/// The rows of a complete report.
async fn rows(cluster: &TestCluster, selection: Value) -> Vec<Value> {
    let (status, body) = request(cluster, "cn:auditor", selection).await;
    assert_eq!(status, 200, "{body}");
    assert!(!body.contains("hunter2"), "{body}");
    let lines: Vec<Value> = body
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert!(lines.last().unwrap().get("summary").is_some(), "{body}");
    lines.iter().filter_map(|line| line.get("row").cloned()).collect()
}

/// The permissions and the rule of each row whose holder ends in `who`.
fn access_of(rows: &[Value], who: &str) -> Vec<String> {
    let own = rows
        .iter()
        .filter(|row| row["who"].as_str().unwrap().ends_with(who));
    own.map(|row| {
        let permissions = row["permissions"].as_array().unwrap().iter();
        let permissions: Vec<&str> = permissions.map(|name| name.as_str().unwrap()).collect();
        format!("{} by {}", permissions.join(","), row["rule"].as_str().unwrap())
    })
    .collect()
}

#[tokio::test]
async fn grants_are_listed_with_their_deciding_rule() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .grant("cn:auditor", &["audit"], &[])
        .grant("cn:web", &["get", "put"], &["dev/*", "prod/*"])
        .grant("tag:ci", &["get"], &["prod/db"])
        .grant("cn:viewer", &["info"], &["*"])
        .grant("cn:other", &["get"], &["dev/*"])
        .start()
        .await;
    let root = Vault::root(&cluster);
    for name in ["prod/db", "prod/mail"] {
        root.put(name, json!({"password": "hunter2"})).await;
    }
    let keys = cluster.scaleway().await;

    let access_rows = rows(&cluster, json!({"secret": "prod/db"})).await;
    assert!(
        access_rows.iter().all(|row| row["path"] == "secret/prod/db"),
        "{access_rows:?}"
    );
    assert_eq!(
        access_of(&access_rows, "cn:web"),
        ["read,write by grant 1 of cn:web: secret prod/*"]
    );
    for who in ["cn:auditor", "cn:viewer", "cn:other"] {
        assert!(access_of(&access_rows, who).is_empty(), "{who}: {access_rows:?}");
    }
    assert!(access_of(&access_rows, &keys.access_key)[0].starts_with("read,write,delete by Scaleway key"));
    assert!(access_of(&access_rows, &keys.read_only_access_key)[0].starts_with("read by Scaleway key"));

    // A key that can enroll devices has the access of their tags.
    let key_file = cluster.path().join("ci.key");
    let key_file = key_file.to_str().unwrap();
    cluster.succeed(&["keys", "create", "--tag", "tag:ci", "--out", key_file]);
    let access_rows = rows(&cluster, json!({"secret": "prod/db"})).await;
    let by_tag = "grant 1 of tag:ci: secret prod/db";
    assert_eq!(access_of(&access_rows, "tag:ci"), [format!("read by {by_tag}")]);
    let key = access_rows
        .iter()
        .find(|row| row["kind"] == "key" && row["rule"] == by_tag);
    assert_eq!(key.unwrap()["condition"], "after enrolling a device");

    let access_rows = rows(&cluster, json!({"secret": "prod/*"})).await;
    assert_eq!(access_of(&access_rows, "cn:web").len(), 2);

    assert_eq!(
        request(&cluster, "cn:web", json!({"secret": "prod/db"})).await.0,
        403
    );
    for selection in [
        json!({}),
        json!({"secret": "prod/db", "since_ms": 1}),
        json!({"secret": "prod/db", "mount": "nowhere"}),
    ] {
        let (status, body) = request(&cluster, "cn:auditor", selection).await;
        assert_eq!(status, 400, "{body}");
    }
}

#[tokio::test]
async fn policies_are_evaluated_as_for_requests() {
    let builder = TestCluster::builder()
        .nodes(1)
        .grant("cn:auditor", &["audit"], &[]);
    let cluster = builder.start().await;
    let root = Vault::root(&cluster);
    root.put("ada/db", json!({"password": "hunter2"})).await;
    for (name, text) in [
        (
            "wide",
            r#"path "secret/data/*" { capabilities = ["read", "update"] }"#,
        ),
        ("narrow", r#"path "secret/data/+/db" { capabilities = ["read"] }"#),
        (
            "banned",
            r#"path "secret/data/ada/db" { capabilities = ["deny"] }"#,
        ),
        (
            "purge",
            r#"path "secret/destroy/ada/*" { capabilities = ["update"] }"#,
        ),
        (
            "own",
            r#"path "secret/data/{{identity.entity.name}}/*" { capabilities = ["read"] }"#,
        ),
    ] {
        root.write_policy(name, text).await;
    }
    let mut tokens = Vec::new();
    for policies in [
        &["wide"][..],
        &["wide", "narrow"],
        &["wide", "banned"],
        &["purge"],
    ] {
        tokens.push(root.create_token(json!({ "policies": policies })).await);
    }
    for method in ["userpass", "approle"] {
        root.post(&format!("sys/auth/{method}"), json!({ "type": method }))
            .await
            .expect(204);
    }
    root.post("auth/approle/role/web", json!({"token_policies": ["narrow"]}))
        .await
        .expect(204);
    let user = json!({"password": "correct horse", "token_policies": ["own"]});
    root.post("auth/userpass/users/ada", user).await.expect(204);
    let login = root.without_token("POST", "auth/userpass/login/ada");
    let login = send(login.body(json!({"password": "correct horse"}).to_string())).await;
    let login = login.expect(200).json();
    let entity = login["auth"]["entity_id"].as_str().unwrap();
    root.post(&format!("identity/entity/id/{entity}"), json!({"name": "ada"}))
        .await
        .expect(204);
    let group = json!({"name": "cleaners", "policies": ["purge"], "member_entity_ids": [entity]});
    root.post("identity/group", group).await.expect(200);

    let access_rows = rows(&cluster, json!({"secret": "ada/db"})).await;
    let wide = "read,write by policy wide: path secret/data/*";
    let narrow = "read by policy narrow: path secret/data/+/db";
    let purge = "delete by policy purge: path secret/destroy/ada/*";
    let own = "read by policy own: path secret/data/ada/*";
    for ((token, accessor), expected) in tokens.iter().zip([&[wide][..], &[narrow], &[], &[purge]]) {
        assert_eq!(access_of(&access_rows, accessor), expected);
        let can_read = token.get("secret/data/ada/db").await.status == 200;
        assert_eq!(can_read, expected.iter().any(|access| access.starts_with("read")));
    }
    assert_eq!(access_of(&access_rows, "policy:wide"), [wide]);
    assert_eq!(access_of(&access_rows, "role:web"), [narrow]);
    assert_eq!(access_of(&access_rows, "group:cleaners"), [purge]);
    assert_eq!(access_of(&access_rows, entity), [purge]);
    assert_eq!(access_of(&access_rows, "user:ada"), [own, purge]);
    assert_eq!(
        access_of(&access_rows, login["auth"]["accessor"].as_str().unwrap()),
        [own, purge]
    );

    // A revoked token has no access.
    let accessor = &tokens[0].1;
    root.post("auth/token/revoke-accessor", json!({ "accessor": accessor }))
        .await
        .expect(204);
    assert!(access_of(&rows(&cluster, json!({"secret": "ada/db"})).await, accessor).is_empty());
}
