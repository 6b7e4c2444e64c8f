//! Copies the configuration and the keys of each transit mount.
//!
//! | module | purpose |
//! |---|---|
//! | `key` | decides what happens to one key, and writes it |
//! | `backup` | gets a key's material from the source |
//! | `proof` | checks that both servers have the same material |
//!
//! Invariants:
//! - A key in Conclave is replaced only by later versions of the same key, or if the operator said so.
//! - The source changes only for the keys that `--make-exportable` names.
//! - Like a password, a key that the source does not reveal fails no run, until an option asks for keys or Conclave has a copy.
//! - No key is pruned, because Conclave may have its last copy.

mod backup;
mod key;
mod proof;

use super::{fields::digest_of, ledger::Record, namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status},
    server::{Server, encode_path, full_path},
    snapshot::{Fields, Mount, Object},
};
use conclave_client::ClientError;
use futures::{StreamExt, TryStreamExt, stream};
use key::KeyCopy;
use serde_json::Value;
use std::collections::BTreeSet;

/// The ledger is saved after this many keys.
const BATCH_KEYS: usize = 200;
/// A key's backup can have megabytes, and its proof needs slow operations.
const CONCURRENCY_MAX: usize = 8;

/// One transit mount on both servers.
struct MountPair<'a> {
    source: &'a Server,
    destination: &'a Server,
    /// The mount's path for a URL.
    url_path: String,
    /// False if a dry run would have created the mount.
    exists: bool,
    /// Where the source's storage has the mount. `None` if that is unknown or not needed.
    storage_id: Option<String>,
}

/// What happened to a key or a configuration.
struct Outcome {
    status: Status,
    detail: String,
    /// The digest of its settings in Conclave, if they now match the source.
    digest: Option<String>,
}

impl Outcome {
    fn held(status: Status, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
            digest: None,
        }
    }

    fn with_notes(mut self, mut notes: Vec<String>) -> Self {
        notes.insert(0, self.detail);
        self.detail = notes.join("; ");
        self
    }

    /// What the source does not reveal is only reported, unless it is required.
    fn required_if(mut self, is_required: bool) -> Self {
        if self.status == Status::Unreadable && self.digest.is_none() && !is_required {
            self.status = Status::NotCopied;
        }
        self
    }

    fn conflict(reason: &str) -> Self {
        Self::held(
            Status::Conflict,
            format!("{reason}; choose with --overwrite or --keep"),
        )
    }
}

impl NamespaceCopy<'_> {
    pub(super) async fn copy_transit_mounts(&mut self) -> Result<(), ClientError> {
        let mounts = self.source.secret_mounts.iter();
        let mounts = mounts.filter(|(path, mount)| {
            mount.is_transit()
                && self
                    .destination
                    .secret_mounts
                    .get(*path)
                    .is_some_and(Mount::is_transit)
        });
        let paths: Vec<String> = mounts.map(|(path, _)| path.clone()).collect();
        let (source, destination) = (self.source_server.clone(), self.destination_server.clone());
        for path in paths {
            let is_new = self.created_objects.contains(&Object::SecretMount(path.clone()));
            let mount = MountPair {
                source: &source,
                destination: &destination,
                url_path: encode_path(&path).unwrap_or_default(),
                exists: !(is_new && self.run.options.is_dry_run),
                storage_id: self.storage_id(&path).await?,
            };
            let label = full_path(&self.source.path, &format!("{path}/config/keys"));
            if let Some(outcome) = self.copy_key_config(&mount, &label).await? {
                let outcome = outcome.required_if(self.requires_mount(&path));
                self.finish_transit(Kind::Config, label, outcome);
            }
            self.copy_keys(&mount, &path).await?;
        }
        self.ledger.save().await
    }

    /// Whether a part of this mount that the token may not read fails the run.
    fn requires_mount(&self, path: &str) -> bool {
        let prefix = format!("#{}/", full_path(&self.source.path, &format!("{path}/keys")));
        self.run.options.requires_keys() || self.ledger.below(&prefix).next().is_some()
    }

    async fn storage_id(&self, path: &str) -> Result<Option<String>, ClientError> {
        if !self.run.options.reads_raw_storage {
            return Ok(None);
        }
        let (mounts, _) = self.source_server.all_mounts().await?;
        let entry = mounts.secret.get(&format!("{path}/"));
        Ok(entry.and_then(|entry| encode_path(entry["uuid"].as_str()?)))
    }

    /// Copies `disable_upsert`, the mount's only setting. `None` if neither server has set it.
    async fn copy_key_config(
        &self,
        mount: &MountPair<'_>,
        label: &str,
    ) -> Result<Option<Outcome>, ClientError> {
        let path = format!("{}/config/keys", mount.url_path);
        let is_set = |config: Option<Value>| config.is_some_and(|config| config["disable_upsert"] == true);
        let source_value = match mount.source.read(&path).await {
            Err(ClientError::Denied(_)) => {
                return Ok(Some(Outcome::held(
                    Status::Unreadable,
                    "the source token may not read it",
                )));
            }
            config => is_set(config?),
        };
        let destination_value = mount.exists && is_set(mount.destination.read(&path).await?);
        let imported_digest = self.imported_digest(label);
        if !source_value && !destination_value && imported_digest.is_none() {
            return Ok(None);
        }
        let is_as_imported = imported_digest.map_or(!destination_value, |digest| {
            digest == digest_of(&destination_value)
        });
        let status = if source_value == destination_value {
            Status::Unchanged
        } else if is_as_imported || self.run.options.choices.of(label) == Some(Choice::Overwrite) {
            if !self.run.options.is_dry_run {
                let config = Fields::from_iter([("disable_upsert".to_owned(), source_value.into())]);
                mount.destination.write(&path, &config).await?;
            }
            Status::Updated
        } else {
            return Ok(Some(Outcome::conflict("disable_upsert was changed in Conclave")));
        };
        Ok(Some(Outcome {
            status,
            detail: String::new(),
            digest: Some(digest_of(&source_value)),
        }))
    }

    async fn copy_keys(&mut self, mount: &MountPair<'_>, path: &str) -> Result<(), ClientError> {
        let (options, progress) = (self.run.options, self.run.progress);
        let directory = full_path(&self.source.path, &format!("{path}/keys"));
        let Some(names) = mount
            .source
            .names_at_once(&format!("{}/keys", mount.url_path))
            .await?
        else {
            let outcome = Outcome::held(Status::Unreadable, "the source token may not list these");
            let outcome = outcome.required_if(self.requires_mount(path));
            self.finish_transit(Kind::TransitKey, directory, outcome);
            return Ok(());
        };
        // Vault lists its wrapping key's directory too.
        let names: Vec<String> = names.into_iter().filter(|name| !name.ends_with('/')).collect();
        self.start_step("copying", &format!("{path}/keys"), names.len());
        for batch in names.chunks(BATCH_KEYS) {
            let copies = batch.iter().map(|name| {
                let label = format!("{directory}/{name}");
                KeyCopy {
                    mount,
                    options,
                    url_name: encode_path(name).unwrap_or_default(),
                    imported_digest: self.imported_digest(&label).map(str::to_owned),
                    label,
                }
            });
            let outcomes = stream::iter(copies).map(|copy| async move {
                progress.check()?;
                let outcome = copy.run().await?;
                progress.tick();
                Ok::<_, ClientError>((copy.label, outcome))
            });
            let outcomes: Vec<_> = outcomes
                .buffered(options.concurrency.min(CONCURRENCY_MAX))
                .try_collect()
                .await?;
            for (label, outcome) in outcomes {
                self.finish_transit(Kind::TransitKey, label, outcome);
            }
            self.ledger.save().await?;
        }
        self.report_deleted_keys(mount, &directory, &names.into_iter().collect())
            .await
    }

    async fn report_deleted_keys(
        &mut self,
        mount: &MountPair<'_>,
        directory: &str,
        source_names: &BTreeSet<String>,
    ) -> Result<(), ClientError> {
        let prefix = format!("#{directory}/");
        let names = self.ledger.below(&prefix).map(|(name, _)| name.to_owned());
        let names: Vec<String> = names.filter(|name| !source_names.contains(name)).collect();
        for name in names {
            let path = format!(
                "{}/keys/{}",
                mount.url_path,
                encode_path(&name).unwrap_or_default()
            );
            if mount.destination.read::<Value>(&path).await?.is_none() {
                self.ledger.set(format!("{prefix}{name}"), None);
                continue;
            }
            let detail = "a key is never pruned; delete it with `conclave transit delete`";
            self.report.record(
                Kind::TransitKey,
                format!("{directory}/{name}"),
                Status::DeletedAtSource,
                detail,
            );
        }
        Ok(())
    }

    fn imported_digest(&self, label: &str) -> Option<&str> {
        self.ledger.get(&format!("#{label}"))?.digest.as_deref()
    }

    /// Records an outcome. With `--keep`, the operator accepts that the object did not move.
    fn finish_transit(&mut self, kind: Kind, label: String, outcome: Outcome) {
        let has_failed = !matches!(
            outcome.status,
            Status::Created | Status::Updated | Status::Unchanged | Status::Unfinished
        );
        let status = match has_failed && self.run.options.choices.of(&label) == Some(Choice::Keep) {
            true => Status::Kept,
            false => outcome.status,
        };
        if outcome.digest.is_some() {
            let record = Record {
                namespace: self.source.path.clone(),
                digest: outcome.digest,
                ..Record::default()
            };
            self.ledger.set(format!("#{label}"), Some(record));
        }
        self.report.record(kind, label, status, outcome.detail);
    }
}
