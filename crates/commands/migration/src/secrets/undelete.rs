//! Reads the value of a deleted version by undeleting it at the source, reading it and deleting it again.
//!
//! The source does not show who made a version readable. So a version that an interrupted import may have left undeleted
//! is deleted again unless its record is known to be obsolete, and a note has the command that reverses that.

use super::{
    destination::{CopyError, Destination, changed_at_source, source_error},
    outcome::Outcome,
    reading::SecretVersions,
    source::Source,
};
use crate::server::encode_path;
use conclave_client::{Client, ClientError};
use conclave_types::{plaintext::Plaintext, shell::shell_word};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{rc::Rc, sync::atomic::Ordering};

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

    /// Shows a note about a deletion at the source immediately, so that no interruption loses it.
    fn report(&self, _note: &str) {}
}

/// What shows later that the record of one version is obsolete. The field names are stored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UndeleteContext {
    /// When the version was written at the source.
    created_time: Option<String>,
    /// The destination, if it marked the version. It then accepts the version only after it was deleted again.
    destination: Option<String>,
    /// The [`Source::id`] of the mount, because another mount can take its path.
    pub mount_id: Option<String>,
}

impl UndeleteContext {
    fn is_recreated(&self, states: &SecretVersions, version: u32) -> bool {
        let created_times = self.created_time.as_deref().zip(states.created_time(version));
        created_times.is_some_and(|(recorded, current)| recorded != current)
    }
}

impl Source {
    /// Enables copying deleted versions, after deleting what an interrupted import left undeleted. Returns a note for
    /// each such secret.
    pub async fn copy_deleted(
        &mut self,
        log: Rc<dyn UndeleteLog>,
        is_dry_run: bool,
    ) -> Result<Vec<String>, ClientError> {
        let (mut notes, context) = (Vec::new(), UndeleteContext::default());
        for (secret, versions) in log.undeleted()?.into_iter().filter(|_| !is_dry_run) {
            let cluster = &mut None;
            let note = self.finish_undeletion(&secret, &versions, &context, cluster, false);
            notes.extend(note.await?.inspect(|note| log.report(note)));
            log.after_delete(&secret).map_err(ClientError::Other)?;
        }
        self.undeletions = Some(log);
        Ok(notes)
    }

    /// Deletes the readable versions of a record unless it is obsolete, and returns a note. `cluster` is only needed to
    /// prove that, and is cleared if it fails, so that only one record waits for it.
    pub async fn finish_undeletion(
        &self,
        secret: &str,
        versions: &[u32],
        context: &UndeleteContext,
        cluster: &mut Option<&Client>,
        is_dry_run: bool,
    ) -> Result<Option<String>, ClientError> {
        let path = encode_path(secret).unwrap_or_default();
        let (import_secret, states) = match self.metadata(secret, &path).await {
            Ok((import_secret, states)) => (import_secret, states.unwrap_or_default()),
            // The secret no longer exists.
            Err(CopyError::Secret(Outcome::Differs(_))) => return Ok(None),
            Err(CopyError::Secret(_)) => return self.delete_again(secret, versions, is_dry_run).await,
            Err(CopyError::All(error)) => return Err(error),
        };
        let (readable, label) = (states.readable(Timestamp::now()), self.label(secret, versions));
        let version = match *versions {
            _ if !versions.iter().any(|version| readable.contains(version)) => return Ok(None),
            [version] => version,
            _ => return self.delete_again(secret, versions, is_dry_run).await,
        };
        if context.is_recreated(&states, version) {
            let reason = "the secret has been created again since the interrupted import";
            return Ok(Some(format!("{label} needs no clean-up: {reason}.")));
        }
        if let (Some(client), Some(id)) = (*cluster, &context.destination)
            && let Some((_, mount)) = id.split_once(' ')
            && let destination = Destination::new(client.clone(), mount.to_owned(), true)
            && destination.id() == *id
        {
            let proof = destination.has_as_deleted(import_secret, version).await;
            if proof.inspect_err(|_| *cluster = None).unwrap_or(false) {
                let reason = "it was restored after a later import had copied it as deleted";
                return Ok(Some(format!("{label} stays readable at the source: {reason}.")));
            }
        }
        self.delete_again(secret, versions, is_dry_run).await
    }

    /// Deletes versions that an interrupted import may have left undeleted, and returns a note.
    pub(super) async fn delete_again(
        &self,
        secret: &str,
        versions: &[u32],
        is_dry_run: bool,
    ) -> Result<Option<String>, ClientError> {
        let label = self.label(secret, versions) + " may have been left undeleted at the source";
        if is_dry_run {
            return Ok(Some(format!("{label}, and would be deleted there again.")));
        }
        let hint = self.undelete_hint(secret).await.unwrap_or_default();
        match self.change("delete", secret, versions).await {
            Ok(()) => Ok(Some(format!(
                "{label}, and has now been deleted again.{hint} If it was restored on purpose, {}",
                self.restore_advice(secret, versions)
            ))),
            Err(ClientError::NotFound(_)) => Ok(None),
            Err(mut error) => {
                let prefix = format!("{label}, but {}/delete/{secret} failed: ", self.full_mount);
                error.message_mut().insert_str(0, &prefix);
                Err(error)
            }
        }
    }

    fn label(&self, secret: &str, versions: &[u32]) -> String {
        format!("{}/{secret}: version {}", self.full_mount, list(versions))
    }

    fn restore_advice(&self, secret: &str, versions: &[u32]) -> String {
        let path = format!("{}/undelete/{secret}", self.full_mount);
        let (path, versions) = (shell_word(&path), list(versions));
        format!("run this at the source and import again: vault write {path} versions={versions}")
    }

    /// Names who last changed the secret, if that was an undelete. Only newer Vaults report it, and not for which version, so
    /// it is a hint for the operator and decides nothing.
    async fn undelete_hint(&self, secret: &str) -> Option<String> {
        let path = format!("{}/metadata/{}", self.path, encode_path(secret)?);
        let metadata = self.server.read::<Value>(&path).await.ok().flatten()?;
        let change = &metadata["last_updated_by"];
        let actor = change["actor"].as_str()?;
        let hint = format!(" The secret's last change there was an undelete by {actor:?}.");
        (change["operation"] == "undelete").then_some(hint)
    }

    /// Undeletes a version while `read` runs, unless it has changed since `states`, or the token may not delete it again.
    pub(super) async fn while_undeleted(
        &self,
        log: &dyn UndeleteLog,
        secret: &str,
        version: u32,
        states: &SecretVersions,
        to: &Destination,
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
        let (versions, path) = ([version], encode_path(secret).unwrap_or_default());
        let (_, current_states) = self.metadata(secret, &path).await?;
        if current_states.unwrap_or_default().get(version) != states.get(version) {
            return Err(CopyError::Secret(changed_at_source()));
        }
        let context = UndeleteContext {
            created_time: states.created_time(version).map(str::to_owned),
            destination: to.marks_undeletions.load(Ordering::Relaxed).then(|| to.id()),
            mount_id: Some(self.id.clone()),
        };
        // The version is already deleted, so this only tests the permission.
        let probe_result = self.change("delete", secret, &versions).await;
        probe_result.map_err(to_copy_error)?;
        let record = log.before_undelete_with(secret, &versions, context.clone());
        record.await.map_err(journal_error)?;
        let value = match self.change("undelete", secret, &versions).await {
            Ok(()) => read.await,
            // The undelete may have taken effect despite the error.
            Err(error) => Err(to_copy_error(error)),
        };
        let label = self.label(secret, &versions);
        if let Err(error) = self.change("delete", secret, &versions).await {
            let reason = format!("{label} could not be deleted again: {error}");
            return Err(CopyError::All(ClientError::Unavailable(reason)));
        }
        if let Ok((_, Some(current_states))) = self.metadata(secret, &path).await
            && context.is_recreated(&current_states, version)
        {
            let reason = "may have been deleted by mistake: the secret was created again during its copy";
            let advice = self.restore_advice(secret, &versions);
            log.report(&format!("{label} {reason}. To restore it, {advice}"));
        }
        log.after_delete(secret).map_err(journal_error)?;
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

fn list(versions: &[u32]) -> String {
    Vec::from_iter(versions.iter().map(u32::to_string)).join(",")
}
