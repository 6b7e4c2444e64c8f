//! A search for tokens uses an index in the node's memory, which must follow every change.

use super::{create, enable_approle, keys, log_in, start, text};
use conclave_testkit::{TestCluster, requests::metric, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::json;
use std::collections::BTreeSet;

async fn search(vault: &Vault, query: &str) -> Vec<String> {
    keys(vault, &format!("auth/token/accessors?detailed=true&{query}")).await
}

async fn create_unrelated(root: &Vault, count: usize) {
    stream::iter(0..count)
        .for_each_concurrent(8, |_| async { drop(create(root, "create").await) })
        .await;
}

#[tokio::test]
async fn each_node_finds_the_tokens_that_other_nodes_grant_after_its_first_search() {
    let cluster = TestCluster::builder().start().await;
    let root = Vault::root(&cluster);
    let (writer, reader) = (root.at(0), root.at(1));
    enable_approle(&writer, json!({})).await;
    let policy = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    writer.write_policy("creator", policy).await;
    let role = json!({"token_policies": ["creator"]});
    writer.post("auth/approle/role/app", role).await.expect(204);
    let mount = text(&writer.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"]);
    let (mut logins, mut all) = (BTreeSet::new(), BTreeSet::new());
    for round in 0..3 {
        let auth = log_in(&writer).await["auth"].take();
        let parent = writer.with(&text(&auth["client_token"]));
        let (_, child) = parent.create_token(json!({"policies": ["creator"]})).await;
        // The second round revokes its tokens, after a search has seen them.
        logins.insert(text(&auth["accessor"]));
        all.extend([text(&auth["accessor"]), child.clone()]);
        for is_revoked in [false, round == 1] {
            if is_revoked {
                parent.post("auth/token/revoke-self", json!({})).await.expect(204);
                logins.remove(&text(&auth["accessor"]));
                all.retain(|accessor| *accessor != child && auth["accessor"] != **accessor);
            }
            for (query, expected) in [
                (format!("role={mount}/app"), &logins),
                (format!("entity_id={}", text(&auth["entity_id"])), &all),
                (format!("policy=creator&role={mount}/app"), &all),
            ] {
                assert_eq!(
                    BTreeSet::from_iter(search(&reader, &query).await),
                    *expected,
                    "{query}"
                );
            }
            let holders = reader.get("sys/internal/ui/policy-holders/creator").await;
            assert_eq!(holders.expect(200).json()["data"]["counts"]["token"], all.len());
        }
    }
}

#[tokio::test]
async fn pages_have_each_token_once_while_the_index_is_built_and_afterwards() {
    let (_cluster, root) = start().await;
    create_unrelated(&root, 600).await;
    let expected = keys(&root, "auth/token/accessors").await;
    assert_eq!(expected.len(), 600);
    // The first search starts after the tokens that the index covers, and must not extend it.
    let rest = search(&root, &format!("policy=default&after={}", expected[299])).await;
    assert_eq!(rest, expected[300..]);
    for _ in 0..2 {
        let mut accessors = Vec::<String>::new();
        while accessors.len() < expected.len() {
            let after = accessors.last().map_or("", String::as_str);
            let page = search(&root, &format!("policy=default&limit=280&after={after}")).await;
            assert!(!page.is_empty());
            accessors.extend(page);
        }
        assert_eq!(accessors, expected);
    }
}

#[tokio::test]
async fn a_search_does_not_read_other_tokens_and_notices_pruned_grants() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.setting("audit.limit_bytes", "65536").start().await;
    let root = Vault::root(&cluster);
    let mut expected = BTreeSet::new();
    for _ in 0..2 {
        expected.insert(root.create_token(json!({"policies": ["rare"]})).await.1);
        create_unrelated(&root, 300).await;
        assert_eq!(BTreeSet::from_iter(search(&root, "policy=rare").await), expected);
    }
    let mut costs = Vec::new();
    // A repetition excludes background work.
    for _ in 0..3 {
        let before = metric(&cluster, 0, "conclave_state_rows_read_total").await;
        assert_eq!(search(&root, "policy=rare").await.len(), 2);
        costs.push(metric(&cluster, 0, "conclave_state_rows_read_total").await - before);
    }
    assert!(costs.iter().any(|rows| *rows < 300.0), "{costs:?}");
}
