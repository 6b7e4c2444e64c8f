//! The public routes that the console's pages need: search, the audit histogram, policy validation and the token list.

use super::{Page, one_node, staff_token, texts};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::Method;
use serde_json::{Value, json};

async fn post(caller: &Setec, route: &str, body: Value) -> TestResponse {
    send(
        caller
            .bare_request(Method::POST, &format!("/conclave/v1/{route}"))
            .body(body.to_string()),
    )
    .await
}

#[tokio::test]
async fn a_search_ranks_the_visible_secrets_of_all_mounts() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .grant("cn:narrow", &["info"], &["other/*"])
        .start()
        .await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/eu", json!({})).await.expect(200);
    root.post("eu/sys/mounts/old", json!({"type": "kv"}))
        .await
        .expect(204);
    root.post("eu/old/DB", json!({"a": "b"})).await.expect(204);
    for name in ["app/db-url", "app/dashboard", "app/key", "other/mongodb"] {
        root.put(name, json!({"a": "b"})).await;
    }
    let administrator = Setec::administrator(&cluster);
    let response = post(&administrator, "store/search", json!({"query": "db"}))
        .await
        .expect(200)
        .json();
    let best_first = [
        "eu/old/DB",
        "secret/app/db-url",
        "secret/other/mongodb",
        "secret/app/dashboard",
    ];
    assert_eq!(texts(&response["matches"], "path"), best_first);
    let best = json!({"namespace": "eu", "mount": "old/", "name": "DB", "path": "eu/old/DB", "active": 1, "ranges": [[7, 9]]});
    assert_eq!(
        (&response["matches"][0], &response["has_more"]),
        (&best, &json!(false))
    );
    let first = post(&administrator, "store/search", json!({"limit": 2}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        texts(&first["matches"], "path"),
        ["eu/old/DB", "secret/app/dashboard"]
    );
    assert_eq!(first["has_more"], true);

    // Neither the results nor `has_more` reveal a hidden secret.
    let query = json!({"query": "db", "limit": 2});
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    let response = page
        .post("/conclave/v1/store/search", query.clone())
        .await
        .expect(200)
        .json();
    assert_eq!(
        texts(&response["matches"], "name"),
        ["app/db-url", "app/dashboard"]
    );
    assert_eq!(response["has_more"], false);
    let response = post(
        &Setec::principal(&cluster, "cn:narrow"),
        "store/search",
        query.clone(),
    )
    .await;
    assert_eq!(
        texts(&response.expect(200).json()["matches"], "name"),
        ["other/mongodb"]
    );
    post(&Setec::principal(&cluster, "cn:nobody"), "store/search", query)
        .await
        .expect(403);
    for wrong in [
        json!({"limit": 0}),
        json!({"query": "a".repeat(257)}),
        json!({"text": "a"}),
    ] {
        post(&administrator, "store/search", wrong).await.expect(400);
    }
    let entries = audit(&cluster).await;
    let searches = entries
        .iter()
        .filter(|entry| entry.action == "list" && entry.outcome == "done");
    assert_eq!(searches.count(), 4);
    assert!(entries.iter().all(|entry| entry.action != "get"));
}

#[tokio::test]
async fn a_search_drops_scattered_matches_and_takes_a_pasted_path() {
    let cluster = one_node().await;
    let (root, administrator) = (Vault::root(&cluster), Setec::administrator(&cluster));
    for name in ["prod/webhook", "prod/checkout/database", "dev/database"] {
        root.put(name, json!({"a": "b"})).await;
    }
    for (query, expected) in [
        ("prod db", "prod/checkout/database"),
        ("dwh", "prod/webhook"),
        ("/v1/secret/data/dev/database", "dev/database"),
    ] {
        let response = post(
            &administrator,
            "store/search",
            json!({"query": query, "limit": 1}),
        )
        .await;
        let response = response.expect(200).json();
        assert_eq!(texts(&response["matches"], "name"), [expected], "{query}");
        assert_eq!(response["has_more"], false, "{query}");
    }
}

#[tokio::test]
async fn a_histogram_counts_what_a_search_finds() {
    let cluster = one_node().await;
    let (root, staff) = (Vault::root(&cluster), staff_token(&cluster).await);
    root.put("app/db", json!({"a": "b"})).await;
    for (name, status) in [
        ("app/db", 200),
        ("app/db", 200),
        ("app/missing", 404),
        ("other", 403),
    ] {
        staff.get(&format!("secret/data/{name}")).await.expect(status);
    }
    let auditor = Setec::administrator(&cluster);
    // The first selection needs no decryption, and the others do.
    for (selection, expected) in [
        (json!({"actions": ["get"]}), [4, 1, 1]),
        (json!({"actions": ["get"], "api": "vault"}), [4, 1, 1]),
        (json!({"actions": ["get", "put"], "secret": "app/db"}), [3, 0, 0]),
        (json!({"actions": ["get"], "until_ms": 5}), [0, 0, 0]),
    ] {
        let request = json!({"selection": selection, "buckets": 10});
        let histogram = post(&auditor, "audit/histogram", request)
            .await
            .expect(200)
            .json();
        let buckets = histogram["buckets"].as_array().expect("buckets");
        let sum = |field: &str| {
            buckets
                .iter()
                .filter_map(|bucket| bucket[field].as_u64())
                .sum::<u64>()
        };
        assert_eq!(
            ["total", "denied", "failed"].map(sum),
            expected,
            "{selection}: {histogram}"
        );
        assert!(buckets.len() <= 10 && histogram["next"].is_null(), "{histogram}");
        let response = post(&auditor, "audit/search", json!({ "selection": selection }))
            .await
            .expect(200)
            .json();
        let number = |value: &Value| value.as_u64().expect("a number");
        let mut counts = vec![0; buckets.len()];
        for record in response["records"].as_array().expect("records") {
            let offset_ms = number(&record["time_ms"]) - number(&histogram["since_ms"]);
            counts[(offset_ms / number(&histogram["bucket_ms"])) as usize] += 1;
        }
        assert_eq!(
            counts,
            Vec::from_iter(buckets.iter().map(|bucket| number(&bucket["total"])))
        );
    }
    post(
        &Setec::principal(&cluster, "cn:nobody"),
        "audit/histogram",
        json!({}),
    )
    .await
    .expect(403);
    for wrong in [
        json!({"buckets": 0}),
        json!({"cursor": "1-0-0"}),
        json!({"selection": {"mount": "none"}}),
    ] {
        post(&auditor, "audit/histogram", wrong).await.expect(400);
    }
}

#[tokio::test]
async fn a_histogram_from_leaf_numbers_equals_one_from_a_scan() {
    let cluster = one_node().await;
    let (root, staff) = (Vault::root(&cluster), staff_token(&cluster).await);
    staff.get("secret/data/other").await.expect(403);
    staff.get("secret/data/app/missing").await.expect(404);
    for _ in 0..10 {
        root.put("app/db", json!({"a": "b"})).await;
    }
    let auditor = Setec::administrator(&cluster);
    let search = json!({"newest_first": true, "limit": 5});
    let search = post(&auditor, "audit/search", search).await.expect(200).json();
    let bound_ms = |field: &str| search["coverage"][field].as_u64().expect("a time");
    let (since_ms, until_ms) = (bound_ms("since_ms"), bound_ms("until_ms"));
    let next = search["next"].as_str().expect("a cursor");
    for cursor in [None, Some(format!("{since_ms}:{until_ms}:{next}"))] {
        let buckets = async |all_mounts: bool| {
            let selection = json!({"since_ms": since_ms, "until_ms": until_ms, "all_mounts": all_mounts});
            let request = json!({"selection": selection, "cursor": cursor});
            let response = post(&auditor, "audit/histogram", request).await;
            response.expect(200).json()["buckets"].take()
        };
        // `all_mounts` selects the same entries, but each is decrypted.
        let (counted, scanned) = (buckets(false).await, buckets(true).await);
        assert_eq!(counted, scanned, "{cursor:?}");
        for field in ["total", "denied", "failed"] {
            let mut buckets = counted.as_array().expect("buckets").iter();
            assert!(buckets.any(|bucket| bucket[field] != 0), "{field}: {counted}");
        }
    }
}

#[tokio::test]
async fn a_policy_is_validated_by_line_without_an_audit_entry() {
    let cluster = one_node().await;
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    let validate = |text: &str| page.post("/conclave/v1/policies/validate", json!({ "text": text }));
    let policy = |capability: &str| format!("path \"a\" {{\n  capabilities = [\"{capability}\"]\n}}\n");
    assert_eq!(
        validate(&policy("read")).await.expect(200).json(),
        json!({"errors": [], "rules": 1})
    );
    let validation = validate(&policy("raed")).await.expect(200).json();
    assert_eq!(validation["errors"][0]["line"], 2, "{validation}");
    assert!(audit(&cluster).await.iter().all(|entry| entry.action != "info"));
    // A write fails for the same reason.
    let written = Vault::root(&cluster)
        .post("sys/policies/acl/p", json!({"policy": policy("raed")}))
        .await;
    let reason = written.expect(400).json()["errors"][0]
        .as_str()
        .expect("a reason")
        .to_owned();
    assert!(
        reason.ends_with(validation["errors"][0]["message"].as_str().expect("a message")),
        "{reason}"
    );
    Page::open(&cluster, 0)
        .post("/conclave/v1/policies/validate", json!({"text": ""}))
        .await
        .expect(401);
}

#[tokio::test]
async fn a_policy_is_checked_against_the_visible_mounts_that_its_rules_name() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    for path in ["sys/mounts/eu/kv", "sys/mounts/hidden", "team/sys/mounts/kv"] {
        root.post(path, json!({"type": "kv-v2"})).await.expect(204);
    }
    let policy = |paths: &[&str]| {
        let rule = |path: &&str| format!("path {path:?} {{ capabilities = [\"read\"] }}\n");
        paths.iter().map(rule).collect::<Vec<_>>().concat()
    };
    root.write_policy("editor", &policy(&["eu/*", "team/kv/*"])).await;
    let (token, _) = root.create_token(json!({"policies": ["editor"]})).await;
    let page = Page::log_in(&cluster, token.token()).await;
    let text = policy(&[
        "*",
        "/eu/kv/app",
        "team/kv/app",
        "hidden/app",
        "kv/app",
        "eu/kv/data/app",
    ]);
    for (namespace, warned, unchecked) in [("", vec![2, 3], vec![4, 5]), ("team", vec![5], vec![2, 3, 4, 6])]
    {
        let request = json!({"text": text, "namespace": namespace});
        let response = page.post("/conclave/v1/policies/validate", request).await;
        let validation = response.expect(200).json();
        for (field, expected) in [("warnings", warned), ("unchecked", unchecked)] {
            let remarks = validation[field].as_array().into_iter().flatten();
            let lines: Vec<u64> = remarks.filter_map(|remark| remark["line"].as_u64()).collect();
            assert_eq!(lines, expected, "{field} in {namespace:?}: {validation}");
        }
    }
}

#[tokio::test]
async fn the_detailed_token_list_needs_the_permission_to_look_tokens_up() {
    const LIST: &str = r#"path "auth/token/accessors/*" { capabilities = ["list", "sudo"] }"#;
    const PATH: &str = "auth/token/accessors?list=true&detailed=true";
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    root.write_policy("lister", LIST).await;
    let (lister, accessor) = root.create_token(json!({"policies": ["lister"]})).await;
    lister.get("auth/token/accessors?list=true").await.expect(200);
    lister.get(PATH).await.expect(403);
    let constrained = r#"path "auth/token/lookup-accessor" { capabilities = ["update"] allowed_parameters = { accessor = ["a"] } }"#;
    root.write_policy("lister", &format!("{LIST}\n{constrained}"))
        .await;
    lister.get(PATH).await.expect(403);
    let lookup = r#"path "auth/token/lookup-accessor" { capabilities = ["update"] }"#;
    root.write_policy("lister", &format!("{LIST}\n{lookup}")).await;

    // The session is not a token.
    let all = lister.get(PATH).await.expect(200).json()["data"].take();
    assert_eq!(all["keys"].as_array().map(Vec::len), Some(2), "{all}");
    let own = &all["key_info"][&accessor];
    assert_eq!(
        (&own["policies"], &own["id"]),
        (&json!(["default", "lister"]), &json!(""))
    );
    let first = lister.get(&format!("{PATH}&limit=1")).await.expect(200).json()["data"].take();
    let after = first["next"].as_str().expect("a next page");
    let second = lister
        .get(&format!("{PATH}&limit=1&after={after}"))
        .await
        .expect(200)
        .json()["data"]
        .take();
    assert_eq!(json!([first["keys"][0], second["keys"][0]]), all["keys"]);
    assert!(second["next"].is_null(), "{second}");
}
