//! Reads the value of a deleted version by undeleting it at the source, reading it and deleting it again.
//!
//! The source does not show who made a version readable. So a version that an interrupted import may have left undeleted
//! is deleted again unless its record is known to be obsolete, and a note has the command that reverses that.

use super::{
    destination::{CopyError, Destination, source_error},
    outcome::Outcome,
    source::Source,
};
use crate::server::encode_path;
use conclave_client::ClientError;
use conclave_types::{plaintext::Plaintext, shell::shell_word};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::rc::Rc;

/// A durable record of the versions that may currently be undeleted at the source.
pub trait UndeleteLog {
    /// Records versions before they are undeleted.
    fn before_undelete<'a>(
        &'a self,
        secret: &'a str,
        versions: &'a [u32],
    ) -> LocalBoxFuture<'a, Result<(), String>>;

    /// Removes the record after the versions were deleted again.
    fn after_delete(&self, secret: &str) -> Result<(), String>;

    /// The secrets and versions that an interrupted import left undeleted.
    fn undeleted(&self) -> Result<Vec<(String, Vec<u32>)>, ClientError>;

    /// Like [`Self::before_undelete`], and also records the context.
    fn before_undelete_with<'a>(
        &'a self,
        secret: &'a str,
        versions: &'a [u32],
        _context: UndeleteContext,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        self.before_undelete(secret, versions)
    }

    /// The context in a secret's record. It is empty if none was recorded.
    fn context(&self, _secret: &str) -> UndeleteContext {
        UndeleteContext::default()
    }
}

/// What shows later that the record of one version is obsolete. The field names are stored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UndeleteContext {
    /// When the version was written at the source.
    pub(super) created_time: Option<String>,
    /// The destination, if it marked the version. It then accepts the version only after it was deleted again.
    pub(super) destination: Option<String>,
}

impl Source {
    /// Enables copying deleted versions, after deleting what an interrupted import left undeleted. Returns a note for
    /// each such secret.
    pub async fn copy_deleted(
        &mut self,
        log: Rc<dyn UndeleteLog>,
        is_dry_run: bool,
    ) -> Result<Vec<String>, ClientError> {
        self.undeletions = Some(log);
        self.finish_undeletions(None, is_dry_run).await?;
        Ok(self.take_notes())
    }

    /// Deletes the versions that have a record in [`Self::undeletions`], and removes the records. `to` is only asked
    /// whether a record is obsolete, so the source is cleaned up even if the cluster is unavailable.
    pub async fn finish_undeletions(
        &self,
        mut to: Option<&Destination>,
        is_dry_run: bool,
    ) -> Result<(), ClientError> {
        let Some(log) = &self.undeletions else {
            return Ok(());
        };
        for (secret, versions) in log.undeleted()?.into_iter().filter(|_| !is_dry_run) {
            let context = log.context(&secret);
            if self
                .may_be_left_undeleted(&secret, &versions, &context, &mut to)
                .await?
            {
                self.delete_again(&secret, &versions).await?;
            }
            log.after_delete(&secret).map_err(ClientError::Other)?;
        }
        Ok(())
    }

    /// Returns what was done since the last call about versions that an interrupted import left undeleted.
    pub fn take_notes(&self) -> Vec<String> {
        self.notes.take()
    }

    /// Returns false if a record is obsolete. Clears `to` if it fails, so that only one record waits for it.
    async fn may_be_left_undeleted(
        &self,
        secret: &str,
        versions: &[u32],
        context: &UndeleteContext,
        to: &mut Option<&Destination>,
    ) -> Result<bool, ClientError> {
        let path = encode_path(secret).unwrap_or_default();
        let (import_secret, states) = match self.metadata(secret, &path).await {
            Ok((import_secret, states)) => (import_secret, states.unwrap_or_default()),
            // The secret no longer exists.
            Err(CopyError::Secret(Outcome::Differs(_))) => return Ok(false),
            Err(CopyError::Secret(_)) => return Ok(true),
            Err(CopyError::All(error)) => return Err(error),
        };
        let readable = states.readable(Timestamp::now());
        let version = match *versions {
            [version] if readable.contains(&version) => version,
            _ => return Ok(versions.iter().any(|version| readable.contains(version))),
        };
        let created_times = context.created_time.as_deref().zip(states.created_time(version));
        let reason = if created_times.is_some_and(|(recorded, current)| recorded != current) {
            "the secret has been created again since"
        } else if let Some(destination) = *to
            && context.destination == Some(destination.id())
        {
            match destination.has_version(import_secret, version).await {
                Ok(true) => "another import has copied it as deleted since, so it was restored after that",
                Ok(false) => return Ok(true),
                Err(_) => {
                    *to = None;
                    return Ok(true);
                }
            }
        } else {
            return Ok(true);
        };
        self.notes.borrow_mut().push(format!(
            "{secret}: version {version} stays readable at the source. An interrupted import recorded it, but {reason}."
        ));
        Ok(false)
    }

    /// Deletes versions that an interrupted import may have left undeleted.
    pub(super) async fn delete_again(&self, secret: &str, versions: &[u32]) -> Result<(), ClientError> {
        let hint = match self.last_undeleter(secret).await {
            Some(actor) => format!(" The secret's last change there was an undelete by {actor:?}."),
            None => String::new(),
        };
        match self.change("delete", secret, versions).await {
            Err(ClientError::NotFound(_)) => return Ok(()),
            result => result?,
        }
        let versions = Vec::from_iter(versions.iter().map(u32::to_string)).join(",");
        let path = format!("{}/undelete/{secret}", self.full_mount);
        self.notes.borrow_mut().push(format!(
            "{secret}: version {versions} may have been left undeleted at the source, and has now been deleted again.{hint} \
             If it was restored on purpose, run this at the source and import again: vault write {} versions={versions}",
            shell_word(&path)
        ));
        Ok(())
    }

    /// Who last changed the secret, if that was an undelete. Only newer Vaults report it, and not for which version, so
    /// it is a hint for the operator and decides nothing.
    async fn last_undeleter(&self, secret: &str) -> Option<String> {
        let path = format!("{}/metadata/{}", self.path, encode_path(secret)?);
        let metadata = self.server.read::<Value>(&path).await.ok().flatten()?;
        let change = &metadata["last_updated_by"];
        let actor = change["actor"]
            .as_str()
            .filter(|_| change["operation"] == "undelete");
        actor.map(str::to_owned)
    }

    /// Undeletes a version while `read` runs, unless the token may not delete it again.
    pub(super) async fn while_undeleted(
        &self,
        undeletions: &dyn UndeleteLog,
        secret: &str,
        version: u32,
        context: UndeleteContext,
        read: impl Future<Output = Result<Plaintext, CopyError>>,
    ) -> Result<Plaintext, CopyError> {
        let to_copy_error = |error| match error {
            ClientError::Denied(_) => {
                let reason = "the source token may not undelete it and delete it again";
                CopyError::Secret(Outcome::Refused(reason.to_owned()))
            }
            error => source_error(error),
        };
        let journal_error = |reason| CopyError::All(ClientError::Other(reason));
        let versions = [version];
        // The version is already deleted, so this only tests the permission.
        let probe_result = self.change("delete", secret, &versions).await;
        probe_result.map_err(to_copy_error)?;
        undeletions
            .before_undelete_with(secret, &versions, context)
            .await
            .map_err(journal_error)?;
        let value = match self.change("undelete", secret, &versions).await {
            Ok(()) => read.await,
            // The undelete may have taken effect despite the error.
            Err(error) => Err(to_copy_error(error)),
        };
        if let Err(error) = self.change("delete", secret, &versions).await {
            let reason = format!("{secret}: version {version} could not be deleted again: {error}");
            return Err(CopyError::All(ClientError::Unavailable(reason)));
        }
        undeletions.after_delete(secret).map_err(journal_error)?;
        value
    }

    /// Deletes or undeletes versions.
    async fn change(&self, verb: &str, secret: &str, versions: &[u32]) -> Result<(), ClientError> {
        let path = encode_path(secret).unwrap_or_default();
        let path = format!("{}/{verb}/{path}", self.path);
        let body = json!({"versions": versions});
        self.server.write(&path, &body).await.map(drop)
    }
}
