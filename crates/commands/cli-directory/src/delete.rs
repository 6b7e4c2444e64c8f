//! `conclave delete`: soft-deletes or destroys the secrets of a directory.

use crate::{
    plan::{Operation, Plan, ReviewArgs},
    scope::{Scope, Secret},
};
use conclave_cli_connection::{connection::Connection, location::LocationArgs};
use conclave_cli_io::{CliError, if_exists::IfExists, output::Format};
use futures::future::LocalBoxFuture;

/// A deletion with a review.
pub struct Deletion {
    /// A secret, or a directory with its trailing slash.
    pub path: String,
    pub is_permanent: bool,
    pub if_exists: IfExists,
    pub review: ReviewArgs,
    pub location: LocationArgs,
    pub connection: Connection,
}

impl Deletion {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let scope = Scope::locate(&self.path, &self.location, &self.connection, format).await?;
            let secrets = scope.describe_all().await?;
            if secrets.is_empty() {
                let error = scope.missing().await;
                // The secrets that were meant may remain.
                if scope.is_ambiguous().await || scope.lacks_slash().await {
                    return Err(error);
                }
                return self.if_exists.on_missing(error, format);
            }
            let (mut plan, lacks_versions) = (Plan::new(&scope), scope.lacks_versions().await);
            for (relative, secret) in &secrets {
                let (operation, note) = step(secret, self.is_permanent, lacks_versions);
                plan.add(relative, operation, note);
            }
            plan.run(self.review, format).await
        })
    }
}

/// The operation that deletes a secret, and its note in the plan.
pub(crate) fn step(secret: &Secret, is_permanent: bool, lacks_versions: bool) -> (Operation<'_>, String) {
    if !is_permanent && !secret.has_undeleted_active_version() {
        (Operation::Unchanged, String::new())
    } else if secret.info.description.is_protected {
        (Operation::Blocked, "it is protected from deletion".to_owned())
    } else if is_permanent {
        (Operation::Destroy(secret), secret.version_count())
    } else if lacks_versions {
        let note = "a KV v1 mount cannot restore it; `conclave secret destroy` deletes it permanently";
        (Operation::Blocked, note.to_owned())
    } else {
        (
            Operation::SoftDelete(secret),
            format!("version {}, which can be restored", secret.cas()),
        )
    }
}
