//! Measures latency at half of the maximum throughput, while the audit log is pruned and checkpoints are
//! signed. This is what users see of a cluster that is not overloaded.

use super::{
    contender::{Case, Contender, DataSet, Role},
    schedule::Schedule,
};
use crate::{
    BenchmarkError,
    measure::{Round, Rounds, thousands},
    options::Options,
    parts::workload::Load,
    peers::AuditGauges,
    report::{Section, Table},
    summary::{Figure, SummaryLine, SummarySubject},
};
use conclave_load::Workload;

/// The duration of the round that finds the maximum throughput.
const MAX_THROUGHPUT_SECONDS: u32 = 5;

const HEADINGS: [&str; 9] = [
    "work",
    "program",
    "maximum rate per second",
    "median ms at half of it",
    "p99 ms",
    "p99 ÷ median",
    "CPU µs per operation: servers, leader first",
    "rounds with pruning and a checkpoint",
    "errors",
];

pub(super) async fn run(
    options: &Options,
    data: &DataSet,
    contenders: &[Contender],
    schedule: &mut Schedule,
) -> Result<Section, BenchmarkError> {
    let (mut table, mut lines) = (Table::new(&HEADINGS), Vec::new());
    for (kind, about) in [
        (Workload::Get, SummarySubject::HalfLoadGets),
        (Workload::Put, SummarySubject::HalfLoadPuts),
    ] {
        let case = Case::at_leader(kind);
        let mut all: Vec<HalfLoadSeries<'_>> = contenders
            .iter()
            .filter(|contender| matches!(contender.role, Role::Baseline | Role::Current | Role::Etcd))
            .map(HalfLoadSeries::new)
            .collect();
        for _ in 0..options.rounds {
            for series in &mut all {
                series.add_round(options, schedule, case).await?;
            }
        }
        for series in &all {
            table.row(series.row(case));
        }
        let find = |role: Role| all.iter().find(|series| series.contender.role == role);
        let current = find(Role::Current).ok_or("the current build was not measured")?;
        let baseline = find(Role::Baseline).map(HalfLoadSeries::figure);
        let caveat =
            (current.maintained_rounds < options.rounds).then_some("a round without pruning or a checkpoint");
        lines.push(SummaryLine::new(
            about,
            current.figure(),
            baseline,
            options.caveat().or(caveat),
        ));
    }
    table.remark(format!("{data}. Rounds take {} s.", options.steady_seconds));
    Ok(Section {
        lines,
        ..Section::new("half", vec![table])
    })
}

/// One contender's rounds at the maximum throughput, each followed by one at half of it.
struct HalfLoadSeries<'c> {
    contender: &'c Contender,
    highest: Rounds,
    at_half: Rounds,
    /// The number of rounds at half load in which the audit log was both pruned and checkpointed.
    maintained_rounds: u32,
}

impl<'c> HalfLoadSeries<'c> {
    fn new(contender: &'c Contender) -> Self {
        Self {
            contender,
            highest: Rounds::default(),
            at_half: Rounds::default(),
            maintained_rounds: 0,
        }
    }

    async fn add_round(
        &mut self,
        options: &Options,
        schedule: &mut Schedule,
        case: Case,
    ) -> Result<(), BenchmarkError> {
        let full = Load {
            clients: options.setup.clients,
            per_second: None,
            seconds: MAX_THROUGHPUT_SECONDS,
        };
        schedule.prepare(self.contender, case, full).await?;
        let done = self.contender.round(case, full).await?;
        let half = Load {
            per_second: Some(done.measured.per_second() / 2.0),
            seconds: options.steady_seconds,
            ..full
        };
        self.highest.push(done);

        schedule.prepare(self.contender, case, half).await?;
        let before = self.audit_gauges().await?;
        let done = self.contender.round(case, half).await?;
        self.at_half.push(done);
        if let Some((before, after)) = before.zip(self.audit_gauges().await?)
            && after.pruned > before.pruned
            && after.checkpoint_s > before.checkpoint_s
        {
            self.maintained_rounds += 1;
        }
        Ok(())
    }

    async fn audit_gauges(&self) -> Result<Option<AuditGauges>, BenchmarkError> {
        match self.contender.conclave() {
            Some(cluster) => cluster.audit_gauges().await.map(Some),
            None => Ok(None),
        }
    }

    /// Divides p99 by the median.
    fn figure(&self) -> Figure {
        let ratio = |round: &Round| round.measured.latency_ms(0.99) / round.measured.latency_ms(0.5);
        let latency_ms = |share: f64| thousands(self.at_half.latency_ms(share).median());
        let load = self.at_half.format_summary();
        Figure {
            value: self.at_half.spread(ratio),
            detail: format!("{} ms against {} ms; {load}", latency_ms(0.99), latency_ms(0.5)),
            errors: self.at_half.errors(),
        }
    }

    fn row(&self, case: Case) -> [String; 9] {
        let maintained = match self.contender.conclave() {
            Some(_) => self.maintained_rounds.to_string(),
            None => "–".to_owned(),
        };
        [
            case.to_string(),
            self.contender.label().to_owned(),
            self.highest.per_second().to_string(),
            self.at_half.latency_ms(0.5).to_string(),
            self.at_half.latency_ms(0.99).to_string(),
            self.figure().value.to_string(),
            self.at_half.server_us(),
            maintained,
            self.at_half.errors().to_string(),
        ]
    }
}
