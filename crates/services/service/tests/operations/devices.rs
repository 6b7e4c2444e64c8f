//! Tests of devices: joining, approval, expiry and deletion.

use super::fixture::{OneNode, ServiceLayer, audit, caller, deadline, root};
use crate::lone_node;
use conclave_audit::{AuditEntry, AuditQuery};
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_pki::CsrPublicKey;
use conclave_proto::{Approval, tailnet_permissions::AuthKeyCapabilities};
use conclave_service::{
    devices::{
        Device, DeviceCa, DeviceCertificate, DeviceSettings, Devices, JoinError, JoinOutcome, JoinRequest,
        KnownDevice,
    },
    leases::{ApiKey, KeyPermissions, KnownKey, Leases},
    operations::{Caller, OperationError},
};
use conclave_testkit::{TIMEOUT, eventually};
use conclave_types::name::Tags;
use futures::{StreamExt, future::join_all, stream};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;
use x509_parser::pem::parse_x509_pem;

const HOUR: Duration = Duration::from_secs(60 * 60);

/// One node's device operations.
pub(super) struct DeviceFixture {
    pub(super) edge: ServiceLayer,
    leases: Arc<Leases>,
    pub(super) devices: Arc<Devices>,
}

impl DeviceFixture {
    pub(super) async fn of(node: &OneNode, settings: DeviceSettings) -> Self {
        let key_file = node.folder.path().join("seal.key");
        let key_file = if key_file.exists() {
            key_file
        } else {
            node.key_file("seal.key")
        };
        let edge = node.service_layer(&key_file);
        edge.wait(|status| status.sealed.is_none()).await;
        let (cluster, sealer, operations) = (&node.cluster, &edge.sealer, &edge.operations);
        let leases = Leases::new(cluster.clone(), sealer.clone(), operations.clone(), 1_000);
        let leases = Arc::new(leases);
        let authority = DeviceCa::new("test".to_owned(), Arc::default());
        let devices = Devices::new(
            cluster.clone(),
            sealer.clone(),
            operations.clone(),
            leases.clone(),
            authority,
            settings,
        );
        Self {
            edge,
            leases,
            devices: Arc::new(devices),
        }
    }

    /// Creates an auth key, and returns it with its ID.
    pub(super) async fn create_key(&self, enrols: AuthKeyCapabilities) -> (String, String) {
        let key = ApiKey {
            owner: Some("cn:root".to_owned()),
            description: String::new(),
            allows: KeyPermissions::Machines(enrols),
        };
        let granted_key = self
            .leases
            .make_key(&root(), key, HOUR, deadline())
            .await
            .unwrap();
        (
            granted_key.bearer.to_string(),
            granted_key.lease.handle.to_string(),
        )
    }

    async fn join(&self, key: &str, public_key: &CsrPublicKey, name: &str) -> Result<JoinOutcome, JoinError> {
        let joining = JoinRequest {
            key,
            public_key,
            name,
            kind: "linux",
        };
        self.devices.join(&anonymous(), joining, deadline()).await
    }

    pub(super) async fn enroll(&self, key: &str, public_key: &CsrPublicKey, name: &str) -> DeviceCertificate {
        match self.join(key, public_key, name).await {
            Ok(JoinOutcome::Admitted(certificate)) => certificate,
            other => panic!("{name} was not admitted: {other:?}"),
        }
    }

    async fn assert_rejects_withdrawn(&self, key: &str, public_key: &CsrPublicKey, name: &str) {
        let refused = self.join(key, public_key, name).await;
        let is_withdrawn = matches!(refused, Err(JoinError::Operation(OperationError::Denied)));
        assert!(is_withdrawn, "{refused:?}");
    }

    async fn all(&self) -> Vec<KnownDevice> {
        let all = |_: &str, _: &Device| true;
        let page = self
            .devices
            .list_page(None, 1_000, all, deadline())
            .await
            .unwrap();
        assert!(!page.has_more);
        page.devices
    }

    async fn is_authorized(&self, id: &str) -> bool {
        self.devices
            .find_authorized(id, deadline())
            .await
            .unwrap()
            .is_some()
    }
}

/// An unauthenticated caller.
fn anonymous() -> Caller {
    caller("address:192.0.2.7", json!([]))
}

/// A new public key, with proof of possession.
pub(super) fn key_pair() -> CsrPublicKey {
    let request = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap());
    CsrPublicKey::of_request(&request.unwrap().pem().unwrap()).unwrap()
}

fn single_use_key() -> AuthKeyCapabilities {
    AuthKeyCapabilities::default()
}

pub(super) fn reusable_key() -> AuthKeyCapabilities {
    AuthKeyCapabilities {
        reusable: true,
        ..single_use_key()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_use_key_enrolls_one_device_and_retries_succeed_on_every_node() {
    let node = OneNode::start().await;
    let edges = [
        DeviceFixture::of(&node, DeviceSettings::default()).await,
        DeviceFixture::of(&node, DeviceSettings::default()).await,
    ];
    let (key, key_id) = edges[0].create_key(single_use_key()).await;
    let machines: Vec<CsrPublicKey> = (0..16).map(|_| key_pair()).collect();
    let joining = machines.iter().enumerate().map(async |(number, machine)| {
        let name = format!("m{number}");
        edges[number % 2].join(&key, machine, &name).await
    });
    let (mut let_in, mut in_vain) = (Vec::new(), 0);
    for (number, joined) in join_all(joining).await.into_iter().enumerate() {
        match joined {
            Ok(JoinOutcome::Admitted(certificate)) => let_in.push((number, certificate)),
            Err(JoinError::Used) => in_vain += 1,
            other => panic!("{other:?}"),
        }
    }
    let [(winner, certificate)] = &let_in[..] else {
        panic!("{} were admitted", let_in.len());
    };
    assert_eq!(in_vain, 15);
    for edge in &edges {
        // The device is found by auth key and public key, whatever name it requests now.
        assert_eq!(edge.enroll(&key, &machines[*winner], "other").await, *certificate);
        assert_eq!(edge.all().await.len(), 1);
        assert!(edge.is_authorized(&certificate.device).await);
    }

    // The audit entries name the key and the device.
    let records = audit(&edges[0].edge, AuditQuery::default()).await;
    let is_told = |action: Action, parts: &[&str]| {
        records
            .iter()
            .any(|record| record.action == action && parts.iter().all(|part| detail(record).contains(part)))
    };
    assert!(is_told(Action::Put, &["device", &certificate.device]));
    assert!(is_told(Action::Redeem, &[&key_id, &certificate.device]));
    assert!(is_told(Action::Login, &[&key_id]), "a device that lost the race");
}

/// A device that retries after more than an hour keeps its identity and gets a new certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_same_certificate_for_an_hour() {
    let folder = tempfile::tempdir().unwrap();
    let (cluster, ahead_ms) = lone_node::start_with_fast_clocks(folder.path()).await;
    // Dropping the node deletes its data directory.
    let node = OneNode { cluster, folder };
    let joins = DeviceFixture::of(&node, DeviceSettings::default()).await;
    let ((key, _), machine) = (joins.create_key(single_use_key()).await, key_pair());
    let first = joins.enroll(&key, &machine, "a").await;
    let pass = async |minutes: u64| {
        ahead_ms.store(minutes * 60_000, Ordering::SeqCst);
        // State time advances with writes.
        joins
            .edge
            .put(&root(), "any", &minutes.to_string())
            .await
            .unwrap();
    };
    pass(59).await;
    assert_eq!(joins.enroll(&key, &machine, "a").await, first);
    // The lease for retries has just expired, and is not removed yet.
    pass(60).await;
    let next = joins.enroll(&key, &machine, "a").await;
    assert_eq!(next.device, first.device);
    let serial = |certificate: &DeviceCertificate| {
        let (_, read) = parse_x509_pem(certificate.certificate_pem.as_bytes()).unwrap();
        read.parse_x509().unwrap().raw_serial().to_vec()
    };
    assert_ne!(serial(&next), serial(&first), "either can be revoked alone");
    assert_eq!(joins.enroll(&key, &machine, "a").await, next);
    assert!(joins.join(&key, &key_pair(), "b").await.is_err());
    assert_eq!(joins.all().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_conflict_does_not_spend_the_key() {
    let node = OneNode::start().await;
    let joins = DeviceFixture::of(&node, DeviceSettings::default()).await;
    let ((first, _), (second, second_id)) = (
        joins.create_key(single_use_key()).await,
        joins.create_key(single_use_key()).await,
    );
    let there = joins.enroll(&first, &key_pair(), "Build-1").await;
    assert_eq!(there.name, "build-1");
    let machine = key_pair();
    for name in ["build-1", "BUILD-1."] {
        let refused = joins.join(&second, &machine, name).await;
        let is_taken = matches!(refused, Err(JoinError::Operation(OperationError::AlreadyExists)));
        assert!(is_taken, "{refused:?}");
    }
    for name in ["", "a b", "a/b"] {
        let refused = joins.join(&second, &machine, name).await;
        let is_wrong = matches!(refused, Err(JoinError::Operation(OperationError::Invalid(_))));
        assert!(is_wrong, "{refused:?}");
    }
    let known = joins.leases.known_key(&second_id, deadline()).await.unwrap();
    assert!(known.is_some_and(|KnownKey { living, .. }| living.is_some()));

    // Once the other device is deleted, its name is free and it is rejected.
    joins
        .devices
        .delete(&root(), &there.device, deadline())
        .await
        .unwrap();
    assert!(!joins.is_authorized(&there.device).await);
    let again = joins.devices.delete(&root(), &there.device, deadline()).await;
    assert!(matches!(again, Err(OperationError::NotFound)), "{again:?}");
    joins.enroll(&second, &machine, "build-1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_device_rejoins_as_a_new_one() {
    let node = OneNode::start().await;
    let joins = DeviceFixture::of(&node, DeviceSettings::default()).await;
    let ((key, key_id), machine) = (joins.create_key(reusable_key()).await, key_pair());
    let mut ids = Vec::new();
    for _ in 0..3 {
        let joined = joins.enroll(&key, &machine, "a").await;
        assert!(!ids.contains(&joined.device));
        joins
            .devices
            .delete(&root(), &joined.device, deadline())
            .await
            .unwrap();
        ids.push(joined.device);
    }
    for name in ["a", "b", "c"] {
        joins.enroll(&key, &key_pair(), name).await;
    }
    let (other, _) = joins.create_key(single_use_key()).await;
    let stays = joins.enroll(&other, &key_pair(), "d").await;
    let known = joins
        .leases
        .known_key(&key_id, deadline())
        .await
        .unwrap()
        .unwrap();
    joins
        .leases
        .delete_key(&root(), &known, deadline())
        .await
        .unwrap();
    assert_eq!(joins.all().await.len(), 4, "they stay without their key");
    let deleted = joins.devices.delete_of_key(&root(), &key_id, deadline()).await;
    assert_eq!(deleted.unwrap(), 3);
    let left = joins.all().await;
    assert!(matches!(&left[..], [left] if left.id == stays.device));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_has_no_permissions_until_approved() {
    let node = OneNode::start().await;
    let settings = DeviceSettings {
        needs_approval: true,
        ..DeviceSettings::default()
    };
    let joins = DeviceFixture::of(&node, settings).await;
    let ((key, key_id), machine) = (joins.create_key(single_use_key()).await, key_pair());
    let Ok(JoinOutcome::Waiting { device }) = joins.join(&key, &machine, "a").await else {
        panic!("it was admitted without approval");
    };
    assert!(!joins.is_authorized(&device).await);
    let polled = joins.join(&key, &machine, "a").await.unwrap();
    assert_eq!(
        polled,
        JoinOutcome::Waiting {
            device: device.clone()
        }
    );
    let used = joins.join(&key, &key_pair(), "b").await;
    assert!(matches!(used, Err(JoinError::Used)), "{used:?}");

    joins
        .devices
        .approve(&root(), &device, true, deadline())
        .await
        .unwrap();
    let certificate = joins.enroll(&key, &machine, "a").await;
    assert_eq!(certificate.device, device);
    assert_eq!(joins.enroll(&key, &machine, "a").await, certificate);
    assert!(joins.is_authorized(&device).await);
    let tags: Tags = serde_json::from_value(json!(["tag:ci"])).unwrap();
    let tagged = joins
        .devices
        .set_tags(&root(), &device, &tags, deadline())
        .await
        .unwrap();
    assert_eq!(tagged.device.tags, tags);
    let (itself, next) = (caller(&format!("device:{device}"), json!([])), key_pair());
    let renew = async || joins.devices.renew(&itself, &next, deadline()).await.unwrap();
    let renewed = renew().await;
    assert_ne!(renewed, certificate);
    assert_eq!(renew().await, renewed, "a retry gets the same result");
    let withdrawn = joins
        .devices
        .approve(&root(), &device, false, deadline())
        .await
        .unwrap();
    assert_eq!(withdrawn.device.approval, Approval::Withdrawn);
    assert!(!joins.is_authorized(&device).await);
    // It cannot rejoin as a new device, whichever key it presents.
    let preauthorized = AuthKeyCapabilities {
        preauthorized: true,
        ..single_use_key()
    };
    let (unused, _) = joins.create_key(preauthorized).await;
    for (key, public_key) in [(&key, &machine), (&unused, &machine), (&unused, &key_pair())] {
        joins.assert_rejects_withdrawn(key, public_key, "a").await;
    }
    joins.devices.delete(&root(), &device, deadline()).await.unwrap();
    assert_events_audited(&joins, &device, &key_id).await;

    // A preauthorized key needs no approval. A device that is never approved is removed, and its key stays
    // used.
    joins.enroll(&unused, &key_pair(), "b").await;
    let impatient = DeviceSettings {
        awaited_ms: 500,
        ..settings
    };
    let joins = DeviceFixture::of(&node, impatient).await;
    let (key, machine) = (joins.create_key(single_use_key()).await.0, key_pair());
    assert!(matches!(
        joins.join(&key, &machine, "c").await,
        Ok(JoinOutcome::Waiting { .. })
    ));
    wait_until(async || joins.devices.remove_ended(&root()).await.unwrap() == 1).await;
    assert!(matches!(
        joins.join(&key, &machine, "c").await,
        Err(JoinError::Used)
    ));
    assert_eq!(joins.all().await.len(), 1);
}

/// Checks that the device's events, and the rejection of `b` with the same key, each have an audit entry with
/// the IDs.
async fn assert_events_audited(joins: &DeviceFixture, device: &str, key_id: &str) {
    let records = audit(&joins.edge, AuditQuery::default()).await;
    let count = |action: Action, outcome: OutcomeKind, expected_detail: &str| {
        let is_it = |record: &&AuditEntry| {
            (record.action, record.outcome) == (action, outcome) && detail(record) == expected_detail
        };
        records.iter().filter(is_it).count()
    };
    for (action, what) in [
        (Action::Redeem, "waits for approval"),
        (Action::Operate, "approved"),
        (Action::Grant, "got its first certificate"),
        (Action::Operate, "tagged tag:ci"),
        (Action::Grant, "got its next certificate"),
        (Action::Operate, "not approved any more"),
        (Action::Revoke, "removed"),
    ] {
        let expected_detail = format!("device {device} {what} (API key {key_id})");
        assert_eq!(
            count(action, OutcomeKind::Done, &expected_detail),
            1,
            "{expected_detail}"
        );
    }
    let refused = format!("b joining with API key {key_id}: it was used");
    assert_eq!(
        count(Action::Login, OutcomeKind::Denied, &refused),
        1,
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_device_stays_valid_while_it_makes_requests() {
    let node = OneNode::start().await;
    let settings = DeviceSettings {
        // A loaded host can stall for seconds.
        ephemeral_ms: 8_000,
        ..DeviceSettings::default()
    };
    let joins = DeviceFixture::of(&node, settings).await;
    let ephemeral = AuthKeyCapabilities {
        ephemeral: true,
        ..reusable_key()
    };
    let (key, _) = joins.create_key(ephemeral).await;
    let calls = joins.enroll(&key, &key_pair(), "calls").await;
    let machine = key_pair();
    let silent = joins.enroll(&key, &machine, "silent").await;
    joins.enroll(&key, &key_pair(), "gone").await;
    let withdrawn = joins.enroll(&key, &key_pair(), "withdrawn").await.device;
    let approve = async |is_approved| {
        let root = root();
        let approved = joins.devices.approve(&root, &withdrawn, is_approved, deadline());
        approved.await.unwrap();
    };
    approve(false).await;
    assert_eq!(joins.all().await.len(), 4);
    wait_until(async || {
        assert!(joins.is_authorized(&calls.device).await, "it has just called");
        joins.devices.renew_active(&root(), deadline()).await;
        // Do not look up the others, because that would count as their request.
        joins.all().await.len() == 2
    })
    .await;
    assert!(!joins.is_authorized(&silent.device).await);
    // An unapproved device cannot renew its lease, so it stays until an operator decides.
    joins
        .assert_rejects_withdrawn(&key, &key_pair(), "withdrawn")
        .await;
    approve(true).await;
    assert!(joins.is_authorized(&withdrawn).await);
    let deleted = joins.devices.delete(&root(), &withdrawn, deadline()).await;
    deleted.unwrap();
    // It can rejoin, even with the same key pair, as a new device that gets the name immediately.
    let back = joins.enroll(&key, &machine, "silent").await;
    assert!(back.name == "silent" && back.device != silent.device);
    assert!(joins.is_authorized(&back.device).await);
    // While the previous device of a name is valid, the next one gets another name.
    let second = joins.enroll(&key, &key_pair(), "calls.example").await;
    let third = joins.enroll(&key, &key_pair(), "calls.example").await;
    assert_eq!(second.name, "calls.example");
    assert!(
        third.name.starts_with("calls-") && third.name.ends_with(".example"),
        "{}",
        third.name
    );
    // The other expired devices are removed later, with an audit entry.
    assert_eq!(joins.devices.remove_ended(&root()).await.unwrap(), 1);
    let deleted = AuditQuery {
        actions: vec![Action::Delete],
        ..AuditQuery::default()
    };
    let records = audit(&joins.edge, deleted).await;
    assert!(
        records
            .iter()
            .any(|record| { record.outcome == OutcomeKind::Done && detail(record).contains(&silent.device) })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_devices_is_limited() {
    let node = OneNode::start().await;
    let settings = DeviceSettings {
        most: 2,
        ..DeviceSettings::default()
    };
    let joins = DeviceFixture::of(&node, settings).await;
    let (key, _) = joins.create_key(reusable_key()).await;
    let first = joins.enroll(&key, &key_pair(), "a").await;
    joins.enroll(&key, &key_pair(), "b").await;
    let machine = key_pair();
    let refused = joins.join(&key, &machine, "c").await;
    assert!(matches!(refused, Err(JoinError::Full)), "{refused:?}");
    joins
        .devices
        .delete(&root(), &first.device, deadline())
        .await
        .unwrap();
    // The devices are soon counted again.
    wait_until(async || joins.join(&key, &machine, "c").await.is_ok()).await;
}

/// Devices are not cached, so only the duration of a listing grows with their number.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "it first creates 100,000 devices, which takes minutes"]
async fn each_page_of_a_hundred_thousand_devices_is_listed_within_the_timeout() {
    const DEVICES: usize = 100_000;
    let node = OneNode::start().await;
    let settings = DeviceSettings {
        most: 2 * DEVICES,
        ..DeviceSettings::default()
    };
    let joins = DeviceFixture::of(&node, settings).await;
    let (key, _) = joins.create_key(reusable_key()).await;
    let joining = stream::iter(0..DEVICES).map(async |number| {
        let name = format!("machine-{number}.example.com");
        joins.enroll(&key, &key_pair(), &name).await.device
    });
    let ids: Vec<String> = joining.buffer_unordered(256).collect().await;
    let (began, mut after, mut listed) = (Instant::now(), None::<String>, 0);
    let mut slowest = Duration::ZERO;
    loop {
        let (page_began, all) = (Instant::now(), |_: &str, _: &Device| true);
        let page = joins
            .devices
            .list_page(after.as_deref(), 1_024, all, deadline())
            .await
            .unwrap();
        slowest = slowest.max(page_began.elapsed());
        listed += page.devices.len();
        after = page.devices.last().map(|known| known.device.name.clone());
        if !page.has_more {
            break;
        }
    }
    let listing = began.elapsed();
    let began = Instant::now();
    for id in ids.iter().step_by(100) {
        assert!(joins.is_authorized(id).await);
    }
    let finding = began.elapsed() / 1_000;
    eprintln!(
        "{listed} devices: listed in {listing:?}, a page in {slowest:?} at most, each found in {finding:?}"
    );
    assert_eq!(listed, DEVICES);
    assert!(slowest < Duration::from_secs(5));
}

/// The detail text of an audit entry.
fn detail(record: &AuditEntry) -> &str {
    let plain = record.plain.as_ref().ok().and_then(Option::as_ref);
    plain
        .and_then(|plain| plain.detail.as_deref())
        .unwrap_or_default()
}

async fn wait_until(mut is_so: impl AsyncFnMut() -> bool) {
    let met = async || is_so().await.then_some(()).ok_or_else(|| "not yet".to_owned());
    eventually("it is so", TIMEOUT, met).await;
}
