//! Records in the ledger which versions `--undelete` may have left readable at the source.
//!
//! Invariant: a version's record is stored before it is undeleted, and removed only after it is deleted again. So a run
//! without the journal directory, on any host, never takes a deleted version for a readable one.

use super::{
    ledger::{Ledger, Record},
    namespace::NamespaceCopy,
};
use crate::{
    secrets::{
        source::Source,
        undelete::{UndeleteLog, deleted_again_note},
    },
    server::full_path,
};
use conclave_client::ClientError;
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
            if !self.undeleted_versions(id).is_empty() {
                return Err(ClientError::Invalid(format!(
                    "an interrupted import may have left deleted versions in {full_mount} readable at the source; \
                     repeat it with --undelete DIR, which deletes them again, even if DIR was lost"
                )));
            }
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
        let (prefix, is_dry_run) = (key_prefix(&source.id), self.run.options.is_dry_run);
        let mut notes = source.copy_deleted(Rc::clone(&journal), is_dry_run).await?;
        if !is_dry_run {
            for (secret, version) in self.undeleted_versions(&source.id) {
                source.delete_again(&secret, &[version]).await?;
                self.ledger.set(format!("{prefix}{secret}"), None);
                notes.push(deleted_again_note(&secret, &[version]));
            }
            self.ledger.save().await?;
        }
        notes.sort();
        for note in notes {
            self.report.note(format!("{full_mount}/{note}"));
        }
        let records = Rc::new(UndeleteRecords {
            journal,
            prefix,
            ledger: Mutex::new(self.ledger.without_records()),
            finished_secrets: RefCell::default(),
        });
        let log: Rc<dyn UndeleteLog> = Rc::<UndeleteRecords>::clone(&records);
        source.undeletions = Some(log);
        Ok(records)
    }

    fn undeleted_versions(&self, mount_id: &str) -> Vec<(String, u32)> {
        let prefix = key_prefix(mount_id);
        self.ledger
            .below(&prefix)
            .filter_map(|(secret, record)| Some((secret.to_owned(), record.version?)))
            .collect()
    }
}

impl UndeleteRecords {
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

/// No mount or namespace is named `sys`, so these keys are distinct from those of secrets.
fn key_prefix(mount_id: &str) -> String {
    format!("#sys/undeleted/{mount_id}/")
}
