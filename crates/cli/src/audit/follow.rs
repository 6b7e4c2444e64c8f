//! `conclave audit follow`: who does what, as it happens.

use super::{
    filter::Filter,
    list::{HEADINGS, row},
};
use crate::{
    Failure,
    follow::{Following, OtherFormat, data, write_for_vault},
    output::Format,
};
use clap::Args;
use conclave_client::Received;
use conclave_proto::events::{AuditEvent, StreamRequest};

/// Prints records as they are made, as a table, (--json) one CloudEvent a line, or (--format vault) as Vault's audit
/// devices write them; or posts them (--webhook).
/// Goes on at another node by itself when one fails; no record is left out.
#[derive(Args, Debug)]
pub struct Follow {
    #[command(flatten)]
    filter: Filter,
    /// By this API, as: setec, conclave.
    #[arg(long)]
    api: Option<String>,
    /// Write them in another format. vault: two JSON lines a record, a request and a response.
    #[arg(long, value_enum, conflicts_with = "webhook")]
    format: Option<OtherFormat>,
    #[command(flatten)]
    following: Following,
}

impl Follow {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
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
        if let Some(OtherFormat::Vault) = self.format {
            let write = async |received: &Received| write_for_vault(received);
            return self.following.hand_each_on(follower, write).await;
        }
        let shown = |received: &Received| Ok(row(&data::<AuditEvent>(received)?.record));
        self.following.hand_on(follower, format, HEADINGS, shown).await
    }
}
