//! Tests that the data of removed mounts and namespaces can be restored and is destroyed later, and that no
//! other data is.

use super::fixture::{OneNode, ServiceLayer, deadline, root};
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::command::VersionRef;
use conclave_identity::CertRoleLookup;
use conclave_service::{
    leases::Leases,
    mounts::{Engine, Mount, Mounts, Namespace, RECOVERY_PERIOD, RoleCertificates},
    operations::{Caller, Change, NewValue, OperationError, SecretConfiguration, SecretFacts, WriteRules},
};
use conclave_types::{
    name::{FullName, SecretName},
    plaintext::Plaintext,
};
use rustls_pki_types::CertificateDer;
use std::{sync::Arc, time::Duration};

struct MountFixture {
    caller: Caller,
    edge: ServiceLayer,
    mounts: Mounts,
}

impl MountFixture {
    async fn of(node: &OneNode) -> Self {
        let edge = node.unsealed().await;
        let (cluster, sealer, operations) = (&node.cluster, &edge.sealer, &edge.operations);
        let leases = Leases::new(cluster.clone(), sealer.clone(), operations.clone(), 10);
        let leases = Arc::new(leases);
        let mounts = Mounts::new(cluster.clone(), sealer.clone(), operations.clone(), leases);
        let caller = root();
        Self { caller, edge, mounts }
    }

    async fn enable(&self, namespace: &Namespace, path: &str, engine: Engine) {
        let mount = Mount::new(engine);
        let enabling = self
            .mounts
            .enable(&self.caller, namespace, path, &mount, deadline());
        enabling.await.unwrap();
    }

    /// The secret `a` in the mount at this path.
    async fn secret(&self, path: &str) -> FullName {
        let resolution = self.mounts.find("", path, deadline()).await.unwrap().unwrap();
        let mounted = resolution.mounted.expect("something is mounted there");
        mounted.store().secret(SecretName::new("a").unwrap())
    }

    async fn write(&self, path: &str) -> FullName {
        let secret = self.secret(path).await;
        let (value, rules) = (Plaintext::new(path.into()), WriteRules::activating(Some(10)));
        let writing =
            self.edge
                .operations
                .write(&self.caller, &secret, NewValue::Value(value), &rules, deadline());
        writing.await.unwrap();
        secret
    }

    /// Protects a secret from individual deletion.
    async fn protect(&self, secret: &FullName) {
        let configure = |facts: Option<&SecretFacts>| {
            let mut configuration = SecretConfiguration::of(facts.ok_or(OperationError::NotFound)?);
            configuration.settings.protected = true;
            Ok(configuration)
        };
        let change = Change::Configure(&configure);
        let changing = self
            .edge
            .operations
            .change(&self.caller, secret, change, deadline());
        changing.await.unwrap();
    }

    /// Makes a role of the mount trust a certificate, which then passes handshakes.
    async fn trust_certificate(&self, namespace: &Namespace, path: &str) -> CertificateDer<'static> {
        let resolution = self.mounts.find("", path, deadline()).await.unwrap().unwrap();
        let accessor = resolution
            .mounted
            .expect("something is mounted there")
            .mount
            .accessor
            .clone();
        let certified_key = rcgen::generate_simple_self_signed([path.to_owned()]).unwrap();
        let named = [certified_key.cert.der().clone()];
        let name =
            |draft: &mut Draft<'_>| RoleCertificates::note(draft, &namespace.home, &accessor, &[], &named);
        let operations = &self.edge.operations;
        let naming = operations.change_records(&self.caller, "a role", name, deadline());
        naming.await.unwrap();
        let [named] = named;
        named
    }

    /// Whether some role trusts the certificate.
    fn is_trusted(&self, certificate: &CertificateDer<'static>) -> bool {
        let speaks = self.mounts.speak_for(std::slice::from_ref(certificate));
        speaks.expect("the node can tell")
    }

    async fn exists(&self, secret: &FullName) -> bool {
        let fetching = self
            .edge
            .operations
            .fetch(&self.caller, secret, VersionRef::Active, deadline());
        fetching.await.is_ok()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_mounts_are_destroyed_after_their_recovery_period() {
    let node = OneNode::start().await;
    let places = MountFixture::of(&node).await;
    let (mounts, here) = (&places.mounts, Namespace::root());
    let empty_metadata = |_: Option<&_>| Ok(Default::default());
    let team = mounts
        .set_namespace(&root(), &here, "team", empty_metadata, deadline())
        .await
        .unwrap();
    places.enable(&here, "kv/", Engine::KvV2).await;
    places.enable(&here, "kept/", Engine::KvV2).await;
    places.enable(&team, "kv/", Engine::KvV1).await;
    places.enable(&team, "auth/approle/", Engine::Approle).await;
    let ours = places.write("kv/").await;
    let theirs = places.write("team/kv/").await;
    let (surviving_secret, shared) = (places.write("kept/").await, places.write("secret/").await);

    places.protect(&ours).await;
    let mut holders = Vec::new();
    for (namespace, path, full_path) in [
        (&here, "auth/cert/", "auth/cert/"),
        (&team, "auth/cert/", "team/auth/cert/"),
        (&here, "auth/kept/", "auth/kept/"),
    ] {
        places.enable(namespace, path, Engine::Cert).await;
        holders.push(places.trust_certificate(namespace, full_path).await);
    }

    // A restored mount has all its data.
    for _ in 0..2 {
        mounts.disable(&root(), &here, "kv/", deadline()).await.unwrap();
        let removed = mounts.restorable(&root(), None, deadline()).await.unwrap();
        let accessor = &removed[0].mount.accessor;
        mounts.destroy_due(&root(), RECOVERY_PERIOD).await.unwrap();
        let restored = mounts.restore(&root(), accessor, deadline()).await.unwrap();
        assert_eq!(restored.full_path(), "kv/");
        assert!(places.exists(&places.secret("kv/").await).await);
    }

    mounts.disable(&root(), &here, "kv/", deadline()).await.unwrap();
    mounts
        .disable(&root(), &here, "secret/", deadline())
        .await
        .unwrap();
    assert!(
        mounts
            .delete_namespace(&root(), &here, "team", deadline())
            .await
            .unwrap()
    );
    mounts
        .disable(&root(), &here, "auth/cert/", deadline())
        .await
        .unwrap();
    assert!(holders.iter().all(|holder| places.is_trusted(holder)));
    // Another mount takes the default mount's path, and is removed too.
    places.enable(&here, "secret/", Engine::KvV2).await;
    let later = places.write("secret/").await;
    assert!(later != shared);
    mounts
        .disable(&root(), &here, "secret/", deadline())
        .await
        .unwrap();
    let removed = mounts.restorable(&root(), None, deadline()).await.unwrap();
    assert_eq!(removed.len(), 4);
    mounts.destroy_due(&root(), Duration::ZERO).await.unwrap();
    // The audit log outlives the data, so the paths are still known.
    let deleted = mounts.deleted(deadline()).await.unwrap();
    for (secret, path) in [(&ours, "kv/"), (&theirs, "kv/"), (&later, "secret/")] {
        let mount = deleted
            .iter()
            .find(|mount| mount.store().unwrap().contains(secret));
        assert_eq!(mount.map(|mount| mount.path.as_str()), Some(path));
    }
    let speaking: Vec<_> = holders.iter().map(|holder| places.is_trusted(holder)).collect();
    assert_eq!(speaking, [false, false, true]);
    for secret in [&ours, &theirs, &later] {
        assert!(!places.exists(secret).await);
    }
    for secret in [&surviving_secret, &shared] {
        assert!(places.exists(secret).await);
    }
    // The default mount's store is shared with other APIs, so it can always be restored.
    for removed in &removed {
        let restored = mounts.restore(&root(), &removed.mount.accessor, deadline()).await;
        match removed.mount.is_setec() {
            true => assert_eq!(restored.unwrap().full_path(), "secret/"),
            false => assert!(matches!(restored, Err(OperationError::NotFound))),
        }
    }
    assert_eq!(places.secret("secret/").await, shared);
}

/// A mount record as bytes, as a later version may write it.
struct RawMount(Vec<u8>);

impl Record for RawMount {
    const KIND: &'static str = "mount";

    fn write(&self) -> zeroize::Zeroizing<Vec<u8>> {
        self.0.clone().into()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        Some(Self(bytes.to_vec()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_engine_fails_only_its_own_mount() {
    const RECORD: &[u8] = br#"{"uuid":"u","engine":"transit","accessor":"transit_1","keys":{"a":1}}"#;
    let node = OneNode::start().await;
    let places = MountFixture::of(&node).await;
    let (mounts, caller, here) = (&places.mounts, &places.caller, Namespace::root());
    let store = |draft: &mut Draft<'_>| Ok(draft.put(&here.home, "transit/", &RawMount(RECORD.to_vec()))?);
    let storing = places
        .edge
        .operations
        .change_records(caller, "a mount", store, deadline());
    storing.await.unwrap();

    places.enable(&here, "kv/", Engine::KvV2).await;
    assert!(places.exists(&places.write("kv/").await).await);
    let resolution = mounts
        .find("", "transit/keys/a", deadline())
        .await
        .unwrap()
        .unwrap();
    let unknown = resolution.mounted.expect("it keeps its path");
    assert_eq!(
        (unknown.mount.engine, unknown.mount.type_name()),
        (Engine::Unsupported, "transit")
    );

    let replacement = Mount::new(Engine::KvV2);
    let enabled = mounts
        .enable(caller, &here, "transit/", &replacement, deadline())
        .await;
    assert!(enabled.unwrap_err().to_string().contains("already in use"));
    for changed in [
        mounts
            .tune(caller, &here, "transit/", |_| Ok(replacement.clone()), deadline())
            .await,
        mounts
            .move_to(caller, &here, "transit/", "other/", deadline())
            .await
            .map(drop),
        mounts.log_out(caller, &unknown, deadline()).await,
        mounts.disable(caller, &here, "transit/", deadline()).await,
    ] {
        assert!(changed.unwrap_err().to_string().contains("does not support"));
    }
    let read = |draft: &mut Draft<'_>| Ok(draft.get::<RawMount>(&here.home, "transit/")?);
    let stored = places
        .edge
        .operations
        .change_records(caller, "a mount", read, deadline());
    assert_eq!(stored.await.unwrap().expect("the record").0, RECORD);
}
