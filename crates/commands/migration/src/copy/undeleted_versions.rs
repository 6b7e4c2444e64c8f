//! Records in the ledger which versions `--undelete` may have left readable at the source.
//!
//! Invariant: a version's record is stored before it is undeleted, and removed only after it is deleted again. So a run
//! without the journal directory, on any host, never takes a deleted version for a readable one. `--all` and the import of
//! one mount share the records. Only an administrator can read or write them.

use super::{
    SealStatus, TOKEN_PERIOD, keep_renewing,
    ledger::{Ledger, Record},
    namespace::NamespaceCopy,
};
use crate::{
    secrets::{
        source::Source,
        undelete::{UndeleteLog, deleted_again_note},
    },
    server::{Server, full_path},
};
use conclave_client::{Client, ClientError};
use futures::{future::LocalBoxFuture, lock::Mutex};
use std::{cell::RefCell, rc::Rc};

/// Adds the ledger's records to a mount's journal.
pub(super) struct UndeleteRecords {
    journal: Rc<dyn UndeleteLog>,
    prefix: String,
    ledger: Mutex<Ledger>,
    /// The secrets whose records the next write removes.
    finished_secrets: RefCell<Vec<String>>,
}

/// The ledger's records during an import of one mount with `--undelete`.
pub struct MountUndeletions {
    /// The cluster, with a root token that [`Self::record_during`] revokes.
    destination: Server,
    records: Rc<UndeleteRecords>,
}

impl MountUndeletions {
    /// Deletes what an interrupted import left undeleted, or fails if `source` does not copy deleted versions. Returns
    /// `None` if this run stores no records.
    pub fn start<'a>(
        source: &'a mut Source,
        source_address: &'a str,
        full_mount: &'a str,
        client: &'a Client,
        is_dry_run: bool,
        notes: &'a mut Vec<String>,
    ) -> LocalBoxFuture<'a, Result<Option<Self>, ClientError>> {
        Box::pin(async move {
            if !source.has_versions {
                return Ok(None);
            }
            let source_status = SealStatus::read(&source.server.in_namespace("")?).await?;
            let destination = match Server::with_temporary_root_token(client, TOKEN_PERIOD).await {
                Err(ClientError::Denied(_)) => return Ok(None),
                destination => destination?,
            };
            let ledger =
                Ledger::load(&destination, source_status.ledger_id(source_address), is_dry_run).await;
            let result = match (ledger, source.undeletions.clone()) {
                (Ok(Some(mut ledger)), Some(journal)) => {
                    match UndeleteRecords::start(&mut ledger, source, journal, is_dry_run, notes).await {
                        Ok(records) => return Ok(Some(Self { destination, records })),
                        Err(error) => Err(error),
                    }
                }
                (Ok(Some(ledger)), None) => check_mount(&ledger, &source.id, full_mount),
                (ledger, _) => ledger.map(drop),
            };
            destination.revoke_token().await;
            result.map(|()| None)
        })
    }

    /// Keeps the token valid while `copy` runs, and then removes the records of the versions that are deleted again.
    pub async fn record_during<E: From<ClientError>>(
        self,
        copy: LocalBoxFuture<'_, Result<(), E>>,
    ) -> Result<(), E> {
        let copy_result = tokio::select! {
            result = copy => result,
            never = keep_renewing(&self.destination) => match never {},
        };
        let save_result = self.records.save(None).await;
        self.destination.revoke_token().await;
        copy_result.and(save_result.map_err(E::from))
    }
}

impl NamespaceCopy<'_> {
    /// Fails if a version may be left undeleted, and this run would not delete it.
    pub(super) fn check_undeleted_versions(&self) -> Result<(), ClientError> {
        if self.run.options.open_undelete_log.is_some() {
            return Ok(());
        }
        for (path, mount) in &self.source.secret_mounts {
            let full_mount = full_path(&self.source.path, path);
            let id = match mount.accessor.as_str() {
                "" => full_mount.as_str(),
                accessor => accessor,
            };
            check_mount(self.ledger, id, &full_mount)?;
        }
        Ok(())
    }

    /// Deletes what an interrupted import left undeleted, and enables copying deleted versions.
    pub(super) async fn start_undeleting(
        &mut self,
        source: &mut Source,
        full_mount: &str,
        journal: Rc<dyn UndeleteLog>,
    ) -> Result<Rc<UndeleteRecords>, ClientError> {
        let is_dry_run = self.run.options.is_dry_run;
        let mut notes = source.copy_deleted(Rc::clone(&journal), is_dry_run).await?;
        let records = UndeleteRecords::start(self.ledger, source, journal, is_dry_run, &mut notes).await?;
        for note in notes {
            self.report.note(format!("{full_mount}/{note}"));
        }
        Ok(records)
    }
}

impl UndeleteRecords {
    /// Deletes the versions that have a record, and makes `source` record those that it undeletes.
    async fn start(
        ledger: &mut Ledger,
        source: &mut Source,
        journal: Rc<dyn UndeleteLog>,
        is_dry_run: bool,
        notes: &mut Vec<String>,
    ) -> Result<Rc<Self>, ClientError> {
        let prefix = key_prefix(&source.id);
        if !is_dry_run {
            for (secret, version) in undeleted_versions(ledger, &source.id) {
                source.delete_again(&secret, &[version]).await?;
                ledger.set(format!("{prefix}{secret}"), None);
                notes.push(deleted_again_note(&secret, &[version]));
            }
            ledger.save().await?;
        }
        // The journal may have named the same versions.
        notes.sort();
        notes.dedup();
        let records = Rc::new(Self {
            journal,
            prefix,
            ledger: Mutex::new(ledger.without_records()),
            finished_secrets: RefCell::default(),
        });
        let log: Rc<dyn UndeleteLog> = Rc::<Self>::clone(&records);
        source.undeletions = Some(log);
        Ok(records)
    }

    /// Removes the records of the finished secrets, and stores one for the version that is undeleted next, if any.
    pub(super) async fn save(&self, next: Option<(&str, u32)>) -> Result<(), ClientError> {
        let mut ledger = self.ledger.lock().await;
        for secret in self.finished_secrets.take() {
            ledger.set(format!("{}{secret}", self.prefix), None);
        }
        if let Some((secret, version)) = next {
            let record = Record {
                version: Some(version),
                ..Record::default()
            };
            ledger.set(format!("{}{secret}", self.prefix), Some(record));
        }
        ledger.save().await
    }
}

impl UndeleteLog for UndeleteRecords {
    fn before_undelete<'a>(
        &'a self,
        secret: &'a str,
        versions: &'a [u32],
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let &[version] = versions else {
                return Err("versions must be undeleted one at a time".to_owned());
            };
            let result = self.save(Some((secret, version))).await;
            result.map_err(|error| error.to_string())?;
            self.journal.before_undelete(secret, versions).await
        })
    }

    fn after_delete(&self, secret: &str) -> Result<(), String> {
        self.finished_secrets.borrow_mut().push(secret.to_owned());
        self.journal.after_delete(secret)
    }

    fn undeleted(&self) -> Result<Vec<(String, Vec<u32>)>, ClientError> {
        self.journal.undeleted()
    }
}

/// Fails if a version in the mount may be left undeleted.
fn check_mount(ledger: &Ledger, mount_id: &str, full_mount: &str) -> Result<(), ClientError> {
    if undeleted_versions(ledger, mount_id).is_empty() {
        return Ok(());
    }
    Err(ClientError::Invalid(format!(
        "an interrupted import may have left deleted versions in {full_mount} readable at the source; \
         repeat it with --undelete DIR, which deletes them again, even if DIR was lost"
    )))
}

fn undeleted_versions(ledger: &Ledger, mount_id: &str) -> Vec<(String, u32)> {
    let prefix = key_prefix(mount_id);
    ledger
        .below(&prefix)
        .filter_map(|(secret, record)| Some((secret.to_owned(), record.version?)))
        .collect()
}

/// No mount or namespace is named `sys`, so these keys are distinct from those of secrets.
fn key_prefix(mount_id: &str) -> String {
    format!("#sys/undeleted/{mount_id}/")
}
