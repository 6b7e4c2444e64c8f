//! Secrets that Scaleway's API has scheduled for deletion.

use super::apis::{Apis, Deleter, Writer};
use serde_json::json;

#[tokio::test]
async fn restoring_a_secret_restores_its_scheduled_versions() {
    let apis = Apis::start().await;
    for number in 1..=4 {
        assert!(apis.write(Writer::VaultPut, "app", number).await);
    }
    let path = apis.scaleway_path("app").await;
    assert!(apis.delete(Deleter::VaultDelete, "app").await);
    apis.scaleway
        .post(&format!("{path}/versions/2/disable"), json!({}))
        .await
        .expect(200);
    for number in [2, 4] {
        apis.scaleway
            .delete(&format!("{path}/versions/{number}"))
            .await
            .expect(204);
    }
    assert_eq!(apis.vault.fields("app").await.1, 3);
    apis.scaleway.delete(&path).await.expect(204);
    apis.scaleway
        .post(&format!("{path}/restore"), json!({}))
        .await
        .expect(200);

    // Version 1 was deleted through Vault's API, where no restore was asked for.
    for (number, status) in [
        (1, "scheduled_for_deletion"),
        (2, "disabled"),
        (3, "enabled"),
        (4, "enabled"),
    ] {
        let version = apis.scaleway.get(&format!("{path}/versions/{number}")).await;
        assert_eq!(version.expect(200).json()["status"], status, "version {number}");
    }
    assert_eq!(apis.vault.fields("app").await.1, 4);
}

#[tokio::test]
async fn destroying_by_name_reaches_former_secrets_but_not_renamed_ones() {
    let apis = Apis::start().await;
    let create = async |number: u32| {
        assert!(apis.write(Writer::VaultPut, "app", number).await);
        apis.scaleway_path("app").await
    };
    let former = create(1).await;
    apis.scaleway.delete(&former).await.expect(204);
    let renamed = create(2).await;
    apis.scaleway
        .patch(&renamed, json!({ "name": "other" }))
        .await
        .expect(200);
    apis.scaleway.delete(&renamed).await.expect(204);
    let current = create(3).await;

    assert!(apis.delete(Deleter::VaultDestroy, "app").await);
    let version = apis.scaleway.get(&format!("{former}/versions/1")).await;
    assert_eq!(version.expect(200).json()["status"], "deleted");
    assert!(apis.is_readable("app", 3).await);

    assert!(apis.delete(Deleter::VaultMetadata, "app").await);
    for path in [former, current] {
        apis.scaleway.get(&path).await.expect(404);
    }
    apis.scaleway
        .post(&format!("{renamed}/restore"), json!({}))
        .await
        .expect(200);
    assert!(apis.is_readable("other", 2).await);
}
