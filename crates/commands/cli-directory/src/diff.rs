//! `conclave diff`: compares the active values of two secrets or directories.

use crate::scope::{Scope, ScopePair, Secret};
use clap::Args;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
};
use futures::future::LocalBoxFuture;
use serde::Serialize;
use similar::TextDiff;
use std::{collections::BTreeSet, time::Duration};
use zeroize::Zeroizing;

/// After this time, the differences of two values are approximated.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Compare the active values of two secrets or directories
///
/// Shows only names, unless you ask for values. The comparison is an audited read of the secrets that both sides have.
/// A version with a read limit is not read. Requires `info` and `get`.
#[derive(Args, Debug)]
pub struct Diff {
    /// Also print the lines that differ, which reveals them
    #[arg(long)]
    values: bool,
    /// Exit with 1 unless everything is the same
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    scopes: ScopePair,
}

#[derive(Serialize)]
struct Difference<'a> {
    /// The name in both directories, or the source's if it is one secret.
    name: &'a str,
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    lines: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Status {
    Same,
    Different,
    OnlySource,
    OnlyDestination,
    /// One of the two has a read limit.
    Unknown,
}

impl Diff {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let (source, destination) = self.scopes.locate(format).await?;
            let (mut left, mut right) = (source.describe_all().await?, destination.describe_all().await?);
            for (scope, secrets) in [(&source, &left), (&destination, &right)] {
                if secrets.is_empty() {
                    return Err(scope.missing().await);
                }
            }
            left.retain(|_, secret| secret.active().is_some());
            right.retain(|_, secret| secret.active().is_some());
            source
                .read_values(
                    left.iter_mut()
                        .filter(|(name, _)| self.values || right.contains_key(*name)),
                )
                .await?;
            destination
                .read_values(
                    right
                        .iter_mut()
                        .filter(|(name, _)| self.values || left.contains_key(*name)),
                )
                .await?;

            let names: BTreeSet<&String> = left.keys().chain(right.keys()).collect();
            let compare = |name: &&String| {
                let (left, right) = (left.get(*name), right.get(*name));
                let status = status(left, right);
                let has_lines = self.values && !matches!(status, Status::Same | Status::Unknown);
                (
                    status,
                    has_lines.then(|| lines(name, (&source, left), (&destination, right))),
                )
            };
            let comparisons: Vec<_> = names.iter().map(compare).collect();
            let differences = names
                .iter()
                .zip(&comparisons)
                .map(|(name, (status, lines))| Difference {
                    name: if name.is_empty() { &source.path } else { name },
                    status: *status,
                    lines: lines.as_ref().map(|lines| lines.as_str()),
                });
            let differences: Vec<Difference<'_>> = differences.collect();
            format.print(&differences, || text(&differences, &source, &destination))?;
            if self.exit_code
                && differences
                    .iter()
                    .any(|difference| difference.status != Status::Same)
            {
                return Err(CliError::Other("they are not the same".to_owned()));
            }
            Ok(())
        })
    }
}

fn status(left: Option<&Secret>, right: Option<&Secret>) -> Status {
    match (left.map(Secret::value), right.map(Secret::value)) {
        (_, None) => Status::OnlySource,
        (None, _) => Status::OnlyDestination,
        (Some(None), _) | (_, Some(None)) => Status::Unknown,
        (left, right) if left == right => Status::Same,
        _ => Status::Different,
    }
}

/// A unified diff. A missing secret counts as empty.
fn lines(name: &str, left: (&Scope, Option<&Secret>), right: (&Scope, Option<&Secret>)) -> Zeroizing<String> {
    let [left_text, right_text] = [left.1, right.1]
        .map(|secret| secret.map_or(Some(""), |secret| str::from_utf8(secret.value()?).ok()));
    let header = format!(
        "--- {}\n+++ {}\n",
        one_line(&left.0.printed(name)),
        one_line(&right.0.printed(name))
    );
    let Some((left_text, right_text)) = left_text.zip(right_text) else {
        return Zeroizing::new(header + "(not shown: a value is binary, or has a read limit)\n");
    };
    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(left_text, right_text);
    let hunks = Zeroizing::new(diff.unified_diff().to_string());
    Zeroizing::new([header.as_str(), hunks.as_str()].concat())
}

fn text(differences: &[Difference<'_>], source: &Scope, destination: &Scope) -> String {
    let row = |difference: &Difference<'_>| {
        let status = match difference.status {
            Status::Same => return None,
            Status::Different => "different".to_owned(),
            Status::OnlySource => format!("only in {}", source.printed("")),
            Status::OnlyDestination => format!("only in {}", destination.printed("")),
            Status::Unknown => "not compared, because of a read limit".to_owned(),
        };
        Some([one_line(difference.name), one_line(&status)])
    };
    let rows: Vec<[String; 2]> = differences.iter().filter_map(row).collect();
    let summary = format!(
        "{} of {} are the same.",
        differences.len() - rows.len(),
        differences.len()
    );
    if rows.is_empty() {
        return summary;
    }
    let table = table(["NAME", "STATUS"], &rows) + "\n";
    let lines = differences.iter().filter_map(|difference| difference.lines);
    let blocks: Vec<&str> = [table.as_str()]
        .into_iter()
        .chain(lines)
        .chain([summary.as_str()])
        .collect();
    blocks.join("\n")
}
