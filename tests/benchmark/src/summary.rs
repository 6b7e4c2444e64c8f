//! The summary table at the top of `docs/dev/benchmark-report.md`. A partial run replaces only its own lines,
//! so each line has the date of its run.

use crate::report::Table;

/// One line of the summary.
pub struct SummaryLine {
    pub about: SummarySubject,
    /// The size of the data set.
    pub secrets: usize,
    pub found: String,
    /// The comparison with another program or a smaller data set.
    pub compared: String,
    pub target: String,
}

/// The subject of a summary line, in the table's order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SummarySubject {
    PutsAtLeader,
    PutsAtAll,
    GetsAtLeader,
    GetsAtAll,
    Polls,
    HalfOfHighest,
    VaultPuts,
    VaultGets,
    Many,
    Memory,
}

const LINES: [(SummarySubject, &str); 10] = [
    (SummarySubject::PutsAtLeader, "[puts](#put) at the leader"),
    (SummarySubject::PutsAtAll, "[puts](#put) at all three nodes"),
    (
        SummarySubject::GetsAtLeader,
        "[gets](#get) at the leader, each audited by a quorum before the response",
    ),
    (
        SummarySubject::GetsAtAll,
        "[gets](#get) at all three nodes, also audited",
    ),
    (
        SummarySubject::Polls,
        "[polls](#poll) that find nothing new, at one follower",
    ),
    (
        SummarySubject::HalfOfHighest,
        "p99 of puts at [half of the highest rate](#latency-at-half-of-the-highest-rate)",
    ),
    (
        SummarySubject::VaultPuts,
        "[puts through Vault's API](#beside-openbao) at the leader",
    ),
    (
        SummarySubject::VaultGets,
        "[gets through Vault's API](#beside-openbao) at the leader",
    ),
    (
        SummarySubject::Many,
        "puts and gets at the leader, polls at one follower, with [many secrets](#a-million-secrets)",
    ),
    (
        SummarySubject::Memory,
        "[memory](#a-million-secrets) of the largest node",
    ),
];

const HEADINGS: [&str; 5] = ["what", "secrets in use", "found", "compared", "target"];

/// Returns the summary with these lines replacing the old ones on the same subjects.
pub fn update_summary(summary: &str, lines: &[SummaryLine]) -> String {
    let mut table = Table::new(&HEADINGS);
    for (about, what) in LINES {
        let before = summary.lines().map(cells).find(|cells| cells[0] == what);
        match lines.iter().find(|line| line.about == about) {
            Some(line) => table.row([
                what.to_owned(),
                crate::measure::thousands(line.secrets as f64),
                line.found.clone(),
                line.compared.clone(),
                line.target.clone(),
            ]),
            None => table.rows.extend(before),
        }
    }
    table.text()
}

/// Splits a table row into cells. Any other line gives one cell.
fn cells(line: &str) -> Vec<String> {
    let row = line.strip_prefix("| ").and_then(|row| row.strip_suffix(" |"));
    let cells = row.unwrap_or(line).split(" | ");
    cells.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(about: SummarySubject, found: &str) -> SummaryLine {
        SummaryLine {
            about,
            secrets: 20_000,
            found: found.to_owned(),
            compared: String::new(),
            target: String::new(),
        }
    }

    #[test]
    fn a_run_replaces_only_its_own_lines() {
        let first = [
            line(SummarySubject::Polls, "many"),
            line(SummarySubject::PutsAtLeader, "few"),
        ];
        let first = update_summary("", &first);
        let second = update_summary(&first, &[line(SummarySubject::PutsAtLeader, "more")]);
        assert_eq!(second, first.replace("few", "more"));
        assert!(second.find("more") < second.find("many"), "{second}");
        assert_eq!(second.lines().filter(|line| line.contains("20,000")).count(), 2);
    }
}
