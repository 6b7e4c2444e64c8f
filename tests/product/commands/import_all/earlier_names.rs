//! An import gives each entity the names that an offboarding must ask about.

use super::command::Import;
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Value, json};

#[tokio::test]
async fn earlier_names_follow_merges_and_moved_aliases() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let read = async |vault: &Vault, path: &str| vault.get(path).await.expect(200).json()["data"].clone();
    let write = async |vault: &Vault, body: Value| vault.post("sys/import/entity", body).await;
    source
        .post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let accessor = read(&source, "sys/auth/userpass").await["accessor"].clone();
    let entity = |id: &str, name: &str, login: Option<&str>| {
        let alias = login.map(|name| json!({"id": "login", "mount_accessor": accessor, "name": name}));
        json!({"entity": {"id": id, "name": name, "aliases": Vec::from_iter(alias)}})
    };
    for (id, name, login) in [
        ("first", "ada", Some("byron")),
        ("first", "ada", Some("king")),
        ("merged", "grace", None),
        ("second", "lovelace", None),
        ("target", "hopper", None),
    ] {
        write(&source, entity(id, name, login)).await.expect(204);
    }
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    import.report(&[], 0).await;
    let alias_names =
        async || read(&destination, "identity/entity-alias/id/login").await["earlier_names"].clone();
    assert_eq!(alias_names().await, json!(["byron"]));

    // The source moves the alias without its earlier names, as Vault does.
    write(&source, entity("first", "ada", None)).await.expect(204);
    write(&source, entity("second", "lovelace", Some("countess")))
        .await
        .expect(204);
    let merge = json!({"from_entity_ids": ["merged"], "to_entity_id": "target"});
    source.post("identity/entity/merge", merge).await.expect(204);
    // Conflicts keep both receivers from being written in the run that removes the names.
    for path in ["identity/entity/id/second", "identity/entity/id/target"] {
        let change = json!({"metadata": {"desk": "7"}});
        destination.post(path, change).await.expect(204);
    }
    let report = import
        .report(&["--prune", "--keep", "identity/entity/name/hopper"], 5)
        .await;
    let row = report.entry("objects", "identity/entity/name/hopper").to_string();
    assert!(
        row.contains("hopper will ask about these names from the source: grace"),
        "{row}"
    );
    let target = read(&destination, "identity/entity/id/target").await;
    assert_eq!(target["earlier_names"], json!(["grace"]));
    assert_eq!(target["metadata"], json!({"desk": "7"}));
    destination.get("identity/entity/id/merged").await.expect(404);
    import
        .report(
            &[
                "--overwrite",
                "identity/entity/name/lovelace",
                "--overwrite",
                "identity/entity/name/hopper",
            ],
            0,
        )
        .await;
    assert_eq!(alias_names().await, json!(["king", "byron"]));
    let target = read(&destination, "identity/entity/id/target").await;
    assert_eq!(target["earlier_names"], json!(["grace"]));
    import.report(&[], 0).await.assert_nothing_copied();

    let accessor = read(&destination, "sys/auth/userpass").await["accessor"].clone();
    let alias = json!({"id": "replacement", "mount_accessor": accessor, "name": "countess"});
    let body = json!({"entity": {"id": "third", "name": "third", "aliases": [alias]}, "take_over": true});
    write(&destination, body).await.expect(204);
    let alias = read(&destination, "identity/entity-alias/id/replacement").await;
    assert_eq!(alias["earlier_names"], json!(["king", "byron"]));

    for names in [
        json!({"second": ["other"]}),
        json!({"target": [""]}),
        json!({"target": vec!["name"; 17]}),
        json!(["name"]),
    ] {
        let mut body = entity("target", "hopper", None);
        body["earlier_names"] = names;
        write(&destination, body).await.expect(400);
    }
}

#[tokio::test]
async fn an_entity_that_is_kept_in_place_of_the_sources_gets_only_its_names() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let accessor = source.get("sys/auth").await.expect(200).json()["data"]["token/"]["accessor"].clone();
    let alias = json!({"id": "login", "mount_accessor": accessor, "name": "king"});
    for name in ["byron", "ada"] {
        let body = json!({"entity": {"id": "theirs", "name": name, "aliases": [alias]}});
        source.post("sys/import/entity", body).await.expect(204);
    }
    let body = json!({"entity": {"id": "ours", "name": "ada", "disabled": true}});
    destination.post("sys/import/entity", body).await.expect(204);
    let read = async || {
        destination
            .get("identity/entity/id/ours")
            .await
            .expect(200)
            .json()["data"]
            .clone()
    };
    let mut expected = read().await;
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let path = "identity/entity/name/ada";
    import.report(&[], 5).await;
    let plan = import.report(&["--keep", path, "--dry-run"], 0).await;
    assert_eq!(read().await, expected);
    let report = import.report(&["--keep", path], 0).await;
    assert_eq!(report.entry("objects", path), plan.entry("objects", path));
    let entity = read().await;
    expected["earlier_names"] = json!(["byron", "king"]);
    expected["last_update_time"] = entity["last_update_time"].clone();
    assert_eq!(entity, expected);
    let report = import.report(&["--keep", path], 0).await;
    let row = report.entry("objects", path).to_string();
    assert!(!row.contains("offboarding"), "{row}");

    for body in [
        json!({"entity_id": "theirs", "names": ["other"]}),
        json!({"entity_id": "name/ada", "names": ["other"]}),
        json!({"entity_id": "ours"}),
        json!({"entity_id": "ours", "names": [""]}),
        json!({"entity_id": "ours", "names": vec!["name"; 17]}),
    ] {
        destination
            .post("sys/import/earlier-names", body)
            .await
            .expect(400);
    }
    assert_eq!(read().await, expected);
}

#[tokio::test]
async fn a_dry_run_announces_the_pruning_of_an_entity_that_loses_its_alias() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let source = Vault::root(&old);
    let accessor = source.get("sys/auth").await.expect(200).json()["data"]["token/"]["accessor"].clone();
    let alias = json!({"id": "login", "mount_accessor": accessor, "name": "grace"});
    for entity in [
        json!({"id": "merged", "name": "grace", "aliases": [alias]}),
        json!({"id": "target", "name": "hopper"}),
    ] {
        let body = json!({"entity": entity});
        source.post("sys/import/entity", body).await.expect(204);
    }
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    import.report(&[], 0).await;
    let merge = json!({"from_entity_ids": ["merged"], "to_entity_id": "target"});
    source.post("identity/entity/merge", merge).await.expect(204);
    for options in [&["--prune", "--dry-run"][..], &["--prune"]] {
        let report = import.report(options, 0).await;
        assert_eq!(report.status("identity/entity/name/grace"), "pruned");
    }
}
