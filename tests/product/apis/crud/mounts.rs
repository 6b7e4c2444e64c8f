//! CRUD URIs and KV mounts: a URI resolves to a mount until that is disabled, and audit entries name secrets
//! by URI.

use super::caller::{Crud, audited_writes};
use conclave_testkit::{TestCluster, vault::Vault};
use futures::future::join_all;
use serde_json::json;
use std::collections::BTreeMap;

#[tokio::test]
async fn no_node_writes_to_a_disabled_mount() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let (root, dev) = (Vault::root(&cluster), Crud::anonymous(&cluster));
    let write_everywhere = async || {
        let write = |node| {
            let dev = dev.at(node);
            async move { dev.write("openbao://kv/app", json!({"a": 1})).await }
        };
        join_all((0..3).map(write)).await
    };
    for round in 0..10 {
        let operator = root.at(round % 3);
        let body = json!({"type": "kv", "options": {"version": "2"}});
        operator.post("sys/mounts/kv", body).await.expect(204);
        for written in write_everywhere().await {
            written.expect(200);
        }
        operator.delete("sys/mounts/kv").await.expect(204);
        for refused in write_everywhere().await {
            let code = refused.json()["error"]["code"].clone();
            let codes = [(400, "TENANT_MOUNT_MISMATCH"), (403, "SECRET_AUTHZ_FAILED")];
            assert!(
                codes.contains(&(refused.status, code.as_str().unwrap_or_default())),
                "{refused:?}"
            );
        }
    }
}

/// An entry has the requested URI or, for a request through another API, the URI that currently resolves to
/// the secret.
#[tokio::test]
async fn the_audit_log_names_secrets_by_uri_for_every_api() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, dev) = (Vault::root(&cluster), Crud::anonymous(&cluster));
    let store = json!({"type": "kv", "options": {"version": "2"}});
    root.post("sys/mounts/kv", store).await.expect(204);
    dev.write("hashicorp://kv/app#a", json!(1)).await.expect(200);
    let fields = json!({"data": {"a": 2}});
    root.post("kv/data/app", fields).await.expect(200);
    cluster.client().put("app", b"value").await.expect("a put");
    let named = || {
        let records = audited_writes(&cluster, &[]).into_iter();
        let of_secret = records.filter(|record| record["secret"] == "app");
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let named = of_secret.map(|record| (text(&record["api"]), text(&record["resource_ref"])));
        named.collect::<BTreeMap<_, _>>()
    };
    let expected = |by_vault: &str| {
        let apis = [
            ("crud", "openbao+kv2://kv/app"),
            ("setec", "openbao+kv2://secret/app"),
            ("vault", by_vault),
        ];
        BTreeMap::from(apis.map(|(api, uri)| (api.to_owned(), uri.to_owned())))
    };
    assert_eq!(named(), expected("openbao+kv2://kv/app"));
    let moving = json!({"from": "kv", "to": "moved"});
    root.post("sys/remount", moving).await.expect(200);
    assert_eq!(named(), expected("openbao+kv2://moved/app"));
}
