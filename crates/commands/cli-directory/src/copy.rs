//! `conclave copy`: copies active values, also to another mount or namespace.

use crate::{
    plan::{Operation, Plan, ReviewArgs},
    scope::{ScopePair, Secret},
};
use clap::Args;
use conclave_cli_io::{CliError, output::Format};
use conclave_client::ClientError;
use futures::future::LocalBoxFuture;

/// Copy the active values of a secret or a directory
///
/// Shows the plan, and then asks. A value that differs becomes the destination's active version, unless that changed
/// since the review. Other versions and metadata are not copied, and nothing is deleted. Run it again to resume. Requires
/// `info` and `get` on both, and `put` and `activate` on the destination.
#[derive(Args, Debug)]
pub struct Copy {
    #[command(flatten)]
    review: ReviewArgs,
    #[command(flatten)]
    scopes: ScopePair,
}

impl Copy {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let [(source, mut secrets), (destination, mut existing)] =
                self.scopes.describe_transfer(format).await?;
            if !source.is_directory() && secrets.values().all(|secret| secret.active().is_none()) {
                let message = format!("{:?} has no readable active version", source.printed(""));
                return Err(ClientError::NotFound(message).into());
            }
            source
                .read_values(secrets.iter_mut().filter(|(_, secret)| !expires(secret)))
                .await?;
            destination.read_values(existing.iter_mut()).await?;
            let mut plan = Plan::new(&destination);
            for (relative, secret) in &secrets {
                let (from, current) = (source.printed(relative), existing.get(relative));
                let (operation, note) = match secret.value() {
                    Some(value) if current.and_then(Secret::value) == Some(value) => {
                        (Operation::Unchanged, String::new())
                    }
                    Some(value) => (
                        Operation::Put(value, current),
                        format!("from {from}, version {}", secret.cas()),
                    ),
                    None if secret.active().is_none() => (
                        Operation::Unchanged,
                        format!("{from} has no readable active version"),
                    ),
                    None if secret.is_read_limited() => (
                        Operation::Blocked,
                        format!("{from} has a read limit, which a copy would lose"),
                    ),
                    None => (
                        Operation::Blocked,
                        format!("{from} expires, and a copy would not"),
                    ),
                };
                plan.add(relative, operation, note);
            }
            plan.run(self.review, format).await
        })
    }
}

fn expires(secret: &Secret) -> bool {
    secret
        .active()
        .is_some_and(|version| version.expires_ms.is_some())
}
