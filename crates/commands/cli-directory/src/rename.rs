//! `conclave move`: renames secrets within their mount.

use crate::{
    CONCURRENCY,
    consumers::Consumers,
    plan::{Operation, Plan, ReviewArgs},
    scope::ScopePair,
};
use clap::Args;
use conclave_cli_io::{CliError, exit::with_context, output::Format};
use conclave_client::ClientError;
use futures::{StreamExt, TryStreamExt, future::LocalBoxFuture, stream};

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
            let (source, destination, existing) = (&source, &destination, &existing);
            let steps = secrets.iter().map(|(relative, secret)| async move {
                let (to, printed) = (destination.name(relative), destination.printed(relative));
                if existing.contains_key(relative) {
                    return Ok((relative, Operation::Blocked, format!("{printed} already exists")));
                }
                match source.store.check_move(&source.name(relative), &to).await {
                    Ok(()) => {
                        let note = format!("to {printed}, with {}", secret.version_count());
                        Ok((relative, Operation::Move(secret, to), note))
                    }
                    Err(ClientError::Invalid(reason)) => Ok((relative, Operation::Blocked, reason)),
                    Err(error) => Err(with_context(
                        "nothing was done",
                        source.explain_denial(error).await,
                    )),
                }
            });
            let steps: Vec<_> = stream::iter(steps).buffered(CONCURRENCY).try_collect().await?;
            for (relative, operation, note) in steps {
                plan.add(relative, operation, note);
            }
            plan.consumers = Some(Consumers::of(source).await);
            plan.run(self.review, format).await
        })
    }
}
