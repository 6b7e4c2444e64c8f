//! The history of each kind of configuration.

use super::{closed_address, configuration_events, enable_backends, start, write};
use conclave_proto::history::ConfigurationEvent;
use conclave_testkit::{TestCluster, providers::ca, vault::Vault};
use serde_json::{Value, json};

/// Each line has a kind, a path, a first write, and a second one that sets what the first left empty.
const OBJECTS: &str = include_str!("objects.txt");

async fn events_at(cluster: &TestCluster, kind: &str, path: &str) -> Vec<ConfigurationEvent> {
    let mut events = configuration_events(cluster, json!({"kind": kind})).await;
    events.retain(|event| event.path.as_deref() == Some(path));
    events
}

/// What a read returns, without the fields that each write changes.
async fn read(root: &Vault, path: &str) -> Value {
    let mut data = root.get(path).await.expect(200).json()["data"].take();
    let fields = data.as_object_mut().expect("an object");
    fields.retain(|name, _| !["modified", "version"].contains(&name.as_str()));
    data
}

#[tokio::test]
async fn writing_the_earlier_fields_restores_each_kind_of_object() {
    let (cluster, root) = start().await;
    enable_backends(&root).await;
    let (_socket, closed) = closed_address();
    let certificate = json!(ca("CA").pem()).to_string();
    let objects = OBJECTS
        .replace("$CLOSED", &closed)
        .replace("$CERTIFICATE", &certificate);
    for line in objects.lines() {
        let [kind, path, first, second] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("malformed line: {line}");
        };
        let body = |text| serde_json::from_str::<Value>(text).expect("JSON");
        write(&root, path, body(first)).await;
        let original = read(&root, path).await;
        write(&root, path, body(second)).await;
        assert_ne!(read(&root, path).await, original, "{path}");

        let events = events_at(&cluster, kind, path).await;
        assert_eq!(events.len(), 2, "{path}: {events:?}");
        let (creation, change) = (&events[0].difference, &events[1].difference);
        assert_eq!(
            (&creation.before, &creation.after),
            (&None, &change.before),
            "{path}"
        );
        assert_eq!(events[0].object, events[1].object, "{path}");

        // The second of these writes changes nothing, so it has no event.
        for _ in 0..2 {
            let response = root.post(path, json!(change.before)).await;
            let is_accepted = response.status < 300 && !response.text().contains("unrecognized");
            assert!(is_accepted, "{path}: {}", response.text());
        }
        assert_eq!(read(&root, path).await, original, "{path}");
        let events = events_at(&cluster, kind, path).await;
        assert_eq!(events.len(), 3, "{path}: {events:?}");
        assert_eq!(events[2].difference.after, change.before, "{path}");
    }
}

#[tokio::test]
async fn a_group_names_its_members_also_when_they_are_deleted() {
    let (cluster, root) = start().await;
    let mut ids = Vec::new();
    for (path, name) in [
        ("entity", "ada"),
        ("entity", "eve"),
        ("group", "ops"),
        ("group", "admins"),
    ] {
        let object = write(&root, &format!("identity/{path}"), json!({"name": name})).await;
        ids.push(object["id"].as_str().expect("an ID").to_owned());
    }
    let (ada, eve, ops) = (ids[0].as_str(), ids[1].as_str(), ids[2].as_str());
    let path = format!("identity/group/id/{}", ids[3]);
    write(
        &root,
        &path,
        json!({"member_entity_ids": [ada], "member_group_ids": [ops]}),
    )
    .await;
    write(
        &root,
        &path,
        json!({"member_entity_ids": [eve], "policies": "web"}),
    )
    .await;
    root.delete("identity/entity/name/eve").await.expect(204);

    let events = events_at(&cluster, "group", &path).await;
    let members: Vec<_> = events
        .iter()
        .map(|event| json!(event.difference.members))
        .collect();
    let expected = [
        json!({}),
        json!({
            "member_entity_ids": {"added": {ada: "ada"}, "removed": {}},
            "member_group_ids": {"added": {ops: "ops"}, "removed": {}},
        }),
        json!({"member_entity_ids": {"added": {eve: "eve"}, "removed": {ada: "ada"}}}),
        json!({"member_entity_ids": {"added": {}, "removed": {eve: "eve"}}}),
    ];
    assert_eq!(members, expected);
    write(&root, &path, json!(events[2].difference.before)).await;
    assert_eq!(read(&root, &path).await["policies"], json!([]));
    let person = configuration_events(&cluster, json!({"kind": "person", "name": "EVE"})).await;
    assert!(
        matches!(&person[..], [_, deletion] if deletion.difference.after.is_none()),
        "{person:?}"
    );
}

#[tokio::test]
async fn only_the_first_login_and_edits_change_a_person() {
    let (cluster, root) = start().await;
    write(&root, "sys/auth/userpass", json!({"type": "userpass"})).await;
    write(&root, "auth/userpass/users/ada", json!({"password": "a"})).await;
    for team in ["a", "b"] {
        write(
            &root,
            "auth/userpass/users/ada",
            json!({"alias_metadata": {"team": team}}),
        )
        .await;
        write(&root, "auth/userpass/login/ada", json!({"password": "a"})).await;
    }
    let events = configuration_events(&cluster, json!({"kind": "person"})).await;
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(json!(events[0].difference.after)["aliases"][0]["name"], "ada");

    let path = events[0].path.as_deref().expect("a path");
    let edit = json!({"name": "ada", "disabled": true, "certificate_principals": ["cn:ada"]});
    write(&root, path, edit.clone()).await;
    let after = json!(events_at(&cluster, "person", path).await[1].difference.after);
    for (name, value) in edit.as_object().expect("an object") {
        assert_eq!(after[name], *value, "{name}");
    }
}

#[tokio::test]
async fn an_object_follows_its_mount_and_a_reused_path_is_a_new_object() {
    let (cluster, root) = start().await;
    write(&root, "sys/namespaces/team", json!({})).await;
    let create_role = async || {
        write(&root, "team/sys/auth/apps", json!({"type": "approle"})).await;
        write(&root, "team/auth/apps/role/web", json!({})).await;
    };
    create_role().await;
    write(
        &root,
        "team/sys/remount",
        json!({"from": "auth/apps", "to": "auth/old"}),
    )
    .await;
    create_role().await;
    let paths = async || {
        let events = configuration_events(&cluster, json!({"kind": "role", "namespace": "team"})).await;
        assert_ne!(events[0].object, events[1].object);
        json!([events[0].path, events[1].path])
    };
    assert_eq!(paths().await, json!(["auth/old/role/web", "auth/apps/role/web"]));
    root.delete("team/sys/auth/old").await.expect(204);
    assert_eq!(paths().await, json!([null, "auth/apps/role/web"]));

    for (filter, count) in [
        (json!({"kind": "namespace"}), 1),
        (json!({"kind": "role", "namespace": ""}), 0),
        (json!({"kind": "role", "mount": "auth/apps/"}), 1),
    ] {
        assert_eq!(
            configuration_events(&cluster, filter.clone()).await.len(),
            count,
            "{filter}"
        );
    }
    let mounts = configuration_events(&cluster, json!({"kind": "mount", "namespace": "team"})).await;
    assert!(
        mounts
            .last()
            .is_some_and(|event| event.difference.after.is_none()),
        "{mounts:?}"
    );
}
