//! The summary table at the top of `docs/dev/benchmark-report.md`. A partial run replaces only its own lines,
//! so each line has the date of its run.

use crate::report::Table;

/// One line of the summary.
pub struct Line {
    pub about: About,
    /// The size of the data set.
    pub secrets: usize,
    pub found: String,
    /// The comparison with another program or a smaller data set.
    pub compared: String,
    pub target: String,
}

/// The subject of a summary line, in the table's order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum About {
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

const LINES: [(About, &str); 10] = [
    (About::PutsAtLeader, "[puts](#put) at the leader"),
    (About::PutsAtAll, "[puts](#put) at all three nodes"),
    (
        About::GetsAtLeader,
        "[gets](#get) at the leader, each audited by a quorum before the response",
    ),
    (About::GetsAtAll, "[gets](#get) at all three nodes, also audited"),
    (
        About::Polls,
        "[polls](#poll) that find nothing new, at one follower",
    ),
    (
        About::HalfOfHighest,
        "p99 of puts at [half of the highest rate](#latency-at-half-of-the-highest-rate)",
    ),
    (
        About::VaultPuts,
        "[puts through Vault's API](#beside-openbao) at the leader",
    ),
    (
        About::VaultGets,
        "[gets through Vault's API](#beside-openbao) at the leader",
    ),
    (
        About::Many,
        "puts and gets at the leader, polls at one follower, with [many secrets](#a-million-secrets)",
    ),
    (About::Memory, "[memory](#a-million-secrets) of the largest node"),
];

const HEADINGS: [&str; 6] = [
    "what",
    "secrets in use",
    "found",
    "compared",
    "target",
    "measured in the run of",
];

/// Returns the summary with these lines replacing the old ones on the same subjects.
pub fn renewed(summary: &str, lines: &[Line], began: &str) -> String {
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
                began.to_owned(),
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

    fn line(about: About, found: &str) -> Line {
        Line {
            about,
            secrets: 20_000,
            found: found.to_owned(),
            compared: String::new(),
            target: String::new(),
        }
    }

    #[test]
    fn a_run_replaces_its_own_lines_and_each_says_when() {
        let first = [line(About::Polls, "many"), line(About::PutsAtLeader, "few")];
        let first = renewed("", &first, "monday");
        let second = renewed(&first, &[line(About::PutsAtLeader, "more")], "tuesday");
        assert_eq!(
            second,
            first.replace("few |  |  | monday", "more |  |  | tuesday")
        );
        assert!(second.find("more") < second.find("many"), "{second}");
        assert_eq!(second.lines().filter(|line| line.contains("20,000")).count(), 2);
    }
}
