//! Tests of the seal: wrong, missing and exposed keys, rotation, rekeying, and a deleted keyring.

use super::fixture::{OneNode, ServiceLayer, caller, deadline, full_name, root};
use conclave_audit::AuditQuery;
use conclave_cluster::{
    command::{
        Activation, Command, NumberChoice, Operation, Outcome, Put, SameValue, SecretRef, Step,
        StepRejection, VersionRef,
    },
    model::{Action, NameKey, OutcomeKind, SecretSettings, Version},
};
use conclave_seal::{
    Delivery, KeyFile, SYSTEM_NAMESPACE, SealProvider, SealedReason, ShamirParameters, SplitRequest,
};
use conclave_service::operations::{AuditMode, OperationError};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt, sync::Arc, time::Duration};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stays_sealed_until_its_key_is_available() {
    let node = OneNode::start().await;
    let path = node.folder.path().join("late.key");
    let edge = node.service_layer(&path);
    edge.wait(|status| matches!(status.sealed, Some(SealedReason::SealKey(_))))
        .await;
    let refused = edge.get(&root(), "app", VersionRef::Active).await;
    assert!(matches!(refused, Err(OperationError::Sealed { .. })));

    let exposed = node.key_file("exposed.key");
    fs::set_permissions(&exposed, fs::Permissions::from_mode(0o644)).unwrap();
    fs::rename(&exposed, &path).unwrap();
    edge.sealer.retry();
    edge.wait(|status| {
        status
            .sealed
            .as_ref()
            .is_some_and(|reason| reason.to_string().contains("0644"))
    })
    .await;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    edge.sealer.retry_and_wait(deadline()).await.unwrap();
    edge.put(&root(), "app", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transient_error_is_retried_automatically() {
    let node = OneNode::start().await;
    let path = node.folder.path().join("late.key");
    let edge = node.service_layer(&path);
    edge.wait(|status| matches!(status.sealed, Some(SealedReason::SealKey(_))))
        .await;
    KeyFile::generate(&path).unwrap();
    edge.wait(|status| status.sealed.is_none()).await;

    // The same applies after an explicit retry, when the attempt before it had no reason to repeat.
    let missing = node.folder.path().join("missing.key");
    let other = node.service_layer(&node.key_file("other.key"));
    other
        .wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
    other.key_files.configure(Some(missing.clone()));
    let hindered = other.sealer.retry_and_wait(deadline()).await;
    assert!(matches!(hindered, Err(SealedReason::SealKey(_))), "{hindered:?}");
    fs::copy(&path, &missing).unwrap();
    other.wait(|status| status.sealed.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sealed_node_rejects_operations_and_audits_status_reads_later() {
    let node = OneNode::start().await;
    let path = node.folder.path().join("late.key");
    let edge = node.service_layer(&path);
    edge.wait(|status| matches!(status.sealed, Some(SealedReason::SealKey(_))))
        .await;
    let operate = async |caller, what, recording| {
        edge.operations
            .record_operate(&caller, what, recording, deadline())
            .await
    };
    match operate(root(), "cluster transfer", AuditMode::Required).await {
        Err(error @ OperationError::Sealed { .. }) => {
            assert!(error.to_string().contains("ask an unsealed node"), "{error}");
        }
        other => panic!("{other:?}"),
    }
    let mallory = caller("cn:mallory", json!([]));
    for recording in [AuditMode::Required, AuditMode::WhenPossible] {
        let refused = operate(mallory.clone(), "seal retry", recording).await;
        assert!(matches!(refused, Err(OperationError::Denied)), "{refused:?}");
    }
    for _ in 0..2 {
        operate(root(), "seal retry", AuditMode::WhenPossible)
            .await
            .expect("trying again goes on");
    }

    KeyFile::generate(&path).unwrap();
    edge.sealer.retry_and_wait(deadline()).await.unwrap();
    edge.operations.shutdown(deadline()).await;
    let query = AuditQuery {
        actions: vec![Action::Operate],
        limit: 100,
        ..AuditQuery::default()
    };
    let patience = deadline();
    let records = loop {
        let mut page = edge
            .operations
            .audit_list(&root(), &query, deadline())
            .await
            .unwrap();
        page.entries.retain(crate::fixture::has_caller);
        if page.entries.len() >= 2 {
            break page.entries;
        }
        assert!(Instant::now() < patience, "what was counted is not recorded");
    };
    let summaries: Vec<_> = records
        .iter()
        .map(|entry| {
            let plain = entry.plain.as_ref().unwrap().as_ref().unwrap();
            (
                plain.principal.as_str(),
                plain.detail.as_deref().unwrap(),
                entry.outcome,
                entry.attempts,
            )
        })
        .collect();
    assert_eq!(
        summaries,
        [
            ("cn:mallory", "seal retry", OutcomeKind::Denied, 2),
            ("cn:root", "seal retry", OutcomeKind::Done, 2),
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_key_is_reported_with_the_expected_one() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let right = edge.sealer.status().borrow().seal_key_id.clone().unwrap();
    let other_path = node.key_file("other.key");
    let other_id = KeyFile::load(&other_path).unwrap().id().to_owned();
    let other = node.service_layer(&other_path);
    let status = other
        .wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
    let message = status.sealed.unwrap().to_string();
    assert!(
        message.contains(&right) && message.contains(&other_id),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_concurrently_agree_on_one_keyring() {
    let node = OneNode::start().await;
    let key = node.key_file("seal.key");
    let edges = [
        node.service_layer(&key),
        node.service_layer(&key),
        node.service_layer(&key),
    ];
    let mut ids = Vec::new();
    for edge in &edges {
        ids.push(
            edge.wait(|status| status.sealed.is_none())
                .await
                .keyring_id
                .unwrap(),
        );
    }
    assert!(ids.iter().all(|id| *id == ids[0]));
    edges[0].put(&root(), "app", "v").await.unwrap();
    assert_eq!(
        edges[2].get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_reencrypts_everything_under_load_and_changes_nothing_else() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let other = node.service_layer(&node.folder.path().join("seal.key"));
    other.wait(|status| status.sealed.is_none()).await;
    for number in 0..60 {
        edge.put(&root(), &format!("s{number}"), &format!("one {number}"))
            .await
            .unwrap();
        edge.put(&root(), &format!("s{number}"), &format!("two {number}"))
            .await
            .unwrap();
    }
    assert_eq!(edge.sealer.rotate(deadline()).await.unwrap(), 2);
    let load = async {
        for number in 0..60 {
            other
                .put(&root(), &format!("s{number}"), &format!("three {number}"))
                .await
                .unwrap();
            let value = edge
                .get(&root(), &format!("s{number}"), VersionRef::Active)
                .await
                .unwrap();
            assert_eq!(value, (1, format!("one {number}")));
        }
    };
    load.await;
    edge.wait(|status| status.reseal.is_some_and(|reseal| reseal.finished))
        .await;
    // The other node may have encrypted data with the old key after the last pass. That is found within about
    // a minute.
    let patience = Instant::now() + Duration::from_secs(180);
    while let Some(outdated) = under_an_older_term(&node, 2, 180) {
        assert!(
            Instant::now() < patience,
            "{outdated} parts stay under the old term"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for number in 0..60 {
        let put = edge
            .put(&root(), &format!("s{number}"), &format!("one {number}"))
            .await
            .unwrap();
        assert!(!put.stored, "digests outlive a rotation");
        assert_eq!(
            other
                .get(&root(), &format!("s{number}"), VersionRef::Active)
                .await
                .unwrap()
                .1,
            format!("one {number}")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_for_loading_keys_but_not_for_a_missing_key() {
    let node = OneNode::start().await;
    // These are the first calls, made without waiting for the seal status.
    let edge = node.service_layer(&node.key_file("seal.key"));
    edge.put(&root(), "app", "v")
        .await
        .expect("it waits for its keys");
    let late = node.service_layer(&node.folder.path().join("seal.key"));
    assert_eq!(late.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
    let without = node.service_layer(&node.folder.path().join("missing.key"));
    let began = Instant::now();
    let refused = without.get(&root(), "app", VersionRef::Active).await;
    assert!(matches!(refused, Err(OperationError::Sealed { .. })));
    assert!(began.elapsed() < Duration::from_secs(10), "it waited for a file");
}

#[tokio::test(flavor = "multi_thread")]
async fn leaked_keys_are_replaced_on_every_node() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let other = node.service_layer(&node.folder.path().join("seal.key"));
    other.wait(|status| status.sealed.is_none()).await;
    edge.put(&root(), "app", "v").await.unwrap();
    let leaked = edge.sealer.keyring().unwrap();
    assert_eq!(edge.sealer.rotate_after_leak(deadline()).await.unwrap(), 2);
    other.wait(|status| status.key_term == Some(2)).await;
    for edge in [&edge, &other] {
        let keyring = edge.sealer.keyring().unwrap();
        assert!(keyring.former_checkpoint_seeds() == [leaked.checkpoint_seed()]);
        assert_eq!(edge.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
    }
    // Existing values get digests under the new key, so duplicates are recognized again.
    let old_key = leaked.digest_key();
    let has_old_digest = || {
        let view = node.cluster.view();
        let secrets = view.secrets(None, 1000).unwrap().into_iter();
        let mut clients = secrets.filter(|(_, record)| {
            record
                .place
                .is_some_and(|place| place.namespace != SYSTEM_NAMESPACE)
        });
        clients.any(|(secret, _)| {
            let version = view.version(&secret, Version::FIRST).unwrap().unwrap();
            version.digest.unwrap().key == old_key
        })
    };
    let patience = deadline();
    while has_old_digest() {
        assert!(Instant::now() < patience, "the digest stays under the old key");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for edge in [&edge, &other] {
        assert!(!edge.put(&root(), "app", "v").await.unwrap().stored);
    }
    // A node that still has the previous seal key recognizes the keyring's writer by its current keys.
    edge.rekey(node.key_file("new.key")).await.unwrap();
    let status = other.wait(|status| status.warning.is_some()).await;
    assert_eq!(status.sealed, None, "{status:?}");
}

/// The number of users' names and values that are encrypted under an older term. `None`: there are none.
fn under_an_older_term(node: &OneNode, term: u32, expected_values: usize) -> Option<usize> {
    let view = node.cluster.view();
    let mut terms = Vec::new();
    let mut values = 0;
    for (secret, record) in view.secrets(None, 1000).unwrap() {
        if record
            .place
            .is_some_and(|place| place.namespace == SYSTEM_NAMESPACE)
        {
            continue;
        }
        terms.push(record.name.key_term);
        for version in view.secret_view(&secret).unwrap().unwrap().versions {
            let value = view.encrypted_value(&secret, version.version).unwrap().unwrap();
            terms.push(value.key_term);
            values += 1;
        }
    }
    assert_eq!(values, expected_values);
    Some(terms.into_iter().filter(|key_term| *key_term != term).count()).filter(|outdated| *outdated > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rekey_the_new_file_is_needed_only_at_the_next_start() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    let old_path = node.folder.path().join("seal.key");
    let other = node.service_layer(&old_path);
    other.wait(|status| status.sealed.is_none()).await;
    edge.put(&root(), "app", "v").await.unwrap();

    let new_path = node.key_file("new.key");
    let made_ms = edge.sealer.data_key_made_ms().unwrap();
    let new_id = edge.rekey(new_path.clone()).await.unwrap();
    edge.wait(|status| status.seal_key_id.as_ref() == Some(&new_id))
        .await;
    assert_eq!(
        edge.sealer.data_key_made_ms(),
        Some(made_ms),
        "it is the same key"
    );
    let status = other.wait(|status| status.warning.is_some()).await;
    assert_eq!(status.sealed, None, "it still holds all keys");
    assert_eq!(
        other.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );

    let with_old = node.service_layer(&old_path);
    with_old
        .wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
    let with_new = node.service_layer(&new_path);
    with_new.wait(|status| status.sealed.is_none()).await;
    assert_eq!(
        with_new.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );

    // Once keys are added that it cannot read, the node with the old file must seal itself.
    with_new.sealer.rotate(deadline()).await.unwrap();
    assert!(other.sealer.data_key_made_ms().unwrap() > made_ms);
    other
        .wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
    let refused = other
        .operations
        .info(&root(), &full_name("app"), deadline())
        .await;
    assert!(matches!(refused, Err(OperationError::Sealed { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_rekeys_repeatedly_and_follows_its_configuration() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    let mut id = String::new();
    let mut path = node.folder.path().join("seal.key");
    for number in 0..3 {
        if number == 2 {
            // The keyring in memory is wrapped, so the previous key file is not needed.
            fs::remove_file(&path).unwrap();
        }
        path = node.key_file(&format!("{number}.key"));
        id = edge.rekey(path.clone()).await.unwrap();
        edge.wait(|status| {
            status.seal_key_id.as_ref() == Some(&id) && status.sealed.is_none() && status.warning.is_none()
        })
        .await;
    }
    // The configuration still names the old file.
    let old = node.service_layer(&node.folder.path().join("seal.key"));
    old.wait(|status| matches!(status.sealed, Some(SealedReason::WrongSealKey { .. })))
        .await;
    // SIGHUP loads the changed configuration.
    old.key_files.configure(Some(path));
    old.sealer.retry();
    let status = old.wait(|status| status.sealed.is_none()).await;
    assert_eq!(status.seal_key_id, Some(id));
    assert_eq!(old.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_keyring_is_restored_by_an_unsealed_node() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    let keyring = edge.sealer.status().borrow().keyring_id.clone();
    let key = node.folder.path().join("seal.key");

    // It cannot be deleted by accident.
    let place = keyring_name_key(&node);
    let delete = Operation::Delete {
        at: SecretRef::At(place),
        recoverable_ms: None,
    };
    let refused = propose(&node, vec![delete.clone()]).await;
    assert!(
        matches!(
            refused,
            Outcome::Refused {
                refusal: StepRejection::Protected,
                ..
            }
        ),
        "{refused:?}"
    );

    // An attacker with a node certificate can delete it, permanently or recoverably.
    for recoverable_ms in [None, Some(1_000_000)] {
        let delete = Operation::Delete {
            at: SecretRef::At(place),
            recoverable_ms,
        };
        let deleted = propose(&node, vec![unprotect(place), delete]).await;
        assert!(matches!(deleted, Outcome::Done(_)), "{deleted:?}");
        // A node that starts now creates no new keyring, and unseals once the old one is back.
        let fresh = node.service_layer(&key);
        let status = fresh.wait(|status| status.sealed.is_none()).await;
        assert_eq!(status.keyring_id, keyring);
        assert_eq!(
            fresh.get(&root(), "app", VersionRef::Active).await.unwrap().1,
            "v"
        );
        edge.wait(|status| status.warning.is_none()).await;
    }

    // Overwrite it with garbage that names the right seal key, or none.
    edge.put(&root(), "app", "w").await.unwrap();
    let mut garbage = repeat_put(&node, place);
    garbage.value.ciphertext = b"no keyring"[..].into();
    let written = propose(&node, vec![Operation::Put(garbage)]).await;
    assert!(matches!(written, Outcome::Done(_)), "{written:?}");
    edge.wait(|status| {
        status
            .warning
            .as_ref()
            .is_some_and(|warning| warning.contains("gone"))
    })
    .await;
    assert_eq!(edge.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
    let fresh = node.service_layer(&key);
    let status = fresh.wait(|status| status.sealed.is_none()).await;
    assert_eq!(status.keyring_id, keyring);
    edge.wait(|status| status.warning.is_none()).await;
    edge.sealer.rotate(deadline()).await.expect("it is as it was");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_keyring_is_restored_with_its_slots() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    let dealing = SplitRequest::in_clear(ShamirParameters::new(1, 1).unwrap());
    let (mut dealt, _) = edge.sealer.deal_slot_shares(&dealing, deadline()).await.unwrap();
    let Some(Delivery::InClear(share)) = dealt.pop() else {
        panic!("no unseal key");
    };
    let entered = (vec![share], std::net::Ipv4Addr::LOCALHOST.into());
    assert_eq!(
        edge.sealer.add_shares_slot(entered, deadline()).await.unwrap(),
        None
    );
    let slots = edge.sealer.slot_overview().unwrap().slots;
    assert_eq!(slots.len(), 2);

    delete_keyring(&node).await;
    let fresh = node.service_layer(&node.folder.path().join("seal.key"));
    fresh.wait(|status| status.sealed.is_none()).await;
    assert_eq!(fresh.sealer.slot_overview().unwrap().slots, slots);
    assert_eq!(
        fresh.get(&root(), "app", VersionRef::Active).await.unwrap().1,
        "v"
    );
}

/// An envelope that a node cannot decrypt may be forged, so it must not make the node drop its keys.
#[tokio::test(flavor = "multi_thread")]
async fn an_envelope_that_names_another_seal_key_does_not_seal_the_node() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    let place = keyring_name_key(&node);
    let before = edge.sealer.status().borrow().clone();
    let seal_key = before.seal_key_id.clone().unwrap();
    for generation in [1, 2] {
        let mut forged = repeat_put(&node, place);
        let mut envelope = forged.value.ciphertext.to_vec();
        let at = envelope
            .windows(seal_key.len())
            .position(|bytes| bytes == seal_key.as_bytes())
            .unwrap();
        let (key, after) = envelope[at..].split_at_mut(seal_key.len());
        key.fill(b'0');
        assert_eq!(after[0], 1, "the generation follows the seal key's id");
        after[0] = generation;
        forged.value.ciphertext = envelope.into();
        let written = propose(&node, vec![Operation::Put(forged)]).await;
        assert!(matches!(written, Outcome::Done(_)), "{written:?}");
        let status = edge
            .wait(|status| {
                let warning = status.warning.as_ref();
                status.sealed.is_some()
                    || warning.is_some_and(|warning| warning.contains("is restoring the keyring"))
            })
            .await;
        assert_eq!(status.sealed, None);
        assert_eq!(edge.get(&root(), "app", VersionRef::Active).await.unwrap().1, "v");
        edge.wait(|status| status.warning.is_none() && status.seal_key_id == before.seal_key_id)
            .await;
    }
    let fresh = node.service_layer(&node.folder.path().join("seal.key"));
    let status = fresh.wait(|status| status.sealed.is_none()).await;
    assert_eq!(status.keyring_id, before.keyring_id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_keyring_is_not_replaced_by_a_new_one() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    edge.put(&root(), "app", "v").await.unwrap();
    shut_down(edge).await;
    let place = keyring_name_key(&node);
    delete_keyring(&node).await;

    let fresh = node.service_layer(&node.folder.path().join("seal.key"));
    fresh
        .wait(|status| status.sealed == Some(SealedReason::KeyringGone))
        .await;
    let again = fresh.sealer.retry_and_wait(deadline()).await;
    assert_eq!(again, Err(SealedReason::KeyringGone));
    assert_eq!(
        node.cluster
            .view()
            .name_key_secrets(&place)
            .unwrap()
            .unwrap()
            .secret,
        None
    );
}

/// Deletes the stored keyring, as an attacker with a node certificate could.
pub(crate) async fn delete_keyring(node: &OneNode) {
    let place = keyring_name_key(node);
    let delete = Operation::Delete {
        at: SecretRef::At(place),
        recoverable_ms: None,
    };
    let deleted = propose(node, vec![unprotect(place), delete]).await;
    assert!(matches!(deleted, Outcome::Done(_)), "{deleted:?}");
}

fn keyring_name_key(node: &OneNode) -> NameKey {
    let secrets = node.cluster.view().secrets(None, 1000).unwrap();
    let mut places = secrets.into_iter().filter_map(|(_, record)| record.place);
    places
        .find(|place| place.namespace == SYSTEM_NAMESPACE)
        .expect("a keyring is stored")
}

/// A put of the value that is already stored, for the test to modify.
fn repeat_put(node: &OneNode, place: NameKey) -> Put {
    let view = node.cluster.view();
    let secret = view.name_key_secrets(&place).unwrap().unwrap().secret.unwrap();
    let number = view.secret(&secret).unwrap().unwrap().active.unwrap();
    let version = view.version(&secret, number).unwrap().unwrap();
    Put {
        place,
        secret,
        create: None,
        number: NumberChoice::Next,
        activation: Activation::Always,
        same_value: SameValue::Store,
        check_and_set: None,
        value: view.encrypted_value(&secret, number).unwrap().unwrap(),
        digest: version.digest.unwrap(),
        metadata: version.metadata,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    }
}

fn unprotect(place: NameKey) -> Operation {
    Operation::Configure {
        at: SecretRef::At(place),
        metadata: None,
        settings: Some(SecretSettings::default()),
    }
}

/// Proposes operations as an attacker with a node certificate could.
async fn propose(node: &OneNode, operations: Vec<Operation>) -> Outcome {
    let steps = operations.into_iter().map(|operation| Step {
        preconditions: Vec::new(),
        operation,
        audit: None,
    });
    let command = Command {
        guards: Vec::new(),
        steps: steps.collect(),
    };
    node.cluster.propose(command, deadline()).await.unwrap().outcome
}

/// Stops a service layer, including its background tasks.
pub(crate) async fn shut_down(edge: ServiceLayer) {
    let sealer = Arc::downgrade(&edge.sealer);
    drop(edge);
    let patience = deadline();
    while sealer.strong_count() > 0 {
        assert!(Instant::now() < patience, "the service layer never stopped");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_keyring_decrypts_with_its_seal_key_after_every_kind_of_write() {
    let node = OneNode::start().await;
    let edge = node.unsealed().await;
    for term in 2..5 {
        assert_eq!(edge.sealer.rotate(deadline()).await.unwrap(), term);
    }
    let fresh = node.service_layer(&node.folder.path().join("seal.key"));
    let status = fresh.wait(|status| status.sealed.is_none()).await;
    assert_eq!(status.key_term, Some(4));
    assert!(
        tokio::time::timeout(Duration::from_secs(60), fresh.put(&root(), "app", "v"))
            .await
            .is_ok()
    );
}
