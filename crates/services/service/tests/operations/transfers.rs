//! Tests of copying and moving values between secrets.

use super::fixture::{OneNode, ServiceLayer, audit, caller, deadline, full_name, root, version};
use conclave_audit::AuditQuery;
use conclave_cluster::{
    command::VersionRef,
    model::{Action, OutcomeKind, SecretSettings},
};
use conclave_service::operations::{
    Caller, Change, NewValue, NewVersion, OperationError, SecretConfiguration, SecretMetadata, StoreSettings,
    Transfer, VersionSelection, WriteResult, WriteRules,
};
use conclave_types::{name::StorePath, plaintext::Plaintext};
use serde_json::json;

struct Transfers<'e> {
    edge: &'e ServiceLayer,
    caller: Caller,
}

impl Transfers<'_> {
    async fn transfer(
        &self,
        from: &str,
        to: &str,
        transfer: Transfer<'_>,
    ) -> Result<WriteResult, OperationError> {
        let (from, to, caller) = (full_name(from), full_name(to), &self.caller);
        let operations = &self.edge.operations;
        operations
            .transfer((caller, &from), (caller, &to), transfer, None, deadline())
            .await
    }

    fn as_move(&self) -> Transfer<'_> {
        Transfer::Move {
            deleter: &self.caller,
        }
    }

    async fn write(&self, name: &str, value: &str) {
        let (operations, name) = (&self.edge.operations, full_name(name));
        let value = NewValue::Value(Plaintext::new(value.into()));
        let rules = WriteRules::activating(None);
        let writing = operations.write(&self.caller, &name, value, &rules, deadline());
        writing.await.ok().unwrap();
    }

    /// Creates a secret with these settings and one version.
    async fn create_with(&self, name: &str, settings: SecretSettings) {
        let (operations, full) = (&self.edge.operations, full_name(name));
        let configuration = SecretConfiguration {
            settings,
            ..SecretConfiguration::default()
        };
        let creating = operations.create(&self.caller, &full, configuration, deadline());
        creating.await.ok().unwrap();
        self.write(name, name).await;
    }

    async fn read(&self, name: &str) -> Result<String, OperationError> {
        self.edge
            .get(&self.caller, name, VersionRef::Active)
            .await
            .map(|(_, value)| value)
    }

    /// The action, version and outcome of each audit entry of a secret.
    async fn audit_trail(&self, name: &str) -> Vec<(Action, Option<u32>, OutcomeKind)> {
        let query = AuditQuery {
            name: Some(full_name(name)),
            ..AuditQuery::default()
        };
        let entries = audit(self.edge, query).await;
        let parts = entries.iter().map(|entry| {
            (
                entry.action,
                entry.version.map(|version| version.get()),
                entry.outcome,
            )
        });
        parts.collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_audited_under_both_secrets_and_a_move_can_be_undone() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = Transfers {
        edge: &edge,
        caller: root(),
    };
    api.write("a", "one").await;
    api.write("b", "other").await;
    let (before_a, before_b) = (api.audit_trail("a").await.len(), api.audit_trail("b").await.len());
    let copied = api.transfer("a", "b", Transfer::Copy).await.ok().unwrap();
    assert_eq!(
        (copied.version.version, copied.secret.active),
        (version(2), Some(version(2)))
    );
    assert_eq!(
        api.audit_trail("a").await[before_a..],
        [(Action::Get, Some(1), OutcomeKind::Done)]
    );
    assert_eq!(
        api.audit_trail("b").await[before_b..],
        [(Action::Put, Some(2), OutcomeKind::Done)]
    );
    assert_eq!(
        (api.read("a").await.unwrap(), api.read("b").await.unwrap()),
        ("one".to_owned(), "one".to_owned())
    );

    let moved = api.transfer("a", "c", api.as_move()).await.ok().unwrap();
    assert_eq!(moved.version.version, version(1), "it is made");
    assert!(api.read("a").await.is_err());
    let back = Change::Undelete(vec![version(1)]);
    edge.operations
        .change(&root(), &full_name("a"), back, deadline())
        .await
        .unwrap();
    assert_eq!(
        (api.read("a").await.unwrap(), api.read("c").await.unwrap()),
        ("one".to_owned(), "one".to_owned())
    );

    let itself = api.transfer("a", "a", api.as_move()).await;
    assert!(matches!(itself, Err(OperationError::Invalid(_))));
    let missing = api.transfer("none", "b", Transfer::Copy).await;
    assert!(matches!(missing, Err(OperationError::NotFound)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_transfer_leaves_the_source_unchanged() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = Transfers {
        edge: &edge,
        caller: root(),
    };
    let once = SecretSettings {
        default_disclosures: Some(1),
        ..SecretSettings::default()
    };
    api.create_with("once", once).await;
    api.create_with(
        "protected",
        SecretSettings {
            protected: true,
            ..SecretSettings::default()
        },
    )
    .await;

    // A copy would outlive its expiring source.
    let brief = SecretSettings {
        default_lifetime_ms: Some(60_000),
        ..SecretSettings::default()
    };
    api.create_with("brief", brief).await;
    let outliving = api.transfer("brief", "new", Transfer::Copy).await;
    assert!(matches!(outliving, Err(OperationError::Invalid(_))));

    // A protected secret keeps its last version, so the move writes nothing.
    let move_result = api.transfer("protected", "new", api.as_move()).await;
    assert!(matches!(move_result, Err(OperationError::Protected)));
    assert!(matches!(api.read("new").await, Err(OperationError::NotFound)));
    assert_eq!(api.read("protected").await.unwrap(), "protected");

    // A caller who may not read the source or write the destination changes nothing.
    let rules = json!([
        { "action": ["get", "info"], "secret": ["once"] },
        { "action": ["put", "activate", "delete"], "secret": ["mine", "protected"] },
    ]);
    let some = Transfers {
        caller: caller("cn:some", rules),
        edge: &edge,
    };
    for (from, to, transfer) in [
        ("protected", "mine", Transfer::Copy),
        ("once", "new", Transfer::Copy),
        ("once", "mine", some.as_move()),
    ] {
        let denied = some.transfer(from, to, transfer).await;
        assert!(matches!(denied, Err(OperationError::Denied)));
    }
    // A copy cannot write to a store that requires check-and-set.
    let strict = StoreSettings {
        check_and_set_required: true,
        ..StoreSettings::default()
    };
    let change = |_: StoreSettings| Ok(strict);
    let store = StorePath::setec();
    edge.operations
        .configure_store(&root(), &store, &change, deadline())
        .await
        .unwrap();
    let refused = api.transfer("once", "new", Transfer::Copy).await;
    assert!(matches!(refused, Err(OperationError::CheckAndSetRequired)));
    let change = |_: StoreSettings| Ok(StoreSettings::default());
    edge.operations
        .configure_store(&root(), &store, &change, deadline())
        .await
        .unwrap();

    // None of that spent a read. Of the transfers that race for the only one, one succeeds.
    let places: Vec<String> = (0..20).map(|number| format!("to/{number}")).collect();
    let transfers = places.iter().map(|to| api.transfer("once", to, Transfer::Copy));
    let ended = futures::future::join_all(transfers).await;
    assert_eq!(ended.iter().filter(|ended| ended.is_ok()).count(), 1);
    for (ended, to) in ended.iter().zip(&places) {
        match ended {
            Ok(_) => assert_eq!(api.read(to).await.unwrap(), "once"),
            Err(error) => {
                assert!(matches!(error, OperationError::NotAvailable), "{error}");
                assert!(matches!(api.read(to).await, Err(OperationError::NotFound)));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_lookup_for_authorization_is_not_audited() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let api = Transfers {
        edge: &edge,
        caller: root(),
    };
    let name = full_name("a");
    let read_metadata = async || {
        edge.operations
            .metadata_for_authorization(&name, deadline())
            .await
            .unwrap()
    };
    assert!(read_metadata().await.is_none());
    let owner = |metadata: &mut SecretMetadata| {
        metadata.custom.insert("owner".to_owned(), "ada".to_owned());
        Ok(())
    };
    let new = NewVersion {
        about: Some(&owner),
        ..NewValue::Value(Plaintext::new(b"one".to_vec())).into()
    };
    let (caller, rules) = (root(), WriteRules::activating(None));
    let writing = edge.operations.write(&caller, &name, new, &rules, deadline());
    writing.await.ok().unwrap();
    let records = api.audit_trail("a").await.len();
    assert_eq!(read_metadata().await.unwrap().custom["owner"], "ada");
    assert_eq!(api.audit_trail("a").await.len(), records);
    let deleted = Change::Delete(VersionSelection::Active);
    edge.operations
        .change(&root(), &name, deleted, deadline())
        .await
        .unwrap();
    assert!(read_metadata().await.is_some(), "the secret is there");
}
