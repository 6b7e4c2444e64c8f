//! The table of targets at the top of `docs/dev/benchmark-report.md`. A partial run replaces only its own
//! lines; the section that a line links to has the date of its run.

use crate::{
    markers,
    measure::{Estimate, Rounds},
    report::Table,
};

/// One line of the summary.
pub(crate) struct SummaryLine {
    about: SummarySubject,
    current: Figure,
    /// The same figure of the baseline, if that was in the comparison.
    pub baseline: Option<Estimate>,
    /// Why the target does not apply to this measurement.
    caveat: Option<&'static str>,
}

/// One build's result for one target.
pub(crate) struct Figure {
    pub estimate: Estimate,
    /// The measurements that the value was derived from.
    pub detail: String,
    /// The number of failed operations in those measurements.
    pub errors: u64,
}

/// The subject of a target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SummarySubject {
    RepeatedGets,
    RepeatedGetsOneClient,
    Gets,
    GetsOneClient,
    Puts,
    WatchedGets,
    WatchedPuts,
    Delivery,
    StreamMemory,
    Idle,
    ManyGets,
    ManyPuts,
    ManyPutsOfBaseline,
    Backup,
    Export,
    Checkpoint,
    Memory,
    WipedNode,
    Import,
    ImportRerun,
}

#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// Each target's subject, label and bound, in the table's order.
#[rustfmt::skip]
const TARGETS: [(SummarySubject, &str, Bound); 20] = [
    (SummarySubject::RepeatedGets, "[repeated gets](#repeated-gets) ÷ etcd's linearizable gets", Bound::AtLeast(2.5)),
    (SummarySubject::RepeatedGetsOneClient, "[repeated gets](#repeated-gets) ÷ etcd's, with one client", Bound::AtLeast(1.2)),
    (SummarySubject::Gets, "audited [gets](#get) ÷ etcd's linearizable gets", Bound::AtLeast(1.4)),
    (SummarySubject::GetsOneClient, "audited [gets](#other-numbers-of-clients) ÷ etcd's, with one client", Bound::AtLeast(1.0)),
    (SummarySubject::Puts, "[puts](#put) ÷ etcd's", Bound::AtLeast(1.7)),
    (SummarySubject::WatchedGets, "CPU time of a get with [10,000 streams](#watchers) ÷ with none", Bound::AtMost(1.2)),
    (SummarySubject::WatchedPuts, "CPU time of a put with [10,000 streams](#watchers) ÷ with none", Bound::AtMost(1.2)),
    (SummarySubject::Delivery, "time until a change has reached [10,000 streams](#watchers) ÷ etcd's", Bound::AtMost(1.0)),
    (SummarySubject::StreamMemory, "resident KiB per [stream](#watchers)", Bound::AtMost(64.0)),
    (SummarySubject::Idle, "CPU time of an [idle cluster](#an-idle-cluster) ÷ etcd's", Bound::AtMost(1.0)),
    (SummarySubject::ManyGets, "time of a get with [a million secrets](#a-million-secrets) ÷ with 1,000", Bound::AtMost(1.4)),
    (SummarySubject::ManyPuts, "time of a put with [a million secrets](#a-million-secrets) ÷ with 1,000", Bound::AtMost(1.5)),
    (SummarySubject::ManyPutsOfBaseline, "puts with [a million secrets](#a-million-secrets) ÷ the older baseline's", Bound::AtLeast(1.0)),
    (SummarySubject::Backup, "slowest get during a [backup](#a-million-secrets) ÷ without one", Bound::AtMost(3.0)),
    (SummarySubject::Export, "slowest get during an [export](#a-million-secrets) ÷ without one", Bound::AtMost(3.0)),
    (SummarySubject::Checkpoint, "slowest get during a [checkpoint](#a-million-secrets) ÷ without one", Bound::AtMost(3.0)),
    (SummarySubject::Memory, "resident MiB with [a million secrets](#a-million-secrets)", Bound::AtMost(400.0)),
    (SummarySubject::WipedNode, "seconds until a wiped node with [a million secrets](#a-million-secrets) serves", Bound::AtMost(60.0)),
    (SummarySubject::Import, "rate of an [import](#import) ÷ the source's read rate", Bound::AtLeast(0.5)),
    (SummarySubject::ImportRerun, "time of an unchanged [rerun](#import) ÷ the first run", Bound::AtMost(0.3)),
];

const HEADINGS: [&str; 6] = [
    "what",
    "this build",
    "target",
    "result",
    "baseline",
    "this build's measurements; µs are server CPU time per operation",
];

impl Figure {
    /// A value that was measured once.
    pub(crate) fn single(value: f64, detail: String) -> Self {
        Self {
            estimate: Estimate::single(value),
            detail,
            errors: 0,
        }
    }

    /// The rate of `one` divided by that of `other`.
    pub(crate) fn rate_ratio(one: &Rounds, other: &Rounds) -> Self {
        let (summary, other_summary) = (one.format_summary(), other.format_summary());
        Self {
            estimate: one.rate_ratio(other),
            detail: format!("{summary} against {other_summary}, in {} rounds", one.len()),
            errors: one.errors() + other.errors(),
        }
    }

    /// The time of an operation of `one` divided by that of `other`. In a closed loop, latency is inversely
    /// proportional to throughput.
    pub(crate) fn time_ratio(one: &Rounds, other: &Rounds) -> Self {
        Self {
            estimate: other.rate_ratio(one),
            ..Self::rate_ratio(one, other)
        }
    }
}

impl SummaryLine {
    /// Creates a line. With a caveat, it shows the figures without judging them.
    pub(crate) fn new(about: SummarySubject, current: Figure, caveat: Option<&'static str>) -> Self {
        Self {
            about,
            current,
            baseline: None,
            caveat,
        }
    }

    fn result(&self, bound: Bound) -> String {
        let failed = (self.current.errors > 0).then_some("operations failed");
        if let Some(caveat) = failed.or(self.caveat) {
            return format!("not judged: {caveat}");
        }
        let estimate = self.current.estimate;
        let (is_met, limit) = match bound {
            Bound::AtLeast(limit) => (estimate.value >= limit, limit),
            Bound::AtMost(limit) => (estimate.value <= limit, limit),
        };
        let verdict = if is_met { "**met**" } else { "**missed**" };
        let doubt = if estimate.includes(limit) {
            ", within the noise"
        } else {
            ""
        };
        format!("{verdict}{doubt}")
    }
}

/// Returns the summary with these lines replacing the old ones on the same subjects.
pub(crate) fn update_summary(summary: &str, lines: &[SummaryLine]) -> String {
    let mut table = Table::new(&HEADINGS);
    for (about, what, bound) in TARGETS {
        let target = match bound {
            Bound::AtLeast(limit) => format!("≥ {limit}"),
            Bound::AtMost(limit) => format!("≤ {limit}"),
        };
        let none = || "–".to_owned();
        match (
            lines.iter().find(|line| line.about == about),
            markers::find_row(summary, what),
        ) {
            (Some(line), _) => table.row([
                what.to_owned(),
                line.current.estimate.to_string(),
                target,
                line.result(bound),
                line.baseline.map_or_else(none, |estimate| estimate.to_string()),
                line.current.detail.clone(),
            ]),
            (None, Some(cells)) => table.rows.push(cells),
            // A run without an earlier build is complete.
            (None, None) if about == SummarySubject::ManyPutsOfBaseline => {}
            (None, None) => table.row([
                what.to_owned(),
                none(),
                target,
                "not measured".to_owned(),
                none(),
                none(),
            ]),
        }
    }
    table.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(about: SummarySubject, value: f64, detail: &str) -> SummaryLine {
        SummaryLine::new(about, Figure::single(value, detail.to_owned()), None)
    }

    #[test]
    fn a_run_replaces_only_its_own_lines() {
        let first = [
            line(SummarySubject::Memory, 1.0, "kept"),
            line(SummarySubject::Puts, 1.0, "earlier"),
        ];
        let first = update_summary("", &first);
        let second = update_summary(&first, &[line(SummarySubject::Puts, 1.0, "later")]);
        assert_eq!(second, first.replace("earlier", "later"));
        assert!(second.find("later") < second.find("kept"), "{second}");
    }

    #[test]
    fn the_older_baseline_has_a_line_only_if_it_was_measured() {
        assert!(!update_summary("", &[]).contains("older baseline"));
        let lines = [line(SummarySubject::ManyPutsOfBaseline, 1.0, "")];
        assert!(update_summary("", &lines).contains("older baseline"));
    }

    #[test]
    fn a_result_shows_the_direction_and_the_noise() {
        let result = |value, bound| line(SummarySubject::Memory, value, "").result(bound);
        let expected = ["**missed**", "**met**"];
        assert_eq!(
            [1.5, 1.6].map(|value| result(value, Bound::AtLeast(1.6))),
            expected
        );
        assert_eq!(
            [61.0, 60.0].map(|value| result(value, Bound::AtMost(60.0))),
            expected
        );
        let mut line = line(SummarySubject::Puts, 1.7, "");
        line.current.estimate.interval = Some((1.5, 1.9));
        assert_eq!(line.result(Bound::AtLeast(1.8)), "**missed**, within the noise");
    }

    #[test]
    fn a_measurement_with_a_caveat_or_errors_is_not_judged() {
        let mut line = line(SummarySubject::Memory, 1.0, "");
        line.caveat = Some("short rounds");
        assert_eq!(line.result(Bound::AtMost(4.0)), "not judged: short rounds");
        (line.caveat, line.current.errors) = (None, 1);
        assert_eq!(line.result(Bound::AtMost(4.0)), "not judged: operations failed");
    }
}
