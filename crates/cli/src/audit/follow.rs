//! `conclave audit follow`: streams the audit log.

use super::{
    filter::Filter,
    list::{HEADINGS, row},
};
use crate::{
    CliError,
    follow::{AlternateFormat, FollowOptions, data, write_for_vault},
    output::Format,
};
use clap::Args;
use conclave_client::Received;
use conclave_proto::events::{AuditEvent, StreamRequest};

/// Stream audit entries as they are logged
///
/// Prints a table, one CloudEvent per line (--json) or Vault's audit format (--format vault), or posts each
/// entry to a webhook (--webhook). If a node fails, the stream resumes on another one without gaps.
#[derive(Args, Debug)]
pub struct Follow {
    #[command(flatten)]
    filter: Filter,
    /// Only this API: conclave, setec, vault, crud, scaleway or tailscale
    #[arg(long)]
    api: Option<String>,
    /// Use another output format. vault: two JSON lines per entry, a request and a response
    #[arg(long, value_enum, conflicts_with = "webhook")]
    format: Option<AlternateFormat>,
    #[command(flatten)]
    following: FollowOptions,
}

impl Follow {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let request = StreamRequest {
            principal: self.filter.principal,
            action: self.filter.action,
            outcome: self.filter.outcome,
            subject: self.filter.subject,
            purpose: self.filter.purpose,
            effect: self.filter.effect,
            api: self.api,
            format: self.format.map(|format| format.name().to_owned()),
            ..self.following.request()?
        };
        let follower = self.following.connection.client()?.follow_audit(request);
        if let Some(AlternateFormat::Vault) = self.format {
            let write = async |received: &Received| write_for_vault(received);
            return self.following.for_each_event(follower, write).await;
        }
        let shown = |received: &Received| Ok(row(&data::<AuditEvent>(received)?.record));
        self.following
            .deliver_all(follower, format, HEADINGS, shown)
            .await
    }
}
