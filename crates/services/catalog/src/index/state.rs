//! The contents of the name index, and how they are kept in sync with the local state.

use super::{
    IndexError, NameIndex,
    entry::{Entry, ListingMetadata},
    names::Names,
    table::EntryTable,
};
use crate::metadata::{SecretMetadata, SoftDelete};
use conclave_cluster::{
    model::{SecretDescription, SecretId, SecretSettings},
    node::{Change, Cluster},
    state::StateView,
};
use conclave_jobs::resume_panic;
use conclave_seal::{DecryptError, Keyring, SYSTEM_NAMESPACE, Sealer};
use conclave_types::name::StorePath;
use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::broadcast::{
        self,
        error::{RecvError, TryRecvError},
    },
    time::{Instant, sleep_until},
};

const LOG_TARGET: &str = "conclave::index::state";

/// The timeout of one read barrier. The index cannot be dropped while one is pending.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// The indexed names, and the queue of changes that are not yet reflected in them.
pub(super) struct State {
    changes: broadcast::Receiver<Change>,
    /// All names that could be decrypted.
    pub names: Names,
    /// The keyring that decrypted them. `None` if the index must be rebuilt.
    keyring: Option<Arc<Keyring>>,
    /// Secrets whose name or metadata could not be decrypted. They are retried when the keyring changes.
    undecryptable: BTreeSet<SecretId>,
}

impl State {
    /// The number of secrets read per batch during a rebuild.
    const REBUILD_BATCH: usize = 1024;

    /// Creates an empty index that is built on first use.
    pub(super) fn new(cluster: &Cluster) -> Self {
        Self {
            changes: cluster.changes(),
            names: Names::default(),
            keyring: None,
            undecryptable: BTreeSet::new(),
        }
    }

    /// Whether all names in all stores could be decrypted.
    pub(super) fn is_complete(&self) -> bool {
        self.undecryptable.is_empty()
    }

    /// Whether the last update completed.
    pub(super) fn is_loaded(&self) -> bool {
        self.keyring.is_some()
    }

    /// Forces a rebuild at the next update.
    pub(super) fn reset(&mut self) {
        self.keyring = None;
    }

    /// Drops all decrypted data.
    pub(super) fn clear(&mut self) {
        self.keyring = None;
        self.names = Names::default();
        self.undecryptable.clear();
    }

    /// Whether the index is up to date. The node reports a change before it reports the entry as applied, so
    /// the queue covers everything that the caller waited for.
    pub(super) fn is_current(&self, keyring: &Keyring) -> bool {
        self.changes.is_empty()
            && self
                .keyring
                .as_ref()
                .is_some_and(|index_keyring| index_keyring.is_same_as(keyring))
    }

    /// Applies the queued changes, or rebuilds the index.
    pub(super) fn catch_up(&mut self, cluster: &Cluster, sealer: &Sealer) -> Result<(), IndexError> {
        let keyring = sealer.keyring()?;
        let mut changed_secrets = BTreeSet::new();
        let index_keyring = self.keyring.as_ref();
        let mut rebuild = index_keyring.is_none_or(|index_keyring| index_keyring.id() != keyring.id());
        if index_keyring.is_some_and(|index_keyring| !index_keyring.is_same_as(&keyring)) {
            changed_secrets.append(&mut self.undecryptable);
        }
        loop {
            match self.changes.try_recv() {
                Ok(Change::Secret { secret, .. }) => {
                    changed_secrets.insert(secret);
                }
                Ok(Change::Replaced) | Err(TryRecvError::Lagged(_)) => rebuild = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        // Mark the index as invalid until the update succeeds.
        self.keyring = None;
        cluster.read("the names of secrets", |view| {
            if rebuild {
                return self.rebuild(view, &keyring);
            }
            let mut changed_secrets = changed_secrets.iter();
            changed_secrets.try_for_each(|secret| self.update(view, &keyring, *secret))
        })?;
        self.keyring = Some(keyring);
        Ok(())
    }

    fn rebuild(&mut self, view: &StateView, keyring: &Keyring) -> io::Result<()> {
        self.names = Names::default();
        self.undecryptable.clear();
        let (mut table, mut stores) = (EntryTable::default(), BTreeSet::<Arc<StorePath>>::new());
        let mut after = None;
        loop {
            let page = view.secrets(after, Self::REBUILD_BATCH)?;
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);
            for (secret, record) in page {
                let intern_store = |path| {
                    let store = stores.get(&path).cloned().unwrap_or_else(|| Arc::new(path));
                    stores.insert(store.clone());
                    store
                };
                let read = decrypt_secret(keyring, secret, &record, intern_store);
                if let Some(entry) = read.entry {
                    table.insert(entry);
                }
                self.undecryptable.extend(read.is_unopened.then_some(secret));
            }
        }
        self.names = Names::of(table);
        Ok(())
    }

    fn update(&mut self, view: &StateView, keyring: &Keyring, secret: SecretId) -> io::Result<()> {
        self.undecryptable.remove(&secret);
        let Some(record) = view.secret(&secret)? else {
            self.names.remove(secret);
            return Ok(());
        };
        let read = decrypt_secret(keyring, secret, &record.into(), |path| self.names.shared(path));
        match read.entry {
            Some(entry) => self.names.insert(entry),
            None => self.names.remove(secret),
        }
        self.undecryptable.extend(read.is_unopened.then_some(secret));
        Ok(())
    }
}

/// Updates the index in the background, so that listings have little to catch up on.
pub(super) async fn follow(index: Weak<NameIndex>, mut changes: broadcast::Receiver<Change>) {
    loop {
        match changes.recv().await {
            Ok(Change::Replaced) => {
                if !wait_until_caught_up(&index).await {
                    return;
                }
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
        // One update covers all changes reported so far.
        while matches!(changes.try_recv(), Ok(_) | Err(TryRecvError::Lagged(_))) {}
        let Some(index) = index.upgrade() else { return };
        let caught_up =
            tokio::task::spawn_blocking(move || index.lock().catch_up(&index.cluster, &index.sealer));
        match caught_up.await {
            Ok(Ok(()) | Err(IndexError::Sealed(_))) => {}
            Ok(Err(IndexError::State(error))) => {
                tracing::error!(target: LOG_TARGET, %error, "cannot update the index of secret names")
            }
            Err(error) => return resume_panic(error),
        }
    }
}

/// Waits until the node has applied the log that follows a snapshot, which a rebuild of the index would slow
/// down. An earlier query still triggers the rebuild. Returns false if the index is dropped first.
async fn wait_until_caught_up(index: &Weak<NameIndex>) -> bool {
    while let Some(index) = index.upgrade() {
        let deadline = Instant::now() + BARRIER_TIMEOUT;
        match index.cluster.read_barrier(deadline).await {
            Ok(_) => return true,
            Err(_) => drop(index),
        }
        // The barrier fails early on a node that has halted.
        sleep_until(deadline).await;
    }
    false
}

/// The result of decrypting one secret for the index.
struct DecryptedSecret {
    /// `None` if the secret is omitted from listings.
    entry: Option<Entry>,
    /// Whether decryption failed, so that another keyring should be tried.
    is_unopened: bool,
}

fn decrypt_secret(
    keyring: &Keyring,
    secret: SecretId,
    record: &SecretDescription,
    intern_store: impl FnOnce(StorePath) -> Arc<StorePath>,
) -> DecryptedSecret {
    let name_key = record.place.or(record.deleted.map(|deletion| deletion.place));
    let Some(name_key) = name_key.filter(|name_key| name_key.namespace != SYSTEM_NAMESPACE) else {
        return DecryptedSecret {
            entry: None,
            is_unopened: false,
        };
    };
    let name = match keyring.decrypt_name(secret, &record.name) {
        Ok(name) if keyring.name_key(&name) == name_key => name,
        failure => {
            let reason = failure
                .err()
                .map_or("the name does not match its name key".to_owned(), |error| {
                    error.to_string()
                });
            tracing::warn!(target: LOG_TARGET, %secret, reason, "a secret is omitted from listings because its name cannot be read");
            return DecryptedSecret {
                entry: None,
                is_unopened: true,
            };
        }
    };
    let metadata = decrypt_metadata(keyring, secret, record);
    if let Err(error) = &metadata {
        tracing::warn!(target: LOG_TARGET, %secret, %error, "a secret's metadata is omitted from listings because it cannot be decrypted");
    }
    let is_unopened = metadata.is_err();
    let store = intern_store(name.store_path());
    let metadata = metadata.unwrap_or_default();
    DecryptedSecret {
        entry: Some(Entry::new(secret, store, name.name, record.made_ms, metadata)),
        is_unopened,
    }
}

/// Decrypts the metadata that listings need. Metadata in a newer format is treated as empty.
fn decrypt_metadata(
    keyring: &Keyring,
    secret: SecretId,
    record: &SecretDescription,
) -> Result<ListingMetadata, DecryptError> {
    let metadata = match &record.metadata {
        // Most secrets have no metadata.
        None => SecretMetadata::default(),
        Some(ciphertext) => {
            let json = SecretMetadata::open(keyring, secret, ciphertext)?;
            SecretMetadata::read(&json).unwrap_or_default()
        }
    };
    Ok(ListingMetadata {
        description: metadata.description.into(),
        tags: metadata.tags.into_iter().map(String::into).collect(),
        kind: metadata.kind.into(),
        used_by: metadata.used_by.into_iter().map(String::into).collect(),
        changed_ms: metadata.changed_ms,
        settings: SecretSettings {
            keep_versions: None,
            check_and_set_required: false,
            ..record.settings
        },
        deletion: record.deleted.map(|deletion| SoftDelete {
            since_ms: deletion.deleted_ms,
            until_ms: deletion.until_ms,
        }),
    })
}
