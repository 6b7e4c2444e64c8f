//! Tests of authorization records: consistency across nodes, replay protection, re-encryption and
//! reauthorization.

use super::fixture::{OneNode, ServiceLayer, audit, caller, deadline, full_name, root, version};
use conclave_audit::{AuditEntry, AuditQuery};
use conclave_catalog::registry::{CorruptRecordError, Draft, Record, Records, Registry};
use conclave_cluster::{
    command::{CiphertextPart, Command, Grant, Operation, Outcome, Precondition, Step, VersionRef},
    model::{Action, AuditStub, LeaseId, NameHmac, OutcomeKind, SecretId},
    node::Cluster,
    state::StateView,
};
use conclave_seal::SYSTEM_NAMESPACE;
use conclave_service::operations::{
    Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, Caller, CasCondition, NewValue,
    OperationError, PreconditionGranularity, WriteRules,
};
use conclave_types::{
    name::{NamespacePath, StorePath},
    plaintext::Plaintext,
};
use futures::future::{BoxFuture, join_all};
use serde_json::json;
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

/// A test record that allows something, or nothing.
#[derive(Clone, PartialEq, Debug)]
struct Rule(String);

impl Record for Rule {
    const KIND: &'static str = "test rule";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.clone().into_bytes())
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        String::from_utf8(bytes.to_vec()).ok().map(Self)
    }
}

async fn set(
    edge: &ServiceLayer,
    caller: &Caller,
    name: &str,
    rule: Option<&str>,
) -> Result<(), OperationError> {
    let (namespace, rule) = (NamespacePath::root(), rule.map(|rule| Rule(rule.to_owned())));
    let change = |_| Ok(rule.clone());
    edge.operations
        .change_record::<Rule>(caller, &namespace, name, &change, deadline())
        .await
}

async fn records(registry: &Registry) -> Arc<Records> {
    registry
        .records(&NamespacePath::root(), deadline())
        .await
        .unwrap()
}

async fn rule(edge: &ServiceLayer, name: &str) -> Option<String> {
    let rule = records(edge.operations.registry())
        .await
        .get::<Rule>(name)
        .unwrap();
    rule.map(|rule| rule.0.clone())
}

/// Two service layers on one node.
async fn two_service_layers(node: &OneNode) -> (ServiceLayer, ServiceLayer) {
    let edge = node.unsealed().await;
    let other = node.service_layer(&node.folder.path().join("seal.key"));
    other.wait(|status| status.sealed.is_none()).await;
    (edge, other)
}

/// The system namespace's secrets that are encrypted as records, which excludes the keyring and unencrypted
/// data.
fn stored(view: &StateView) -> Vec<(SecretId, Option<u32>)> {
    let all = view.secrets(None, 1000).unwrap().into_iter();
    let ours = all.filter(|(_, record)| {
        let is_ours = |token: NameHmac| {
            token != NameHmac(*b"seal............") && token != NameHmac(*b"audit-signatures")
        };
        record
            .place
            .is_some_and(|place| place.namespace == SYSTEM_NAMESPACE && is_ours(place.store))
    });
    let with_term = ours.map(|(secret, record)| {
        let value = record
            .active
            .map(|active| view.encrypted_value(&secret, active).unwrap().unwrap());
        (secret, value.map(|value| value.key_term))
    });
    with_term.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_sees_acknowledged_changes() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    assert_eq!(rule(&other, "a").await, None);
    for value in [Some("one"), Some("two"), None, Some("three")] {
        set(&edge, &root(), "a", value).await.unwrap();
        for edge in [&edge, &other] {
            assert_eq!(rule(edge, "a").await.as_deref(), value);
            let names = records(edge.operations.registry()).await.names::<Rule>();
            assert_eq!(names, Vec::from_iter(value.map(|_| "a")));
        }
    }
    set(&other, &root(), "b", Some("x")).await.unwrap();
    assert_eq!(
        records(edge.operations.registry()).await.names::<Rule>(),
        ["a", "b"]
    );
    // Deleting a missing record is not an error.
    set(&edge, &root(), "c", None).await.unwrap();

    let nobody = caller("cn:mallory", json!([{"action": ["get"], "secret": ["*"]}]));
    let refused = set(&edge, &nobody, "a", Some("all")).await;
    assert!(matches!(refused, Err(OperationError::Denied)), "{refused:?}");
    assert_eq!(rule(&edge, "a").await.as_deref(), Some("three"));

    // The changes are audited, and nothing about them is in plaintext.
    let query = AuditQuery {
        actions: vec![Action::Put, Action::Delete],
        ..AuditQuery::default()
    };
    let summaries: Vec<_> = audit(&edge, query).await.iter().map(summarize).collect();
    let done = |action, detail: &str| (action, OutcomeKind::Done, "cn:root".to_owned(), detail.to_owned());
    for expected in [
        done(Action::Put, "test rule a"),
        done(Action::Delete, "test rule a"),
        (
            Action::Delete,
            OutcomeKind::NotFound,
            "cn:root".to_owned(),
            "test rule c".to_owned(),
        ),
        (
            Action::Put,
            OutcomeKind::Denied,
            "cn:mallory".to_owned(),
            "test rule a".to_owned(),
        ),
    ] {
        assert!(
            summaries.contains(&expected),
            "{expected:?} is not in {summaries:?}"
        );
    }
}

fn summarize(entry: &AuditEntry) -> (Action, OutcomeKind, String, String) {
    let plain = entry.plain.as_ref().unwrap().as_ref().unwrap();
    let detail = plain.detail.clone().unwrap_or_default();
    (entry.action, entry.outcome, plain.principal.clone(), detail)
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_are_all_applied() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let namespace = NamespacePath::root();
    let count = async |edge: &ServiceLayer| {
        let change = |present: Result<Option<Arc<Rule>>, CorruptRecordError>| {
            let before = present?.map_or(0, |rule| rule.0.parse::<u32>().unwrap());
            Ok(Some(Rule((before + 1).to_string())))
        };
        edge.operations
            .change_record::<Rule>(&root(), &namespace, "count", &change, deadline())
            .await
            .unwrap();
    };
    join_all((0..20).map(|number| count(if number % 2 == 0 { &edge } else { &other }))).await;
    assert_eq!(rule(&edge, "count").await.as_deref(), Some("20"));
}

/// The attacker has a node certificate but no keys.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_record_cannot_be_replayed_without_keys() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    set(&edge, &root(), "a", Some("all")).await.unwrap();
    let (secret, number, old) = {
        let view = node.cluster.view();
        let (secret, _) = *stored(&view).iter().find(|(_, term)| term.is_some()).unwrap();
        let record = view.secret(&secret).unwrap().unwrap();
        let number = record.active.unwrap();
        (
            secret,
            number,
            view.encrypted_value(&secret, number).unwrap().unwrap(),
        )
    };
    set(&edge, &root(), "a", Some("nothing")).await.unwrap();
    assert_eq!(rule(&edge, "a").await.as_deref(), Some("nothing"));
    let view = node.cluster.view();
    let active = view.secret(&secret).unwrap().unwrap().active.unwrap();
    assert!(active > number && view.encrypted_value(&secret, number).unwrap().is_none());
    let replay = Operation::Reseal {
        secret,
        part: CiphertextPart::Value(active),
        replacement: old,
    };
    assert!(matches!(propose(&node, replay, None).await, Outcome::Done(_)));
    // A node that reads the replayed record rejects it.
    let third = node.service_layer(&node.folder.path().join("seal.key"));
    third.wait(|status| status.sealed.is_none()).await;
    let read = records(third.operations.registry()).await;
    assert!(read.get::<Rule>("a").is_err());
    // It can be overwritten.
    set(&other, &root(), "a", Some("some")).await.unwrap();
    for edge in [&edge, &other, &third] {
        assert_eq!(rule(edge, "a").await.as_deref(), Some("some"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_reencrypts_records() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    for name in ["a", "b", "c"] {
        set(&edge, &root(), name, Some(name)).await.unwrap();
    }
    let unchanged = records(other.operations.registry()).await.unchanged();
    edge.sealer.rotate(deadline()).await.unwrap();
    edge.wait(|status| status.reseal.is_some_and(|reseal| reseal.finished))
        .await;
    let terms: Vec<Option<u32>> = stored(&node.cluster.view())
        .into_iter()
        .map(|(_, term)| term)
        .collect();
    assert_eq!(
        terms.iter().filter(|term| **term == Some(2)).count(),
        3,
        "{terms:?}"
    );
    assert!(!terms.contains(&Some(1)), "{terms:?}");
    // Re-encryption does not force reauthorization.
    assert_eq!(records(other.operations.registry()).await.unchanged(), unchanged);
    let third = node.service_layer(&node.folder.path().join("seal.key"));
    third.wait(|status| status.sealed.is_none()).await;
    for edge in [&edge, &other, &third] {
        assert_eq!(rule(edge, "b").await.as_deref(), Some("b"));
        set(edge, &root(), "c", Some("d")).await.unwrap();
        assert_eq!(rule(edge, "c").await.as_deref(), Some("d"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_reencrypts_lease_content() {
    let node = OneNode::start().await;
    let (edge, _) = two_service_layers(&node).await;
    // After this write, the state machine version supports leases.
    set(&edge, &root(), "a", Some("a")).await.unwrap();
    let (lease, store) = (LeaseId([1; 16]), NameHmac([2; 16]));
    let keyring = edge.sealer.keyring().unwrap();
    let grant = Operation::Grant(Grant {
        lease,
        store,
        handle: NameHmac([3; 16]),
        parent: None,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content: keyring.encrypt_lease(lease.0, store, b"held"),
        sealed_at_index: node.cluster.view().applied_index().unwrap(),
    });
    let stub = AuditStub {
        action: Action::Grant,
        identities: None,
        history: None,
        principal: NameHmac([4; 16]),
        commitment: [5; 32],
        sealed: keyring.encrypt_lease(lease.0, store, b"record"),
    };
    let outcome = propose(&node, grant, Some(stub)).await;
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    edge.sealer.rotate(deadline()).await.unwrap();
    edge.wait(|status| status.reseal.is_some_and(|reseal| reseal.finished))
        .await;
    let lease_view = node.cluster.lease(lease, 0).unwrap().unwrap();
    assert_eq!((lease_view.content.key_term, lease_view.revision), (2, 2));
    let opened = edge
        .sealer
        .keyring()
        .unwrap()
        .decrypt_lease(lease.0, store, &lease_view.content);
    assert_eq!(opened.unwrap().as_slice(), b"held");
}

/// Proposes an operation that the service layer would not.
async fn propose(node: &OneNode, operation: Operation, audit: Option<AuditStub>) -> Outcome {
    let step = Step {
        preconditions: Vec::new(),
        operation,
        audit,
    };
    let command = Command {
        guards: Vec::new(),
        steps: vec![step],
    };
    let response = node.cluster.propose(command, deadline()).await.unwrap();
    assert!(node.cluster.wait_applied(response.index, deadline()).await);
    response.outcome
}

/// Authorizes by the rule "all".
struct RuleAuthorizer {
    cluster: Cluster,
    edge: Arc<ServiceLayer>,
    asked: AtomicUsize,
}

impl RuleAuthorizer {
    async fn decide(&self, by: PreconditionGranularity) -> AuthzDecision {
        let (registry, namespace) = (self.edge.operations.registry(), NamespacePath::root());
        let (rule, unchanged) = match by {
            PreconditionGranularity::Namespaces => {
                let records = registry.records(&namespace, deadline()).await.unwrap();
                (records.get::<Rule>("all").unwrap(), records.unchanged())
            }
            PreconditionGranularity::Records => {
                let seen = registry.lookup::<Rule>(&namespace, "all", deadline()).await;
                let seen = seen.unwrap();
                (seen.record, seen.unchanged)
            }
        };
        AuthzDecision {
            is_allowed: rule.is_some_and(|rule| rule.0 == "yes"),
            by: vec![unchanged],
        }
    }
}

impl Authorizer for RuleAuthorizer {
    fn judge(
        &self,
        by: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            self.asked.fetch_add(1, Ordering::Relaxed);
            self.cluster.read_barrier(deadline).await?;
            Ok(self.decide(by).await)
        })
    }
}

/// A caller who was authorized from its node's current state.
async fn authorized_caller(judge: &Arc<RuleAuthorizer>) -> Caller {
    let AuthzDecision { is_allowed, by } = judge.decide(PreconditionGranularity::Namespaces).await;
    assert!(is_allowed);
    Caller {
        basis: AuthzPreconditions::new(judge.clone(), by),
        ..root()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_applies_only_while_it_is_authorized() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let edge = Arc::new(edge);
    edge.put(&root(), "app", "v").await.unwrap();
    set(&other, &root(), "all", Some("yes")).await.unwrap();
    let judge = Arc::new(RuleAuthorizer {
        cluster: node.cluster.clone(),
        edge: edge.clone(),
        asked: AtomicUsize::new(0),
    });
    let call_count = || judge.asked.load(Ordering::Relaxed);
    let polls = async |caller: &Caller| {
        let name = full_name("app");
        edge.operations
            .poll(caller, &name, version(1), deadline())
            .await
            .map(drop)
    };

    let caller = authorized_caller(&judge).await;
    assert_eq!(edge.get(&caller, "app", VersionRef::Active).await.unwrap().1, "v");
    polls(&caller).await.unwrap();
    assert_eq!(call_count(), 0);
    // After an unrelated change, the call is reauthorized and continues.
    set(&other, &root(), "other", Some("x")).await.unwrap();
    assert_eq!(edge.get(&caller, "app", VersionRef::Active).await.unwrap().1, "v");
    assert_eq!(call_count(), 1);
    edge.put(&caller, "app", "w").await.unwrap();
    assert_eq!(call_count(), 1);
    // The operation's own preconditions are distinguished from those of authorization.
    let follows = WriteRules::activating(None).following(CasCondition::Version(version(2)));
    let value = NewValue::Value(Plaintext::new(b"x".to_vec()));
    let name = full_name("app");
    let refused = edge
        .operations
        .write(&caller, &name, value, &follows, deadline())
        .await;
    assert!(matches!(refused, Err(OperationError::CheckAndSet)));
    assert_eq!(call_count(), 1);

    let (by_get, by_poll, by_list) = (
        authorized_caller(&judge).await,
        authorized_caller(&judge).await,
        authorized_caller(&judge).await,
    );
    set(&other, &root(), "all", Some("no")).await.unwrap();
    let refused = edge.get(&by_get, "app", VersionRef::Active).await;
    assert!(matches!(refused, Err(OperationError::Denied)), "{refused:?}");
    let refused = polls(&by_poll).await;
    assert!(matches!(refused, Err(OperationError::Denied)), "{refused:?}");
    let store = StorePath::setec();
    let refused = edge.operations.store_settings(&by_list, &store, deadline()).await;
    assert!(matches!(refused, Err(OperationError::Denied)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn constant_changes_of_other_records_do_not_starve_calls() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let edge = Arc::new(edge);
    edge.put(&root(), "app", "v").await.unwrap();
    set(&other, &root(), "all", Some("yes")).await.unwrap();
    let judge = Arc::new(RuleAuthorizer {
        cluster: node.cluster.clone(),
        edge: edge.clone(),
        asked: AtomicUsize::new(0),
    });
    let changing = async {
        for number in 0.. {
            set(&other, &root(), "busy", Some(&number.to_string()))
                .await
                .unwrap();
        }
    };
    let reading = async {
        for _ in 0..100 {
            let caller = authorized_caller(&judge).await;
            sleep(Duration::from_millis(1)).await;
            assert_eq!(edge.get(&caller, "app", VersionRef::Active).await.unwrap().1, "v");
        }
    };
    tokio::select! {
        () = changing => {}
        () = reading => {}
    }
    assert!(judge.asked.load(Ordering::Relaxed) > 0);
}

/// A test record of an uncached kind.
#[derive(PartialEq, Debug)]
struct User(String);

impl Record for User {
    const KIND: &'static str = "test user";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.clone().into_bytes())
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        String::from_utf8(bytes.to_vec()).ok().map(Self)
    }
}

async fn user(edge: &ServiceLayer, name: &str) -> (Option<String>, Precondition) {
    let (registry, namespace) = (edge.operations.registry(), NamespacePath::root());
    let seen = registry
        .lookup::<User>(&namespace, name, deadline())
        .await
        .unwrap();
    (seen.record.map(|user| user.0.clone()), seen.unchanged)
}

/// The names in a directory, read in pages of `limit`.
async fn users(edge: &ServiceLayer, folder: &str, limit: usize) -> Vec<String> {
    let (registry, namespace) = (edge.operations.registry(), NamespacePath::root());
    let (mut names, mut after) = (Vec::new(), None);
    loop {
        let pick = |name: &str, _: Arc<User>| Some(name.to_owned());
        let page = registry.page::<User, _>(&namespace, folder, after.as_deref(), limit, pick, deadline());
        let page = page.await.unwrap();
        assert!(page.picked.len() <= limit);
        names.extend(page.picked);
        if !page.has_more {
            names.sort_unstable();
            return names;
        }
        after = names.last().cloned();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uncached_records_change_independently() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let namespace = NamespacePath::root();
    set(&edge, &root(), "a", Some("a")).await.unwrap();
    let unchanged = records(edge.operations.registry()).await.unchanged();
    let put = async |names: Vec<String>, text: &str| {
        let change = |draft: &mut Draft<'_>| {
            for name in &names {
                draft.put(&namespace, name, &User(text.to_owned()))?;
            }
            Ok(())
        };
        edge.operations
            .change_records(&root(), "users", change, deadline())
            .await
            .unwrap();
    };
    let names: Vec<String> = (0..600).map(|number| format!("m1/{number:03}")).collect();
    put(names.clone(), "one").await;
    put(vec!["m2/a".to_owned(), "b".to_owned()], "two").await;
    assert_eq!(users(&other, "m1", 250).await, names);
    assert_eq!(users(&other, "m2", 9).await, ["m2/a"]);
    assert_eq!(users(&other, "", 9).await, ["b"]);
    // No other caller has to be reauthorized.
    let now = records(other.operations.registry()).await;
    assert_eq!((now.unchanged(), now.len()), (unchanged, 1));

    let (one, before) = user(&other, "m1/007").await;
    assert_eq!(one.as_deref(), Some("one"));
    put(vec!["m1/008".to_owned()], "three").await;
    assert_eq!(user(&other, "m1/007").await.1, before);
    put(vec!["m1/007".to_owned()], "three").await;
    let (one, after) = user(&other, "m1/007").await;
    assert!(one.as_deref() == Some("three") && after != before);
    assert_eq!(user(&other, "m1/x").await.0, None);

    // All records of one mount are deleted together.
    let mut after = None;
    loop {
        let sweep = |draft: &mut Draft<'_>| Ok(draft.sweep(&namespace, Some("m1"), after)?);
        after = edge
            .operations
            .change_records(&root(), "m1", sweep, deadline())
            .await
            .unwrap();
        if after.is_none() {
            break;
        }
    }
    assert!(users(&other, "m1", 250).await.is_empty());
    assert_eq!(users(&other, "m2", 9).await, ["m2/a"]);
}

static MEMBERS_PARSED: AtomicUsize = AtomicUsize::new(0);

/// An on-demand record that counts how often it is parsed. Only one test may use it.
struct Member;

impl Record for Member {
    const KIND: &'static str = "test member";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(vec![1])
    }

    fn read(_: &[u8]) -> Option<Self> {
        MEMBERS_PARSED.fetch_add(1, Ordering::Relaxed);
        Some(Self)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_names_is_current_and_reads_only_what_changed() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let namespace = NamespacePath::root();
    let write = async |folder: &str, numbers: Range<u32>, exists: bool| {
        let change = |draft: &mut Draft<'_>| {
            for number in numbers.clone() {
                let name = format!("{folder}/{number:03}");
                if exists {
                    draft.put(&namespace, &name, &Member)?;
                } else {
                    draft.delete::<Member>(&namespace, &name)?;
                }
            }
            Ok(())
        };
        edge.operations
            .change_records(&root(), "members", change, deadline())
            .await
            .unwrap();
    };
    let registry = other.operations.registry();
    let list = async |folder: &str, after: &str, limit: usize| {
        let names = registry.names_after::<Member>(&namespace, folder, after, limit, deadline());
        names.await.unwrap()
    };
    write("m1", 0..100, true).await;
    write("m2", 7..8, true).await;
    assert_eq!(list("m1", "", 2).await, ["000", "001"]);
    assert_eq!(list("m2", "", 9).await, ["007"]);

    // The IDs of new secrets are random, so some sort before those that they replace.
    write("m1", 0..20, false).await;
    write("m1", 1..20, true).await;
    write("m1", 100..101, true).await;
    MEMBERS_PARSED.store(0, Ordering::Relaxed);
    let names: Vec<String> = (1..=100).map(|number| format!("{number:03}")).collect();
    assert_eq!(list("m1", "", 999).await, names);
    assert_eq!(list("m1", "098", 9).await, ["099", "100"]);
    assert_eq!(MEMBERS_PARSED.load(Ordering::Relaxed), 20);

    registry.forget();
    assert_eq!(list("m1", "", 999).await, names);
    assert_eq!(MEMBERS_PARSED.load(Ordering::Relaxed), 120);
}

/// A draft's reads are preconditions: of two changes that each take the last slot, one succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn several_records_change_together_or_not_at_all() {
    let node = OneNode::start().await;
    let (edge, other) = two_service_layers(&node).await;
    let namespace = NamespacePath::root();
    let take = async |edge: &ServiceLayer, name: String| {
        let change = |draft: &mut Draft<'_>| {
            let owner = draft.get::<User>(&namespace, "owner")?;
            if owner.is_some() {
                return Err(OperationError::NotFound);
            }
            draft.put(&namespace, "owner", &User(name.clone()))?;
            draft.put(&namespace, &format!("owns/{name}"), &User("it".to_owned()))?;
            draft.put(&namespace, "rule", &Rule(name.clone()))?;
            let drafted = draft.get::<User>(&namespace, "owner")?;
            assert_eq!(drafted.map(|user| user.0.clone()).as_deref(), Some(&*name));
            Ok(())
        };
        edge.operations
            .change_records(&root(), &name, change, deadline())
            .await
    };
    let attempts =
        (0..8).map(|number| take(if number % 2 == 0 { &edge } else { &other }, number.to_string()));
    let results = join_all(attempts).await;
    assert_eq!(
        results.iter().filter(|result| result.is_ok()).count(),
        1,
        "{results:?}"
    );
    let owner = user(&edge, "owner").await.0.unwrap();
    assert!(results[owner.parse::<usize>().unwrap()].is_ok());
    assert_eq!(users(&edge, "owns", 9).await, [format!("owns/{owner}")]);
    assert_eq!(rule(&other, "rule").await, Some(owner));
}
