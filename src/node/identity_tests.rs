//! Entities after the destruction of an auth mount, which no request can bring forward.

use super::backend_tests::TestNode;
use conclave_service::{mounts::Namespace, operations::Caller};
use conclave_types::grants::Grants;
use serde_json::json;
use std::{sync::Arc, time::Duration};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_entity_keeps_its_login_at_a_destroyed_provider() {
    let test = TestNode::with_backends(crate::backends::BACKENDS).await;
    let app = test.node.components.app.clone();
    let operator = Caller {
        grants: Arc::new(Grants::all()),
        ..Caller::node_itself(&app.cluster_name, &app.node_name)
    };
    assert!(test.post("sys/auth/github", json!({"type": "github"})).await);
    let (_, methods) = test.get("sys/auth").await;
    let accessor = &methods["data"]["github/"]["accessor"];
    let people = [("ada", true), ("bob", false)];
    for (name, is_disabled) in people {
        assert!(
            test.post("identity/entity", json!({"name": name, "disabled": is_disabled}))
                .await
        );
        let (_, entity) = test.get(&format!("identity/entity/name/{name}")).await;
        let alias = json!({"name": name, "mount_accessor": accessor, "canonical_id": entity["data"]["id"]});
        assert!(test.post("identity/entity-alias", alias).await);
    }

    app.mounts
        .disable(&operator, &Namespace::root(), "auth/github/", app.deadline())
        .await
        .unwrap();
    app.mounts.destroy_due(&operator, Duration::ZERO).await.unwrap();
    for (name, is_disabled) in people {
        let (_, entity) = test.get(&format!("identity/entity/name/{name}")).await;
        assert_eq!(
            entity["data"]["aliases"][0]["name"] == name,
            is_disabled,
            "{entity}"
        );
    }

    test.node.stop().await.unwrap();
}
