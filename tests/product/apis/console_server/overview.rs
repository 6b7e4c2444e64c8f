//! `GET overview`.

use super::{Page, one_node, staff_token, texts};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::{audit, metric},
    vault::Vault,
};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

async fn overview(page: &Page) -> Value {
    page.get("/conclave/v1/overview").await.expect(200).json()
}

async fn put_with_metadata(root: &Vault, name: &str, metadata: Value) {
    let path = format!("secret/metadata/{name}");
    root.post(&path, metadata).await.expect(204);
    root.put(name, json!({"a": "b"})).await;
}

fn rotate_every(interval: &str) -> Value {
    json!({"custom_metadata": {"rotate_every": interval}})
}

/// The fewest rows that one of several overviews reads. The repetition excludes background work.
async fn rows_read(cluster: &TestCluster, page: &Page) -> u64 {
    let total = async || metric(cluster, 0, "conclave_state_rows_read_total").await as u64;
    let mut fewest = u64::MAX;
    for _ in 0..3 {
        let before = total().await;
        overview(page).await;
        fewest = fewest.min(total().await - before);
    }
    fewest
}

/// Enables the KV mounts `kv-0`, `kv-1` and so on.
async fn enable_mounts(root: &Vault, count: usize) {
    for number in 0..count {
        let (path, mount) = (format!("sys/mounts/kv-{number}"), json!({"type": "kv-v2"}));
        root.post(&path, mount).await.expect(204);
    }
}

async fn log_in_with_policy(cluster: &TestCluster, name: &str, policy: &str) -> Page {
    let root = Vault::root(cluster);
    root.write_policy(name, policy).await;
    let (token, _) = root.create_token(json!({"policies": [name]})).await;
    Page::log_in(cluster, token.token()).await
}

#[tokio::test]
async fn an_overview_reads_no_rows_for_empty_mounts() {
    const MOUNT_COUNT: usize = 200;
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    root.put("app/new", json!({"a": "b"})).await;
    let page = log_in_with_policy(&cluster, "all", r#"path "*" { capabilities = ["read", "list"] }"#).await;
    let baseline = rows_read(&cluster, &page).await;
    enable_mounts(&root, MOUNT_COUNT).await;
    let rows = rows_read(&cluster, &page).await;
    assert!(
        rows < baseline + MOUNT_COUNT as u64 / 2,
        "{baseline} rows, then {rows}"
    );
    assert_eq!(
        texts(&overview(&page).await["recent"], "path"),
        ["secret/app/new"]
    );
}

#[tokio::test]
async fn an_overview_reads_no_extra_row_for_each_mount_with_a_secret() {
    const MOUNT_COUNT: usize = 360;
    let cluster = one_node().await;
    let root = &Vault::root(&cluster);
    enable_mounts(root, MOUNT_COUNT).await;
    let put_all = |path_of: fn(usize) -> String| {
        stream::iter(0..MOUNT_COUNT).for_each_concurrent(16, move |number| async move {
            let secret = json!({"data": {"a": "b"}});
            root.post(&path_of(number), secret).await.expect(200);
        })
    };
    // With these, the baseline already steps over the versions of the mounts' own records.
    put_all(|number| format!("secret/data/{number}")).await;
    let policy = |pattern: &str| format!("path {pattern:?} {{ capabilities = [\"read\", \"list\"] }}");
    let page = log_in_with_policy(&cluster, "all", &policy("*")).await;
    let baseline = rows_read(&cluster, &page).await;
    put_all(|number| format!("kv-{number}/data/x")).await;
    let rows = rows_read(&cluster, &page).await;
    // A secret has three rows: its name key, its record and its version.
    assert!(
        rows < baseline + MOUNT_COUNT as u64 * 7 / 2,
        "{baseline} rows, then {rows}"
    );

    // This policy reaches 71 mounts, so few that the overview starts from them.
    let page = log_in_with_policy(&cluster, "some", &policy("kv-3*")).await;
    let response = overview(&page).await;
    let paths = texts(&response["recent"], "path");
    assert!(paths.len() == 20 && paths.iter().all(|path| path.starts_with("kv-3")));
}

#[tokio::test]
async fn among_many_mounts_the_overview_the_search_and_the_list_follow_the_policies() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    enable_mounts(&root, 80).await;
    for mount in ["kv-1", "kv-10", "kv-2", "secret"] {
        let path = format!("{mount}/data/x");
        root.post(&path, json!({"data": {"a": "b"}})).await.expect(200);
    }
    let rule = |path: &str| format!("path {path:?} {{ capabilities = [\"read\", \"list\"] }}\n");
    let denial = r#"path "kv-2/*" { capabilities = ["deny"] }"#;
    for (name, policy, mount_count, expected) in [
        ("one", rule("kv-1/+/*"), 1, vec!["kv-1/x"]),
        ("some", rule("kv-1*"), 11, vec!["kv-1/x", "kv-10/x"]),
        (
            "most",
            rule("*") + denial,
            80,
            vec!["kv-1/x", "kv-10/x", "secret/x"],
        ),
    ] {
        let page = log_in_with_policy(&cluster, name, &policy).await;
        let search = page
            .post("/conclave/v1/store/search", json!({"query": "x"}))
            .await;
        let (search, overview) = (search.expect(200).json(), overview(&page).await);
        for secrets in [&search["matches"], &overview["recent"]] {
            let mut paths = texts(secrets, "path");
            paths.sort_unstable();
            assert_eq!(paths, expected, "{name}");
        }
        let list = page
            .post("/conclave/v1/mounts/list", json!({}))
            .await
            .expect(200)
            .json();
        let paths = texts(&list["mounts"], "path");
        let is_kv = |path: &&str| path.starts_with("kv-") || *path == "secret/";
        assert_eq!(paths.into_iter().filter(is_kv).count(), mount_count, "{name}");
    }
}

#[tokio::test]
async fn among_many_mounts_with_secrets_the_overview_and_the_search_miss_none() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    enable_mounts(&root, 70).await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let secret = || json!({"data": {"a": "b"}});
    root.post("team/sys/mounts/kv", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    for number in 0..70 {
        let path = format!("kv-{number}/data/filler");
        root.post(&path, secret()).await.expect(200);
    }
    for mount in ["empty-1", "empty-2"] {
        let path = format!("sys/mounts/{mount}");
        root.post(&path, json!({"type": "kv-v2"})).await.expect(204);
    }
    for mount in ["kv-69", "secret", "team/kv"] {
        let path = format!("{mount}/metadata/wanted");
        root.post(&path, rotate_every("1ms")).await.expect(204);
        let path = format!("{mount}/data/wanted");
        root.post(&path, secret()).await.expect(200);
    }
    for (name, pattern, expected) in [
        ("some", "kv-*", vec!["kv-69/wanted"]),
        (
            "all",
            "*",
            vec!["kv-69/wanted", "secret/wanted", "team/kv/wanted"],
        ),
    ] {
        let policy = format!("path {pattern:?} {{ capabilities = [\"read\", \"list\"] }}");
        let page = log_in_with_policy(&cluster, name, &policy).await;
        let search = page
            .post("/conclave/v1/store/search", json!({"query": "wanted"}))
            .await;
        let (search, overview) = (search.expect(200).json(), overview(&page).await);
        for secrets in [&search["matches"], &overview["overdue"]["secrets"]] {
            let mut paths = texts(secrets, "path");
            paths.sort_unstable();
            assert_eq!(paths, expected, "{name}");
        }
    }
    // The best matches are in other mounts than the first, and equal ones are in path order.
    let page = Page::log_in(&cluster, root.token()).await;
    for (query, limit, expected, has_more) in [
        ("filler", 2, vec!["kv-0/filler", "kv-1/filler"], true),
        ("", 3, vec!["kv-0/filler", "kv-1/filler", "kv-10/filler"], true),
        ("wanted", 2, vec!["kv-69/wanted", "secret/wanted"], true),
        ("kv-69/", 2, vec!["kv-69/filler", "kv-69/wanted"], false),
    ] {
        let request = json!({"query": query, "limit": limit});
        let search = page.post("/conclave/v1/store/search", request).await;
        let search = search.expect(200).json();
        assert_eq!(texts(&search["matches"], "path"), expected, "{query}");
        assert_eq!(search["has_more"], has_more, "{query}");
    }
    // Searches share the paths of mounts, which must follow a move.
    for (from, to) in [("kv-69", "a"), ("a", "b")] {
        let request = json!({"from": from, "to": to});
        root.post("sys/remount", request).await.expect(200);
        for query in [format!("{to}/wanted"), format!("/v1/{to}/data/wanted")] {
            let search = page.post("/conclave/v1/store/search", json!({ "query": query }));
            let matches = search.await.expect(200).json()["matches"].take();
            assert_eq!(texts(&matches, "path"), [format!("{to}/wanted")]);
        }
    }
}

#[tokio::test]
async fn an_overview_has_only_the_secrets_whose_metadata_the_caller_may_list() {
    let cluster = one_node().await;
    let root = Vault::root(&cluster);
    for (name, metadata) in [
        ("app/overdue", rotate_every("1ms")),
        ("other/overdue", rotate_every("1ms")),
        ("app/expiring", json!({"delete_version_after": "1h"})),
        ("app/fresh", rotate_every("90d")),
    ] {
        put_with_metadata(&root, name, metadata).await;
    }
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    let response = overview(&page).await;
    assert_eq!(
        texts(&response["overdue"]["secrets"], "path"),
        ["secret/app/overdue"]
    );
    assert_eq!(response["overdue"]["count"], 1);
    assert_eq!(
        texts(&response["expiring"]["secrets"], "path"),
        ["secret/app/expiring"]
    );
    let newest_first = ["secret/app/fresh", "secret/app/expiring", "secret/app/overdue"];
    assert_eq!(texts(&response["recent"], "path"), newest_first);
    assert!(response["is_complete"] == true && response["is_exhaustive"] == true);

    let policy = r#"path "secret/metadata/*" { capabilities = ["list"] }"#;
    root.write_policy("names", policy).await;
    let (lister, _) = root.create_token(json!({"policies": ["names"]})).await;
    let response = overview(&Page::log_in(&cluster, lister.token()).await).await;
    assert!(response["recent"] == json!([]) && response["overdue"]["count"] == 0);

    let entries = audit(&cluster).await;
    assert_eq!(entries.iter().filter(|entry| entry.action == "list").count(), 2);
    assert!(entries.iter().all(|entry| entry.action != "get"));
}

#[tokio::test]
async fn people_do_not_count_as_secrets_in_an_overview() {
    let cluster = one_node().await;
    let root = &Vault::root(&cluster);
    // Each entity is two registry records.
    let create = |number| async move {
        let entity = json!({"name": format!("person-{number}")});
        root.post("identity/entity", entity).await.expect(200);
    };
    stream::iter(0..2_500).for_each_concurrent(16, create).await;
    root.put("app/new", json!({"a": "b"})).await;
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    let response = overview(&page).await;
    assert_eq!(texts(&response["recent"], "path"), ["secret/app/new"]);
    assert!(response["is_complete"] == true && response["is_exhaustive"] == true);
}

#[tokio::test]
async fn among_many_secrets_an_overview_relies_on_the_periodic_count() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.setting("usage.write_every_ms", "200").start().await;
    let root = Vault::root(&cluster);
    put_with_metadata(&root, "app/overdue", rotate_every("1ms")).await;
    let page = Page::log_in(&cluster, staff_token(&cluster).await.token()).await;
    let root = &root;
    let put = |number| async move {
        root.put(&format!("other/{number}"), json!({"a": "b"})).await;
    };
    stream::iter(0..5_000).for_each_concurrent(32, put).await;
    let response = eventually("a count has finished", TIMEOUT, async || {
        let response = overview(&page).await;
        let text = response.to_string();
        (response["is_complete"] == true).then_some(response).ok_or(text)
    })
    .await;
    assert_eq!(response["is_exhaustive"], false);
    assert_eq!(
        texts(&response["overdue"]["secrets"], "path"),
        ["secret/app/overdue"]
    );

    // It reads 5,001 name keys, 2,001 records and up to 5,001 versions. A count that runs concurrently adds its rows.
    eventually("an overview reads no other records", TIMEOUT, async || {
        let rows = rows_read(&cluster, &page).await;
        (rows < 14_500).then_some(()).ok_or(format!("{rows} rows"))
    })
    .await;

    // The secrets on the list are examined again.
    let metadata = rotate_every("90d");
    root.post("secret/metadata/app/overdue", metadata)
        .await
        .expect(204);
    assert_eq!(overview(&page).await["overdue"]["count"], 0);
}
