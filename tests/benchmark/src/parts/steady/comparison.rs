//! Interleaved rounds of several contenders under one load, and their tables.

use super::{
    contender::{Case, Contender, Role},
    schedule::Schedule,
};
use crate::{
    BenchmarkError,
    measure::{Round, Rounds},
    parts::{
        rates::{HEADINGS, row},
        workload::Load,
        write_breakdown::WriteBreakdown,
    },
    report::Table,
};

/// The rounds of each case on each contender that serves it.
pub(super) struct Comparison<'c> {
    clients: u32,
    series: Vec<Series<'c>>,
}

/// The rounds of one case on one contender.
struct Series<'c> {
    contender: &'c Contender,
    case: Case,
    rounds: Rounds,
    writes: WriteBreakdown,
}

impl<'c> Comparison<'c> {
    /// Runs every series once per round. Every second round is in reverse order, so that a drift of the
    /// host's speed favors no contender.
    ///
    /// # Errors
    /// Fails if a round does.
    pub(super) async fn measure(
        contenders: &'c [Contender],
        schedule: &mut Schedule,
        cases: &[Case],
        load: Load,
        rounds: u32,
    ) -> Result<Self, BenchmarkError> {
        let mut series: Vec<Series<'c>> = Vec::new();
        for &case in cases {
            let serving = contenders.iter().filter(|contender| contender.serves(case));
            series.extend(serving.map(|contender| Series {
                contender,
                case,
                rounds: Rounds::default(),
                writes: WriteBreakdown::default(),
            }));
        }
        let mut order: Vec<usize> = (0..series.len()).collect();
        for _ in 0..rounds {
            for &position in &order {
                series[position].add_round(schedule, load).await?;
            }
            order.reverse();
        }
        Ok(Self {
            clients: load.clients,
            series,
        })
    }

    /// Returns the rounds of one case on one contender, if they were measured.
    pub(super) fn rounds(&self, role: Role, case: Case) -> Option<&Rounds> {
        self.find(role, case).map(|series| &series.rounds)
    }

    /// Prints the current build's disk writes by column family.
    pub(super) fn show_writes(&self, case: Case) {
        if let Some(series) = self.find(Role::Current, case) {
            series.writes.show(case.scenario().name());
        }
    }

    fn find(&self, role: Role, case: Case) -> Option<&Series<'c>> {
        let mut all = self.series.iter();
        all.find(|series| series.contender.role == role && series.case == case)
    }

    fn work_label(&self, case: Case) -> String {
        match self.clients {
            1 => format!("{case}, 1 client"),
            clients => format!("{case}, {clients} clients"),
        }
    }
}

impl Series<'_> {
    async fn add_round(&mut self, schedule: &mut Schedule, load: Load) -> Result<(), BenchmarkError> {
        let contender = self.contender;
        schedule.prepare(contender, self.case, load).await?;
        let round = contender.round(self.case, load);
        let done = match contender.conclave() {
            Some(cluster) => self.writes.round(cluster, round).await?,
            None => round.await?,
        };
        self.rounds.push(done);
        Ok(())
    }
}

/// Returns a table with a row for each series.
pub(super) fn rates_table(comparisons: &[Comparison<'_>]) -> Table {
    let mut table = Table::new(&HEADINGS);
    for comparison in comparisons {
        for series in &comparison.series {
            let what = comparison.work_label(series.case);
            table.row(row(&what, series.contender.label(), &series.rounds));
        }
    }
    table
}

/// Returns a table that divides the current build's figures by those of each other contender.
pub(super) fn ratios_table(comparisons: &[Comparison<'_>]) -> Table {
    let mut table = Table::new(&[
        "work",
        "conclave ÷",
        "per second",
        "server CPU per operation",
        "p99",
        "p99.9",
    ]);
    for comparison in comparisons {
        let all = comparison.series.iter();
        for other in all.filter(|series| series.contender.role != Role::Current) {
            let Some(current) = comparison.rounds(Role::Current, other.case) else {
                continue;
            };
            let latency = |share: f64| current.ratio(&other.rounds, |round| round.measured.latency_ms(share));
            table.row([
                comparison.work_label(other.case),
                other.contender.label().to_owned(),
                current.rate_ratio(&other.rounds).to_string(),
                current.ratio(&other.rounds, Round::total_server_us).to_string(),
                latency(0.99).to_string(),
                latency(0.999).to_string(),
            ]);
        }
    }
    table
}
