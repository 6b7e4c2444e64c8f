//! The table of targets at the top of `docs/dev/benchmark-report.md`. A partial run replaces only its own
//! lines; the section that a line links to has the date of its run.

use crate::{
    measure::{Rounds, Spread},
    report::Table,
};

/// One line of the summary.
pub(crate) struct SummaryLine {
    about: SummarySubject,
    current: Figure,
    baseline: Option<Figure>,
    /// The current build's figure with the newer etcd in place of etcd 3.4.
    pub against_newer_etcd: Option<Figure>,
    /// Why the target does not apply to this measurement.
    caveat: Option<&'static str>,
}

/// One build's result for one target.
pub(crate) struct Figure {
    pub value: Spread,
    /// The measurements that the value was derived from.
    pub detail: String,
    /// The number of failed operations in those measurements.
    pub errors: u64,
}

/// The subject of a target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SummarySubject {
    GetsAtLeader,
    GetsAtAll,
    PutsAtLeader,
    PutsAtAll,
    ManyGets,
    ManyPuts,
    TokenGets,
    HalfLoadGets,
    HalfLoadPuts,
    GetTail,
    GetWrites,
    Memory,
    WipedNode,
}

/// Each target's subject, label, required value and goal, in the table's order. A higher value is better if
/// the goal is above the required value.
#[rustfmt::skip]
const TARGETS: [(SummarySubject, &str, f64, f64); 13] = [
    (SummarySubject::GetsAtLeader, "audited [gets](#get) ÷ etcd's linearizable gets, at the leader", 1.6, 1.85),
    (SummarySubject::GetsAtAll, "audited [gets](#get) ÷ etcd's linearizable gets, at all nodes", 1.8, 2.0),
    (SummarySubject::PutsAtLeader, "[puts](#put) ÷ etcd's, at the leader", 2.6, 3.0),
    (SummarySubject::PutsAtAll, "[puts](#put) ÷ etcd's, at all nodes", 1.8, 2.0),
    (SummarySubject::ManyGets, "time of a get with [a million secrets](#a-million-secrets) ÷ with 1,000", 1.3, 1.15),
    (SummarySubject::ManyPuts, "time of a put with [a million secrets](#a-million-secrets) ÷ with 1,000", 1.3, 1.15),
    (SummarySubject::TokenGets, "time of a [get](#get) by token ÷ by certificate", 1.2, 1.1),
    (SummarySubject::HalfLoadGets, "p99 ÷ median of gets at [half load](#latency-at-half-load)", 4.0, 3.0),
    (SummarySubject::HalfLoadPuts, "p99 ÷ median of puts at [half load](#latency-at-half-load)", 4.0, 3.0),
    (SummarySubject::GetTail, "p99.9 of [gets](#get) at full load ÷ etcd's", 1.0, 0.5),
    (SummarySubject::GetWrites, "bytes written to three disks per [get](#get)", 4_000.0, 2_700.0),
    (SummarySubject::Memory, "resident MiB with [a million secrets](#a-million-secrets)", 400.0, 350.0),
    (SummarySubject::WipedNode, "seconds until a wiped node with [a million secrets](#a-million-secrets) serves", 60.0, 30.0),
];

const HEADINGS: [&str; 8] = [
    "what",
    "this build",
    "must",
    "goal",
    "result",
    "baseline",
    "this build, against the newer etcd",
    "this build's measurements; µs are server CPU time per operation",
];

impl Figure {
    /// A value that was measured once.
    pub(crate) fn single(value: f64, detail: String) -> Self {
        Self {
            value: Spread::of([value]),
            detail,
            errors: 0,
        }
    }

    /// The rate of `one` divided by that of `other`.
    pub(crate) fn rate_ratio(one: &Rounds, other: &Rounds) -> Self {
        Self {
            value: one.rate_ratio(other),
            detail: format!("{} against {}", one.format_summary(), other.format_summary()),
            errors: one.errors() + other.errors(),
        }
    }

    /// The time of an operation of `one` divided by that of `other`. In a closed loop, latency is inversely
    /// proportional to throughput.
    pub(crate) fn time_ratio(one: &Rounds, other: &Rounds) -> Self {
        Self {
            value: other.rate_ratio(one),
            ..Self::rate_ratio(one, other)
        }
    }
}

impl SummaryLine {
    /// Creates a line. With a caveat, it shows the figures without judging them.
    pub(crate) fn new(
        about: SummarySubject,
        current: Figure,
        baseline: Option<Figure>,
        caveat: Option<&'static str>,
    ) -> Self {
        Self {
            about,
            current,
            baseline,
            against_newer_etcd: None,
            caveat,
        }
    }

    fn result(&self, must: f64, goal: f64) -> String {
        let failed = (self.current.errors > 0).then_some("operations failed");
        if let Some(caveat) = failed.or(self.caveat) {
            return format!("not judged: {caveat}");
        }
        let median = self.current.value.median();
        let reaches = |bound: f64| {
            if goal > must {
                median >= bound
            } else {
                median <= bound
            }
        };
        let result = match (reaches(must), reaches(goal)) {
            (_, true) => "**goal met**",
            (true, false) => "**met**",
            (false, false) => "**missed**",
        };
        result.to_owned()
    }
}

/// Returns the summary with these lines replacing the old ones on the same subjects.
pub(crate) fn update_summary(summary: &str, lines: &[SummaryLine]) -> String {
    let optional = |figure: Option<&Figure>| figure.map_or_else(|| "–".to_owned(), |it| it.value.to_string());
    let mut table = Table::new(&HEADINGS);
    for (about, what, must, goal) in TARGETS {
        let before = summary.lines().map(cells).find(|cells| cells[0] == what);
        match lines.iter().find(|line| line.about == about) {
            Some(line) => table.row([
                what.to_owned(),
                line.current.value.to_string(),
                must.to_string(),
                goal.to_string(),
                line.result(must, goal),
                optional(line.baseline.as_ref()),
                optional(line.against_newer_etcd.as_ref()),
                line.current.detail.clone(),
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

    fn line(about: SummarySubject, value: f64, detail: &str) -> SummaryLine {
        SummaryLine::new(about, Figure::single(value, detail.to_owned()), None, None)
    }

    #[test]
    fn a_run_replaces_only_its_own_lines() {
        let first = [
            line(SummarySubject::Memory, 1.0, "kept"),
            line(SummarySubject::PutsAtLeader, 1.0, "first"),
        ];
        let first = update_summary("", &first);
        let second = update_summary(&first, &[line(SummarySubject::PutsAtLeader, 1.0, "later")]);
        assert_eq!(second, first.replace("first", "later"));
        assert!(second.find("later") < second.find("kept"), "{second}");
    }

    #[test]
    fn the_goal_shows_which_direction_is_better() {
        let result = |value, must, goal| line(SummarySubject::Memory, value, "").result(must, goal);
        let expected = ["**missed**", "**met**", "**goal met**"];
        assert_eq!([1.5, 1.6, 2.0].map(|value| result(value, 1.6, 2.0)), expected);
        assert_eq!(
            [61.0, 60.0, 30.0].map(|value| result(value, 60.0, 30.0)),
            expected
        );
    }

    #[test]
    fn a_measurement_with_a_caveat_or_errors_is_not_judged() {
        let mut line = line(SummarySubject::Memory, 1.0, "");
        line.caveat = Some("short rounds");
        assert_eq!(line.result(4.0, 3.0), "not judged: short rounds");
        (line.caveat, line.current.errors) = (None, 1);
        assert_eq!(line.result(4.0, 3.0), "not judged: operations failed");
    }
}
