//! Tests of the write features beyond setec's: check-and-set, patches, soft deletion and metadata.

use super::fixture::{OneNode, ServiceLayer, audit, caller, deadline, full_name, root, version};
use crate::lone_node;
use conclave_audit::AuditQuery;
use conclave_cluster::{
    command::VersionRef,
    model::{Action, EndAction, OutcomeKind, Version, VersionState},
};
use conclave_service::operations::{
    Caller, CasCondition, Change, Depth, FetchedVersion, FolderQuery, NewValue, OperationError,
    SecretConfiguration, SecretFacts, StoreSettings, VersionSelection, WriteResult, WriteRules,
};
use conclave_types::{
    name::{StoreName, StorePath},
    plaintext::Plaintext,
};
use serde_json::json;
use std::time::Duration;

fn text(value: &str) -> Plaintext {
    Plaintext::new(value.as_bytes().to_vec())
}

/// One caller of an API whose writes activate the new version.
struct ActivatingClient<'e> {
    edge: &'e ServiceLayer,
    caller: Caller,
}

impl ActivatingClient<'_> {
    async fn write(&self, value: &str, follows: CasCondition) -> Result<WriteResult, OperationError> {
        self.write_new(NewValue::Value(text(value)), follows).await
    }

    async fn write_new(
        &self,
        new: NewValue<'_>,
        follows: CasCondition,
    ) -> Result<WriteResult, OperationError> {
        let rules = WriteRules::activating(Some(10)).following(follows);
        let (operations, app) = (&self.edge.operations, full_name("app"));
        operations
            .write(&self.caller, &app, new, &rules, deadline())
            .await
    }

    async fn fetch(&self, which: VersionRef) -> Result<FetchedVersion, OperationError> {
        let (operations, app) = (&self.edge.operations, full_name("app"));
        operations.fetch(&self.caller, &app, which, deadline()).await
    }

    async fn change(&self, change: Change<'_>) -> Result<(), OperationError> {
        let (operations, app) = (&self.edge.operations, full_name("app"));
        operations.change(&self.caller, &app, change, deadline()).await
    }

    async fn configure(
        &self,
        change: impl Fn(&mut SecretConfiguration) + Send + Sync,
    ) -> Result<(), OperationError> {
        let configure = |facts: Option<&SecretFacts>| {
            let mut configuration = facts.map(SecretConfiguration::of).unwrap_or_default();
            change(&mut configuration);
            Ok(configuration)
        };
        self.change(Change::Configure(&configure)).await
    }

    /// The numbers and states of all versions.
    async fn states(&self) -> Vec<(u32, VersionState)> {
        let (operations, app) = (&self.edge.operations, full_name("app"));
        let seen = operations.describe(&self.caller, &app, deadline()).await.unwrap();
        let versions = seen.versions.iter();
        versions.map(|seen| (seen.version.get(), seen.state)).collect()
    }
}

fn cas_version(number: u32) -> CasCondition {
    CasCondition::Version(version(number))
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_set_compares_with_the_active_version() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    let written = kv.write("one", CasCondition::Nothing).await.ok().unwrap();
    assert_eq!(
        (written.version.version, written.secret.active),
        (version(1), Some(version(1)))
    );
    let again = kv.write("one", CasCondition::Nothing).await;
    assert!(matches!(again, Err(OperationError::CheckAndSet)));
    // setec stages a version, and leaves the first active.
    let staged = edge.put(&root, "app", "staged").await.unwrap();
    assert_eq!((staged.version, staged.active), (version(2), false));
    let written = kv.write("staged", cas_version(1)).await.ok().unwrap();
    assert_eq!(
        (written.version.version, written.stored),
        (version(3), true),
        "an equal value is never there already"
    );
    assert!(matches!(
        kv.write("late", cas_version(1)).await,
        Err(OperationError::CheckAndSet)
    ));

    // Check-and-set still names the active version after it is deleted.
    kv.change(Change::Delete(VersionSelection::Active)).await.unwrap();
    let fetched = kv.fetch(VersionRef::Active).await.ok().unwrap();
    assert!(fetched.value.is_none() && fetched.version.hidden_ms.is_some());
    assert_eq!(fetched.secret.active, Some(version(3)));
    assert!(matches!(
        kv.write("again", CasCondition::Nothing).await,
        Err(OperationError::CheckAndSet)
    ));
    assert!(kv.write("four", cas_version(3)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn setec_treats_deleted_versions_as_absent() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    assert!(kv.write("one", CasCondition::Anything).await.is_ok());
    kv.change(Change::Delete(VersionSelection::Active)).await.unwrap();
    let info = edge
        .operations
        .info(&root, &full_name("app"), deadline())
        .await
        .unwrap();
    assert_eq!((info.active, info.held_versions().count()), (None, 0));
    let listed = edge
        .operations
        .list(&root, &StorePath::setec(), deadline())
        .await
        .unwrap();
    assert_eq!(
        (listed[0].versions.active(), listed[0].versions.numbers().count()),
        (None, 0)
    );
    let put = edge.put(&root, "app", "two").await.unwrap();
    assert_eq!((put.version, put.active), (version(2), true));
    assert_eq!(
        edge.get(&root, "app", VersionRef::Active).await.unwrap(),
        (2, "two".to_owned())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_patches_lose_no_update() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    let append = |value: Plaintext| Ok(Plaintext::new([value.as_bytes(), b"+"].concat()));
    let missing = kv.write_new(NewValue::Of(&append), CasCondition::Anything).await;
    assert!(matches!(missing, Err(OperationError::NotFound)));
    assert!(kv.write("", CasCondition::Anything).await.is_ok());
    let appended = (0..20).map(|_| kv.write_new(NewValue::Of(&append), CasCondition::Anything));
    let appended = futures::future::join_all(appended).await;
    assert!(appended.iter().all(Result::is_ok));
    assert_eq!(
        edge.get(&root, "app", VersionRef::Active).await.unwrap(),
        (21, "+".repeat(20))
    );
    let late = kv.write_new(NewValue::Of(&append), cas_version(20)).await;
    assert!(matches!(late, Err(OperationError::CheckAndSet)));
    let refused = |_| Err(OperationError::Invalid("no".to_owned()));
    let refused = kv.write_new(NewValue::Of(&refused), CasCondition::Anything).await;
    assert!(matches!(refused, Err(OperationError::Invalid(_))));
    kv.change(Change::Delete(VersionSelection::Active)).await.unwrap();
    let deleted = kv.write_new(NewValue::Of(&append), CasCondition::Anything).await;
    assert!(matches!(deleted, Err(OperationError::NotAvailable)));

    let records = audit(&edge, AuditQuery::default()).await;
    let looks = records.iter().filter(|record| record.action == Action::Info);
    let failed = looks
        .filter(|record| record.outcome == OutcomeKind::NotFound)
        .count();
    assert_eq!(failed, 1, "probing for names this way is audited");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_are_deleted_undeleted_and_destroyed() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let kv = ActivatingClient {
        edge: &edge,
        caller: root(),
    };
    let absent = kv.change(Change::Destroy(vec![version(1)])).await;
    assert!(matches!(absent, Err(OperationError::NotFound)));
    for value in ["one", "two", "three"] {
        assert!(kv.write(value, CasCondition::Anything).await.is_ok());
    }
    let numbered = |numbers: &[u32]| numbers.iter().copied().map(version).collect::<Vec<Version>>();
    let deleted = VersionState::Deleted {
        until_ms: Some(u64::MAX),
    };
    use VersionState::{Destroyed, Enabled};
    kv.change(Change::Delete(VersionSelection::Numbered(numbered(&[1, 2, 9]))))
        .await
        .unwrap();
    assert_eq!(kv.states().await, [(1, deleted), (2, deleted), (3, Enabled)]);
    kv.change(Change::Undelete(numbered(&[2, 3, 9]))).await.unwrap();
    kv.change(Change::Destroy(numbered(&[1, 9]))).await.unwrap();
    kv.change(Change::Undelete(numbered(&[1]))).await.unwrap();
    assert_eq!(kv.states().await, [(1, Destroyed), (2, Enabled), (3, Enabled)]);
    let fetched = kv.fetch(VersionRef::Number(version(1))).await.ok().unwrap();
    assert!(fetched.value.is_none() && fetched.version.state == Destroyed);
    assert!(
        kv.fetch(VersionRef::Number(version(2)))
            .await
            .ok()
            .unwrap()
            .value
            .is_some()
    );
    let unknown = kv.fetch(VersionRef::Number(version(9))).await;
    assert!(matches!(unknown, Err(OperationError::VersionNotFound)));

    let records = audit(&edge, AuditQuery::default()).await;
    let count_entries = |detail: &str| {
        let plain = records
            .iter()
            .filter_map(|record| record.plain.as_ref().ok()?.as_ref());
        plain
            .filter(|plain| plain.detail.as_deref() == Some(detail))
            .count()
    };
    assert_eq!(count_entries("deleted, recoverably: version 1, 2, 9"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secrets_settings_are_stored_and_enforced() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let kv = ActivatingClient {
        edge: &edge,
        caller: root(),
    };
    // Configure the secret before it has a version.
    let configured = kv.configure(|configuration| {
        configuration
            .metadata
            .custom
            .insert("owner".to_owned(), "alice".to_owned());
        configuration.metadata.keep_versions = Some(2);
    });
    configured.await.unwrap();
    assert!(matches!(
        kv.fetch(VersionRef::Active).await,
        Err(OperationError::VersionNotFound)
    ));
    for value in ["one", "two", "three"] {
        let written = kv.write(value, CasCondition::Anything).await.ok().unwrap();
        assert_eq!(written.secret.metadata.custom["owner"], "alice");
    }
    assert_eq!(kv.states().await.len(), 2);
    let configured = kv.configure(|configuration| {
        configuration.settings.check_and_set_required = true;
        configuration.settings.default_lifetime_ms = Some(1);
        configuration.settings.default_on_end = EndAction::Delete;
    });
    configured.await.unwrap();
    assert!(matches!(
        kv.write("four", CasCondition::Anything).await,
        Err(OperationError::CheckAndSetRequired)
    ));
    let written = kv.write("four", cas_version(3)).await.ok().unwrap();
    assert_eq!(written.version.hidden_ms, Some(written.version.made_ms + 1));
    let patience = deadline();
    while kv.fetch(VersionRef::Active).await.ok().unwrap().value.is_some() {
        assert!(tokio::time::Instant::now() < patience, "it never expires");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // An undeleted version gets a new TTL.
    let configured = kv.configure(|configuration| configuration.settings.default_lifetime_ms = Some(60_000));
    configured.await.unwrap();
    kv.change(Change::Undelete(vec![version(4)])).await.unwrap();
    let fetched = kv.fetch(VersionRef::Active).await.ok().unwrap();
    assert!(fetched.value.is_some() && fetched.version.hidden_ms > Some(written.version.made_ms + 60_000));
    assert_eq!(fetched.secret.metadata.custom["owner"], "alice");
}

#[tokio::test(flavor = "multi_thread")]
async fn store_settings_apply_to_secrets_without_their_own() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    let (operations, store) = (&edge.operations, StorePath::setec());
    let configure = async |settings: StoreSettings| {
        let change = move |_| Ok(settings);
        operations
            .configure_store(&root, &store, &change, deadline())
            .await
            .unwrap();
        let stored_settings = operations
            .store_settings(&root, &store, deadline())
            .await
            .unwrap();
        assert_eq!(stored_settings, settings);
    };
    configure(StoreSettings {
        check_and_set_required: true,
        ..Default::default()
    })
    .await;
    let of_nothing = kv.write("one", CasCondition::Anything).await;
    assert!(matches!(of_nothing, Err(OperationError::CheckAndSetRequired)));
    configure(StoreSettings {
        keep_versions: Some(2),
        ..Default::default()
    })
    .await;
    for value in ["one", "two", "three", "four"] {
        assert!(kv.write(value, CasCondition::Anything).await.is_ok());
    }
    let retained_versions = kv
        .states()
        .await
        .into_iter()
        .filter(|(_, state)| *state != VersionState::Destroyed);
    assert_eq!(
        retained_versions.map(|(number, _)| number).collect::<Vec<_>>(),
        [3, 4]
    );
    // The greater of the secret's and the store's limit applies immediately.
    kv.configure(|configuration| configuration.metadata.keep_versions = Some(1))
        .await
        .unwrap();
    let seen = kv.fetch(VersionRef::Active).await.ok().unwrap().secret;
    assert_eq!(
        (seen.metadata.keep_versions, seen.settings.keep_versions),
        (Some(1), Some(2))
    );
    configure(StoreSettings {
        check_and_set_required: true,
        lifetime_ms: Some(60_000),
        ..Default::default()
    })
    .await;
    assert!(matches!(
        kv.write("five", CasCondition::Anything).await,
        Err(OperationError::CheckAndSetRequired)
    ));
    let written = kv.write("five", cas_version(4)).await.ok().unwrap();
    assert_eq!(written.version.hidden_ms, Some(written.version.made_ms + 60_000));
    // setec's writes ignore it.
    assert!(edge.put(&root, "app", "six").await.is_ok());
    assert!(
        edge.operations
            .list(&root, &store, deadline())
            .await
            .unwrap()
            .len()
            == 1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_respect_a_raised_store_version_limit() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    for number in 1..=10 {
        let value = number.to_string();
        assert!(kv.write(&value, CasCondition::Anything).await.is_ok());
    }
    let raise = |settings: StoreSettings| {
        Ok(StoreSettings {
            keep_versions: Some(100),
            ..settings
        })
    };
    let store = StorePath::setec();
    let raised = edge.operations.configure_store(&root, &store, &raise, deadline());
    raised.await.unwrap();
    assert!(edge.put(&root, "app", "by setec").await.is_ok());
    let states = kv.states().await.into_iter();
    assert_eq!(
        states
            .filter(|(_, state)| *state != VersionState::Destroyed)
            .count(),
        11
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_ignore_a_removed_version_limit() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    let kv = ActivatingClient {
        edge: &edge,
        caller: root.clone(),
    };
    let retained_count = async || {
        let states = kv.states().await.into_iter();
        states
            .filter(|(_, state)| *state != VersionState::Destroyed)
            .count()
    };
    let store_keeps = async |keep_versions: Option<u32>| {
        let change = move |settings: StoreSettings| {
            Ok(StoreSettings {
                keep_versions,
                ..settings
            })
        };
        let (operations, store) = (&edge.operations, StorePath::setec());
        let configured = operations.configure_store(&root, &store, &change, deadline());
        configured.await.unwrap();
    };
    store_keeps(Some(2)).await;
    for value in ["one", "two", "three"] {
        assert!(kv.write(value, CasCondition::Anything).await.is_ok());
    }
    assert_eq!(retained_count().await, 2);
    store_keeps(None).await;
    assert!(edge.put(&root, "app", "by setec").await.is_ok());
    assert_eq!(retained_count().await, 3);

    // The secret's own limit.
    for keep_versions in [Some(3), None] {
        let configured = kv.configure(|configuration| configuration.metadata.keep_versions = keep_versions);
        configured.await.unwrap();
    }
    assert!(edge.put(&root, "app", "by setec again").await.is_ok());
    assert_eq!(retained_count().await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_shows_what_its_reader_may_see() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    for name in ["app/api", "app/db/one", "app/db/two", "other", "zone/x"] {
        edge.put(&root, name, "v").await.unwrap();
    }
    let list_page = async |caller: &Caller, folder: &str, depth: Depth, after: &str, limit: usize| {
        let section = FolderQuery {
            folder: folder.to_owned(),
            depth,
            after: after.to_owned(),
            limit,
        };
        let store = StorePath::setec();
        let page = edge.operations.page(caller, &store, section, deadline());
        let page = page.await.ok().unwrap();
        (page.entries.join(" "), page.has_more)
    };
    let page = async |caller: &Caller, folder: &str, after: &str, limit: usize| {
        list_page(caller, folder, Depth::Folder, after, limit).await
    };
    assert_eq!(
        page(&root, "", "", usize::MAX).await,
        ("app/ other zone/".to_owned(), false)
    );
    assert_eq!(page(&root, "", "app/", 1).await, ("other".to_owned(), true));
    assert_eq!(page(&root, "app/", "", 100).await, ("api db/".to_owned(), false));
    let reader = caller(
        "cn:reader",
        json!([{"action": ["info"], "secret": ["app/db/two", "other"]}]),
    );
    assert_eq!(page(&reader, "", "", 100).await, ("app/ other".to_owned(), false));
    assert_eq!(page(&reader, "app/db/", "", 100).await, ("two".to_owned(), false));

    let all = async |caller: &Caller, after: &str, limit: usize| {
        list_page(caller, "app/", Depth::All, after, limit).await
    };
    assert_eq!(all(&root, "", 2).await, ("api db/one".to_owned(), true));
    assert_eq!(all(&root, "db/one", 2).await, ("db/two".to_owned(), false));
    assert_eq!(all(&reader, "", 100).await, ("db/two".to_owned(), false));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_write_requires_its_permissions() {
    let node = OneNode::start().await;
    let (edge, root) = (node.unsealed().await, root());
    edge.put(&root, "app", "v").await.unwrap();
    let may = |actions: &[&str]| ActivatingClient {
        edge: &edge,
        caller: caller("cn:one", json!([{"action": actions, "secret": ["*"]}])),
    };
    let putting = may(&["put"]);
    let denied = [
        putting.write("w", CasCondition::Anything).await.err(),
        putting.fetch(VersionRef::Active).await.err(),
        putting
            .change(Change::Delete(VersionSelection::Active))
            .await
            .err(),
        putting
            .configure(|configuration| configuration.settings.keep_versions = Some(1))
            .await
            .err(),
    ];
    for error in denied {
        assert!(matches!(error, Some(OperationError::Denied)), "{error:?}");
    }
    assert!(
        putting
            .configure(|configuration| configuration.metadata.description = "d".to_owned())
            .await
            .is_ok()
    );
    let reader = may(&["get"]).fetch(VersionRef::Active).await.ok().unwrap();
    assert!(reader.value.is_some() && reader.secret.metadata.description.is_empty());
    let seeing = may(&["get", "info"])
        .fetch(VersionRef::Active)
        .await
        .ok()
        .unwrap();
    assert_eq!(seeing.secret.metadata.description, "d");
    assert!(
        may(&["put", "activate"])
            .write("w", CasCondition::Anything)
            .await
            .is_ok()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_version_rules_requires_delete_on_what_they_cover() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let other = StorePath {
        store: StoreName::new("other").unwrap(),
        ..StorePath::setec()
    };
    let all = ["get", "info", "put", "create-version", "activate", "delete"];
    let operate = json!({ "action": ["operate"] });
    let in_other =
        |pattern: &str| json!({ "action": ["put", "delete"], "secret": [pattern], "store": "other" });
    for (grants, store, is_allowed) in [
        (json!([operate]), &other, false),
        (json!([in_other("*")]), &other, false),
        (json!([operate, in_other("app/*")]), &other, false),
        (json!([operate, in_other("*")]), &StorePath::setec(), false),
        (json!([operate, in_other("*")]), &other, true),
        (json!([operate, { "action": all, "secret": ["*"] }]), &other, true),
    ] {
        let caller = caller("uri:operator", grants.clone());
        let change = |settings: StoreSettings| Ok(settings);
        let configured = edge
            .operations
            .configure_store(&caller, store, &change, deadline())
            .await;
        match is_allowed {
            true => configured.unwrap(),
            false => assert!(matches!(configured, Err(OperationError::Denied)), "{grants}"),
        }
    }

    // Clearing a secret's own limit brings back the default, which can be lower.
    let [owner, writer] = [
        root(),
        caller(
            "uri:writer",
            json!([{ "action": ["put", "activate"], "secret": ["*"] }]),
        ),
    ]
    .map(|caller| ActivatingClient { edge: &edge, caller });
    let keep = |versions: Option<u32>| {
        move |configuration: &mut SecretConfiguration| configuration.metadata.keep_versions = versions
    };
    assert!(matches!(
        writer.configure(keep(Some(50))).await,
        Err(OperationError::Denied)
    ));
    owner.configure(keep(Some(50))).await.unwrap();
    assert!(matches!(
        writer.configure(keep(None)).await,
        Err(OperationError::Denied)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setec_put_obeys_an_opt_in_made_at_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let clusters = lone_node::start_three(folder.path()).await;
    let nodes: Vec<OneNode> = clusters.into_iter().map(OneNode::from_cluster).collect();
    let key_file = nodes[0].key_file("seal.key");
    let edges: Vec<ServiceLayer> = nodes.iter().map(|node| node.service_layer(&key_file)).collect();
    for edge in &edges {
        edge.wait(|status| status.sealed.is_none()).await;
    }
    let (root, store) = (root(), StorePath::setec());
    for round in 0..18 {
        let applies_to_setec = round % 2 == 1;
        let change = |_: StoreSettings| {
            Ok(StoreSettings {
                check_and_set_required: true,
                applies_to_setec,
                ..StoreSettings::default()
            })
        };
        let (first, second) = (&edges[round % 3], &edges[(round + 1) % 3]);
        first
            .operations
            .configure_store(&root, &store, &change, deadline())
            .await
            .unwrap();
        let put = second.put(&root, "app", &round.to_string()).await;
        match applies_to_setec {
            true => assert!(matches!(put, Err(OperationError::CheckAndSetRequired)), "{put:?}"),
            false => assert!(put.is_ok(), "{put:?}"),
        }
    }
}
