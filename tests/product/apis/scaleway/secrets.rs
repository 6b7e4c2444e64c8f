//! The lifecycle of a secret in the Scaleway API.

use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::{Setec, send},
};
use futures::future::join_all;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use std::iter;

#[tokio::test]
async fn an_update_changes_only_the_fields_that_it_names() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let policy =
        json!({ "time_to_live": "1800.000000000s", "expires_once_accessed": false, "action": "disable" });
    let secret = scaleway
        .create(
            "app",
            json!({ "tags": ["b", "a", "b"], "description": "what it is for", "path": "/changed/", "type": "unknown_type",
                    "ephemeral_policy": policy, "unknown": { "x": [1] } }),
        )
        .await;
    assert_eq!(secret.as_object().expect("an object").len(), 18);
    assert_eq!(
        (&secret["path"], &secret["type"]),
        (&json!("/changed"), &json!("opaque"))
    );
    assert_eq!(
        (&secret["tags"], &secret["version_count"]),
        (&json!(["b", "a"]), &json!(0))
    );
    assert_eq!(secret["ephemeral_policy"]["time_to_live"], "1800s");
    assert_eq!(secret["created_at"], secret["updated_at"]);
    let path = format!("secrets/{}", id(&secret));
    assert_eq!(scaleway.get(&path).await.expect(200).json(), secret);

    // An omitted or `null` field is unchanged, and an empty list clears the field.
    let change = async |body: Value| scaleway.patch(&path, body).await.expect(200).json();
    let described = change(json!({ "description": "" , "tags": null })).await;
    assert_eq!(
        (&described["description"], &described["tags"]),
        (&json!(""), &json!(["b", "a"]))
    );
    assert!(described["updated_at"].as_str() > secret["updated_at"].as_str());
    let cleared = change(json!({ "tags": [] })).await;
    assert_eq!(
        (&cleared["tags"], &cleared["ephemeral_policy"]),
        (&json!([]), &secret["ephemeral_policy"])
    );
    let nothing = json!({ "time_to_live": null, "expires_once_accessed": null, "action": "unknown_action" });
    let endless = change(json!({ "ephemeral_policy": nothing })).await;
    assert_eq!(endless["ephemeral_policy"], Value::Null);
    assert_eq!(change(json!({})).await, endless);
}

/// A charset, an unneeded body, Python's spelling of booleans, and placeholder type values.
#[tokio::test]
async fn what_the_sdks_add_to_requests_is_accepted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    for secret_type in ["", "unknown_type", "opaque"] {
        let secret = scaleway
            .create("added", json!({ "type": secret_type, "key_id": null }))
            .await;
        assert_eq!(secret["type"], "opaque", "{secret_type:?}");
        let path = format!("secrets/{}", id(&secret));
        let project = &scaleway.project_id;
        let listed = format!("secrets?project_id={project}&name=added&scheduled_for_deletion=False");
        for (method, path, body, status) in [
            ("PATCH", &path, r#"{"description":"d"}"#, 200),
            ("GET", &path, "{}", 200),
            ("GET", &listed, "{}", 200),
            ("DELETE", &path, "{}", 204),
        ] {
            let request = scaleway.request(method, path).body(body);
            let request = request.header(CONTENT_TYPE, "application/json; charset=utf-8");
            send(request).await.expect(status);
        }
    }
}

#[tokio::test]
async fn a_secret_is_renamed_unless_the_name_is_taken() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);

    let secret = scaleway.create("old", json!({ "path": "/a" })).await;
    let path = format!("secrets/{}", id(&secret));
    scaleway.add(id(&secret), b"kept").await;
    let renamed = scaleway
        .patch(&path, json!({ "name": "new", "path": "/a/b/" }))
        .await;
    let renamed = renamed.expect(200).json();
    assert_eq!(
        (&renamed["id"], &renamed["name"], &renamed["path"]),
        (&secret["id"], &json!("new"), &json!("/a/b"))
    );
    let value = async |name: &str| setec.json("get", json!({ "Name": name })).await;
    assert_eq!(value("a/b/new").await.expect(200).value().0, b"kept");
    value("a/old").await.expect(404);
    // Renaming a secret to its current name succeeds.
    scaleway.patch(&path, json!({ "name": "new" })).await.expect(200);

    // A name that another secret has.
    let existing_secret = scaleway.create("taken", json!({})).await;
    let response = scaleway
        .patch(&path, json!({ "name": "taken", "path": "/" }))
        .await
        .expect(409)
        .json();
    assert_eq!(
        (&response["type"], &response["resource_id"]),
        (&json!("already_exists"), &existing_secret["id"])
    );
    // A name whose deleted secret had the same version number. Pollers of that name would keep the old value.
    setec.put("former", b"revoked").await;
    setec
        .json("delete", json!({ "Name": "former" }))
        .await
        .expect(200);
    let response = scaleway
        .patch(&path, json!({ "name": "former", "path": "/" }))
        .await
        .expect(412)
        .json();
    assert_eq!(response["type"], "precondition_failed");
    let help = response["help_message"].as_str().expect("a text");
    assert!(help.contains("create a secret there"), "{help}");
    assert_eq!(scaleway.get(&path).await.expect(200).json()["path"], "/a/b");
    assert_eq!(value("a/b/new").await.expect(200).value().0, b"kept");
}

/// The losing requests change nothing.
#[tokio::test]
async fn one_of_several_concurrent_requests_gets_a_name() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("runner", json!({})).await;
    scaleway.add(id(&secret), b"kept").await;
    let path = format!("secrets/{}", id(&secret));
    for round in 0..5 {
        let (before, goal) = (
            scaleway.get(&path).await.expect(200).json(),
            format!("goal-{round}"),
        );
        let body = json!({ "name": goal, "project_id": scaleway.project_id });
        let creating = (0..4).map(|_| scaleway.post("secrets", body.clone()));
        let renaming = scaleway.patch(&path, json!({ "name": goal }));
        let (renamed, created) = futures::join!(renaming, join_all(creating));
        let responses = iter::once(&renamed).chain(&created);
        let mut statuses: Vec<u16> = responses.map(|response| response.status).collect();
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 409, 409, 409, 409]);
        let after = scaleway.get(&path).await.expect(200).json();
        if renamed.status == 200 {
            assert_eq!(after["name"], goal.as_str());
        } else {
            assert_eq!(after, before);
        }
        assert_eq!(scaleway.data(id(&secret), "latest").await, b"kept");
    }
}

/// No API deletes a protected secret.
#[tokio::test]
async fn a_protected_secret_cannot_be_deleted() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);

    let secret = scaleway.create("guarded", json!({ "protected": true })).await;
    scaleway.add(id(&secret), b"kept").await;
    let path = format!("secrets/{}", id(&secret));
    let response = scaleway.delete(&path).await.expect(412).json();
    assert_eq!(
        response,
        json!({ "type": "precondition_failed", "message": "precondition is not respected",
                "precondition": "protected_resource", "help_message": "cannot delete a protected secret" })
    );
    setec
        .json("delete", json!({ "Name": "guarded" }))
        .await
        .expect(403);
    assert_eq!(scaleway.data(id(&secret), "1").await, b"kept");

    for (verb, protected) in [("unprotect", false), ("protect", true), ("unprotect", false)] {
        let response = scaleway
            .post(&format!("{path}/{verb}"), json!({}))
            .await
            .expect(200)
            .json();
        assert_eq!(
            (&response["protected"], &response["updated_at"]),
            (&json!(protected), &secret["updated_at"])
        );
    }
    scaleway.delete(&path).await.expect(204);
}

#[tokio::test]
async fn a_deleted_secret_can_be_restored() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);

    // A secret without versions is scheduled for deletion like any other.
    let empty = scaleway.create("empty", json!({})).await;
    let path = format!("secrets/{}", id(&empty));
    let response = scaleway.delete(&path).await.expect(204);
    assert!(response.body.is_empty());
    let deleted = scaleway.get(&path).await.expect(200).json();
    assert!(deleted["deletion_requested_at"].is_string(), "{deleted}");
    scaleway.delete(&path).await.expect(204);

    let secret = scaleway.create("short", json!({ "path": "/lived" })).await;
    let path = format!("secrets/{}", id(&secret));
    scaleway.add(id(&secret), b"kept").await;
    scaleway.delete(&path).await.expect(204);
    // Deletion is idempotent.
    scaleway.delete(&path).await.expect(204);
    let deleted = scaleway.get(&path).await.expect(200).json();
    assert!(deleted["deletion_requested_at"].is_string(), "{deleted}");
    for (response, what) in [
        (scaleway.get(&format!("{path}/versions/1/access")).await, "access"),
        (
            scaleway
                .post(&format!("{path}/versions"), json!({ "data": "aGk=" }))
                .await,
            "a new version",
        ),
        (
            scaleway.patch(&path, json!({ "description": "x" })).await,
            "a change",
        ),
    ] {
        let response = response.expect(412).json();
        let help = response["help_message"].as_str().expect("a text");
        assert!(help.contains("restore"), "{what}: {help}");
    }
    setec
        .json("get", json!({ "Name": "lived/short" }))
        .await
        .expect(404);

    // The name is free immediately, as Terraform requires. A restore then conflicts with the new secret.
    let second = scaleway.create("short", json!({ "path": "/lived" })).await;
    let restore = format!("{path}/restore");
    let response = scaleway.post(&restore, json!({})).await.expect(409).json();
    assert_eq!(response["resource_id"], second["id"]);
    let help = response["help_message"].as_str().expect("a text");
    assert!(help.contains("delete that one first"), "{help}");
    scaleway
        .delete(&format!("secrets/{}", id(&second)))
        .await
        .expect(204);
    let restored = scaleway.post(&restore, json!({})).await.expect(200).json();
    assert_eq!(
        (&restored["deletion_requested_at"], &restored["version_count"]),
        (&Value::Null, &json!(1))
    );
    assert_eq!(scaleway.data(id(&secret), "latest_enabled").await, b"kept");
    let value = setec
        .json("get", json!({ "Name": "lived/short" }))
        .await
        .expect(200)
        .value();
    assert_eq!(value, (b"kept".to_vec(), 1));
}

#[tokio::test]
async fn owners_are_added_once() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("owned", json!({})).await;
    let path = format!("secrets/{}", id(&secret));
    for body in [
        json!({}),
        json!({ "product": "edge_services" }),
        json!({ "product": "s2s_vpn" }),
        json!({ "product": "edge_services" }),
        json!({ "product": "unknown_product" }),
    ] {
        scaleway
            .post(&format!("{path}/add-owner"), body)
            .await
            .expect(204);
    }
    let malformed = json!({ "product": "Edge Services" });
    scaleway
        .post(&format!("{path}/add-owner"), malformed)
        .await
        .expect(400);
    let owners = json!(["edge_services", "s2s_vpn"]);
    assert_eq!(scaleway.get(&path).await.expect(200).json()["used_by"], owners);
    let list = format!("secrets?project_id={}&name=owned", scaleway.project_id);
    assert_eq!(
        scaleway.get(&list).await.expect(200).json()["secrets"][0]["used_by"],
        owners
    );
}

#[tokio::test]
async fn an_unknown_secret_is_404() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let path = "secrets/00000000-0000-4000-8000-000000000000";
    let refused = [
        scaleway.get(path).await,
        scaleway.patch(path, json!({ "description": "x" })).await,
        scaleway.delete(path).await,
        scaleway.post(&format!("{path}/protect"), json!({})).await,
        scaleway.post(&format!("{path}/restore"), json!({})).await,
        scaleway.post(&format!("{path}/add-owner"), json!({})).await,
    ];
    for response in refused {
        let response = response.expect(404).json();
        assert_eq!(
            (&response["type"], &response["resource"]),
            (&json!("not_found"), &json!("secret"))
        );
        assert_eq!(response["resource_id"], "00000000-0000-4000-8000-000000000000");
    }
}
