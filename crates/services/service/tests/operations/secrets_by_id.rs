//! Tests of secrets addressed by ID: renaming, deletion, restoring, protection and final destruction.

use super::fixture::{OneNode, ServiceLayer, audit, caller, deadline, full_name, root, version};
use conclave_audit::AuditQuery;
use conclave_cluster::{
    command::{VersionChange, VersionRef},
    model::{Action, EndAction, SecretId, SecretSettings, VersionState},
};
use conclave_proto::Permission;
use conclave_service::{
    leases::ProjectPermissions,
    operations::{
        Caller, Change, FetchedVersion, NewValue, NewVersion, OperationError, SecretConfiguration,
        SecretDetails, SecretFacts, Target, UnavailableReason, VersionConfiguration, VersionFacts,
        VersionMetadata, WriteResult, WriteRules,
    },
};
use conclave_types::{
    name::{Folder, NamespacePath, StorePath, Uuid},
    plaintext::Plaintext,
};
use serde_json::json;
use std::{sync::Arc, time::Duration};

const WEEK_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// One caller of an API that addresses secrets by ID.
#[derive(Clone)]
struct IdClient<'e> {
    edge: &'e ServiceLayer,
    caller: Caller,
    store: StorePath,
}

impl<'e> IdClient<'e> {
    fn new(edge: &'e ServiceLayer) -> Self {
        Self {
            edge,
            caller: root(),
            store: StorePath::setec(),
        }
    }

    fn target(&self, secret: SecretId) -> Target<'_> {
        let store = &self.store;
        Target::Id { secret, store }
    }

    async fn create(&self, name: &str, settings: SecretSettings) -> Result<SecretId, OperationError> {
        let configuration = SecretConfiguration {
            settings,
            ..SecretConfiguration::default()
        };
        let (operations, name) = (&self.edge.operations, full_name(name));
        let creating = operations.create(&self.caller, &name, configuration, deadline());
        creating.await.map(|seen| seen.secret.secret)
    }

    async fn write(&self, secret: SecretId, value: &str) -> Result<WriteResult, OperationError> {
        self.write_by(secret, value, &WriteRules::activating(None)).await
    }

    async fn write_by(
        &self,
        secret: SecretId,
        value: &str,
        rules: &WriteRules,
    ) -> Result<WriteResult, OperationError> {
        let value = NewValue::Value(Plaintext::new(value.into()));
        let target = self.target(secret);
        let writing = self
            .edge
            .operations
            .write(&self.caller, target, value, rules, deadline());
        writing.await
    }

    async fn fetch(&self, secret: SecretId, which: VersionRef) -> Result<FetchedVersion, OperationError> {
        let fetching = self
            .edge
            .operations
            .fetch(&self.caller, self.target(secret), which, deadline());
        fetching.await
    }

    async fn value(&self, secret: SecretId, which: VersionRef) -> Option<String> {
        let value = self.fetch(secret, which).await.ok()?.value?;
        String::from_utf8(value.as_bytes().to_vec()).ok()
    }

    async fn describe(&self, secret: SecretId) -> Result<SecretDetails, OperationError> {
        let target = self.target(secret);
        self.edge
            .operations
            .describe(&self.caller, target, deadline())
            .await
    }

    async fn change(&self, secret: SecretId, change: Change<'_>) -> Result<SecretDetails, OperationError> {
        let changing =
            self.edge
                .operations
                .change_and_see(&self.caller, self.target(secret), change, deadline());
        changing.await
    }

    async fn change_state(
        &self,
        secret: SecretId,
        which: VersionRef,
        change: VersionChange,
    ) -> Result<SecretDetails, OperationError> {
        self.change(secret, Change::Switch { which, change }).await
    }

    async fn configure(
        &self,
        secret: SecretId,
        change: impl Fn(&mut SecretConfiguration) + Send + Sync,
    ) -> Result<SecretDetails, OperationError> {
        let configure = |facts: Option<&SecretFacts>| {
            let mut configuration = SecretConfiguration::of(facts.ok_or(OperationError::NotFound)?);
            change(&mut configuration);
            Ok(configuration)
        };
        self.change(secret, Change::Configure(&configure)).await
    }

    async fn rename(&self, secret: SecretId, name: &str) -> Result<SecretDetails, OperationError> {
        let name = full_name(name);
        self.configure(secret, |configuration| configuration.name = Some(name.clone()))
            .await
    }

    async fn remove(&self, secret: SecretId, recoverable_ms: u64) -> Result<SecretDetails, OperationError> {
        self.change(secret, Change::Remove { recoverable_ms }).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_keeps_its_id_and_its_versions_under_another_name() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let a = api.create("a", SecretSettings::default()).await.unwrap();
    let duplicate = api.create("a", SecretSettings::default()).await;
    assert!(matches!(duplicate, Err(OperationError::AlreadyExists)));
    api.write(a, "one").await.ok().unwrap();
    let renamed = api.rename(a, "b/c").await.ok().unwrap();
    assert!(renamed.secret.name == full_name("b/c") && renamed.secret.secret == a);
    assert!(renamed.secret.updated_ms() > renamed.secret.made_ms);
    assert_eq!(api.value(a, VersionRef::Active).await.as_deref(), Some("one"));
    assert_eq!(
        edge.get(&root(), "b/c", VersionRef::Active).await.unwrap().1,
        "one"
    );
    let by_old_name = edge.get(&root(), "a", VersionRef::Active).await;
    assert!(matches!(by_old_name, Err(OperationError::NotFound)));

    // A rename fails if the name is in use, or had the same version numbers before.
    let other = api.create("a", SecretSettings::default()).await.unwrap();
    assert!(matches!(
        api.rename(a, "a").await,
        Err(OperationError::AlreadyExists)
    ));
    api.write(other, "other").await.ok().unwrap();
    edge.put(&root(), "used", "x").await.unwrap();
    let used = full_name("used");
    edge.operations.delete(&root(), &used, deadline()).await.unwrap();
    assert!(matches!(
        api.rename(a, "used").await,
        Err(OperationError::NumbersOverlap)
    ));
    assert_eq!(api.value(a, VersionRef::Active).await.as_deref(), Some("one"));

    // A secret in another store is reported as missing, like an unknown ID.
    let elsewhere = IdClient {
        store: StorePath::from_store_field("team/other").unwrap(),
        ..api.clone()
    };
    assert!(matches!(
        elsewhere.describe(a).await,
        Err(OperationError::NotFound)
    ));
    assert!(matches!(
        api.describe(SecretId([9; 16])).await,
        Err(OperationError::NotFound)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_apply_to_the_secrets_current_name() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let secret = api.create("mine/a", SecretSettings::default()).await.unwrap();
    api.write(secret, "one").await.ok().unwrap();
    let rules = json!([
        { "action": ["get", "info", "put", "activate", "delete"], "secret": ["mine/*"] },
        { "action": ["put"], "secret": ["drop/*"] },
        { "action": ["get", "info"], "secret": ["public/*"] },
    ]);
    let mine = IdClient {
        caller: caller("cn:mine", rules),
        ..api.clone()
    };
    assert!(mine.value(secret, VersionRef::Active).await.is_some());
    assert!(matches!(
        mine.rename(secret, "theirs/a").await,
        Err(OperationError::Denied)
    ));
    mine.rename(secret, "drop/a").await.ok().unwrap();
    // A caller cannot read a value by renaming it to a name that they may read.
    for denied in [
        mine.fetch(secret, VersionRef::Active).await.map(drop),
        mine.describe(secret).await.map(drop),
        mine.rename(secret, "public/a").await.map(drop),
        mine.remove(secret, WEEK_MS).await.map(drop),
    ] {
        assert!(matches!(denied, Err(OperationError::Denied)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_cannot_take_a_secret_from_its_readers() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let secret = api.create("app/a", SecretSettings::default()).await.unwrap();
    api.write(secret, "one").await.ok().unwrap();
    let holder = |permission| {
        let rights = ProjectPermissions {
            only_mounts: None,
            project: Uuid::from_bytes([0; 16]),
            namespace: NamespacePath::root(),
            permission,
            folder: Folder::new("/app").unwrap(),
        };
        let caller = Caller {
            grants: Arc::new(rights.grants(&api.store)),
            ..root()
        };
        IdClient {
            caller,
            ..api.clone()
        }
    };
    let (writer, owner) = (holder(Permission::Write), holder(Permission::Full));
    let once = |to_be: &mut SecretConfiguration| to_be.settings.default_disclosures = Some(1);
    let protected = |to_be: &mut SecretConfiguration| to_be.settings.protected = true;
    for denied in [
        writer.rename(secret, "app/b").await,
        writer.remove(secret, WEEK_MS).await,
        writer.configure(secret, protected).await,
        writer.configure(secret, once).await,
        // It has no permissions on the new name.
        owner.rename(secret, "elsewhere").await,
    ] {
        assert!(matches!(denied, Err(OperationError::Denied)));
    }
    let describe = |to_be: &mut SecretConfiguration| to_be.metadata.description = "d".to_owned();
    assert!(writer.configure(secret, describe).await.is_ok());
    assert!(writer.write(secret, "two").await.is_ok());
    for change in [VersionChange::Disable, VersionChange::Enable] {
        assert!(
            writer
                .change_state(secret, VersionRef::Highest, change)
                .await
                .is_ok()
        );
    }
    assert!(owner.rename(secret, "app/b").await.is_ok());
    assert!(owner.configure(secret, protected).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_secret_is_restored_intact_while_its_name_is_free() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let a = api.create("a", SecretSettings::default()).await.unwrap();
    assert!(api.remove(a, WEEK_MS).await.is_ok());
    assert!(
        api.describe(a)
            .await
            .is_ok_and(|seen| seen.secret.deletion.is_some()),
        "a secret without a version can be restored too"
    );

    let a = api.create("a", SecretSettings::default()).await.unwrap();
    for value in ["one", "two", "three"] {
        api.write(a, value).await.ok().unwrap();
    }
    api.change_state(a, VersionRef::Number(version(2)), VersionChange::Disable)
        .await
        .ok()
        .unwrap();
    let before = api.describe(a).await.ok().unwrap();
    assert!(matches!(
        api.change(a, Change::Restore).await,
        Err(OperationError::NotDeleted)
    ));
    let deleted = api.remove(a, WEEK_MS).await.ok().unwrap();
    let deletion = deleted.secret.deletion.expect("it is deleted");
    assert_eq!(deletion.until_ms - deletion.since_ms, WEEK_MS);
    assert_eq!(
        api.describe(a).await.ok().unwrap().secret.deletion,
        Some(deletion)
    );
    for refused in [
        api.fetch(a, VersionRef::Active).await.map(drop),
        api.write(a, "four").await.map(drop),
        api.rename(a, "b").await.map(drop),
        api.remove(a, WEEK_MS).await.map(drop),
        api.change_state(a, VersionRef::Active, VersionChange::Disable)
            .await
            .map(drop),
    ] {
        assert!(matches!(refused, Err(OperationError::Deleted)));
    }
    // Its name is free immediately.
    let next = api.create("a", SecretSettings::default()).await.unwrap();
    let restored = api.change(a, Change::Restore).await;
    assert!(matches!(restored, Err(OperationError::AlreadyExists)));
    let written = api.write(next, "another").await.ok().unwrap();
    assert_eq!(
        written.version.version,
        version(4),
        "numbers are never reused under one name"
    );
    api.rename(next, "b").await.ok().unwrap();
    let restored = api.change(a, Change::Restore).await.ok().unwrap();
    assert!(restored.secret.deletion.is_none());
    assert!(restored.versions == before.versions && restored.secret.active == before.secret.active);
    assert_eq!(api.value(a, VersionRef::Active).await.as_deref(), Some("three"));

    api.remove(a, 0).await.ok().unwrap();
    let late = api.change(a, Change::Restore).await;
    assert!(matches!(late, Err(OperationError::NotRestorable)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_secret_cannot_be_deleted() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let a = api.create("a", SecretSettings::default()).await.unwrap();
    api.write(a, "one").await.ok().unwrap();
    api.write(a, "two").await.ok().unwrap();
    let protect = |protected| api.configure(a, move |to_be| to_be.settings.protected = protected);
    let updated_ms = api.describe(a).await.ok().unwrap().secret.updated_ms();
    let protected = protect(true).await.ok().unwrap();
    assert!(protected.secret.settings.protected && protected.secret.updated_ms() == updated_ms);
    let name = full_name("a");
    let by_name = edge.operations.delete(&root(), &name, deadline()).await;
    assert!(matches!(by_name, Err(OperationError::Protected)));
    assert!(matches!(
        api.remove(a, WEEK_MS).await,
        Err(OperationError::Protected)
    ));
    let all = Change::Destroy(vec![version(1), version(2)]);
    assert!(matches!(api.change(a, all).await, Err(OperationError::Protected)));
    let week = VersionChange::Delete {
        recoverable_ms: Some(WEEK_MS),
    };
    assert!(api.change_state(a, VersionRef::Highest, week).await.is_ok());
    let last = api.change_state(a, VersionRef::Number(version(1)), week).await;
    assert!(matches!(last, Err(OperationError::Protected)));
    assert_eq!(api.value(a, VersionRef::Active).await.as_deref(), Some("one"));
    protect(false).await.ok().unwrap();
    assert!(api.remove(a, WEEK_MS).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn hiding_the_newest_version_makes_every_reader_fall_back() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let policy = SecretSettings {
        default_lifetime_ms: Some(WEEK_MS),
        default_on_end: EndAction::Disable,
        ..SecretSettings::default()
    };
    let a = api.create("a", policy).await.unwrap();
    for value in ["one", "two"] {
        api.write(a, value).await.ok().unwrap();
    }
    let read = || async { edge.get(&root(), "a", VersionRef::Active).await.unwrap().1 };
    let seen = api
        .change_state(a, VersionRef::Highest, VersionChange::Disable)
        .await
        .ok()
        .unwrap();
    assert_eq!(
        (seen.changed, seen.secret.active),
        (Some(version(2)), Some(version(1)))
    );
    assert_eq!(read().await, "one");
    let disabled = api.fetch(a, VersionRef::Highest).await.ok().unwrap();
    assert!(disabled.value.is_none());
    assert_eq!(disabled.version.unavailable, Some(UnavailableReason::Disabled));

    // The explicit expiry time is cleared too.
    let moment = "2027-01-01T00:00:00+01:00";
    let until = |facts: &VersionFacts| {
        let mut configuration = VersionConfiguration::of(facts);
        configuration.metadata.expires_at = moment.to_owned();
        configuration.expires_ms = Some(1);
        Ok(configuration)
    };
    let which = VersionRef::Highest;
    let ending = Change::ConfigureVersion {
        which,
        configure: &until,
    };
    let seen = api.change(a, ending).await.ok().unwrap();
    assert_eq!(seen.versions[1].metadata.expires_at, moment);
    assert_eq!(
        seen.versions[1].unavailable,
        Some(UnavailableReason::Expired { since_ms: 1 })
    );
    let seen = api
        .change_state(a, VersionRef::Highest, VersionChange::Enable)
        .await
        .ok()
        .unwrap();
    let enabled = &seen.versions[1];
    assert!(enabled.metadata.expires_at.is_empty() && enabled.unavailable.is_none());
    assert_eq!(enabled.expires_ms, Some(enabled.changed_ms + WEEK_MS));
    assert_eq!(read().await, "two");

    let week = VersionChange::Delete {
        recoverable_ms: Some(WEEK_MS),
    };
    let seen = api
        .change_state(a, VersionRef::LatestEnabled, week)
        .await
        .ok()
        .unwrap();
    assert_eq!(seen.version_count(), 2, "it counts until it is destroyed");
    assert_eq!(read().await, "one");
    let enabling = api
        .change_state(a, VersionRef::Highest, VersionChange::Enable)
        .await;
    assert!(
        matches!(enabling, Err(OperationError::NotAvailable)),
        "it is to be restored"
    );
    api.change_state(a, VersionRef::Highest, VersionChange::Undelete)
        .await
        .ok()
        .unwrap();
    assert_eq!(read().await, "two");
    let missing = api
        .change_state(a, VersionRef::Number(version(7)), VersionChange::Disable)
        .await;
    assert!(matches!(missing, Err(OperationError::VersionNotFound)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fallback_never_activates_a_staged_version() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let a = api.create("a", SecretSettings::default()).await.unwrap();
    api.write(a, "one").await.ok().unwrap();
    api.write(a, "two").await.ok().unwrap();
    assert!(!edge.put(&root(), "a", "staged").await.unwrap().active);
    let read = || async {
        edge.get(&root(), "a", VersionRef::Active)
            .await
            .map(|(_, value)| value)
            .ok()
    };
    let switch = |number, change| api.change_state(a, VersionRef::Number(version(number)), change);
    for (number, change, then) in [
        (2, VersionChange::Disable, Some("one")),
        // Disabling and enabling it does not activate it either.
        (3, VersionChange::Disable, Some("one")),
        (3, VersionChange::Enable, Some("one")),
        // No version that a user activated is left.
        (1, VersionChange::Disable, None),
        (2, VersionChange::Enable, Some("two")),
    ] {
        switch(number, change).await.ok().unwrap();
        assert_eq!(read().await.as_deref(), then, "{number} {change:?}");
    }
    edge.operations
        .activate(&root(), &full_name("a"), version(3), deadline())
        .await
        .unwrap();
    switch(3, VersionChange::Disable).await.ok().unwrap();
    assert_eq!(read().await.as_deref(), Some("two"));
    switch(3, VersionChange::Enable).await.ok().unwrap();
    assert_eq!(read().await.as_deref(), Some("staged"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_sets_all_version_properties_in_one_command() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let a = api.create("a", SecretSettings::default()).await.unwrap();
    api.write(a, "one").await.ok().unwrap();
    let rules = WriteRules {
        disable_previous: true,
        lifetime_ms: Some(WEEK_MS),
        disclosures: Some(2),
        on_end: Some(EndAction::DeleteFor {
            recoverable_ms: WEEK_MS,
        }),
        ..WriteRules::activating(None)
    };
    let metadata = VersionMetadata {
        description: "second".to_owned(),
        crc32: Some(7),
        ..VersionMetadata::default()
    };
    let new = |about| NewVersion {
        metadata: metadata.clone(),
        about,
        ..NewValue::Value(Plaintext::new(b"two".to_vec())).into()
    };
    let write = |new| {
        edge.operations
            .write(&api.caller, api.target(a), new, &rules, deadline())
    };
    let refused = write(new(Some(&|_| Err(OperationError::Invalid("no".to_owned()))))).await;
    assert!(matches!(refused, Err(OperationError::Invalid(_))));
    assert_eq!(
        api.describe(a).await.ok().unwrap().versions.len(),
        1,
        "nothing was done"
    );
    let written = write(new(Some(&|metadata| {
        metadata.custom.insert("owner".to_owned(), "me".to_owned());
        Ok(())
    })));
    let written = written.await.ok().unwrap();
    assert_eq!(written.secret.metadata.custom["owner"], "me");
    let version = &written.version;
    assert_eq!(version.metadata.description, "second");
    assert_eq!(
        (version.metadata.crc32, version.disclosures_left),
        (Some(7), Some(2))
    );
    assert_eq!(version.expires_ms, Some(version.made_ms + WEEK_MS));
    let seen = api.describe(a).await.ok().unwrap();
    assert_eq!(seen.versions[0].state, VersionState::Disabled);

    // Reads through any API count, and a used-up version is reported as such.
    assert_eq!(edge.get(&root(), "a", VersionRef::Active).await.unwrap().1, "two");
    assert_eq!(api.value(a, VersionRef::Highest).await.as_deref(), Some("two"));
    let third = api.fetch(a, VersionRef::Highest).await.ok().unwrap();
    assert!(third.value.is_none());
    assert_eq!(third.version.unavailable, Some(UnavailableReason::UsedUp));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_a_hundred_readers_gets_a_single_read_value() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let once = SecretSettings {
        default_disclosures: Some(1),
        ..SecretSettings::default()
    };
    let a = api.create("a", once).await.unwrap();
    api.write(a, "one").await.ok().unwrap();
    let races = (0..100).map(|_| api.value(a, VersionRef::LatestEnabled));
    let winners = futures::future::join_all(races).await;
    assert_eq!(winners.into_iter().flatten().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_changes_are_atomic() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    for round in 0..20 {
        // A rename and a creation race for the same name. One succeeds.
        let (from, to) = (format!("from/{round}"), format!("to/{round}"));
        let moved = api.create(&from, SecretSettings::default()).await.unwrap();
        api.write(moved, "moved").await.ok().unwrap();
        let (renamed, created, written) = tokio::join!(
            api.rename(moved, &to),
            api.create(&to, SecretSettings::default()),
            api.write(moved, "again"),
        );
        assert!(written.is_ok(), "it is found under either name");
        match (renamed, created) {
            (Ok(_), Err(OperationError::AlreadyExists)) | (Err(OperationError::AlreadyExists), Ok(_)) => {}
            (renamed, created) => panic!("{:?} {:?}", renamed.err(), created.err()),
        }
        assert_eq!(
            api.value(moved, VersionRef::Active).await.as_deref(),
            Some("again")
        );

        // A disabled version is never returned.
        let reading = async {
            let before = api.fetch(moved, VersionRef::Highest).await.ok().unwrap();
            let disabled = before.version.unavailable == Some(UnavailableReason::Disabled);
            assert_eq!(before.value.is_none(), disabled);
        };
        let (disabled, ()) = tokio::join!(
            api.change_state(moved, VersionRef::Highest, VersionChange::Disable),
            reading
        );
        assert!(disabled.is_ok());
        assert!(
            api.fetch(moved, VersionRef::Highest)
                .await
                .ok()
                .unwrap()
                .value
                .is_none()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unrestorable_secrets_are_destroyed_with_an_audit_entry() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = IdClient::new(&edge);
    let make = |name: &'static str| async {
        let secret = api.create(name, SecretSettings::default()).await.unwrap();
        api.write(secret, "one").await.ok().unwrap();
        api.write(secret, "two").await.ok().unwrap();
        secret
    };
    let (gone, restorable, halved) = (make("gone").await, make("restorable").await, make("halved").await);
    api.remove(gone, 0).await.ok().unwrap();
    api.remove(restorable, WEEK_MS).await.ok().unwrap();
    let now = VersionChange::Delete {
        recoverable_ms: Some(0),
    };
    api.change_state(halved, VersionRef::Highest, now)
        .await
        .ok()
        .unwrap();
    let day = Duration::from_secs(24 * 60 * 60);
    assert_eq!(
        edge.operations.destroy_overdue(day).await.unwrap(),
        0,
        "others wait"
    );
    assert_eq!(edge.operations.destroy_overdue(Duration::ZERO).await.unwrap(), 2);
    assert_eq!(edge.operations.destroy_overdue(Duration::ZERO).await.unwrap(), 0);
    assert!(matches!(api.describe(gone).await, Err(OperationError::NotFound)));
    assert!(api.change(restorable, Change::Restore).await.is_ok());
    let halved = api.describe(halved).await.ok().unwrap();
    assert_eq!(halved.version_count(), 1);
    let destroyed = AuditQuery {
        name: Some(full_name("gone")),
        ..AuditQuery::default()
    };
    let entries = audit(&edge, destroyed).await;
    let by_node = entries.iter().filter(|entry| entry.action == Action::Delete);
    assert_eq!(by_node.count(), 2, "its deletion, and its end");
}
