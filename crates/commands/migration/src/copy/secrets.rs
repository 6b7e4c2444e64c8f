//! Copies the secrets of each KV mount, and has their values compared.

use super::{namespace::NamespaceCopy, options::Choice, overwritten_secrets::list};
use crate::{
    compare::{
        read_back::{READ_ROUTE, ReadBack},
        values::{self, ValueComparison},
        verified::VerifiedSecrets,
    },
    report::{Kind, Status},
    secrets::{
        batcher::Batcher,
        destination::Destination,
        destroyed::DestroyedVersions,
        outcome::{ImportResult, Outcome},
        source::Source,
        walk::{self, Inventory, WalkItem},
    },
    server::full_path,
    snapshot::Object,
};
use conclave_client::ClientError;
use futures::StreamExt;
use sha2::{Digest, Sha256};
use std::{collections::HashSet, pin::pin, sync::atomic::Ordering};

/// A set of secret names that takes 16 bytes per name.
#[derive(Default)]
pub(super) struct NameSet(HashSet<[u8; 16]>);

/// What the walk of a source mount found.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) names: NameSet,
    /// The folders that the token may not list.
    pub(super) hidden_prefixes: Vec<String>,
    /// The secrets that did not move as they are, so that their values are not compared.
    reported_names: NameSet,
    destroyed_versions: Vec<DestroyedVersions>,
    /// The secrets that differ and have dropped versions at the source. The sweep may destroy those, so they are
    /// compared again after it.
    names_to_compare_again: Vec<String>,
}

const DELETED_VALUES_NOTE: &str = "Versions that are deleted at the source have no value in Conclave, and a later \
    import cannot add it. To copy those values, use --undelete on the first import.";
const RESTORED: &str = "restored, as at the source: version";
const CONFLICT_NOTE: &str = "For a secret in conflict, --overwrite PATH takes the source's current value and metadata, and \
    recoverably deletes the versions that differ; KV v1 retains no earlier value. --keep PATH leaves it as it is in Conclave.";

impl NamespaceCopy<'_> {
    pub(super) async fn copy_secrets(&mut self) -> Result<(), ClientError> {
        let paths: Vec<String> = self.source.secret_mounts.keys().cloned().collect();
        for path in paths {
            if !self.has_kv_mount(&path) {
                continue;
            }
            let source = match Source::open(self.source_server.clone(), &self.source.path, &path).await {
                Err(ClientError::NotFound(_) | ClientError::Denied(_)) => None,
                source => Some(source?),
            };
            let inventory = match &source {
                Some(source) => self.list_secrets(source, &path).await?,
                None => None,
            };
            match source.zip(inventory) {
                Some((source, inventory)) => self.copy_mount_secrets(source, &path, inventory).await?,
                None => self.report_secret(
                    &path,
                    "",
                    Status::Unreadable,
                    "the source token may not list the mount".to_owned(),
                ),
            }
        }
        Ok(())
    }

    /// Returns `None` if the token may not list the mount.
    async fn list_secrets(&self, source: &Source, mount: &str) -> Result<Option<Inventory>, ClientError> {
        self.start_step("listing", mount, 0);
        let mut inventory = Inventory::default();
        let mut items = pin!(walk::all(source, self.run.progress.is_stopped));
        while let Some(item) = items.next().await {
            match item {
                Err(ClientError::Denied(_)) => return source.check_token().await.map(|()| None),
                item => inventory.push(item?),
            }
            self.run.progress.tick();
        }
        self.run.progress.check().map(|()| Some(inventory))
    }

    async fn copy_mount_secrets(
        &mut self,
        mut source: Source,
        mount: &str,
        inventory: Inventory,
    ) -> Result<(), ClientError> {
        let options = self.run.options;
        let full_mount = full_path(&self.source.path, mount);
        if let Some(open_log) = options.open_undelete_log.filter(|_| source.has_versions) {
            let log = open_log(&full_mount)?;
            for note in source.copy_deleted(log, options.is_dry_run).await? {
                self.report.note(note);
            }
        }
        let source = &source;
        let mut destination = Destination::new(self.run.client.clone(), full_mount, options.is_dry_run);
        destination.is_missing = self.is_new_mount(mount) && options.is_dry_run;
        destination.value_bytes_max = options.is_dry_run.then_some(self.ledger.value_bytes_max);
        destination.use_batches(options.concurrency);
        self.start_step("copying", mount, inventory.count());
        if options.is_dry_run {
            let mut listing = self
                .copy_listed(source, &destination, mount, &inventory, None)
                .await?;
            return self.sweep(source, mount, &mut listing).await;
        }
        let mut verified =
            VerifiedSecrets::load(self.run.destination, &self.ledger.path, &destination.mount).await?;
        let result = if options.compares_all {
            verified.clear().await?;
            self.copy_then_compare(source, &destination, mount, &inventory, &verified)
                .await
        } else {
            self.copy_and_read_back(source, &destination, mount, &inventory, &verified)
                .await
        };
        match result {
            Ok(()) => verified.finish().await,
            // What was compared stays verified. The first error is the one to report.
            Err(error) => {
                let _ = verified.save().await;
                Err(error)
            }
        }
    }

    /// Compares each secret right after its copy.
    async fn copy_and_read_back(
        &mut self,
        source: &Source,
        destination: &Destination,
        mount: &str,
        inventory: &Inventory,
        verified: &VerifiedSecrets,
    ) -> Result<(), ClientError> {
        let (server, concurrency) = (&self.destination_server, self.run.options.concurrency);
        let read_back = ReadBack {
            source,
            destination: &Source::open(server.clone(), &self.source.path, mount).await?,
            batcher: Batcher::new(server.http(), READ_ROUTE, Some(mount.to_owned()), concurrency),
            verified,
            memory_budget: &destination.memory_budget,
        };
        let mut listing = self
            .copy_listed(source, destination, mount, inventory, Some(&read_back))
            .await?;
        self.sweep(source, mount, &mut listing).await?;
        for name in listing.names_to_compare_again {
            self.run.progress.check()?;
            let comparison =
                values::compare_secret(source, read_back.destination, &name, Some(verified)).await;
            let path = self.secret_path(mount, &name);
            values::record(self.report, path, comparison)?;
        }
        Ok(())
    }

    /// Compares the secrets in a pass of its own, which reads both servers again.
    async fn copy_then_compare(
        &mut self,
        source: &Source,
        destination: &Destination,
        mount: &str,
        inventory: &Inventory,
        verified: &VerifiedSecrets,
    ) -> Result<(), ClientError> {
        let progress = self.run.progress;
        let mut listing = self
            .copy_listed(source, destination, mount, inventory, None)
            .await?;
        self.sweep(source, mount, &mut listing).await?;
        self.start_step("comparing", mount, inventory.count());
        let comparison = ValueComparison {
            source,
            destination: &self.destination_server,
            namespace: &self.source.path,
            mount,
            skip: &|name| listing.reported_names.contains(name) || !listing.names.contains(name),
            concurrency: self.run.options.concurrency,
            is_stopped: progress.is_stopped,
            tick: &|| progress.tick(),
        };
        values::compare_mount(comparison, Some(verified), self.report).await?;
        progress.check()
    }

    /// Handles what an earlier import copied and the source no longer has.
    async fn sweep(
        &mut self,
        source: &Source,
        mount: &str,
        listing: &mut Listing,
    ) -> Result<(), ClientError> {
        if self.is_new_mount(mount) {
            return Ok(());
        }
        self.sweep_destroyed_versions(mount, std::mem::take(&mut listing.destroyed_versions))
            .await?;
        self.sweep_mount(mount, Some((source, listing))).await
    }

    fn is_new_mount(&self, mount: &str) -> bool {
        self.created_objects
            .contains(&Object::SecretMount(mount.to_owned()))
    }

    async fn copy_listed(
        &mut self,
        source: &Source,
        destination: &Destination,
        mount: &str,
        inventory: &Inventory,
        read_back: Option<&ReadBack<'_>>,
    ) -> Result<Listing, ClientError> {
        let (progress, is_stopped) = (self.run.progress, &destination.is_stopped);
        let copies = inventory.items(source, is_stopped).map(|item| async move {
            let name = match item? {
                WalkItem::Secret(name) => name,
                WalkItem::Hidden(prefix) => {
                    return Ok((ImportResult::secret(prefix, Outcome::Unreadable), None, None));
                }
            };
            let (import_result, reading) = source.copy_and_record(&name, destination).await?;
            let dropped_below = reading.dropped_below();
            let comparison = match (read_back, &import_result.outcome) {
                (Some(read_back), Outcome::Copied | Outcome::Alike) => {
                    Some(read_back.compare(&name, reading).await)
                }
                _ => None,
            };
            Ok::<_, ClientError>((import_result, dropped_below, comparison))
        });
        let mut copies = pin!(copies.buffer_unordered(self.run.options.concurrency));
        let (mut listing, mut conflicts, mut result) = (Listing::default(), Vec::new(), Ok(()));
        // After an error, the running copies finish, because one may have a version undeleted at the source.
        while let Some(copy_result) = copies.next().await {
            let record_result = copy_result.and_then(|(import_result, dropped_below, mut comparison)| {
                let destroyed_versions = DestroyedVersions::with_dropped(&import_result, dropped_below);
                listing.destroyed_versions.extend(destroyed_versions);
                if dropped_below.is_some() && matches!(comparison, Some(Err(values::Mismatch::Differs(_)))) {
                    listing.names_to_compare_again.push(import_result.name.clone());
                    comparison = None;
                }
                let path = self.secret_path(mount, &import_result.name);
                conflicts.extend(self.record_copy(mount, import_result, &mut listing));
                comparison.map_or(Ok(()), |comparison| values::record(self.report, path, comparison))
            });
            result = result.and(record_result).and(progress.check());
            if let (Ok(()), Some(read_back)) = (&result, read_back) {
                result = read_back.verified.save_if_due().await;
            }
            is_stopped.store(result.is_err(), Ordering::Relaxed);
            progress.tick();
        }
        result?;
        if !conflicts.is_empty() {
            let destination_mount =
                Source::open(self.destination_server.clone(), &self.source.path, mount).await?;
            for (name, conflict) in conflicts {
                progress.check()?;
                let (status, detail) = self
                    .overwrite_secret(source, &destination_mount, mount, &name, conflict)
                    .await?;
                self.report_secret(mount, &name, status, detail);
            }
        }
        Ok(listing)
    }

    /// Reports a secret, or returns its name and conflict unless `--keep` names it.
    fn record_copy(
        &mut self,
        mount: &str,
        import_result: ImportResult,
        listing: &mut Listing,
    ) -> Option<(String, String)> {
        let ImportResult {
            name,
            outcome,
            only_numbers,
            restored,
            is_new,
            ..
        } = import_result;
        listing.names.insert(&name);
        if !matches!(outcome, Outcome::Copied | Outcome::Alike) {
            listing.reported_names.insert(&name);
        }
        if !only_numbers.is_empty() {
            self.report.note(DELETED_VALUES_NOTE);
            if self.run.options.open_undelete_log.is_some() {
                let versions = list(&only_numbers);
                let label = format!("{} (version {versions})", self.secret_path(mount, &name));
                let detail = "Conclave has the number without the value, which --undelete cannot add";
                self.report
                    .record(Kind::Version, label, Status::NotCopied, detail);
            }
        }
        let (status, detail) = match outcome {
            Outcome::Copied if is_new => (Status::Created, String::new()),
            Outcome::Copied if restored.is_empty() => (Status::Updated, String::new()),
            Outcome::Copied => (Status::Updated, format!("{RESTORED} {}", list(&restored))),
            Outcome::Alike => (Status::Unchanged, String::new()),
            Outcome::Unfinished => (Status::Unfinished, String::new()),
            Outcome::Refused(reason) => (Status::Rejected, reason),
            Outcome::Unreadable if name.ends_with('/') => {
                listing.hidden_prefixes.push(name.clone());
                (Status::Unreadable, "the source token may not list it".to_owned())
            }
            Outcome::Unreadable => (Status::Unreadable, "the source token may not read it".to_owned()),
            Outcome::Differs(reason) => {
                let path = self.secret_path(mount, &name);
                match self.run.options.choices.of(&path) {
                    Some(Choice::Keep) => (Status::Conflict, reason),
                    _ => return Some((name, reason)),
                }
            }
        };
        self.report_secret(mount, &name, status, detail);
        None
    }

    /// With `--keep`, the operator accepts that a secret did not move.
    pub(super) fn report_secret(&mut self, mount: &str, name: &str, mut status: Status, detail: String) {
        let path = self.secret_path(mount, name);
        let has_failed = matches!(status, Status::Conflict | Status::Rejected | Status::Unreadable);
        if has_failed && self.run.options.choices.of(&path) == Some(Choice::Keep) {
            status = Status::Kept;
        }
        if status == Status::Conflict {
            self.report.note(CONFLICT_NOTE);
        }
        self.report.record(Kind::Secret, path, status, detail);
    }

    pub(super) fn secret_path(&self, mount: &str, name: &str) -> String {
        full_path(&self.source.path, &format!("{mount}/{name}"))
    }
}

impl NameSet {
    fn insert(&mut self, name: &str) {
        self.0.insert(hash(name));
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(&hash(name))
    }
}

fn hash(name: &str) -> [u8; 16] {
    let digest = Sha256::digest(name);
    std::array::from_fn(|position| digest[position])
}
