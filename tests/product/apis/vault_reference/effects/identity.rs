//! Fields of entities, groups and their aliases, on each path that writes them.

use super::{PASSWORD, PASSWORD_HASH, client_with_issued_token, read, start, text, write};
use conclave_testkit::{providers::enable, vault::Vault};
use serde_json::{Value, json};

/// Enables userpass at this path with the users `ada` and `eve`, and returns the mount's accessor.
async fn enable_users(root: &Vault, mount: &str) -> Value {
    write(root, &format!("sys/auth/{mount}"), json!({"type": "userpass"})).await;
    for name in ["ada", "eve"] {
        write(
            root,
            &format!("auth/{mount}/users/{name}"),
            json!({"password_hash": PASSWORD_HASH}),
        )
        .await;
    }
    read(root, &format!("sys/auth/{mount}")).await["accessor"].clone()
}

async fn log_in(root: &Vault, mount: &str, name: &str) -> Value {
    write(
        root,
        &format!("auth/{mount}/login/{name}"),
        json!({"password": PASSWORD}),
    )
    .await
}

/// Creates an object and returns its ID.
async fn create(root: &Vault, path: &str, body: Value) -> String {
    text(&write(root, path, body).await["data"]["id"])
}

/// Writes one field of an object, whose ID is in the path or else in the body.
async fn update(root: &Vault, path: &str, id: &str, name: &str, value: Value) {
    let body = if path.contains("/id/") || path.contains("/name/") {
        json!({name: value})
    } else {
        json!({"id": id, name: value})
    };
    write(root, path, body).await;
}

#[tokio::test]
async fn each_field_of_an_entity_applies_to_its_tokens() {
    let (_cluster, root) = start().await;
    enable_users(&root, "userpass").await;
    let login = log_in(&root, "userpass", "ada").await;
    let (ada, id) = (
        client_with_issued_token(&root, &login),
        text(&login["auth"]["entity_id"]),
    );
    root.write_policy(
        "team",
        r#"path "secret/data/{{identity.entity.metadata.team}}" { capabilities = ["read"] }"#,
    )
    .await;
    root.put("blue", json!({"a": "b"})).await;

    let by_id = format!("identity/entity/id/{id}");
    for (path, name) in [("identity/entity", "first"), (by_id.as_str(), "ada")] {
        update(&root, path, &id, "name", json!(name)).await;
        assert_eq!(
            read(&root, &format!("identity/entity/name/{name}")).await["id"],
            id
        );
    }
    for path in ["identity/entity", by_id.as_str(), "identity/entity/name/ada"] {
        for (name, value, status) in [
            ("policies", json!(["team"]), 403),
            ("metadata", json!({"team": "blue"}), 200),
            ("disabled", json!(true), 403),
            ("disabled", json!(false), 200),
            ("policies", json!([]), 403),
            ("metadata", json!({"team": "red"}), 403),
        ] {
            update(&root, path, &id, name, value).await;
            assert_eq!(ada.get("secret/data/blue").await.status, status, "{path} {name}");
        }
    }
}

#[tokio::test]
async fn each_field_of_a_group_applies_to_its_members() {
    let (_cluster, root) = start().await;
    enable_users(&root, "userpass").await;
    let login = log_in(&root, "userpass", "ada").await;
    let (ada, entity) = (
        client_with_issued_token(&root, &login),
        text(&login["auth"]["entity_id"]),
    );
    root.write_policy(
        "team",
        r#"path "secret/data/{{identity.groups.names.devs.metadata.team}}" { capabilities = ["read"] }"#,
    )
    .await;
    root.put("blue", json!({"a": "b"})).await;
    let inner = create(&root, "identity/group", json!({"member_entity_ids": [entity]})).await;
    let id = create(&root, "identity/group", json!({})).await;

    let by_id = format!("identity/group/id/{id}");
    for (path, name) in [("identity/group", "first"), (by_id.as_str(), "devs")] {
        update(&root, path, &id, "name", json!(name)).await;
        assert_eq!(
            read(&root, &format!("identity/group/name/{name}")).await["id"],
            id
        );
    }
    for path in ["identity/group", by_id.as_str(), "identity/group/name/devs"] {
        for (name, value, status) in [
            ("policies", json!(["team"]), 403),
            ("metadata", json!({"team": "blue"}), 403),
            ("member_entity_ids", json!([entity]), 200),
            ("member_entity_ids", json!([]), 403),
            ("member_group_ids", json!([inner]), 200),
            ("metadata", json!({"team": "red"}), 403),
            ("metadata", json!({"team": "blue"}), 200),
            ("policies", json!([]), 403),
            ("member_group_ids", json!([]), 403),
        ] {
            update(&root, path, &id, name, value).await;
            assert_eq!(ada.get("secret/data/blue").await.status, status, "{path} {name}");
        }
    }

    // The type is fixed at creation, and only an internal group takes members.
    root.post(&by_id, json!({"type": "external"})).await.expect(400);
    for path in ["identity/group", "identity/group/name/external"] {
        let external = create(&root, path, json!({"type": "external"})).await;
        root.post(
            &format!("identity/group/id/{external}"),
            json!({"member_entity_ids": [entity]}),
        )
        .await
        .expect(400);
    }
}

#[tokio::test]
async fn an_entity_alias_decides_which_entity_a_login_gets() {
    let (_cluster, root) = start().await;
    let (one, two) = (enable_users(&root, "one").await, enable_users(&root, "two").await);
    let (first, second) = (
        create(&root, "identity/entity", json!({})).await,
        create(&root, "identity/entity", json!({})).await,
    );
    let entity_of =
        async |mount: &str, name: &str| text(&log_in(&root, mount, name).await["auth"]["entity_id"]);

    for has_id_in_path in [false, true] {
        let id = create(
            &root,
            "identity/entity-alias",
            json!({"name": "ada", "mount_accessor": one, "canonical_id": first}),
        )
        .await;
        let by_id = format!("identity/entity-alias/id/{id}");
        let path = if has_id_in_path {
            by_id.as_str()
        } else {
            "identity/entity-alias"
        };
        assert_eq!(entity_of("one", "ada").await, first);
        update(&root, path, &id, "canonical_id", json!(second)).await;
        assert_eq!(entity_of("one", "ada").await, second);
        update(&root, path, &id, "entity_id", json!(first)).await;
        assert_eq!(entity_of("one", "ada").await, first);
        update(&root, path, &id, "name", json!("eve")).await;
        assert_eq!(entity_of("one", "eve").await, first);
        update(&root, path, &id, "mount_accessor", two.clone()).await;
        assert_eq!(entity_of("two", "eve").await, first);
        update(&root, path, &id, "custom_metadata", json!({"desk": "7"})).await;
        assert_eq!(read(&root, &by_id).await["custom_metadata"], json!({"desk": "7"}));
        root.delete(&by_id).await.expect(204);
    }
}

#[tokio::test]
async fn a_group_is_found_by_its_id_its_name_and_its_current_alias() {
    let (_cluster, root) = start().await;
    enable(&root, "jwt").await;
    let one = read(&root, "sys/auth/jwt").await["accessor"].clone();
    let two = enable_users(&root, "two").await;
    let first = create(
        &root,
        "identity/group",
        json!({"name": "first", "type": "external"}),
    )
    .await;
    let second = create(
        &root,
        "identity/group",
        json!({"name": "second", "type": "external"}),
    )
    .await;
    let look_up = async |body: Value| write(&root, "identity/lookup/group", body).await["data"]["id"].clone();
    assert_eq!(look_up(json!({"id": first})).await, first);
    assert_eq!(look_up(json!({"name": "second"})).await, second);

    for has_id_in_path in [false, true] {
        let id = create(
            &root,
            "identity/group-alias",
            json!({"name": "devs", "mount_accessor": one, "canonical_id": first}),
        )
        .await;
        let by_id = format!("identity/group-alias/id/{id}");
        let path = if has_id_in_path {
            by_id.as_str()
        } else {
            "identity/group-alias"
        };
        assert_eq!(look_up(json!({"alias_id": id})).await, first);
        assert_eq!(
            look_up(json!({"alias_name": "devs", "alias_mount_accessor": one})).await,
            first
        );

        write(
            &root,
            path,
            json!({"id": id, "name": "ops", "mount_accessor": two, "canonical_id": second}),
        )
        .await;
        assert_eq!(
            look_up(json!({"alias_name": "ops", "alias_mount_accessor": two})).await,
            second
        );
        assert_eq!(
            look_up(json!({"alias_name": "devs", "alias_mount_accessor": two})).await,
            Value::Null
        );
        assert_eq!(
            look_up(json!({"alias_name": "ops", "alias_mount_accessor": one})).await,
            Value::Null
        );
        root.delete(&by_id).await.expect(204);
    }
}
