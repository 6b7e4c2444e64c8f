//! Copies the mounts that create credentials in another system.
//!
//! | module | purpose |
//! |---|---|
//! | `database` | connections, dynamic roles, and static roles with their passwords |
//! | `aws` | the configuration and the roles |
//! | `root_credential` | the account with which Conclave logs in to the other system |
//!
//! Invariant: an import changes nothing in the other system, and leaves Conclave unable to rotate a password there.

mod aws;
mod database;
mod root_credential;

use super::{
    engines::{MountPair, OrOutcome, Outcome},
    namespace::NamespaceCopy,
};
use crate::{
    report::{Kind, Status},
    snapshot::Fields,
};
use conclave_client::ClientError;
use conclave_proto::kinds::EngineKind;

impl NamespaceCopy<'_> {
    pub(super) async fn copy_dynamic_mounts(&mut self) -> Result<(), ClientError> {
        let database_mounts = self.mount_pairs(EngineKind::Database).await?;
        let aws_mounts = self.mount_pairs(EngineKind::Aws).await?;
        if !database_mounts.is_empty() || !aws_mounts.is_empty() {
            self.report.note(
                "Only the source can revoke the database and IAM users that it has issued. Keep it running until their leases \
                 end, or revoke them there. Until then Conclave reports them as leftovers.",
            );
        }
        for mount in database_mounts {
            self.copy_database_mount(mount).await?;
        }
        for mount in aws_mounts {
            self.copy_aws_mount(mount).await?;
        }
        self.ledger.save().await
    }

    /// Reads an object from the source. `None` if it does not exist.
    async fn read_source_object(&self, mount: &MountPair, route: &str) -> OrOutcome<Option<Fields>> {
        self.run.progress.check()?;
        match mount.source.read(&mount.url(route)).await {
            Ok(fields) => Ok(Ok(fields)),
            Err(ClientError::Denied(_)) => {
                let outcome = Outcome::held(Status::Unreadable, "the source token may not read it");
                Ok(Err(outcome.required_if(self.requires_engine(mount))))
            }
            Err(ClientError::Invalid(reason)) => Ok(Err(Outcome::held(Status::Unreadable, reason))),
            Err(error) => Err(error),
        }
    }

    /// Records the outcome of one of a directory's objects.
    fn finish_dynamic_object(
        &mut self,
        mount: &MountPair,
        kind: Kind,
        route: &str,
        outcome: Outcome,
    ) -> Status {
        self.run.progress.tick();
        self.finish_engine_object(kind, self.engine_label(mount, route), outcome)
    }
}

/// Whether Conclave now has the source's object, or would have after a dry run.
fn has_moved(status: Status) -> bool {
    matches!(status, Status::Created | Status::Updated | Status::Unchanged)
}

/// Why a role does not move, if the object that leads it to the other system ended with this status. Otherwise the role
/// could create credentials in a different system of the same name.
fn dependency_obstacle(label: &str, status: Status) -> Option<Outcome> {
    let status = match status {
        _ if has_moved(status) => return None,
        Status::Kept => return None,
        Status::Unsupported | Status::NotCopied | Status::Unreadable => status,
        _ => Status::Blocked,
    };
    Some(Outcome::held(status, format!("it depends on {label}")))
}
