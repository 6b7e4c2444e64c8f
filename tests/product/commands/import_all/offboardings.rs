//! An import keeps people locked out who were disabled in Conclave.

use super::{command::Import, ledger_path};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

/// Writes an entity whose logins are aliases at the token method.
async fn write(vault: &Vault, (id, name): (&str, &str), is_disabled: bool, login: Option<&str>) {
    let accessor = vault.get("sys/auth").await.expect(200).json()["data"]["token/"]["accessor"].clone();
    let alias = login.map(|name| json!({"id": name, "mount_accessor": accessor, "name": name}));
    let entity = json!({"id": id, "name": name, "disabled": is_disabled, "aliases": Vec::from_iter(alias)});
    vault
        .post("sys/import/entity", json!({"entity": entity}))
        .await
        .expect(204);
}

async fn is_disabled(vault: &Vault, path: &str) -> bool {
    vault.get(path).await.expect(200).json()["data"]["disabled"] == true
}

#[tokio::test]
async fn only_an_exact_path_overwrites_an_offboarding() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    write(&source, ("ada", "ada"), false, None).await;
    write(&source, ("kim", "kim"), true, None).await;
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    import.report(&[], 0).await;
    write(&source, ("kim", "kim"), false, None).await;
    write(&source, ("theirs", "grace"), false, None).await;
    write(&destination, ("ada", "ada"), true, None).await;
    write(&destination, ("ours", "grace"), true, None).await;

    let paths = ["identity/entity/name/ada", "identity/entity/name/grace"];
    for options in [&[][..], &["--overwrite", "*"]] {
        let report = import.report(options, 5).await;
        for path in paths {
            let row = report.entry("objects", path).to_string();
            assert!(
                row.contains("exact path") && is_disabled(&destination, path).await,
                "{row}"
            );
        }
    }
    assert!(!is_disabled(&destination, "identity/entity/name/kim").await);
    let report = import
        .report(&["--overwrite", paths[0], "--overwrite", paths[1]], 0)
        .await;
    for path in paths {
        let row = report.entry("objects", path).to_string();
        assert!(
            row.contains("unlocks") && !is_disabled(&destination, path).await,
            "{row}"
        );
    }
}

#[tokio::test]
async fn an_offboarding_lasts_after_the_source_has_disabled_the_person_too() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let names = ["enabled", "moved", "deleted"];
    for name in names {
        write(&source, (name, name), false, Some(name)).await;
    }
    import.report(&[], 0).await;
    for name in names {
        write(&destination, (name, name), true, Some(name)).await;
    }
    for name in ["enabled", "moved"] {
        write(&source, (name, name), true, Some(name)).await;
    }
    source.delete("identity/entity/id/deleted").await.expect(204);
    let report = import.report(&[], 0).await;
    let row = report
        .entry("objects", "identity/entity/name/deleted")
        .to_string();
    assert!(row.contains("its logins would work again"), "{row}");

    write(&source, ("enabled", "enabled"), false, Some("enabled")).await;
    write(&source, ("moved", "moved"), true, None).await;
    write(&source, ("taker", "taker"), false, Some("moved")).await;
    for options in [&[][..], &["--overwrite", "*", "--prune"]] {
        let report = import.report(options, 5).await;
        for name in ["enabled", "moved", "taker"] {
            assert_eq!(report.status(&format!("identity/entity/name/{name}")), "conflict");
        }
        for name in names {
            let alias = destination.get(&format!("identity/entity-alias/id/{name}")).await;
            assert_eq!(alias.expect(200).json()["data"]["canonical_id"], name);
            assert!(is_disabled(&destination, &format!("identity/entity/id/{name}")).await);
        }
    }
    for options in [&["--keep", "identity/entity/*"][..], &[]] {
        let report = import.report(options, 0).await;
        assert_eq!(report.status("identity/entity/name/taker"), "kept");
        assert!(is_disabled(&destination, "identity/entity/id/enabled").await);
    }
}

#[tokio::test]
async fn a_disabled_entity_that_takes_an_offboarded_login_stays_disabled() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    write(&source, ("ada", "ada"), false, Some("login")).await;
    import.report(&[], 0).await;
    write(&destination, ("ada", "ada"), true, Some("login")).await;
    write(&source, ("ada", "ada"), true, Some("login")).await;
    import.report(&[], 0).await;
    source.delete("identity/entity/id/ada").await.expect(204);
    write(&source, ("taker", "taker"), true, Some("login")).await;
    import.report(&[], 0).await;
    write(&source, ("taker", "taker"), false, Some("login")).await;
    let path = "identity/entity/name/taker";
    let row = import.report(&[], 5).await.entry("objects", path).to_string();
    assert!(row.contains("undo an offboarding and unlock"), "{row}");
    assert!(is_disabled(&destination, path).await);
}

#[tokio::test]
async fn keeping_an_offboarded_entity_admits_no_new_login_of_theirs() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    write(&source, ("ada", "ada"), false, None).await;
    import.report(&[], 0).await;
    write(&destination, ("ada", "ada"), true, None).await;
    let response = source.post("sys/auth/approle", json!({"type": "approle"})).await;
    response.expect(204);
    for name in ["hers", "other"] {
        let path = format!("auth/approle/role/{name}");
        source.post(&path, json!({"role_id": name})).await.expect(204);
    }
    let accessor = source.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"].clone();
    let alias = json!({"name": "hers", "mount_accessor": accessor, "canonical_id": "ada"});
    source.post("identity/entity-alias", alias).await.expect(200);
    let report = import.report(&["--keep", "identity/entity/name/ada"], 5).await;
    assert_eq!(report.status("auth/approle/role/hers"), "blocked");
    destination.get("auth/approle/role/hers").await.expect(404);
    destination.get("auth/approle/role/other").await.expect(200);

    let accessor = destination.get("sys/auth/approle").await.expect(200).json()["data"]["accessor"].clone();
    let alias = json!({"name": "hers", "mount_accessor": accessor, "canonical_id": "ada"});
    destination.post("identity/entity-alias", alias).await.expect(200);
    let row = import
        .report(&[], 5)
        .await
        .entry("objects", "identity/entity/name/ada")
        .to_string();
    assert!(
        row.contains("unlock a login of ada") && !row.contains("hers"),
        "{row}"
    );
    let report = import.report(&["--keep", "identity/entity/name/ada"], 0).await;
    assert_eq!(report.status("auth/approle/role/hers"), "created");
}

#[tokio::test]
async fn offboarding_someone_whom_an_import_has_disabled_lasts() {
    let cluster = || TestCluster::builder().nodes(1).start();
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    for name in ["ada", "kim", "legacy"] {
        write(&source, (name, name), true, None).await;
    }
    import.report(&[], 0).await;
    import.report(&[], 0).await.assert_nothing_copied();
    // Release 0.4 recorded no update time.
    let ledger = ledger_path(&source).await;
    let mut records = destination.get(&ledger).await.expect(200).json()["data"]["records"].take();
    let record = records["identity/entity/id/legacy"].as_object_mut();
    record.expect("a record").remove("update_time").expect("a time");
    destination
        .post(&ledger, json!({"records": records}))
        .await
        .expect(204);
    for name in ["ada", "legacy"] {
        new.succeed(&["user", "offboard", name, "--yes"]);
    }
    for name in ["ada", "kim", "legacy"] {
        write(&source, (name, name), false, None).await;
    }
    let report = import.report(&[], 5).await;
    for path in ["identity/entity/name/ada", "identity/entity/name/legacy"] {
        assert_eq!(report.status(path), "conflict");
        assert!(is_disabled(&destination, path).await);
    }
    assert!(!is_disabled(&destination, "identity/entity/name/kim").await);
}
