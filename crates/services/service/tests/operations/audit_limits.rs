//! Tests that one caller cannot fill the audit log: identical reads are aggregated, and each caller has a
//! daily limit.

use super::fixture::{OneNode, audit, caller, deadline, full_name, root, version};
use conclave_audit::{AuditCapacity, AuditQuery};
use conclave_cluster::{
    command::{AuditLimitAction, VersionRef},
    model::{Action, OutcomeKind},
};
use conclave_service::operations::{Caller, OperationError, OperationLimits, PollResult};
use conclave_types::name::StorePath;
use serde_json::json;
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn metadata_reads_do_not_push_out_other_audit_entries() {
    const READS: u32 = 300;
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let operations = &edge.operations;
    operations
        .set_audit_limit(
            &root(),
            Some(64 << 10),
            Some(AuditLimitAction::PruneOldest),
            None,
            deadline(),
        )
        .await
        .unwrap();
    edge.put(&root(), "demo/password", "v").await.unwrap();
    edge.put(&root(), "public/x", "v").await.unwrap();
    edge.get(&root(), "demo/password", VersionRef::Active)
        .await
        .unwrap();

    let low = caller(
        "uri:app://low",
        json!([{"action": ["info"], "secret": ["public/*"]}]),
    );
    let (there, missing) = (full_name("public/x"), full_name("public/missing"));
    for _ in 0..READS {
        let info = operations.info(&low, &there, deadline()).await.unwrap();
        assert_eq!(info.active, Some(version(1)));
        let none = operations.info(&low, &missing, deadline()).await;
        assert!(matches!(none, Err(OperationError::NotFound)));
        let listed = operations.list(&low, &StorePath::setec(), deadline()).await;
        assert_eq!(listed.unwrap().len(), 1);
    }
    // Changes are visible immediately, whether or not the read is aggregated.
    edge.put(&root(), "public/missing", "v").await.unwrap();
    assert!(operations.info(&low, &missing, deadline()).await.is_ok());
    operations
        .delete(&root(), &there, deadline())
        .await
        .expect("it is deleted");
    let gone = operations.info(&low, &there, deadline()).await;
    assert!(matches!(gone, Err(OperationError::NotFound)));

    operations.shutdown(deadline()).await;
    let about = |name: &str| AuditQuery {
        name: Some(full_name(name)),
        ..AuditQuery::default()
    };
    let of_others = audit(&edge, about("demo/password")).await;
    let actions: Vec<Action> = of_others.iter().map(|entry| entry.action).collect();
    assert_eq!(actions, [Action::Put, Action::Get]);

    // Every read is counted under the secret's name.
    for name in ["public/x", "public/missing"] {
        let mut looks = audit(&edge, about(name)).await;
        looks.retain(|entry| entry.action == Action::Info);
        let attempts: u32 = looks.iter().map(|entry| entry.attempts).sum();
        assert_eq!(attempts, READS + 1, "{name}");
        assert!(looks.len() <= 20, "{} records", looks.len());
    }
    let lists = AuditQuery {
        actions: vec![Action::List],
        ..AuditQuery::default()
    };
    let lists: u32 = audit(&edge, lists).await.iter().map(|entry| entry.attempts).sum();
    assert_eq!(lists, READS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_has_a_daily_limit_of_audit_entries() {
    let node = OneNode::start().await;
    let limits = OperationLimits {
        records_per_day_per_principal: 100,
        ..OperationLimits::default()
    };
    let key_file = node.key_file("seal.key");
    let edge = node.service_layer_with_limits(&key_file, limits);
    edge.wait(|status| status.sealed.is_none()).await;
    edge.put(&root(), "app", "v").await.unwrap();
    let rules = json!([{"action": ["get"], "secret": ["app"]}]);
    let (greedy, other) = (caller("cn:greedy", rules.clone()), caller("cn:other", rules));
    let got = async |caller: &Caller| edge.get(caller, "app", VersionRef::Active).await;
    // A request that was never proposed has no audit entry and does not count.
    for _ in 0..20 {
        let app = full_name("app");
        let late = edge
            .operations
            .get(&greedy, &app, VersionRef::Active, Instant::now());
        assert!(matches!(late.await, Err(OperationError::NoMajority)));
    }
    for _ in 0..10 {
        assert!(got(&greedy).await.is_ok());
    }
    let refused = got(&greedy).await;
    let Err(OperationError::TooManyRecords { retry_after }) = refused else {
        panic!("{refused:?}")
    };
    assert!(!retry_after.is_zero());
    // Unaudited requests and other callers are not affected.
    let polled = edge
        .operations
        .poll(&greedy, &full_name("app"), version(1), deadline())
        .await;
    assert!(matches!(polled, Ok(PollResult::NotModified)));
    let denied = edge.get(&greedy, "other", VersionRef::Active).await;
    assert!(matches!(denied, Err(OperationError::Denied)));
    assert!(got(&other).await.is_ok());
    let limits = OperationLimits {
        records_per_day_per_principal: 0,
        ..OperationLimits::default()
    };
    let unlimited = node.service_layer_with_limits(&key_file, limits);
    unlimited.wait(|status| status.sealed.is_none()).await;
    for _ in 0..20 {
        assert!(unlimited.get(&greedy, "app", VersionRef::Active).await.is_ok());
    }

    edge.operations.shutdown(deadline()).await;
    let refusals = AuditQuery {
        outcome: Some(OutcomeKind::Denied),
        ..AuditQuery::default()
    };
    let refusals = audit(&edge, refusals).await;
    let details = refusals.iter().filter_map(|entry| {
        let plain = entry.plain.as_ref().ok()?.as_ref()?;
        plain.detail.as_deref()
    });
    assert_eq!(details.collect::<Vec<_>>(), ["over the records of a day"]);
}

/// In this mode reads are never rejected, so this estimate is the only warning.
#[tokio::test(flavor = "multi_thread")]
async fn a_high_entry_rate_shows_as_short_retention() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    let kept_ms = || AuditCapacity::of(&node.cluster.view()).unwrap().kept_ms;
    assert!(kept_ms() > Some(7 * DAY_MS), "{:?}", kept_ms());
    let limit = async |limit_bytes, days| {
        edge.operations
            .set_audit_limit(&root(), Some(limit_bytes), None, Some(days), deadline())
            .await
            .unwrap()
    };
    limit(64 << 10, 0).await;
    for _ in 0..300 {
        edge.get(&root(), "app", VersionRef::Active).await.unwrap();
    }
    assert!(kept_ms() < Some(DAY_MS), "{:?}", kept_ms());
    assert_eq!(AuditCapacity::of(&node.cluster.view()).unwrap().full_in_ms, None);
    // The size limit is larger than the retention period can fill.
    limit(64 << 30, 1).await;
    assert_eq!(kept_ms(), None);
}
