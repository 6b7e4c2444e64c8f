//! Reports the versions that were destroyed or dropped at the source and have a value in Conclave, or destroys them on request.

use super::{namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status},
    secrets::destroyed::DestroyedVersions,
};
use conclave_client::ClientError;
use futures::{StreamExt, stream};

impl NamespaceCopy<'_> {
    pub(super) async fn sweep_destroyed_versions(
        &mut self,
        mount: &str,
        secrets: Vec<DestroyedVersions>,
    ) -> Result<(), ClientError> {
        self.start_step("looking for destroyed versions in", mount, secrets.len());
        let (options, server) = (self.run.options, &self.destination_server.clone());
        let lookups = stream::iter(secrets)
            .map(|mut secret| async move { secret.retain_recoverable(server, mount).await.map(|()| secret) });
        let mut lookups = lookups.buffer_unordered(options.concurrency);
        while let Some(secret) = lookups.next().await {
            self.run.progress.check()?;
            self.run.progress.tick();
            let secret = secret?;
            if !secret.versions.is_empty() {
                self.handle_recoverable(mount, &secret).await?;
            }
        }
        Ok(())
    }

    async fn handle_recoverable(
        &mut self,
        mount: &str,
        secret: &DestroyedVersions,
    ) -> Result<(), ClientError> {
        let (options, path) = (self.run.options, self.secret_path(mount, &secret.name));
        let mut status = match options.choices.of(&path) {
            Some(Choice::Keep) => Status::Kept,
            _ if options.prunes && options.destroys_versions => Status::Pruned,
            _ => Status::DeletedAtSource,
        };
        let mut rejection = String::new();
        if status == Status::Pruned && !options.is_dry_run {
            match secret.destroy(&self.destination_server, mount).await {
                Err(ClientError::Invalid(reason)) => (status, rejection) = (Status::Rejected, reason),
                destroy_result => destroy_result?,
            }
        }
        for &version in &secret.versions {
            let (cause, remainder) = match secret.is_dropped(version) {
                true => ("max_versions dropped it", "it still has its value"),
                false => ("it is destroyed", "can be undeleted"),
            };
            let detail = match status {
                Status::Pruned => {
                    format!("{cause} at the source, and --destroy-versions destroys it permanently")
                }
                Status::Rejected => {
                    format!("{cause} at the source, but it cannot be destroyed in Conclave: {rejection}")
                }
                _ => format!(
                    "{cause} at the source, but {remainder} in Conclave; destroy it with --prune \
                     --destroy-versions, or: {}",
                    secret.command(&self.source.path, mount, version)
                ),
            };
            self.report.record(
                Kind::Version,
                format!("{path} (version {version})"),
                status,
                detail,
            );
        }
        Ok(())
    }
}
