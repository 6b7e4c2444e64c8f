//! Reads the value of a deleted version by undeleting it at the source, reading it and deleting it again.

use super::{
    destination::{CopyError, source_error},
    outcome::Outcome,
    source::Source,
};
use crate::server::encode_path;
use conclave_client::ClientError;
use conclave_types::plaintext::Plaintext;
use futures::future::LocalBoxFuture;
use serde_json::json;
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
}

pub(crate) fn deleted_again_note(secret: &str, versions: &[u32]) -> String {
    let versions = Vec::from_iter(versions.iter().map(u32::to_string)).join(",");
    format!(
        "{secret}: version {versions} may have been left undeleted at the source, and has now been deleted again."
    )
}

impl Source {
    /// Enables copying deleted versions, after deleting what an interrupted import left undeleted. Returns a note for
    /// each such secret.
    pub async fn copy_deleted(
        &mut self,
        log: Rc<dyn UndeleteLog>,
        is_dry_run: bool,
    ) -> Result<Vec<String>, ClientError> {
        let mut notes = Vec::new();
        for (secret, versions) in log.undeleted()?.into_iter().filter(|_| !is_dry_run) {
            self.delete_again(&secret, &versions).await?;
            log.after_delete(&secret).map_err(ClientError::Other)?;
            notes.push(deleted_again_note(&secret, &versions));
        }
        self.undeletions = Some(log);
        Ok(notes)
    }

    /// Deletes versions that an interrupted import may have left undeleted.
    pub(crate) async fn delete_again(&self, secret: &str, versions: &[u32]) -> Result<(), ClientError> {
        match self.change("delete", secret, versions).await {
            Err(ClientError::NotFound(_)) => Ok(()),
            result => result,
        }
    }

    /// Undeletes a version while `read` runs, unless the token may not delete it again.
    pub(super) async fn while_undeleted(
        &self,
        undeletions: &dyn UndeleteLog,
        secret: &str,
        version: u32,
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
            .before_undelete(secret, &versions)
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
