//! `conclave audit callers`: shows which principals fill the audit log.

use super::{
    coverage::print_notice,
    pages::{Pages, entry_limit},
    selection::SelectionArgs,
};
use crate::{
    CliError,
    connection::Connection,
    output::{Format, table, write_line},
};
use clap::Args;
use conclave_proto::{audit_search::AuditSearchRequest, messages::AuditEntry};
use serde::Serialize;
use std::{cmp::Reverse, collections::BTreeMap};

/// Count recent audit entries by principal and action, highest count first
#[derive(Args, Debug)]
pub struct Callers {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Count at most this many entries; 0 means all
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    limit: usize,
    #[command(flatten)]
    connection: Connection,
}

/// The counts for one principal and action.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct CallerCount {
    /// `None` for the cluster itself.
    principal: Option<String>,
    action: String,
    records: u64,
    /// The number of requests, which is higher if entries were aggregated.
    requests: u64,
}

impl Callers {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let mut request = AuditSearchRequest::new(self.selection.selection()?);
        request.newest_first = true;
        let mut pages = Pages::new(self.connection.client()?, request);
        let (mut counts, mut remaining) = (Counts::default(), entry_limit(self.limit));
        while let Some(entries) = pages.next(remaining).await? {
            remaining = remaining.saturating_sub(entries.len());
            counts.add(
                entries
                    .into_iter()
                    .map(|search_entry| search_entry.entry)
                    .collect(),
            );
        }
        if pages.remaining_cursor().is_some() {
            let limit = self.limit;
            let notice = format!("Only the newest {limit} entries are counted; use --limit 0 to count all.");
            print_notice(format, &notice);
        }
        pages.print_coverage(format);
        let caller_counts = counts.highest_first();
        if format == Format::Json {
            return caller_counts
                .iter()
                .try_for_each(|caller_count| format.print(caller_count, String::new));
        }
        let rows: Vec<_> = caller_counts.iter().map(row).collect();
        write_line(&table(["RECORDS", "REQUESTS", "PRINCIPAL", "ACTION"], &rows))
    }
}

/// The numbers of entries and requests, by principal and action.
#[derive(Default)]
struct Counts(BTreeMap<(Option<String>, String), (u64, u64)>);

impl Counts {
    fn add(&mut self, records: Vec<AuditEntry>) {
        for record in records {
            let (count, requests) = self.0.entry((record.principal, record.action)).or_default();
            *count += 1;
            *requests += u64::from(record.attempts);
        }
    }

    fn highest_first(self) -> Vec<CallerCount> {
        let caller_counts = self.0.into_iter();
        let caller_counts = caller_counts.map(|((principal, action), (records, requests))| CallerCount {
            principal,
            action,
            records,
            requests,
        });
        let mut caller_counts: Vec<CallerCount> = caller_counts.collect();
        caller_counts.sort_by_key(|caller_count| Reverse(caller_count.records));
        caller_counts
    }
}

fn row(caller_count: &CallerCount) -> [String; 4] {
    [
        caller_count.records.to_string(),
        caller_count.requests.to_string(),
        caller_count.principal.clone().unwrap_or_else(|| "-".to_owned()),
        caller_count.action.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_sorted_by_entry_count() {
        let record = |principal: &str, action: &str, attempts: u32| AuditEntry {
            id: "7-0-0".into(),
            time_ms: 1_000,
            action: action.into(),
            outcome: "done".into(),
            secret: None,
            store: None,
            version: None,
            principal: Some(principal.into()),
            device: None,
            remote: None,
            api: None,
            asked: None,
            request_id: None,
            node: None,
            node_id: 1,
            detail: None,
            access: Default::default(),
            attempts,
            error: None,
        };
        let mut counts = Counts::default();
        counts.add(vec![record("cn:a", "get", 1), record("cn:b", "info", 1)]);
        counts.add(vec![record("cn:b", "info", 40), record("cn:b", "get", 1)]);
        let counted = counts.highest_first();
        assert_eq!(row(&counted[0]), ["2", "41", "cn:b", "info"]);
        assert_eq!(counted.len(), 3);
    }
}
