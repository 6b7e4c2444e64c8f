//! The operations on keys, on a cluster in this process: what no engine's routes can show or provoke.

use crate::lone_node;
use conclave_cluster::{command::VersionRef, model::Version, node::Cluster};
use conclave_seal::{KeyFile, KeyFiles, SealOptions, Sealer};
use conclave_service::{
    keys::{KEY_RECOVERY_PERIOD, Key, KeyChange, NewKey, NewKeyVersion, VersionUse},
    mounts::EngineType,
    operations::{Caller, OperationError, OperationLimits, Operations},
};
use conclave_testkit::{TIMEOUT, eventually};
use conclave_types::{
    name::{FullName, SecretName, StorePath},
    plaintext::Plaintext,
};
use futures::future::join;
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::time::Instant;

struct KeyNode {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    caller: Caller,
    ahead_ms: Arc<AtomicU64>,
    _directory: TempDir,
}

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

fn store() -> StorePath {
    StorePath::from_store_field("signer_0123456789abcdef").unwrap()
}

fn key_name(name: &str) -> FullName {
    store().secret(SecretName::new(name).unwrap())
}

fn version(number: u32) -> Version {
    Version::new(number).unwrap()
}

fn new_version(number: u32) -> NewKeyVersion {
    NewKeyVersion {
        material: Plaintext::new(format!("private {number}").into_bytes()),
        public: format!("public {number}"),
        created_ms: Some(number.into()),
    }
}

fn new_key(version_count: u32) -> NewKey<'static> {
    NewKey {
        description: "key created",
        settings: json!({"versions": version_count}),
        versions: (1..=version_count)
            .map(|number| (version(number), new_version(number)))
            .collect(),
        replaces: None,
    }
}

impl KeyNode {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (cluster, ahead_ms) = lone_node::start_with_fast_clocks(directory.path()).await;
        let key_file = directory.path().join("seal.key");
        KeyFile::generate(&key_file).unwrap();
        let options = SealOptions {
            source: Arc::new(KeyFiles::new(Some(key_file))),
            reseal_bytes_per_s: 64 << 20,
        };
        let sealer = Sealer::start(cluster.clone(), options);
        sealer
            .status()
            .wait_for(|status| status.sealed.is_none())
            .await
            .unwrap();
        let limits = OperationLimits::default();
        let operations = Operations::start(cluster.clone(), sealer.clone(), "n1".to_owned(), limits);
        Self {
            caller: operations.job_caller(),
            cluster,
            sealer,
            operations,
            ahead_ms,
            _directory: directory,
        }
    }

    async fn find(&self, name: &str) -> Option<Key> {
        self.operations
            .current_key(&self.caller, &key_name(name), deadline())
            .await
            .unwrap()
    }

    async fn create(&self, name: &str, new_key: &NewKey<'_>) -> Key {
        self.operations
            .create_key(&self.caller, &key_name(name), new_key, deadline())
            .await
            .unwrap();
        self.find(name).await.unwrap()
    }

    /// Lets this much time pass since the start, and returns the number of secrets that the sweep then destroys.
    async fn sweep_after(&self, elapsed: Duration) -> usize {
        self.ahead_ms.store(elapsed.as_secs() * 1000, Ordering::SeqCst);
        // State time advances with commands.
        self.operations
            .audit_key_listing(&self.caller, &store(), deadline())
            .await
            .unwrap();
        self.operations.destroy_overdue(Duration::ZERO).await.unwrap()
    }

    async fn material(&self, key: &Key, number: u32) -> Result<String, OperationError> {
        let uses = [VersionUse {
            version: version(number),
            operation: "sign",
            items: 1,
        }];
        let materials = self
            .operations
            .use_key(&self.caller, key, &uses, deadline())
            .await?;
        Ok(String::from_utf8_lossy(materials[0].material.as_bytes()).into_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_many_versions_is_imported_reencrypted_exported_and_trimmed() {
    const VERSIONS: u32 = 10_000;
    let node = KeyNode::start().await;
    let (operations, caller) = (&node.operations, &node.caller);
    let key = node.create("large", &new_key(VERSIONS)).await;
    let deleted = node.create("deleted", &new_key(1)).await;
    operations.delete_key(caller, &deleted, deadline()).await.unwrap();

    let term = node.sealer.rotate_after_leak(deadline()).await.unwrap();
    eventually("everything is re-encrypted", TIMEOUT, async || {
        let progress = node.sealer.status().borrow().reseal;
        let is_finished = progress.is_some_and(|progress| progress.finished);
        is_finished.then_some(()).ok_or_else(|| format!("{progress:?}"))
    })
    .await;
    let (view, keyring) = (node.cluster.view(), node.sealer.keyring().unwrap());
    for record in [&key.record, &deleted.record] {
        for number in record.versions() {
            let ciphertext = view.encrypted_value(&record.secret, number).unwrap().unwrap();
            let digest = view
                .version(&record.secret, number)
                .unwrap()
                .unwrap()
                .digest
                .unwrap();
            assert_eq!((ciphertext.key_term, digest.key), (term, keyring.digest_key()));
            assert!(
                keyring
                    .decrypt_value(record.secret, &ciphertext, &digest)
                    .is_err()
            );
        }
    }

    let key = node.find("large").await.unwrap();
    let versions: Vec<Version> = key.record.versions().collect();
    let exported = operations
        .export_key(caller, &key, &versions, "key exported", deadline())
        .await
        .unwrap();
    assert_eq!(exported.len(), VERSIONS as usize);
    for (number, exported) in (1..).zip(&exported) {
        let expected = new_version(number);
        assert!(exported.material == expected.material && exported.metadata.public == expected.public);
        assert_eq!(Some(exported.metadata.created_ms), expected.created_ms);
    }

    let trim = KeyChange {
        trim_below: Some(version(VERSIONS)),
        ..KeyChange::default()
    };
    operations
        .change_key(caller, &key, &trim, deadline())
        .await
        .unwrap();
    let key = node.find("large").await.unwrap();
    assert!(matches!(
        node.material(&key, VERSIONS - 1).await,
        Err(OperationError::VersionNotFound)
    ));
    assert_eq!(node.material(&key, VERSIONS).await.unwrap(), "private 10000");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_import_changes_no_key_and_leaves_its_versions_to_the_sweep() {
    let node = KeyNode::start().await;
    let key = node.create("a", &new_key(1)).await;
    // This limit rejects the second command.
    let limits = OperationLimits {
        records_per_day_per_principal: 1,
        ..OperationLimits::default()
    };
    let limited = Operations::start(node.cluster.clone(), node.sealer.clone(), "n1".to_owned(), limits);
    let replacement = NewKey {
        replaces: Some(&key),
        ..new_key(300)
    };
    let import = limited
        .create_key(&node.caller, &key.name, &replacement, deadline())
        .await;
    assert!(matches!(import, Err(OperationError::TooManyRecords { .. })));

    assert_eq!(node.material(&key, 1).await.unwrap(), "private 1");
    assert!(
        node.operations
            .deleted_keys(&node.caller, &store(), deadline())
            .await
            .unwrap()
            .is_empty()
    );
    assert_eq!(node.sweep_after(Duration::from_secs(3600)).await, 1);

    assert_eq!(node.create("a", &replacement).await.record.latest(), version(300));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_concurrent_rotations_succeeds_and_the_old_record_serves_no_use() {
    let node = KeyNode::start().await;
    let key = node.create("a", &new_key(1)).await;
    let second_version = new_version(2);
    let rotation = KeyChange {
        new_version: Some(&second_version),
        public: Some((version(1), "certified")),
        ..KeyChange::default()
    };
    let rotate = || {
        node.operations
            .change_key(&node.caller, &key, &rotation, deadline())
    };
    assert!(matches!(
        join(rotate(), rotate()).await,
        (Ok(_), Err(OperationError::Changing)) | (Err(OperationError::Changing), Ok(_))
    ));
    assert!(matches!(
        node.material(&key, 1).await,
        Err(OperationError::Changing)
    ));

    let key = node.find("a").await.unwrap();
    let versions: Vec<Version> = key.record.versions().collect();
    let versions = node
        .operations
        .key_versions(&key, &versions, deadline())
        .await
        .unwrap();
    let metadata: Vec<_> = versions
        .iter()
        .map(|version| (version.created_ms, &*version.public))
        .collect();
    assert_eq!(metadata, [(1, "certified"), (2, "public 2")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_key_is_recoverable_until_it_is_destroyed_with_its_record() {
    let node = KeyNode::start().await;
    let (operations, caller, store) = (&node.operations, &node.caller, store());
    let first = node.create("a", &new_key(2)).await;
    let replacement = NewKey {
        replaces: Some(&first),
        ..new_key(1)
    };
    let second = node.create("a", &replacement).await;
    let deleted_keys = async || operations.deleted_keys(caller, &store, deadline()).await.unwrap();
    let replaced = deleted_keys().await.remove(0);
    assert_eq!(
        u128::from(replaced.until_ms - replaced.deleted_ms),
        KEY_RECOVERY_PERIOD.as_millis()
    );
    let recovery = operations.recover_key(caller, &replaced, deadline()).await;
    assert!(matches!(recovery, Err(OperationError::AlreadyExists)));

    operations.delete_key(caller, &second, deadline()).await.unwrap();
    operations
        .recover_key(caller, &replaced, deadline())
        .await
        .unwrap();
    let destruction = operations.destroy_key(caller, &replaced, deadline()).await;
    assert!(
        matches!(destruction, Err(OperationError::Changing)),
        "it is no longer deleted"
    );
    let recovered = node.find("a").await.unwrap();
    assert_eq!(
        *recovered.record.settings::<serde_json::Value>().unwrap(),
        json!({"versions": 2})
    );
    assert_eq!(node.material(&recovered, 2).await.unwrap(), "private 2");

    operations
        .delete_key(caller, &recovered, deadline())
        .await
        .unwrap();
    let newest = deleted_keys().await.remove(0);
    operations.destroy_key(caller, &newest, deadline()).await.unwrap();
    assert_eq!(
        node.sweep_after(KEY_RECOVERY_PERIOD - Duration::from_secs(3600))
            .await,
        0
    );
    assert_eq!(deleted_keys().await.len(), 1);
    assert_eq!(node.sweep_after(KEY_RECOVERY_PERIOD).await, 1);
    assert!(deleted_keys().await.is_empty());
    assert_eq!(
        node.cluster.view().secrets(None, 100).unwrap().len(),
        1,
        "only the keyring is left"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operations_on_secrets_can_neither_open_nor_change_a_key() {
    static SIGNER: EngineType = EngineType {
        name: "signer",
        is_login: false,
        has_keys: true,
        min_rules_version: 0,
        clean_up: None,
    };
    let node = KeyNode::start().await;
    let (operations, caller) = (&node.operations, &node.caller);
    // No type claims this store, so only the kind of the ciphertext protects the key.
    let unguarded_name = FullName::setec("a").unwrap();
    operations
        .create_key(caller, &unguarded_name, &new_key(1), deadline())
        .await
        .unwrap();
    let unguarded = operations
        .find_key(&unguarded_name, deadline())
        .await
        .unwrap()
        .unwrap();
    let read = operations
        .get(caller, &unguarded.secret_name, VersionRef::Active, deadline())
        .await;
    assert!(matches!(read, Err(OperationError::Damaged(_))));

    SIGNER.register();
    let name = node.create("a", &new_key(1)).await.secret_name;
    for result in [
        operations
            .get(caller, &name, VersionRef::Active, deadline())
            .await
            .map(drop),
        operations
            .put(caller, &name, Plaintext::new(vec![1]), deadline())
            .await
            .map(drop),
        operations.delete(caller, &name, deadline()).await,
    ] {
        assert!(matches!(result, Err(OperationError::Denied)), "{result:?}");
    }
}
