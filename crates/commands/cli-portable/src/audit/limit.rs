//! `conclave audit limit`: shows and sets audit log retention.

use crate::{CliError, connection::Connection, input::Confirmation, output::Format, units};
use clap::Args;
use conclave_audit_retention::AuditLimitAction;
use conclave_proto::messages::AuditLimit;

/// Show or set the audit log's size limit and retention
///
/// Without options, shows the current settings.
#[derive(Args, Debug)]
pub struct Limit {
    /// The size limit, including database keys, such as 10GiB; at least 16KiB
    #[arg(long = "max-size", alias = "bytes", value_name = "SIZE", value_parser = units::bytes(0..=u64::MAX))]
    bytes: Option<u64>,
    /// What happens at the limit. prune-oldest: delete the oldest entries and log the gap.
    /// refuse-disclosures: reject secret reads. prune-archived: delete only archived entries, and reject
    /// secret reads if that frees too little
    #[arg(long, value_name = "WHAT")]
    at_limit: Option<AuditLimitAction>,
    /// Prune entries at this age in whole days, such as 90d, regardless of size; 0 means no age limit
    #[arg(long = "max-age", alias = "keep-days", value_name = "DURATION", value_parser = units::parse_days)]
    keep_days: Option<u32>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl Limit {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let request = AuditLimit {
            limit_bytes: self.bytes,
            at_limit: self.at_limit,
            keep_days: self.keep_days,
        };
        let now = if request == AuditLimit::default() {
            let status = client.status().await?;
            AuditLimit {
                limit_bytes: Some(status.audit_limit_bytes),
                at_limit: Some(status.audit_at_limit),
                keep_days: Some(status.audit_keep_days),
            }
        } else {
            self.confirmation.require(
                "Audit entries beyond the new limits will be pruned, or secret reads will be rejected.",
            )?;
            client.set_audit_limit(&request).await?
        };
        format.print(&now, || {
            let limit_action = now.at_limit.unwrap_or_default();
            let days = now.keep_days.filter(|days| *days > 0);
            let days = days.map_or_else(String::new, |days| format!("; no record longer than {days} days"));
            format!(
                "{} bytes, then {limit_action}{days}",
                now.limit_bytes.unwrap_or_default()
            )
        })
    }
}
