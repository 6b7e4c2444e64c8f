//! Writes one imported secret to the cluster through the native import route.
//!
//! The cluster compares the secret with its own copy and responds with the versions whose values it needs. So
//! values that it already has are neither read from the source nor sent.
//!
//! Invariant: a version is undeleted at the source only if the last request announced it. The cluster then marks it, so
//! that no later import copies it as readable. A request announces one version.

use super::{
    batcher::{Batcher, ITEM_BYTES_MAX},
    memory_budget::MemoryBudget,
    outcome::{ImportResult, Outcome},
};
use conclave_client::{Client, ClientError, KeyedClient};
use conclave_proto::messages::{
    Base64Value, ImportResponse, ImportSecret, ImportVersion, SecretImported, SourceVersionState, UNDELETING,
};
use conclave_types::plaintext::Plaintext;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    mem,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

/// The destination mount and the options of an import.
pub struct Destination {
    pub client: Client,
    /// The mount's path from the root namespace.
    pub mount: String,
    /// The mount does not exist, so there is nothing to compare with. Only in a dry run.
    pub is_missing: bool,
    /// Only report what would be done.
    pub is_dry_run: bool,
    /// If set, a dry run reads the values that it would copy, and rejects those above this size as the cluster would.
    pub value_bytes_max: Option<usize>,
    /// Set by a signal or an error. A secret whose values are being sent is left unfinished.
    pub is_stopped: AtomicBool,
    /// How many of the most recent secrets in a row were new to the cluster.
    new_in_a_row: AtomicUsize,
    /// Whether the cluster has confirmed an announcement. An older one ignores them.
    pub(super) marks_undeletions: AtomicBool,
    pub(crate) memory_budget: MemoryBudget,
    batcher: Option<Batcher>,
}

/// After this many new secrets in a row, the next is assumed to be new too, and its values are sent before
/// the cluster asks for them.
const NEW_SECRET_STREAK: usize = 8;

/// The final note of every import into a mount that an earlier import may have written to.
pub const DESTINATION_ONLY_NOTE: &str = "Secrets that exist only in this cluster were not checked. \
    One that was removed or renamed at the source since an earlier import stays readable until you delete it.";

/// Why the copy of a secret stops early.
pub enum CopyError {
    /// Only this secret is affected.
    Secret(Outcome),
    /// One of the servers failed, so the whole import stops.
    All(ClientError),
}

/// The maximum bytes of values in one request, which leaves space for the rest of the body. A larger value is
/// sent alone.
const REQUEST_VALUE_BYTES_MAX: usize = 1 << 20;
/// The most versions that the cluster creates per request. Further values would have to be read again.
const REQUEST_VERSIONS_MAX: usize = 200;

/// The state of one secret's copy.
struct SecretCopy<'d> {
    to: &'d Destination,
    secret: ImportSecret<Base64Value>,
    created_versions: Vec<u32>,
    only_numbers: Vec<u32>,
    restored: Vec<u32>,
    /// The versions that the cluster lacked in its last response.
    missing: Vec<u32>,
    is_changed: bool,
    /// Whether the cluster has responded at least once.
    is_answered: bool,
    is_new: bool,
    /// A value that was read but did not fit into the last request.
    deferred_value: Option<(u32, Plaintext)>,
    /// The version that the last request announced.
    announced_version: Option<u32>,
    left_undeleted: Option<u32>,
}

impl Destination {
    /// Creates a destination for an existing mount.
    pub fn new(client: Client, mount: String, is_dry_run: bool) -> Self {
        Self {
            client,
            mount,
            is_missing: false,
            is_dry_run,
            value_bytes_max: None,
            is_stopped: AtomicBool::new(false),
            new_in_a_row: AtomicUsize::new(0),
            marks_undeletions: AtomicBool::new(false),
            memory_budget: MemoryBudget::default(),
            batcher: None,
        }
    }

    /// Combines the requests of this many concurrent copies. It requires an administrator.
    pub(crate) fn use_batches(&mut self, concurrency: usize) {
        let http = KeyedClient::of_cluster(&self.client);
        self.batcher = Some(Batcher::new(http, "/conclave/v1/import/batch", None, concurrency));
    }

    /// Identifies the cluster and the mount in the journal of `--undelete`.
    pub(super) fn id(&self) -> String {
        let addresses = Vec::from_iter(self.client.addresses().map(ToString::to_string));
        format!("{} {}", addresses.join(","), self.mount)
    }

    /// Whether an import has copied this version with its value, and last saw it deleted. Two dry runs prove that: nothing
    /// changes if the version is deleted, and it is restored if it is readable. Any other difference hides the proof.
    pub(super) async fn has_as_deleted(
        &self,
        mut secret: ImportSecret<Base64Value>,
        number: u32,
    ) -> Result<bool, ClientError> {
        (secret.mount, secret.active, secret.dry_run) = (self.mount.clone(), None, true);
        secret.versions.retain(|version| version.version == Some(number));
        for state in [SourceVersionState::Deleted, SourceVersionState::Enabled] {
            secret.versions[0].state = state;
            let mut response = self.client.import_secret(&secret).await?;
            let is_changed = mem::take(&mut response.changed);
            if is_changed != (state == SourceVersionState::Enabled) || response != SecretImported::default() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn import_secret(&self, secret: &ImportSecret<Base64Value>) -> Result<ImportResponse, ClientError> {
        #[derive(Deserialize)]
        struct ItemResult {
            imported: ImportResponse,
        }
        // Large values are not encoded only to be rejected by the batcher.
        let versions = secret.versions.iter();
        let values = versions.filter_map(|version| version.value.as_ref());
        if let Some(batcher) = &self.batcher
            && values.map(|value| value.0.len()).sum::<usize>() <= ITEM_BYTES_MAX
            && let Some(json) = batcher.send(secret).await?
            && let Ok(ItemResult { imported }) = serde_json::from_str(&json)
        {
            return Ok(imported);
        }
        self.client.send_import(secret).await
    }

    /// `prefix` starts the reason.
    fn check_size(&self, value: &Plaintext, prefix: &str) -> Result<(), CopyError> {
        match self.value_bytes_max {
            Some(limit_bytes) if value.len() > limit_bytes => {
                Err(CopyError::Secret(Outcome::Refused(format!(
                    "{prefix}the value has {} bytes, and limits.value_bytes allows {limit_bytes}",
                    value.len()
                ))))
            }
            _ => Ok(()),
        }
    }

    /// Brings the cluster's copy of a secret up to date with the source. `read` fetches the value of a
    /// readable version, and is called with 0 for an unversioned secret. If it fails for any reason, the
    /// version number stays unused, so that the next import can retry it.
    ///
    /// # Errors
    /// One of the servers is unavailable.
    pub async fn copy(
        &self,
        secret: ImportSecret<Base64Value>,
        read: impl AsyncFn(u32) -> Result<Plaintext, CopyError>,
    ) -> Result<ImportResult, ClientError> {
        let mut secret_copy = SecretCopy {
            to: self,
            secret: ImportSecret {
                mount: self.mount.clone(),
                dry_run: self.is_dry_run,
                ..secret
            },
            created_versions: Vec::new(),
            only_numbers: Vec::new(),
            restored: Vec::new(),
            missing: Vec::new(),
            is_changed: false,
            is_answered: false,
            is_new: self.is_missing,
            deferred_value: None,
            announced_version: None,
            left_undeleted: None,
        };
        let copy_result = match secret_copy.run(&read).await {
            Ok(Outcome::Copied) if self.is_dry_run => secret_copy.check_sizes(&read).await,
            copy_result => copy_result,
        };
        let outcome = match copy_result {
            Ok(outcome) | Err(CopyError::Secret(outcome)) => outcome,
            Err(CopyError::All(error)) => return Err(error),
        };
        secret_copy.withdraw_announcement().await?;
        secret_copy.created_versions.sort_unstable();
        let versions = secret_copy.secret.versions.iter();
        let destroyed_versions = versions.filter(|version| version.state == SourceVersionState::Destroyed);
        let destroyed_versions = destroyed_versions.filter_map(|version| version.version);
        Ok(ImportResult {
            destroyed_at_source: destroyed_versions
                .filter(|number| secret_copy.created_versions.binary_search(number).is_err())
                .collect(),
            name: secret_copy.secret.secret,
            kind: None,
            versions: secret_copy.created_versions,
            only_numbers: secret_copy.only_numbers,
            restored: secret_copy.restored,
            is_new: secret_copy.is_new,
            left_undeleted: secret_copy.left_undeleted,
            outcome,
        })
    }
}

impl SecretCopy<'_> {
    async fn run(
        &mut self,
        read: &impl AsyncFn(u32) -> Result<Plaintext, CopyError>,
    ) -> Result<Outcome, CopyError> {
        if self.to.is_stopped.load(Ordering::Relaxed) {
            return Ok(Outcome::Unfinished);
        }
        let mut permit = None;
        // An unversioned secret can only be compared by its value.
        if let [only @ ImportVersion { version: None, .. }] = self.secret.versions.as_mut_slice() {
            permit = Some(self.to.memory_budget.acquire().await);
            if self.to.is_stopped.load(Ordering::Relaxed) {
                return Ok(Outcome::Unfinished);
            }
            let value = read(0).await?;
            self.to.memory_budget.record_size(value.len());
            self.to.check_size(&value, "")?;
            only.value = Some(Base64Value(value));
        }
        if self.to.is_missing {
            self.record_dry_run_versions(self.version_numbers());
            return Ok(Outcome::Copied);
        }
        let mut needed_versions = self.predicted_versions();
        // Each request delivers at least one value, shows that none is needed, or makes the first announcement.
        for _ in 0..self.secret.versions.len() + 3 {
            if !needed_versions.is_empty() && self.next_to_recover() == self.announced_version {
                if permit.is_none() {
                    permit = Some(self.to.memory_budget.acquire().await);
                }
                self.read_values(&needed_versions, read).await?;
            }
            let response = self.send().await?;
            let (missing, mut unsure, differences) =
                (response.missing, response.unsure, response.differences);
            let marked_position = unsure.iter().position(|number| missing.contains(number));
            let marked_version = marked_position.map(|position| unsure.remove(position));
            if !differences.is_empty() {
                self.left_undeleted = marked_version;
                return Ok(match marked_version {
                    // `--overwrite` must not copy the version.
                    Some(_) => Outcome::Refused(differences.join("; ")),
                    None => Outcome::Differs(differences.join("; ")),
                });
            }
            if marked_version.is_some() {
                self.to.marks_undeletions.store(true, Ordering::Relaxed);
            }
            self.created_versions.extend(response.made);
            self.is_changed |= response.changed;
            self.only_numbers = response.only_numbers;
            needed_versions = unsure;
            if self.to.is_dry_run {
                // In a dry run, the cluster does not remember which versions it has compared.
                needed_versions.retain(|number| !self.was_sent(*number));
                if needed_versions.is_empty() {
                    self.record_dry_run_versions(missing);
                }
            } else {
                needed_versions.extend(&missing);
                self.missing = missing;
            }
            if needed_versions.is_empty() {
                let is_copied = !self.created_versions.is_empty() || self.is_changed;
                return Ok(if is_copied {
                    Outcome::Copied
                } else {
                    Outcome::Alike
                });
            }
            if self.to.is_stopped.load(Ordering::Relaxed) {
                return Ok(Outcome::Unfinished);
            }
        }
        let reason = "the import makes no progress: the cluster keeps asking for the same values";
        Err(CopyError::All(ClientError::Other(reason.to_owned())))
    }

    /// The next version that has to be undeleted at the source.
    fn next_to_recover(&self) -> Option<u32> {
        let deferred_number = self.deferred_value.as_ref().map(|(number, _)| *number);
        let unread = self.secret.versions.iter().filter(|version| {
            version.state == SourceVersionState::Recoverable
                && version.value.is_none()
                && version.version != deferred_number
        });
        let unread: BTreeSet<u32> = unread.filter_map(|version| version.version).collect();
        self.missing
            .iter()
            .copied()
            .find(|number| unread.contains(number))
    }

    /// Removes the cluster's mark after a copy that ended early, with nothing undeleted.
    async fn withdraw_announcement(&mut self) -> Result<(), ClientError> {
        if self.announced_version.is_none() {
            return Ok(());
        }
        self.missing.clear();
        for version in &mut self.secret.versions {
            version.value = None;
        }
        match self.send().await {
            Err(CopyError::All(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads the values that a dry run would copy. A deleted one is left out, because reading it changes the source.
    async fn check_sizes(
        &self,
        read: &impl AsyncFn(u32) -> Result<Plaintext, CopyError>,
    ) -> Result<Outcome, CopyError> {
        let versions = self.secret.versions.iter();
        let readable = versions.filter(|version| version.state == SourceVersionState::Enabled);
        for number in readable.filter_map(|version| version.version) {
            if self.to.value_bytes_max.is_none() || !self.created_versions.contains(&number) {
                continue;
            }
            let _permit = self.to.memory_budget.acquire().await;
            if self.to.is_stopped.load(Ordering::Relaxed) {
                return Ok(Outcome::Unfinished);
            }
            let value = read(number).await?;
            self.to.memory_budget.record_size(value.len());
            self.to.check_size(&value, &format!("version {number}: "))?;
        }
        Ok(Outcome::Copied)
    }

    fn version_numbers(&self) -> Vec<u32> {
        let versions = self.secret.versions.iter();
        versions.filter_map(|version| version.version).collect()
    }

    /// Records the versions that a dry run would create, and which of them would have no value.
    fn record_dry_run_versions(&mut self, versions: Vec<u32>) {
        let without_value = |number: &u32| {
            let is_hidden =
                |state| matches!(state, SourceVersionState::Disabled | SourceVersionState::Deleted);
            let mut source_versions = self.secret.versions.iter();
            source_versions.any(|version| version.version == Some(*number) && is_hidden(version.state))
        };
        let without_value: Vec<u32> = versions.iter().copied().filter(without_value).collect();
        self.only_numbers.extend(without_value);
        self.only_numbers.sort_unstable();
        self.created_versions = versions;
    }

    /// The versions whose values the cluster will probably need, in the order in which it would ask for them.
    fn predicted_versions(&self) -> Vec<u32> {
        let is_known = |version: &ImportVersion<Base64Value>| {
            version.version.is_some() && version.state != SourceVersionState::Recoverable
        };
        let is_new = !self.to.is_dry_run && self.to.new_in_a_row.load(Ordering::Relaxed) >= NEW_SECRET_STREAK;
        if !is_new || !self.secret.versions.iter().all(is_known) {
            return Vec::new();
        }
        let mut numbers = self.version_numbers();
        numbers.sort_by_key(|number| (Some(*number) == self.secret.active, *number));
        numbers
    }

    /// Records whether the secret was new to the cluster.
    fn record_whether_new(&mut self, response: &SecretImported) {
        let new = response.made.len() + response.missing.len();
        let is_unversioned = matches!(self.secret.versions[..], [ImportVersion { version: None, .. }]);
        self.is_new = new == self.secret.versions.len() && (!is_unversioned || response.made == [1]);
        if new > 0 && new == self.secret.versions.len() {
            self.to.new_in_a_row.fetch_add(1, Ordering::Relaxed);
        } else {
            self.to.new_in_a_row.store(0, Ordering::Relaxed);
        }
    }

    /// Sends the secret with the values that have been read so far, and announces the next version to undelete.
    async fn send(&mut self) -> Result<SecretImported, CopyError> {
        let versions = self.secret.versions.iter();
        let sent_versions = versions.filter(|version| version.value.is_some());
        let numbers: Vec<u32> = sent_versions.filter_map(|version| version.version).collect();
        let (announced_version, mut description) = (self.next_to_recover(), UNDELETING.to_owned());
        self.swap_description(announced_version, &mut description);
        let response = self.to.import_secret(&self.secret).await;
        self.swap_description(announced_version, &mut description);
        for version in &mut self.secret.versions {
            if version.value.take().is_some() && self.to.is_dry_run {
                // Mark the version as compared.
                version.written = SENT_MARKER.to_owned();
            }
        }
        let is_first = !self.is_answered;
        let ImportResponse { imported, restored } = response.map_err(|error| match cluster_error(error) {
            // The first request may also be rejected for the secret's metadata, so only later ones blame the
            // version.
            CopyError::Secret(Outcome::Refused(reason))
                if numbers.len() == 1 && !is_first && !reason.contains("version") =>
            {
                CopyError::Secret(Outcome::Refused(format!("version {}: {reason}", numbers[0])))
            }
            CopyError::All(ClientError::NotFound(reason)) => {
                CopyError::All(ClientError::NotFound(format!("{}: {reason}", self.secret.secret)))
            }
            halt => halt,
        })?;
        self.announced_version = announced_version;
        // Each response of a dry run describes the complete import.
        self.restored.retain(|_| !self.to.is_dry_run);
        self.restored.extend(restored);
        if is_first {
            self.record_whether_new(&imported);
            self.is_answered = true;
        }
        Ok(imported)
    }

    fn swap_description(&mut self, number: Option<u32>, description: &mut String) {
        let mut versions = self.secret.versions.iter_mut();
        if let Some(version) = versions.find(|version| number.is_some() && version.version == number) {
            mem::swap(&mut version.description, description);
        }
    }

    fn was_sent(&self, number: u32) -> bool {
        let mut versions = self.secret.versions.iter();
        versions.any(|version| version.version == Some(number) && version.written == SENT_MARKER)
    }

    /// Reads as many of the needed values as fit into one request.
    async fn read_values(
        &mut self,
        needed_versions: &[u32],
        read: &impl AsyncFn(u32) -> Result<Plaintext, CopyError>,
    ) -> Result<(), CopyError> {
        let (mut bytes, mut values) = (0, 0);
        for &number in needed_versions {
            let versions = &mut self.secret.versions;
            let Some(version) = versions
                .iter_mut()
                .find(|version| version.version == Some(number))
            else {
                continue;
            };
            // Never undelete a version at the source that the cluster already has.
            let is_to_recover =
                version.state == SourceVersionState::Recoverable && self.missing.contains(&number);
            if version.state != SourceVersionState::Enabled && !is_to_recover {
                continue;
            }
            let value = match self
                .deferred_value
                .take_if(|(deferred_number, _)| *deferred_number == number)
            {
                Some((_, value)) => value,
                None if is_to_recover && self.announced_version != Some(number) => break,
                None => read(number).await?,
            };
            if bytes > 0 && bytes + value.len() > REQUEST_VALUE_BYTES_MAX {
                self.deferred_value = Some((number, value));
                break;
            }
            bytes += value.len();
            version.value = Some(Base64Value(value));
            values += 1;
            if values == REQUEST_VERSIONS_MAX {
                break;
            }
        }
        self.to.memory_budget.record_size(bytes);
        Ok(())
    }
}

/// In a dry run, replaces a version's write time once its value has been compared.
const SENT_MARKER: &str = "compared";

/// A version with this number and state, and no other attributes.
pub fn version(number: u32, write_time: &str, state: SourceVersionState) -> ImportVersion<Base64Value> {
    ImportVersion {
        version: Some(number),
        written: write_time.to_owned(),
        state,
        value: None,
        description: String::new(),
        expires_ms: None,
        on_end: Default::default(),
    }
}

/// Classifies an error from the source as affecting one secret or the whole import.
pub fn source_error(error: ClientError) -> CopyError {
    match error {
        ClientError::Denied(_) => CopyError::Secret(Outcome::Unreadable),
        ClientError::NotFound(_) => CopyError::Secret(changed_at_source()),
        // One corrupt secret is no reason to skip the others.
        ClientError::Invalid(_) | ClientError::Other(_) => {
            CopyError::Secret(Outcome::Refused(error.to_string()))
        }
        ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_) => CopyError::All(error),
    }
}

/// The outcome for an object that was changed or removed at the source during the import.
pub fn changed_at_source() -> Outcome {
    Outcome::Differs("it changed at the source during the import; run the import again".to_owned())
}

fn cluster_error(error: ClientError) -> CopyError {
    match error {
        ClientError::Denied(_) | ClientError::Invalid(_) => {
            CopyError::Secret(Outcome::Refused(error.to_string()))
        }
        error => CopyError::All(error),
    }
}
