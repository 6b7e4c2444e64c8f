//! The official, unmodified setec client for Go, run against a real cluster.

use conclave_testkit::{
    TestCluster,
    go::{GoModule, version_in},
    scaleway::{Scaleway, id},
    vault::Vault,
};
use serde_json::json;

#[tokio::test]
async fn the_upstream_client_works() {
    let Some(module) = GoModule::find("setec-go", "the setec client for Go") else {
        return;
    };
    let cluster = TestCluster::builder().nodes(3).start().await;
    // States that setec does not have, for the keyring's test.
    let scaleway = Scaleway::full(&cluster).await;
    for name in ["soft-deleted", "disabled"] {
        let secret = scaleway.create(name, json!({})).await;
        scaleway.add(id(&secret), b"one").await;
        scaleway.add(id(&secret), b"two").await;
        let version = format!("secrets/{}/versions/1", id(&secret));
        match name {
            "disabled" => scaleway
                .post(&format!("{version}/disable"), json!({}))
                .await
                .expect(200),
            _ => scaleway.delete(&version).await.expect(204),
        };
    }
    let root = Vault::root(&cluster);
    for (name, count, method) in [
        ("active-deleted", 2_u32, "delete"),
        ("all-destroyed", 1, "destroy"),
    ] {
        for number in 1..=count {
            root.put(name, json!({"number": number.to_string()})).await;
        }
        root.post(&format!("secret/{method}/{name}"), json!({"versions": [count]}))
            .await
            .expect(204);
    }
    // Only the Go client's `info` leaves out a disabled version.
    let info = cluster.client().info("disabled").await.expect("its metadata");
    assert_eq!(info.versions, [1, 2]);
    // Test against every node, including the leader.
    for node in 0..cluster.len() {
        let once = json!({"ephemeral_policy": {"expires_once_accessed": true, "action": "disable"}});
        let secret = scaleway.create(&format!("node-{node}-once"), once).await;
        scaleway.add(id(&secret), b"one").await;
        scaleway.add(id(&secret), b"two").await;
        scaleway.data(id(&secret), "1").await;
        let mut environment = cluster.command();
        environment
            .env("CONCLAVE_ADDRESSES", cluster.api(node))
            // Version numbers are never reused, so each run needs its own names.
            .env("CONCLAVE_INTEROP_PREFIX", format!("node-{node}/"));
        let tested = module
            .go(&environment, &["test", "-count=1", "-v", "./..."])
            .await;
        assert!(
            tested.status.success(),
            "node {node}:\n{}{}",
            String::from_utf8_lossy(&tested.stdout),
            String::from_utf8_lossy(&tested.stderr)
        );
    }

    // The program of the README's tour.
    let value = b"s3cret".as_slice();
    cluster.client().put("tour", value).await.expect("a put");
    let tour = module.go(&cluster.command(), &["run", "./tour", "tour"]).await;
    assert!(tour.status.success(), "{tour:?}");
    assert_eq!(String::from_utf8_lossy(&tour.stdout), "version 1: s3cret\n");
}

#[test]
fn versions_of_go_are_compared_to_the_patch() {
    assert_eq!(version_in("go1.25.5\n"), Some([1, 25, 5]));
    assert_eq!(version_in("go1.26rc1"), Some([1, 26, 0]));
    assert_eq!(version_in("go1.25.4 X:nothing"), Some([1, 25, 4]));
    assert_eq!(version_in("devel"), None);
    assert!(version_in("go1.25.4") < version_in("go 1.25.5"));
}
