//! The events of secrets, through each of the five APIs that change them.

use super::{as_administrator, events, history, start, write};
use crate::apis::crud::caller::Crud;
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::Setec,
};
use serde_json::json;

/// Asserts all events of secrets as `ACTION VERSIONS ACTIVE_BEFORE>ACTIVE_AFTER`, and that `api` is in each author.
async fn assert_events(cluster: &TestCluster, api: &str, expected: &[&str]) {
    let page = history(cluster, json!({})).await;
    let mut lines = Vec::new();
    for change in page.changes.iter().rev() {
        for event in change.events.iter().rev() {
            let Some(secret) = &event.secret else { continue };
            let author = change.author.as_ref().expect("an author");
            assert_eq!(author.api, api, "{event:?}");
            assert!(
                !author.name.is_empty() && author.remote.starts_with("127.0.0.1"),
                "{author:?}"
            );
            assert!(
                !event.request_id.is_empty() && !event.summary.is_empty(),
                "{event:?}"
            );
            assert_eq!(secret.is_new, lines.is_empty(), "{event:?}");
            let [before, after] = [secret.active_before, secret.active_after].map(Option::unwrap_or_default);
            lines.push(format!(
                "{:?} {:?} {before}>{after}",
                secret.action, secret.versions
            ));
        }
    }
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn setec_has_history_and_a_request_that_changes_nothing_has_none() {
    let (cluster, _) = start().await;
    let setec = Setec::administrator(&cluster);
    for value in [b"a", b"b", b"b"] {
        setec.put("db", value).await;
    }
    for (method, version, status) in [
        ("activate", 2, 200),
        ("activate", 2, 200),
        ("activate", 9, 404),
        ("get", 2, 200),
        ("delete-version", 1, 200),
    ] {
        setec
            .json(method, json!({"Name": "db", "Version": version}))
            .await
            .expect(status);
    }
    setec.json("delete", json!({"Name": "db"})).await.expect(200);
    let expected = [
        "Put [1] 0>1",
        "Put [2] 1>1",
        "Activate [2] 1>2",
        "DestroyVersions [1] 2>2",
        "Destroy [] 2>0",
    ];
    assert_events(&cluster, "setec", &expected).await;
}

#[tokio::test]
async fn the_native_api_has_history() {
    let (cluster, _) = start().await;
    for (route, mut body) in [
        ("put", json!({"value": "YQ==", "activate": true})),
        ("put", json!({"value": "Yg=="})),
        ("activate", json!({"version": 2})),
        ("soft-delete", json!({"versions": [1]})),
        ("undelete", json!({"versions": [1]})),
        ("metadata", json!({"edit": {"description": "a"}})),
        ("destroy-version", json!({"version": 1})),
        ("move", json!({"to": "moved"})),
    ] {
        body["secret"] = "db".into();
        as_administrator(&cluster, &format!("store/{route}"), body)
            .await
            .expect(200);
    }
    let expected = [
        "Put [1] 0>1",
        "Put [2] 1>1",
        "Activate [2] 1>2",
        "SoftDeleteVersions [1] 2>2",
        "UndeleteVersions [1] 2>2",
        "Configure [] 2>2",
        "DestroyVersions [1] 2>2",
        "Move [] 2>2",
    ];
    assert_events(&cluster, "conclave", &expected).await;
    for name in ["db", "moved"] {
        let page = history(&cluster, json!({"secrets": {"name": name}})).await;
        let event = events(&page)
            .pop()
            .and_then(|event| event.secret.clone())
            .expect("an event");
        assert_eq!(
            (event.previous_name.as_deref(), event.name.as_str()),
            (Some("db"), "moved")
        );
    }
}

#[tokio::test]
async fn vaults_api_has_history_and_a_new_secret_of_the_same_name_has_a_new_id() {
    let (cluster, root) = start().await;
    root.put("db", json!({"a": 1})).await;
    root.patch("secret/data/db", json!({"data": {"b": 2}}))
        .await
        .expect(200);
    root.delete("secret/data/db").await.expect(204);
    write(&root, "secret/undelete/db", json!({"versions": [2]})).await;
    write(&root, "secret/destroy/db", json!({"versions": [1, 7]})).await;
    write(&root, "secret/metadata/db", json!({"max_versions": 5})).await;
    root.delete("secret/metadata/db").await.expect(204);
    let expected = [
        "Put [1] 0>1",
        "Put [2] 1>2",
        "SoftDeleteVersions [2] 2>2",
        "UndeleteVersions [2] 2>2",
        "DestroyVersions [1] 2>2",
        "Configure [] 2>2",
        "Destroy [] 2>0",
    ];
    assert_events(&cluster, "vault", &expected).await;

    root.put("db", json!({"a": 3})).await;
    let page = history(&cluster, json!({"secrets": {"name": "db"}})).await;
    let secrets = events(&page)
        .into_iter()
        .filter_map(|event| event.secret.as_ref());
    let ids: Vec<_> = secrets.map(|secret| &secret.id).collect();
    assert!(ids[0] == ids[6] && ids[6] != ids[7], "{ids:?}");
}

#[tokio::test]
async fn scaleways_api_has_history() {
    let (cluster, _) = start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway.create("db", json!({})).await;
    let path = format!("secrets/{}", id(&secret));
    for value in [b"a", b"b"] {
        scaleway.add(id(&secret), value).await;
    }
    for action in ["disable", "enable"] {
        scaleway
            .post(&format!("{path}/versions/2/{action}"), json!({}))
            .await
            .expect(200);
    }
    scaleway.delete(&path).await.expect(204);
    scaleway
        .post(&format!("{path}/restore"), json!({}))
        .await
        .expect(200);
    scaleway.patch(&path, json!({"name": "moved"})).await.expect(200);
    let expected = [
        "Create [] 0>0",
        "Put [1] 0>1",
        "Put [2] 1>2",
        // These requests also update metadata, and the fallback is a step of its own.
        "Configure [2] 2>2",
        "DisableVersions [2] 2>2",
        "Activate [1] 2>1",
        "Configure [2] 1>1",
        "EnableVersions [2] 1>1",
        "Activate [2] 1>2",
        "ScheduleDeletion [] 2>2",
        "Restore [] 2>2",
        "Configure [] 2>2",
        "Move [] 2>2",
    ];
    assert_events(&cluster, "scaleway", &expected).await;
}

#[tokio::test]
async fn the_crud_api_has_history() {
    let (cluster, _) = start().await;
    let (crud, uri) = (Crud::anonymous(&cluster), "openbao+kv2://secret/db");
    crud.write(uri, json!("a")).await.expect(200);
    crud.delete(&[("uri", uri)]).await.expect(200);
    crud.post("/undelete", json!({"uri": uri, "versions": [1]}))
        .await
        .expect(200);
    crud.post("/destroy-versions", json!({"uri": uri, "versions": [1]}))
        .await
        .expect(200);
    let expected = [
        "Put [1] 0>1",
        "SoftDeleteVersions [1] 1>1",
        "UndeleteVersions [1] 1>1",
        "DestroyVersions [1] 1>1",
    ];
    assert_events(&cluster, "crud", &expected).await;
}

#[tokio::test]
async fn an_undeletion_by_id_spares_a_namesake() {
    let (cluster, _) = start().await;
    for (route, mut body, status) in [
        ("put", json!({"value": "YQ==", "activate": true}), 200),
        ("soft-delete", json!({"versions": [1]}), 200),
        ("undelete", json!({"deleted_id": "00".repeat(16)}), 404),
    ] {
        body["secret"] = "db".into();
        as_administrator(&cluster, &format!("store/{route}"), body)
            .await
            .expect(status);
    }
}
