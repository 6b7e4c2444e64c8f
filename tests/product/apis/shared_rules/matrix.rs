//! Each rule against each way to write or delete.
//!
//! An import is the one special writer. It leaves a secret alone once its rules or metadata were changed at
//! the destination, and it copies versions as they are at the source, whatever the mount sets.

use super::apis::{Apis, Deleter, Writer, uri};
use serde_json::{Value, json};

/// A rule for a secret's versions.
#[derive(Clone, Copy, Debug)]
enum Rule {
    CheckAndSet,
    Retention,
    Expiry,
}

impl Rule {
    const ALL: [Self; 3] = [Self::CheckAndSet, Self::Retention, Self::Expiry];

    /// The fields that set this rule and clear the others.
    fn fields(self) -> Value {
        let mut fields = no_rules();
        match self {
            Self::CheckAndSet => fields["cas_required"] = json!(true),
            Self::Retention => fields["max_versions"] = json!(2),
            Self::Expiry => fields["delete_version_after"] = json!("1h"),
        }
        fields
    }

    /// Writes to a secret that has version 1, and returns whether the rule took effect.
    async fn is_enforced(self, apis: &Apis, writer: Writer, name: &str) -> bool {
        let is_written = apis.write(writer, name, 2).await;
        assert!(is_written || matches!(self, Self::CheckAndSet), "{name}");
        match self {
            Self::CheckAndSet => {
                assert_eq!(apis.is_readable(name, 2).await, is_written, "{name}");
                !is_written
            }
            Self::Retention => {
                // Version 1 may be retained because it is active, so check version 2.
                for number in [3, 4] {
                    assert!(apis.write(writer, name, number).await, "{name}");
                }
                !apis.is_readable(name, 2).await
            }
            Self::Expiry => {
                let metadata = apis.metadata(name).await;
                let deletion_time = metadata["versions"]["2"]["deletion_time"].as_str();
                !deletion_time.expect("version 2").is_empty()
            }
        }
    }
}

fn no_rules() -> Value {
    json!({ "cas_required": false, "max_versions": 0, "delete_version_after": "0s" })
}

#[tokio::test]
async fn every_writer_obeys_the_rules_of_a_secret() {
    let apis = Apis::start().await;
    for rule in Rule::ALL {
        for writer in Writer::ALL {
            let name = format!("{rule:?}-{writer:?}");
            apis.create(&name).await;
            apis.set_rules(&name, rule.fields()).await;
            match writer {
                Writer::Import => assert!(!apis.write(writer, &name, 2).await, "{name}"),
                _ => assert!(rule.is_enforced(&apis, writer, &name).await, "{name}"),
            }
        }
    }
}

#[tokio::test]
async fn every_writer_obeys_the_rules_of_a_mount_and_setec_after_the_opt_in() {
    let apis = Apis::start().await;
    for has_opted_in in [false, true] {
        for rule in Rule::ALL {
            let mut fields = rule.fields();
            if has_opted_in {
                fields["apply_to_setec"] = json!(true);
            }
            let response = apis.vault.post("secret/config", fields).await;
            assert_eq!(
                response.text().contains("apply_to_setec=true"),
                !has_opted_in,
                "{rule:?}"
            );
            response.expect(if has_opted_in { 204 } else { 200 });
            for writer in Writer::ALL {
                let name = format!("{has_opted_in}-{rule:?}-{writer:?}");
                apis.create(&name).await;
                let obeys = writer != Writer::Import && (has_opted_in || !writer.needs_opt_in());
                assert_eq!(rule.is_enforced(&apis, writer, &name).await, obeys, "{name}");
            }
        }
    }

    // The opt-in covers new secrets, and survives a change of the rules.
    assert!(apis.write(Writer::SetecPut, "new", 1).await);
    assert_ne!(apis.metadata("new").await["versions"]["1"]["deletion_time"], "");
    apis.vault.post("secret/config", no_rules()).await.expect(204);
    let config = apis.vault.get("secret/config").await.expect(200).json();
    assert_eq!(config["data"]["apply_to_setec"], true);

    // setec's API serves no other mount, so there is nothing to warn about or to opt in to.
    apis.vault
        .post("sys/mounts/team", json!({ "type": "kv-v2" }))
        .await
        .expect(204);
    apis.vault
        .post("team/config", Rule::Expiry.fields())
        .await
        .expect(204);
    apis.vault
        .post("team/config", json!({ "apply_to_setec": true }))
        .await
        .expect(400);
}

#[tokio::test]
async fn no_api_takes_the_last_version_of_a_protected_secret() {
    let mut apis = Apis::start().await;
    let protect = async |name: &str| {
        let path = format!("{}/protect", apis.scaleway_path(name).await);
        apis.scaleway.post(&path, json!({})).await.expect(200);
    };
    apis.create("plain").await;
    protect("plain").await;
    for deleter in Deleter::ALL {
        assert!(!apis.delete(deleter, "plain").await, "{deleter:?}");
        assert!(apis.is_readable("plain", 1).await, "{deleter:?}");
    }
    let destroyed = json!({ "version": 1, "written": "1", "state": "destroyed" });
    let import = json!({ "secret": "plain", "source": "test", "active": 1, "versions": [destroyed] });
    apis.native("secrets/import", import).await.expect(200);
    assert!(apis.is_readable("plain", 1).await, "an import hid it");

    // An expiry hides the last version, which then cannot be destroyed either.
    apis.set_rules(
        "expiring",
        json!({ "max_versions": 1, "delete_version_after": "10m" }),
    )
    .await;
    protect("expiring").await;
    assert!(apis.write(Writer::VaultPut, "expiring", 1).await);
    apis.cluster.advance_clock_s(600).await;
    assert!(!apis.is_readable("expiring", 1).await);
    for deleter in Deleter::ALL.into_iter().filter(|deleter| deleter.destroys()) {
        assert!(!apis.delete(deleter, "expiring").await, "{deleter:?}");
    }
    apis.set_rules("expiring", no_rules()).await;
    apis.vault
        .post("secret/undelete/expiring", json!({ "versions": [1] }))
        .await
        .expect(204);
    assert!(apis.is_readable("expiring", 1).await);
}

#[tokio::test]
async fn what_any_api_reports_as_destroyed_is_not_restored() {
    let apis = Apis::start().await;
    for deleter in Deleter::ALL.into_iter().filter(|deleter| deleter.destroys()) {
        let name = format!("{deleter:?}");
        apis.create(&name).await;
        let path = apis.scaleway_path(&name).await;
        apis.scaleway.delete(&path).await.expect(204);
        let is_destroyed = apis.delete(deleter, &name).await;
        // The others report that they found no such secret.
        let reaches_it = matches!(
            deleter,
            Deleter::Setec | Deleter::VaultDestroy | Deleter::VaultMetadata
        );
        assert_eq!(is_destroyed, reaches_it, "{name}");
        apis.scaleway.post(&format!("{path}/restore"), json!({})).await;
        assert_eq!(apis.is_readable(&name, 1).await, !is_destroyed, "{name}");
    }
}

#[tokio::test]
async fn no_writer_takes_or_changes_ownership() {
    let (apis, _point) = Apis::start_with_decision_point(|_| true).await;
    for writer in Writer::ALL {
        let name = format!("unowned-{writer:?}");
        apis.create(&name).await;
        assert!(apis.write(writer, &name, 2).await, "{name}");
        assert_eq!(
            apis.metadata(&name).await["custom_metadata"],
            Value::Null,
            "{name}"
        );

        let name = format!("owned-{writer:?}");
        apis.create(&name).await;
        apis.crud
            .post("/metadata/owner", json!({ "uri": uri(&name), "owner": "team" }))
            .await
            .expect(200);
        assert_eq!(
            apis.write(writer, &name, 2).await,
            writer != Writer::Import,
            "{name}"
        );
        assert_eq!(
            apis.metadata(&name).await["custom_metadata"],
            json!({ "owner": "team" }),
            "{name}"
        );
    }
    for writer in [Writer::CrudWrite, Writer::CrudField, Writer::CrudCopy] {
        let name = format!("created-{writer:?}");
        assert!(apis.write(writer, &name, 1).await, "{name}");
        assert!(
            apis.metadata(&name).await["custom_metadata"]["owner"].is_string(),
            "{name}"
        );
    }
}

#[tokio::test]
async fn metadata_check_and_set_covers_changes_through_other_apis() {
    let apis = Apis::start().await;
    apis.create("app").await;
    let path = apis.scaleway_path("app").await;
    let set_owner = async |owner: &str| {
        apis.crud
            .post("/metadata/owner", json!({ "uri": uri("app"), "owner": owner }))
            .await
    };
    set_owner("first").await.expect(200);
    let stale = json!({ "metadata_cas": 0, "custom_metadata": { "a": "b" } });
    apis.vault.post("secret/metadata/app", stale).await.expect(400);

    apis.set_rules("app", json!({ "metadata_cas": 1, "metadata_cas_required": true }))
        .await;
    set_owner("second").await.expect(409);
    let policy = json!({ "ephemeral_policy": { "time_to_live": "60s", "action": "delete" } });
    apis.scaleway.patch(&path, policy).await.expect(412);
    // Vault's metadata has no description.
    apis.scaleway
        .patch(&path, json!({ "description": "d" }))
        .await
        .expect(200);
}
