//! Measures latency at half of the maximum throughput, interleaved with etcd. This is what users see of a
//! cluster that is not overloaded.

use super::{
    rates::Peers,
    workload::{Load, Scenario},
};
use crate::{
    BenchmarkError,
    measure::{Round, Rounds, Spread, thousands},
    options::Options,
    report::{Section, Table},
    summary::{SummaryLine, SummarySubject},
};
use conclave_load::Workload;

/// The duration of the round that finds the maximum throughput.
const MAX_THROUGHPUT_SECONDS: u32 = 5;
/// The target for p99, as a multiple of the median.
const P99_TARGET_RATIO: f64 = 5.0;

pub async fn run(options: &Options, peers: &Peers) -> Result<Section, BenchmarkError> {
    let mut table = Table::new(&[
        "work",
        "program",
        "maximum rate per second",
        "median ms at half of it",
        "p99 ms",
        "p99 ÷ median",
        "errors",
    ]);
    let mut lines = Vec::new();
    for (work, is_beside_etcd) in [
        (Scenario::at_leader(Workload::Put), true),
        (Scenario::at_leader(Workload::Get), true),
        (Scenario::at_follower(Workload::Poll), false),
    ] {
        let (mut ours, mut theirs) = (
            HalfLoadRounds::default(),
            is_beside_etcd.then(HalfLoadRounds::default),
        );
        for _ in 0..options.rounds {
            for at_half in [false, true] {
                let load = ours.next(options, at_half);
                ours.push(work.round(&peers.conclave, &peers.secrets, load).await?, at_half);
            }
            let Some(theirs) = &mut theirs else { continue };
            for at_half in [false, true] {
                let load = theirs.next(options, at_half);
                theirs.push(work.round(&peers.etcd, &peers.secrets, load).await?, at_half);
            }
        }
        let secrets = thousands(peers.secrets.count() as f64);
        let what = format!("{} at {}, {secrets} secrets", work.name(), work.at.name());
        table.row(ours.row(&what, "conclave"));
        if let Some(theirs) = &theirs {
            table.row(theirs.row(&what, "etcd"));
        }
        let ratio = ours.ratio();
        let target = format!("at most {P99_TARGET_RATIO} × the median");
        table.verdict(
            &format!("{}: p99 {target}", work.name()),
            format!("{ratio} ×"),
            ratio.median() <= P99_TARGET_RATIO,
        );
        if let (Workload::Put, Some(theirs)) = (work.kind, theirs) {
            lines.push(SummaryLine {
                about: SummarySubject::HalfOfHighest,
                secrets: peers.secrets.count(),
                found: format!("{} ms, {ratio} × the median", ours.p99_ms()),
                compared: format!("etcd's {} ms, {} ×", theirs.p99_ms(), theirs.ratio()),
                target,
            });
        }
    }
    Ok(Section {
        lines,
        ..Section::new("half", vec![table])
    })
}

/// Rounds at the maximum throughput, each followed by one at half of it.
#[derive(Default)]
struct HalfLoadRounds {
    highest: Rounds,
    at_half: Rounds,
    last_per_second: f64,
}

impl HalfLoadRounds {
    fn next(&self, options: &Options, at_half: bool) -> Load {
        Load {
            clients: options.setup.clients,
            per_second: at_half.then_some(self.last_per_second / 2.0),
            seconds: if at_half {
                options.seconds
            } else {
                MAX_THROUGHPUT_SECONDS
            },
        }
    }

    fn push(&mut self, done: Round, at_half: bool) {
        if at_half {
            self.at_half.push(done);
        } else {
            self.last_per_second = done.measured.per_second();
            self.highest.push(done);
        }
    }

    fn ratio(&self) -> Spread {
        let ratio = |round: &Round| round.measured.latency_ms(0.99) / round.measured.latency_ms(0.5);
        self.at_half.spread(ratio)
    }

    /// Formats the median p99 of all rounds.
    fn p99_ms(&self) -> String {
        thousands(self.at_half.latency_ms(0.99).median())
    }

    fn row(&self, what: &str, program: &str) -> [String; 7] {
        [
            what.to_owned(),
            program.to_owned(),
            self.highest.per_second().to_string(),
            self.at_half.latency_ms(0.5).to_string(),
            self.at_half.latency_ms(0.99).to_string(),
            self.ratio().to_string(),
            self.at_half.errors().to_string(),
        ]
    }
}
