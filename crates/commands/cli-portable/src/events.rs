//! `conclave event follow`: streams changes to secrets.

use super::{
    CliError,
    audit::{coverage::print_default_mount_note, selection::MountArgs},
    follow::{FollowOptions, data},
    output::Format,
};
use clap::{Args, Subcommand};
use conclave_cli_io::period::Period;
use conclave_proto::{audit_search::AuditSelection, events::ChangeEvent, printed_name};

/// Stream changes to secrets
#[derive(Args, Debug)]
pub struct Events {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Follow(Follow),
}

/// Stream changes to secrets as they happen
///
/// Prints a table or one CloudEvent per line (--json), or posts each event to a webhook (--webhook). Covers
/// the secrets for which you have `info`. Events contain neither values nor callers. If a node fails, the
/// stream resumes on another one without gaps.
#[derive(Args, Debug)]
struct Follow {
    /// Only this action, such as put, create-version, activate, delete-version or delete
    #[arg(long)]
    action: Option<String>,
    #[command(flatten)]
    period: Period,
    /// Only these secrets: NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    #[arg(long, value_name = "PATTERN")]
    secret: Option<String>,
    #[command(flatten)]
    mounts: MountArgs,
    #[command(flatten)]
    following: FollowOptions,
}

const HEADINGS: [&str; 4] = ["TIME", "SECRET", "VERSION", "CHANGE"];

impl Events {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let Action::Follow(follow) = self.action;
        let mut selection = AuditSelection::default();
        selection.secret = follow.secret;
        selection.actions.extend(follow.action);
        follow.mounts.apply(&mut selection);
        let (since_ms, until_ms) = (follow.period.since_ms(), follow.period.until_ms());
        let request = follow.following.request(since_ms, until_ms)?;
        let client = follow.following.connection.client()?;
        let follower = client.follow_events_matching(&selection, request);
        print_default_mount_note(format, &selection);
        let row = |message: &conclave_client::Received| {
            let change: ChangeEvent = data(message)?;
            let version = change.version.map(|version| version.to_string());
            let kind = &message.event.kind;
            let secret = match change.store.as_deref() {
                Some("yaml") => printed_name::with_mount("yaml:", &change.secret),
                // An event has no path. Unlike a path, the store stays right if the mount moves while the stream is open.
                Some(store) => printed_name::with_mount(store, &change.secret),
                None => printed_name::format("secret", true, &change.secret),
            };
            Ok([
                message.event.time.clone(),
                secret,
                version.unwrap_or_else(|| "-".to_owned()),
                kind.rsplit('.').next().unwrap_or(kind).to_owned(),
            ])
        };
        follow
            .following
            .deliver_all(follower, format, HEADINGS, row)
            .await
    }
}
