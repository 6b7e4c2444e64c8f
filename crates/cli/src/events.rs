//! `conclave events`: changes of secrets, for applications that want to know of them at once.

use super::{
    Failure,
    follow::{Following, data},
    output::Format,
};
use clap::{Args, Subcommand};
use conclave_proto::events::{ChangeEvent, StreamRequest};

/// Tells of changes of secrets.
#[derive(Args, Debug)]
pub struct Events {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Follow(Follow),
}

/// Prints changes of secrets as they are made, as a table or (--json) one CloudEvent a line, or posts them
/// (--webhook): of those that the caller has `info` for, without who made them, and without values. Goes on at
/// another node by itself when one fails; no change is left out.
#[derive(Args, Debug)]
struct Follow {
    /// Only of this action, as: put, create-version, activate, delete-version, delete.
    #[arg(long)]
    action: Option<String>,
    #[command(flatten)]
    following: Following,
}

const HEADINGS: [&str; 4] = ["TIME", "SECRET", "VERSION", "CHANGE"];

impl Events {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let Action::Follow(follow) = self.action;
        let request = StreamRequest {
            action: follow.action,
            ..follow.following.request()?
        };
        let follower = follow.following.connection.client()?.follow_events(request);
        let shown = |received: &conclave_client::Received| {
            let change: ChangeEvent = data(received)?;
            let version = change.version.map(|version| version.to_string());
            let kind = &received.event.kind;
            let secret = match change.store {
                Some(store) => format!("{} (in {store})", change.secret),
                None => change.secret,
            };
            Ok([
                received.event.time.clone(),
                secret,
                version.unwrap_or_else(|| "-".to_owned()),
                kind.rsplit('.').next().unwrap_or(kind).to_owned(),
            ])
        };
        follow.following.hand_on(follower, format, HEADINGS, shown).await
    }
}
