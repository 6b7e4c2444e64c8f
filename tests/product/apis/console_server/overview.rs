//! `GET overview`.

use super::{Page, one_node, staff_token, texts};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, requests::audit, vault::Vault};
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

    // The secrets on the list are examined again.
    let metadata = rotate_every("90d");
    root.post("secret/metadata/app/overdue", metadata)
        .await
        .expect(204);
    assert_eq!(overview(&page).await["overdue"]["count"], 0);
}
