//! Who still uses the names that a move gives up.

use crate::scope::Scope;
use conclave_cli_io::output::{one_line, table};
use conclave_client::{
    ClientError,
    reports::{ConsumerRow, ReportLine, ReportRequest, time_cell},
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const PERIOD_DAYS: u64 = 30;

#[derive(Default, Serialize)]
pub(crate) struct Consumers {
    /// Why the list may lack some, such as that the caller may not read the audit log. Empty if it is complete.
    unknown: Vec<String>,
    /// By the user, role, device or key.
    readers: BTreeMap<String, Reader>,
}

#[derive(Default, Serialize)]
struct Reader {
    secrets: BTreeSet<String>,
    last_used_day_ms: u64,
}

impl Consumers {
    pub(crate) async fn of(scope: &Scope) -> Self {
        let mut consumers = Self::default();
        match consumers.read_report(scope).await {
            Ok(()) => {}
            Err(ClientError::Denied(_)) => consumers.unknown.push("it takes the audit permission".to_owned()),
            Err(error) => consumers.unknown.push(error.to_string()),
        }
        consumers
    }

    async fn read_report(&mut self, scope: &Scope) -> Result<(), ClientError> {
        let (mut request, location) = (ReportRequest::default(), scope.store.location());
        let selection = &mut request.selection;
        if !location.is_default() {
            selection.namespace = Some(location.namespace.as_deref().unwrap_or("root").to_owned());
            selection.mount = Some(location.mount.as_deref().unwrap_or("secret").to_owned());
        }
        selection.secret = Some(scope.name(if scope.is_directory() { "*" } else { "" }));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        selection.since_ms = Some(
            now.saturating_sub(Duration::from_secs(PERIOD_DAYS * 86_400))
                .as_secs()
                * 1000,
        );
        let mut report = scope.client.report::<ConsumerRow>(&request).await?;
        while let Some(line) = report.next().await? {
            match line {
                ReportLine::Row(row) => {
                    let reader = self.readers.entry(row.consumer).or_default();
                    reader.secrets.insert(row.printed_name.unwrap_or(row.path));
                    reader.last_used_day_ms = reader.last_used_day_ms.max(row.last_used_day_ms);
                }
                ReportLine::Summary(summary) => {
                    let gaps = summary.coverage.into_iter().flat_map(|coverage| coverage.gaps);
                    self.unknown.extend(gaps.map(|gap| gap.text));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn text(&self) -> String {
        let mut text = format!("Readers of the old names in the last {PERIOD_DAYS} days:");
        let row = |(name, reader): (&String, &Reader)| {
            let secrets = match reader.secrets.first() {
                Some(only) if reader.secrets.len() == 1 => one_line(only),
                _ => format!("{} secrets", reader.secrets.len()),
            };
            let day = time_cell(reader.last_used_day_ms).split('T').take(1).collect();
            [one_line(name), secrets, day]
        };
        let rows: Vec<[String; 3]> = self.readers.iter().map(row).collect();
        let reasons = one_line(&self.unknown.join("; "));
        if rows.is_empty() {
            return text
                + &if reasons.is_empty() {
                    " none".to_owned()
                } else {
                    format!(" unknown ({reasons})")
                };
        }
        text += &format!("\n{}", table(["CONSUMER", "READS", "LAST_USED"], &rows));
        if !reasons.is_empty() {
            text += &format!("\nOthers are unknown ({reasons})");
        }
        text
    }
}
