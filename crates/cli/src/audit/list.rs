//! `conclave audit list`: queries the audit log.

use super::{filter::Filter, pages::Pages, time::Period};
use crate::{
    CliError,
    connection::Connection,
    output::{Format, table, write_line},
};
use clap::Args;
use conclave_identity::Decision;
use conclave_proto::messages::{AuditEntry, AuditListRequest};

/// List audit entries, newest first
///
/// With --json, prints one object per line. If there are more entries than --limit, the last line is {"next":
/// …}, for --cursor.
#[derive(Args, Debug)]
pub struct List {
    #[command(flatten)]
    period: Period,
    /// Only entries for this secret
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    /// The KV mount of --secret, by its accessor (the `store` field of entries). Default: the default mount
    #[arg(long, value_name = "STORE", requires = "secret")]
    store: Option<String>,
    #[command(flatten)]
    filter: Filter,
    /// List at most this many entries; 0 means all
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    /// Continue an earlier listing from this cursor
    #[arg(long)]
    cursor: Option<String>,
    /// List the oldest entries first
    #[arg(long)]
    oldest_first: bool,
    #[command(flatten)]
    connection: Connection,
}

impl List {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let request = AuditListRequest {
            since_ms: self.period.since_ms(),
            until_ms: self.period.until_ms(),
            secret: self.secret,
            store: self.store,
            principal: self.filter.principal,
            action: self.filter.action,
            outcome: self.filter.outcome,
            subject: self.filter.subject,
            purpose: self.filter.purpose,
            effect: self.filter.effect,
            limit: None,
            cursor: self.cursor,
            newest_first: !self.oldest_first,
        };
        let mut pages = Pages::new(self.connection.client()?, request, self.limit);
        let mut is_first = true;
        while let Some(records) = pages.next().await? {
            match format {
                Format::Json => {
                    for record in &records {
                        format.print(record, String::new)?;
                    }
                }
                Format::Text if is_first || !records.is_empty() => {
                    let rows: Vec<_> = records.iter().map(row).collect();
                    write_line(&table(HEADINGS, &rows))?;
                }
                Format::Text => {}
            }
            is_first = false;
        }
        let Some(next) = pages.remaining_cursor() else {
            return Ok(());
        };
        if format == Format::Text {
            eprintln!("There are more entries: use --limit 0 to show all, or --cursor {next} to continue.");
        }
        format.print(&serde_json::json!({"next": next}), String::new)
    }
}

pub(super) const HEADINGS: [&str; 9] = [
    "TIME",
    "PRINCIPAL",
    "FROM",
    "ACTION",
    "SECRET",
    "VERSION",
    "OUTCOME",
    "TIMES",
    "DETAIL",
];

pub(super) fn row(record: &AuditEntry) -> [String; 9] {
    let known = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    [
        conclave_audit::format_time_ms(record.time_ms),
        known(&record.principal),
        match (&record.device, &record.remote) {
            (Some(device), Some(remote)) => format!("{remote} ({device})"),
            (None, remote) => known(remote),
            (device, None) => known(device),
        },
        record.action.clone(),
        match (&record.secret, &record.store) {
            (Some(secret), Some(store)) => format!("{secret} (in {store})"),
            (None, Some(store)) => format!("(in {store})"),
            (secret, None) => known(secret),
        },
        record
            .version
            .map_or_else(|| "-".to_owned(), |version| version.to_string()),
        record.outcome.clone(),
        record.attempts.to_string(),
        match (&record.detail, &record.error, &record.principal) {
            (_, Some(error), Some(_)) => format!("FORGED, {error}"),
            (_, Some(error), None) => format!("cannot be opened: {error}"),
            (detail, None, _) => {
                let said = detail.iter().cloned().chain(describe_decision(record));
                Some(said.collect::<Vec<_>>().join("; "))
                    .filter(|said| !said.is_empty())
                    .unwrap_or_else(|| "-".to_owned())
            }
        },
    ]
}

/// Describes the authorization decision, unless the caller's grants alone made it.
fn describe_decision(record: &AuditEntry) -> Option<String> {
    let access = &record.access;
    let (by, effect) = (access.decided_by.as_deref()?, access.effect.as_deref()?);
    match by {
        Decision::GRANTS => None,
        Decision::SCOPE => Some("the token lacks the scope".to_owned()),
        by => {
            let id = access.decision_id.as_deref().unwrap_or_default();
            Some(format!("{effect} by {by} ({id})"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_action_and_source() {
        let record = |detail: Option<&str>, error: Option<&str>| AuditEntry {
            id: "7-0-0".into(),
            time_ms: 1_000,
            action: "operate".into(),
            outcome: "done".into(),
            secret: None,
            store: None,
            version: None,
            principal: Some("tailscale:ada@example.org".into()),
            device: Some("laptop".into()),
            remote: Some("100.64.0.1:7".into()),
            api: Some("conclave".into()),
            asked: None,
            request_id: None,
            node: None,
            node_id: 1,
            detail: detail.map(str::to_owned),
            access: Default::default(),
            attempts: 1,
            error: error.map(str::to_owned),
        };
        let shown = row(&record(Some("cluster remove 3"), None));
        assert_eq!(
            (&*shown[2], &*shown[8]),
            ("100.64.0.1:7 (laptop)", "cluster remove 3")
        );
        let unopened = AuditEntry {
            principal: None,
            ..record(None, Some("wrong key"))
        };
        assert_eq!(row(&unopened)[8], "cannot be opened: wrong key");
        let forged = record(Some("status"), Some("not this caller's"));
        assert_eq!(row(&forged)[8], "FORGED, not this caller's");
        assert_eq!(row(&record(None, None))[8], "-");
        let decided_by = |who: &str| {
            let mut decided = record(None, None);
            decided.access.decided_by = Some(who.into());
            decided.access.decision_id = Some("d-1".into());
            decided.access.effect = Some("deny".into());
            row(&decided)[8].clone()
        };
        assert_eq!(decided_by("pdp.example"), "deny by pdp.example (d-1)");
        assert_eq!(decided_by("grants"), "-");
    }
}
