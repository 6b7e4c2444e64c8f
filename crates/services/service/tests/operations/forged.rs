//! Tests that forged audit entries are detected. An attacker with a node certificate but no keys attaches
//! another user's encrypted audit details, copied from the log, to their own commands.

use super::fixture::{OneNode, audit, caller, deadline, full_name, root};
use conclave_audit::{AuditExport, AuditQuery, BundleWriter, Fault, ForgeryEvidence, verify_bundles};
use conclave_cluster::{
    command::{Command, MetadataRead, Operation, SecretRef, Step, VersionRef},
    model::{Action, AuditKey, AuditRecord, AuditStub},
    state::AuditFilter,
};
use conclave_proto::bundle::BundleHeader;
use conclave_types::name::FullName;
use serde_json::json;
use std::{fs::File, path::Path, process, time::Duration};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn forged_audit_entries_are_flagged() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    for name in ["app", "other"] {
        edge.put(&root(), name, "v").await.unwrap();
    }
    let rules = json!([{"action": ["get", "info"], "secret": ["*"]}]);
    let alice = caller("email:alice@example.org", rules);
    edge.get(&alice, "app", VersionRef::Active).await.unwrap();
    let name = full_name("app");
    edge.operations.info(&alice, &name, deadline()).await.unwrap();

    let keyring = edge.sealer.keyring().unwrap();
    let at = |name: &FullName| SecretRef::At(keyring.name_key(name));
    let (app, other) = (at(&name), at(&full_name("other")));
    let of_alice = |action| {
        let filter = AuditFilter {
            principal: Some(keyring.principal(&alice.principal)),
            actions: vec![action],
            ..AuditFilter::default()
        };
        let page = node.cluster.view().audit(&filter, None, 1, false).unwrap();
        page.records.into_iter().next().unwrap()
    };
    let (got, info_entry) = (of_alice(Action::Get), of_alice(Action::Info));
    let disclose = |at| Operation::Disclose {
        at,
        which: VersionRef::Active,
        unless_active_is: None,
    };
    let delete = |at| Operation::Delete {
        at,
        recoverable_ms: None,
    };
    let mut forged = Vec::new();
    for (recorded, operation, action) in [
        (&got, delete(other), Action::Delete),
        (&got, disclose(app), Action::Get),
        (&got, disclose(other), Action::Get),
        (
            &info_entry,
            Operation::Look(MetadataRead::Secret(app)),
            Action::Info,
        ),
    ] {
        forged.push(propose(&node, recorded, operation, action).await);
    }

    let entries = audit(&edge, AuditQuery::default()).await;
    let doubts: Vec<_> = entries
        .iter()
        .filter_map(|entry| Some((entry.key, entry.doubt.clone()?)))
        .collect();
    let (got, info_key) = (got.0, info_entry.0);
    assert_eq!(
        doubts,
        [
            (forged[0], ForgeryEvidence::OtherAction("get".to_owned())),
            (forged[1], ForgeryEvidence::Repeated(got)),
            (forged[2], ForgeryEvidence::OtherRequest),
            (forged[3], ForgeryEvidence::Repeated(info_key)),
        ]
    );

    // The verifier of an export has no keys.
    let soon = Instant::now() + Duration::from_secs(5);
    let root = root();
    let checkpoint = edge.operations.audit_checkpoint(&root, None, None, soon);
    let checkpoint = checkpoint.await.unwrap();
    let everything = AuditExport {
        size: checkpoint.size,
        place: None,
        since_ms: None,
        until_ms: None,
        first: None,
        cursor: None,
    };
    let exported = edge.operations.audit_export(&root, None, everything, deadline());
    let records = exported.await.unwrap().records;
    let path = node.folder.path().join("bundle");
    let beginning = BundleHeader {
        conclave_audit_bundle: 1,
        checkpoint: checkpoint.note,
        secret: None,
        since_ms: None,
        until_ms: None,
        leaves: None,
        place_proof: Vec::new(),
        pruned: None,
        continues: None,
        scope: Default::default(),
    };
    let mut bundle = BundleWriter::begin(File::create(&path).unwrap(), &beginning).unwrap();
    records.iter().for_each(|record| bundle.add(record).unwrap());
    bundle.finish().unwrap();
    let key = edge.operations.audit_key(&root, deadline()).await.unwrap().log;
    let report = verify_bundles(&path, std::slice::from_ref(&key), None, true);
    let faults = report.unwrap().remove(0).faults;
    let is_forged = |fault: &Fault| matches!(fault, Fault::Forged { .. });
    assert_eq!(faults.len(), forged.len(), "{faults:?}");
    assert!(faults.iter().all(is_forged), "{faults:?}");
    if let Some(stdout) = run_python_verifier(&path, &key) {
        assert_eq!(stdout.matches(" is forged").count(), forged.len(), "{stdout}");
    }
}

/// Proposes an operation with the audit details of another command. Returns the new entry's key.
async fn propose(
    node: &OneNode,
    (_, recorded): &(AuditKey, AuditRecord),
    operation: Operation,
    action: Action,
) -> AuditKey {
    let stub = AuditStub {
        action,
        identities: None,
        history: None,
        principal: recorded.principal,
        commitment: recorded.commitment,
        sealed: recorded.sealed.clone(),
    };
    let step = Step {
        preconditions: Vec::new(),
        operation,
        audit: Some(stub),
    };
    let command = Command {
        guards: Vec::new(),
        steps: vec![step],
    };
    let response = node.cluster.propose(command, deadline()).await.unwrap();
    assert!(node.cluster.wait_applied(response.index, deadline()).await);
    node.cluster.record_of(&response).unwrap().expect("a record")
}

/// The output of the independent Python verifier, if it can run.
fn run_python_verifier(bundle: &Path, key: &str) -> Option<String> {
    if !conclave_testkit::prerequisites::has_python_verifier() {
        return None;
    }
    let program = conclave_testkit::repository().join("docs/verify_audit.py");
    let mut python = process::Command::new("python3");
    let python = python.arg(program).arg(bundle).arg(key).arg("--allow-pruned");
    let output = python.output().expect("python3 runs");
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}
