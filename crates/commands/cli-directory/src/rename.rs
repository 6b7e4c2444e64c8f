//! `conclave move`: renames secrets within their mount.

use crate::{
    consumers::Consumers,
    plan::{Operation, Plan, ReviewArgs},
    scope::ScopePair,
};
use clap::Args;
use conclave_cli_io::{CliError, output::Format};
use futures::future::LocalBoxFuture;

/// Rename a secret or a directory, with all versions
///
/// Shows the plan and who still reads the old names, and then asks. Each secret moves atomically within its mount, with
/// its metadata and limits, unless it changed since the review. None is overwritten. Run it again to resume. Requires
/// `info`, `get` and `delete` on the source, and `info` and `put` on the destination.
#[derive(Args, Debug)]
pub struct Move {
    #[command(flatten)]
    review: ReviewArgs,
    #[command(flatten)]
    scopes: ScopePair,
}

impl Move {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let [(source, secrets), (destination, existing)] = self.scopes.describe_transfer(format).await?;
            if !source.shares_mount(&destination).await {
                let message =
                    "versions cannot move to another mount; use `conclave copy`, and then delete the source";
                return Err(CliError::Invalid(message.to_owned()));
            }
            let mut plan = Plan::new(&source);
            for (relative, secret) in &secrets {
                let to = destination.printed(relative);
                if existing.contains_key(relative) {
                    plan.add(relative, Operation::Blocked, format!("{to} already exists"));
                } else {
                    let note = format!("to {to}, with {}", secret.version_count());
                    plan.add(
                        relative,
                        Operation::Move(secret, destination.name(relative)),
                        note,
                    );
                }
            }
            plan.consumers = Some(Consumers::of(&source).await);
            plan.run(self.review, format).await
        })
    }
}
