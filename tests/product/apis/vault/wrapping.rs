//! Tests of response wrapping and cubbyholes.

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use futures::future::join_all;
use serde_json::{Value, json};

const WRAP: &str = "X-Vault-Wrap-TTL";

/// Requests a wrapped response, and returns its `wrap_info`.
async fn request_wrapped(holder: &Vault, method: &str, path: &str, body: Value) -> Value {
    let request = holder.request(method, path).header(WRAP, "5m");
    let response = send(request.body(body.to_string())).await.expect(200).json();
    assert!(
        response["data"].is_null() && response["auth"].is_null(),
        "{response}"
    );
    response["wrap_info"].clone()
}

/// Unwraps with only the wrapping token.
async fn unwrap(anybody: &Vault, token: &str) -> TestResponse {
    let request = anybody.without_token("POST", "sys/wrapping/unwrap");
    send(request.header("X-Vault-Token", token)).await
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

#[tokio::test]
async fn a_wrapped_response_is_unwrapped_once() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.put("app/db", json!({"password": "geheim-4711"})).await;

    let info = request_wrapped(&root, "GET", "secret/data/app/db", json!({})).await;
    assert_eq!(
        (&info["ttl"], &info["creation_path"]),
        (&json!(300), &json!("secret/data/app/db"))
    );
    assert!(info.get("wrapped_accessor").is_none());
    // A lookup shows that the token is unused, and which path created it.
    let (token, node) = (text(&info["token"]), root.at(1));
    let about = json!({ "token": token });
    let lookup = node
        .without_token("POST", "sys/wrapping/lookup")
        .body(about.to_string());
    let lookup_response = send(lookup).await.expect(200).json();
    assert_eq!(
        lookup_response["data"],
        json!({"creation_path": "secret/data/app/db", "creation_time": info["creation_time"], "creation_ttl": 300})
    );
    // The wrapping token grants no other access.
    root.with(token).get("secret/data/app/db").await.expect(403);
    root.with(token).get("auth/token/lookup-self").await.expect(403);
    // Exactly one of a hundred concurrent requests across the nodes gets the response.
    let racing = (0..100).map(|racer| unwrap_at(&root, racer % 3, token));
    let responses = join_all(racing).await;
    let (won, lost): (Vec<_>, Vec<_>) = responses.iter().partition(|response| response.status == 200);
    assert_eq!(won.len(), 1);
    assert_eq!(won[0].json()["data"]["data"], json!({"password": "geheim-4711"}));
    for response in lost {
        assert_eq!(response.status, 400);
        assert!(
            response
                .text()
                .contains("wrapping token is not valid or does not exist")
        );
    }
    let lookup = root
        .without_token("POST", "sys/wrapping/lookup")
        .body(about.to_string());
    send(lookup).await.expect(400);

    // A caller with its own token sends the wrapping token in the body.
    let token_wrap_info = request_wrapped(
        &root,
        "POST",
        "auth/token/create",
        json!({"policies": ["default"]}),
    )
    .await;
    let (holder, _) = root.create_token(json!({"policies": ["default"]})).await;
    let unwrapped = holder
        .post("sys/wrapping/unwrap", json!({"token": token_wrap_info["token"]}))
        .await
        .expect(200)
        .json();
    assert_eq!(unwrapped["auth"]["accessor"], token_wrap_info["wrapped_accessor"]);
    let token = text(&unwrapped["auth"]["client_token"]);
    root.with(token).get("auth/token/lookup-self").await.expect(200);

    // Rewrapping invalidates the old token.
    let wrap_info = request_wrapped(&root, "POST", "sys/wrapping/wrap", json!({"a": {"b": 1.50}})).await;
    let again = root
        .post("sys/wrapping/rewrap", json!({"token": wrap_info["token"]}))
        .await
        .expect(200)
        .json();
    let again = &again["wrap_info"];
    assert_eq!(
        (&again["creation_path"], &again["ttl"]),
        (&json!("sys/wrapping/wrap"), &json!(300))
    );
    unwrap(&root, text(&wrap_info["token"])).await.expect(400);

    // The creator can revoke the wrapped response, even without the token.
    for path in ["revoke", "revoke-accessor"] {
        let wrap_info = request_wrapped(&root, "POST", "sys/wrapping/wrap", json!({"a": 1})).await;
        root.post(&format!("auth/token/{path}"), wrap_info.clone())
            .await
            .expect(204);
        unwrap(&root, text(&wrap_info["token"])).await.expect(400);
    }

    // When the leader is killed mid-request, each response is either unwrapped once or still available.
    let mut waiting = vec![text(&again["token"]).to_owned()];
    for number in 0..11 {
        let wrap_info =
            request_wrapped(&root, "POST", "sys/wrapping/wrap", json!({ "number": number })).await;
        waiting.push(text(&wrap_info["token"]).to_owned());
    }
    let leader = cluster.leader().await;
    let left: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let taking = waiting
        .iter()
        .enumerate()
        .map(|(number, token)| unwrap_at(&root, left[number % 2], token));
    let (first_responses, ()) = futures::future::join(join_all(taking), cluster.kill(leader)).await;
    cluster.wait_for_new_leader(leader).await;
    for (first, token) in first_responses.iter().zip(&waiting) {
        let second = unwrap_at(&root, left[0], token).await;
        match first.status {
            200 => assert_eq!(second.status, 400, "unwrapped twice"),
            // The first attempt's outcome is unknown.
            503 => assert!([200, 400].contains(&second.status), "{}", second.text()),
            status => panic!("{status}: {}", first.text()),
        }
    }
    assert!(first_responses.iter().any(|response| response.status == 200));

    // The audit log shows who unwrapped the secret. No log contains its value or the tokens.
    let log = cluster.succeed(&["--json", "audit", "list", "--secret", "app/db", "--limit", "1000"]);
    assert!(log.contains("out of wrapped answer"), "{log}");
    let all = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    for plaintext in [
        "geheim-4711",
        text(&info["token"]),
        text(&token_wrap_info["token"]),
    ] {
        assert!(!all.contains(plaintext) && !cluster.logs().contains(plaintext));
    }
}

async fn unwrap_at(anybody: &Vault, node: usize, token: &str) -> TestResponse {
    unwrap(&anybody.at(node), token).await
}

#[tokio::test]
async fn secret_ids_and_logins_can_be_wrapped() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let role = "auth/approle/role/app";
    root.post("sys/auth/approle", json!({"type": "approle"}))
        .await
        .expect(204);
    root.post(role, json!({"token_policies": ["default"]}))
        .await
        .expect(204);
    let role_id = root.get(&format!("{role}/role-id")).await.expect(200).json()["data"]["role_id"].clone();

    let info = request_wrapped(&root, "POST", &format!("{role}/secret-id"), json!({})).await;
    assert_eq!(info["creation_path"], format!("{role}/secret-id"));
    let secret_id = unwrap(&root, text(&info["token"])).await.expect(200).json()["data"].clone();
    assert_eq!(secret_id["secret_id_accessor"], info["wrapped_accessor"]);

    // A login can be wrapped without a token, but not for longer than the maximum token TTL.
    let proof = json!({"role_id": role_id, "secret_id": secret_id["secret_id"]}).to_string();
    let login = |ttl| {
        root.without_token("POST", "auth/approle/login")
            .header(WRAP, ttl)
            .body(proof.clone())
    };
    let refused = send(login("33d")).await.expect(400);
    assert!(
        refused
            .text()
            .contains("without a token it is at most 2764800 seconds")
    );
    let info = send(login("60")).await.expect(200).json()["wrap_info"].clone();
    let auth = unwrap(&root, text(&info["token"])).await.expect(200).json()["auth"].clone();
    assert_eq!(auth["accessor"], info["wrapped_accessor"]);
    root.with(text(&auth["client_token"]))
        .get("auth/token/lookup-self")
        .await
        .expect(200);

    // A response wrapped in a namespace can be unwrapped from any namespace, until its own is deleted.
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let wrap = async || request_wrapped(&root, "POST", "team/sys/wrapping/wrap", json!({"a": 1})).await;
    let (first, second) = (wrap().await, wrap().await);
    assert_eq!(first["creation_path"], "sys/wrapping/wrap");
    let response = unwrap(&root, text(&first["token"])).await.expect(200);
    assert_eq!(response.json()["data"], json!({"a": 1}));
    let deleted = root.delete("sys/namespaces/team").await;
    assert!([200, 202, 204].contains(&deleted.status), "{}", deleted.text());
    unwrap(&root, text(&second["token"])).await.expect(400);
}

#[tokio::test]
async fn wrapping_limits_and_exceptions_apply() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.put("a", json!({"b": "c"})).await;
    let rules = r#"
        path "secret/data/a" { capabilities = ["read"] min_wrapping_ttl = "1m" max_wrapping_ttl = "1h" }"#;
    root.write_policy("handing-over", rules).await;
    let (holder, _) = root.create_token(json!({"policies": ["handing-over"]})).await;
    for (ttl, status) in [("", 403), ("30s", 403), ("60", 200), ("1h", 200), ("2h", 403)] {
        let request = holder.request("GET", "secret/data/a").header(WRAP, ttl);
        assert_eq!(send(request).await.status, status, "{ttl:?}");
    }
    for (ttl, expected) in [
        ("-1", "negative"),
        ("soon", "X-Vault-Wrap-TTL"),
        ("9999999h", "292 years"),
    ] {
        let request = root.request("POST", "secret/data/a").header(WRAP, ttl);
        let data = json!({"data": {"b": "d"}});
        let refused = send(request.body(data.to_string())).await.expect(400);
        assert!(refused.text().contains(expected), "{}", refused.text());
    }
    assert_eq!(root.fields("a").await.1, 1, "nothing was partly applied");

    // Errors, empty responses and unauthenticated status responses are not wrapped.
    let open = root
        .without_token("GET", "sys/internal/ui/mounts")
        .header(WRAP, "106000d");
    let response = send(open).await.expect(200).json();
    assert!(
        response["wrap_info"].is_null() && response["data"].is_object(),
        "{response}"
    );
    let wrapped = |method, path| root.request(method, path).header(WRAP, "60");
    let missing = send(wrapped("GET", "secret/data/nowhere")).await.expect(404);
    assert_eq!(missing.json(), json!({"errors": []}));
    let policy = json!({"policy": "path \"a\" { capabilities = [\"read\"] }"});
    send(wrapped("POST", "sys/policies/acl/a").body(policy.to_string()))
        .await
        .expect(204);

    let token = json!({"token": root.token()});
    for (path, body, expected) in [
        (
            "wrap",
            json!({"a": 1}),
            "endpoint requires response wrapping to be used",
        ),
        (
            "unwrap",
            json!({}),
            "wrapping token is not valid or does not exist",
        ),
        (
            "unwrap",
            token.clone(),
            "wrapping token is not valid or does not exist",
        ),
        ("unwrap", json!({"token": ""}), "empty token"),
        ("unwrap", json!({"token": ["a"]}), "token"),
        (
            "lookup",
            json!({"token": "w.nobodyhasthis"}),
            "wrapping token is not valid or does not exist",
        ),
        ("rewrap", token, "wrapping token is not valid or does not exist"),
    ] {
        let refused = root.post(&format!("sys/wrapping/{path}"), body).await.expect(400);
        assert!(refused.text().contains(expected), "{path}: {}", refused.text());
    }
    // Trying to unwrap an ordinary token does not consume one of its uses.
    let (counted, _) = root
        .create_token(json!({"policies": ["default"], "num_uses": 1}))
        .await;
    let mistaken = json!({"token": counted.token()});
    root.post("sys/wrapping/unwrap", mistaken).await.expect(400);
    counted.get("auth/token/lookup-self").await.expect(200);
}

#[tokio::test]
async fn a_cubbyhole_is_private_to_its_token() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let (one, _) = root.create_token(json!({})).await;
    let (other, _) = root.create_token(json!({"policies": ["default"]})).await;
    let names = async |holder: &Vault, method: &str, path: &str| {
        send(holder.request(method, path)).await.expect(200).json()["data"]["keys"].clone()
    };

    for (name, value) in [("a", 1), ("b/c", 2), ("b/d/e", 3)] {
        one.at(0)
            .post(&format!("cubbyhole/{name}"), json!({ "v": value }))
            .await
            .expect(204);
    }
    for node in 0..3 {
        let one = one.at(node);
        assert_eq!(
            one.get("cubbyhole/b/c").await.expect(200).json()["data"],
            json!({"v": 2})
        );
        for nobody in [&other.at(node), &root.at(node)] {
            nobody.get("cubbyhole/b/c").await.expect(404);
            send(nobody.request("LIST", "cubbyhole/")).await.expect(404);
        }
        // Overwrite the entry, and write it again right after deleting it.
        one.post("cubbyhole/a", json!({ "node": node })).await.expect(204);
        assert_eq!(
            one.get("cubbyhole/a").await.expect(200).json()["data"],
            json!({ "node": node })
        );
        one.delete("cubbyhole/a").await.expect(204);
        one.get("cubbyhole/a").await.expect(404);
        one.delete("cubbyhole/a").await.expect(204);
        one.post("cubbyhole/a", json!({"v": 1})).await.expect(204);
    }
    assert_eq!(names(&one, "LIST", "cubbyhole/").await, json!(["a", "b/"]));
    assert_eq!(names(&one, "LIST", "cubbyhole/b").await, json!(["c", "d/"]));
    assert_eq!(
        names(&one, "SCAN", "cubbyhole/").await,
        json!(["a", "b/c", "b/d/e"])
    );
    assert_eq!(
        names(&one, "GET", "cubbyhole/?list=true&after=a&limit=1").await,
        json!(["b/"])
    );
    one.post("cubbyhole/a", json!({})).await.expect(400);
    one.post("cubbyhole/b/", json!({"v": 1})).await.expect(400);

    // One use writes the entry, and the last one reads it.
    let (twice, _) = root
        .create_token(json!({"policies": ["default"], "num_uses": 2}))
        .await;
    twice
        .post("cubbyhole/for-you", json!({"key": "k"}))
        .await
        .expect(204);
    let response = twice.at(1).get("cubbyhole/for-you").await.expect(200);
    assert_eq!(response.json()["data"], json!({"key": "k"}));
    twice.get("cubbyhole/for-you").await.expect(403);
    let (twice, _) = root
        .create_token(json!({"policies": ["default"], "num_uses": 2}))
        .await;
    twice.post("cubbyhole/a", json!({"v": 1})).await.expect(204);
    assert_eq!(names(&twice.at(2), "LIST", "cubbyhole/").await, json!(["a"]));
    twice.get("cubbyhole/a").await.expect(403);

    // The cubbyhole is deleted with its token.
    one.post("auth/token/revoke-self", json!({})).await.expect(204);
    one.get("cubbyhole/b/c").await.expect(403);
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains("cubbyhole entry") && !log.contains("for-you"));
}

#[tokio::test]
async fn a_full_cubbyhole_accepts_only_overwrites() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let (full, _) = root.create_token(json!({"policies": ["default"]})).await;
    let large = json!({"v": "x".repeat((1 << 20) - 8)});
    for number in 0..16 {
        full.post(&format!("cubbyhole/{number}"), large.clone())
            .await
            .expect(204);
    }
    let refused = full.post("cubbyhole/16", json!({"v": 1})).await.expect(400);
    assert!(refused.text().contains("16 MiB"), "{}", refused.text());
    full.post("cubbyhole/15", json!({"v": 1})).await.expect(204);
    full.post("cubbyhole/16", json!({"v": 1})).await.expect(204);
}
