//! A search by mount or namespace skips what earlier searches found to be about others, and returns the same entries.

use super::{all_pages, request};
use conclave_testkit::{TestCluster, vault::Vault};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

/// More than one span, so that no two events are read together.
const UNRELATED_ENTRIES: usize = 300;

async fn ids(cluster: &TestCluster, selection: &Value, newest_first: bool, limit: usize) -> Vec<String> {
    let mut request = request(selection.clone());
    (request.newest_first, request.limit) = (newest_first, Some(limit));
    let result = all_pages(cluster, request).await.expect("a search");
    let mut ids: Vec<String> = result.ids().into_iter().map(str::to_owned).collect();
    if newest_first {
        ids.reverse();
    }
    ids
}

#[tokio::test]
async fn summaries_change_no_result() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let (kv, none) = (json!({"type": "kv"}), json!({}));
    root.put("unrelated", json!({"a": "b"})).await;
    for (method, path, body) in [
        ("GET", "team/early", &none),
        ("POST", "sys/mounts/team", &kv),
        ("POST", "team/db", &kv),
        ("POST", "sys/remount", &json!({"from": "team", "to": "crew"})),
        ("GET", "sys/mounts/crew/tune", &none),
        ("POST", "sys/namespaces/eu", &none),
        ("POST", "eu/sys/mounts/app", &kv),
        ("POST", "eu/app/db", &kv),
        ("POST", "eu/sys/auth/userpass", &json!({"type": "userpass"})),
        (
            "POST",
            "eu/auth/userpass/login/ada",
            &json!({"password": "wrong"}),
        ),
        ("DELETE", "sys/mounts/crew", &none),
        ("DELETE", "sys/namespaces/eu", &none),
    ] {
        root.request(method, path)
            .body(body.to_string())
            .send()
            .await
            .expect("a response");
        stream::iter(0..UNRELATED_ENTRIES)
            .for_each_concurrent(8, |_| async {
                drop(root.get("secret/data/unrelated").await.expect(200))
            })
            .await;
    }
    for (newest_first, selection) in [
        (false, json!({"mount": "team"})),
        (true, json!({"mount": "crew", "secret": "d*"})),
        (true, json!({"mount": "eu/app"})),
        (false, json!({"mount": "eu/auth/userpass"})),
        (true, json!({"namespace": "eu"})),
        (true, json!({"mount": "crew", "actions": ["get", "put"]})),
    ] {
        // A node's first search skips nothing.
        cluster.kill(0).await;
        cluster.restart(0).await;
        let expected = ids(&cluster, &selection, newest_first, 1_000).await;
        assert!(!expected.is_empty(), "{selection}");
        for (newest_first, limit) in [(false, 1_000), (true, 1_000), (false, 1), (true, 2)] {
            assert_eq!(
                ids(&cluster, &selection, newest_first, limit).await,
                expected,
                "{selection}"
            );
        }
    }
}
