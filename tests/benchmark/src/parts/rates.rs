//! Measures put, get and poll throughput, interleaved with etcd and the bare handler. Puts and gets are also
//! measured on a small data set.

use super::{
    FEW_SECRETS, conclave, default_secrets, etcd, half_load, secrets,
    workload::{Load, Scenario, TargetNodes, row_label},
    write_breakdown::WriteBreakdown,
};
use crate::{
    BenchmarkError,
    measure::{Rounds, fill, plan, round, thousands},
    options::{Options, Part},
    peers::{BareServer, Conclave, Etcd},
    progress::log_progress,
    report::{Report, Section, Table},
    summary::{SummaryLine, SummarySubject},
};
use conclave_load::{Secrets, Workload};

/// The compared programs, loaded with the same data.
pub(super) struct Peers {
    pub conclave: Conclave,
    pub etcd: Etcd,
    bare: BareServer,
    pub secrets: Secrets,
}

/// A target throughput as a multiple of etcd's.
struct Goal {
    at: TargetNodes,
    times: f64,
    about: SummarySubject,
}

/// Runs the selected benchmarks, and writes each section as it finishes.
pub async fn run(options: &Options, report: &Report<'_>) -> Result<(), BenchmarkError> {
    let setup = &options.setup;
    let peers = Peers {
        conclave: conclave(setup, "conclave").await?,
        etcd: etcd(setup, "etcd").await?,
        bare: BareServer::start(&setup.folder.join("bare")).await?,
        secrets: default_secrets(setup),
    };
    fill(&peers.conclave, &peers.secrets).await?;
    fill(&peers.etcd, &peers.secrets).await?;
    let goal = |at, times, about| Goal { at, times, about };
    if options.is_selected(Part::Put) {
        let goals = [
            goal(TargetNodes::Leader, 2.2, SummarySubject::PutsAtLeader),
            goal(TargetNodes::All, 2.0, SummarySubject::PutsAtAll),
        ];
        report.write(
            &peers
                .compare_with_etcd(options, "put", Workload::Put, goals)
                .await?,
        )?;
    }
    if options.is_selected(Part::Get) {
        let goals = [
            goal(TargetNodes::Leader, 1.6, SummarySubject::GetsAtLeader),
            goal(TargetNodes::All, 1.6, SummarySubject::GetsAtAll),
        ];
        report.write(
            &peers
                .compare_with_etcd(options, "get", Workload::Get, goals)
                .await?,
        )?;
    }
    if options.is_selected(Part::Poll) {
        report.write(&peers.compare_with_bare_handler(options).await?)?;
    }
    if options.is_selected(Part::Half) {
        report.write(&half_load::run(options, &peers).await?)?;
    }
    Ok(())
}

impl Peers {
    async fn compare_with_etcd(
        &self,
        options: &Options,
        name: &'static str,
        kind: Workload,
        goals: [Goal; 2],
    ) -> Result<Section, BenchmarkError> {
        let (mut table, mut lines) = (Table::new(&HEADINGS), Vec::new());
        let (clients, few) = (options.setup.clients, secrets(FEW_SECRETS));
        let mut accounts = WriteBreakdown::default();
        for Goal { at, times, about } in goals {
            let work = Scenario { kind, at };
            let (mut ours, mut theirs) = (Rounds::default(), Rounds::default());
            // Measuring the small data set on the leader is enough to show the effect of its size.
            let mut of_few = (at == TargetNodes::Leader).then(Rounds::default);
            for _ in 0..options.rounds {
                if let Some(of_few) = &mut of_few {
                    of_few.push(accounts.round(work, &self.conclave, &few, load(options)).await?);
                }
                let done = accounts.round(work, &self.conclave, &self.secrets, load(options));
                ours.push(done.await?);
                theirs.push(work.round(&self.etcd, &self.secrets, load(options)).await?);
            }
            let what = row_label(name, clients, at, &self.secrets);
            table.row(row(&what, "conclave", &ours));
            table.row(row(&what, "etcd", &theirs));
            if let Some(of_few) = of_few {
                table.row(row(&row_label(name, clients, at, &few), "conclave", &of_few));
                // In a closed loop, latency is inversely proportional to throughput.
                let times = of_few.rate_ratio(&ours);
                table.remark(format!(
                    "With {} secrets in use a {name} takes {times} × the time of one with {}.",
                    thousands(self.secrets.count() as f64),
                    thousands(few.count() as f64)
                ));
            }
            let ratio = ours.rate_ratio(&theirs);
            let target = format!("at least {times} ×");
            table.verdict(
                &format!("{name} at {}: {target} etcd's", at.name()),
                format!("{ratio} ×"),
                ratio.median() >= times,
            );
            if kind == Workload::Get {
                let p99_ms = ours.latency_ms(0.99);
                let target = format!("{name} at {}: p99 at most 20 ms", at.name());
                table.verdict(&target, format!("{p99_ms} ms"), p99_ms.median() <= 20.0);
            }
            lines.push(SummaryLine {
                about,
                secrets: self.secrets.count(),
                found: ours.format_summary(),
                compared: format!("{ratio} × etcd's"),
                target,
            });
        }
        accounts.show(name);
        Ok(Section {
            lines,
            ..Section::new(name, vec![table])
        })
    }

    async fn compare_with_bare_handler(&self, options: &Options) -> Result<Section, BenchmarkError> {
        let (mut ours, mut theirs) = (Rounds::default(), Rounds::default());
        let work = Scenario::at_follower(Workload::Poll);
        // All of the handler's secrets are at version 1.
        let (clients, of_bare) = (options.setup.clients, default_secrets(&options.setup));
        for _ in 0..options.rounds {
            ours.push(work.round(&self.conclave, &self.secrets, load(options)).await?);
            let callers = (0..clients).map(|_| self.bare.polling_client(&of_bare));
            let plan = plan(None, options.seconds);
            let done = round(plan, callers.collect(), &[self.bare.pid()]).await?;
            log_progress(format!("bare handler: poll: {:.0}/s", done.measured.per_second()));
            theirs.push(done);
        }
        let mut table = Table::new(&HEADINGS);
        let what = row_label("poll", clients, work.at, &self.secrets);
        table.row(row(&what, "conclave", &ours));
        table.row(row(&format!("poll, {clients} clients"), "bare handler", &theirs));
        let ratio = ours.rate_ratio(&theirs);
        table.verdict(
            "a poll answered 304 by a follower: at least the bare handler's rate",
            format!("{ratio} ×"),
            ratio.median() >= 1.0,
        );
        let processor = ours.ratio(&theirs, |round| round.server_us.iter().sum());
        table.remark(format!("The nodes use {processor} × the handler's CPU time."));
        Ok(Section {
            lines: vec![SummaryLine {
                about: SummarySubject::Polls,
                secrets: self.secrets.count(),
                found: ours.format_summary(),
                compared: format!("{ratio} × a bare HTTP handler's"),
                target: "at least 1 ×".to_owned(),
            }],
            ..Section::new("poll", vec![table])
        })
    }
}

/// The headings of a table that is built with [`row`].
pub(super) const HEADINGS: [&str; 8] = [
    "work",
    "program",
    "per second",
    "median ms",
    "p99 ms",
    "CPU µs per operation: servers, leader first; generator",
    "written to disk per operation, all nodes, bytes",
    "errors",
];

/// Formats one program's results as a table row.
pub(super) fn row(work: &str, program: &str, rounds: &Rounds) -> [String; 8] {
    [
        work.to_owned(),
        program.to_owned(),
        rounds.per_second().to_string(),
        rounds.latency_ms(0.5).to_string(),
        rounds.latency_ms(0.99).to_string(),
        format!(
            "{}; {}",
            rounds.server_us(),
            thousands(rounds.spread(|round| round.client_us).median())
        ),
        rounds.written_bytes(),
        rounds.errors().to_string(),
    ]
}

/// Returns a closed-loop load, which runs at maximum throughput.
pub(super) fn load(options: &Options) -> Load {
    Load {
        clients: options.setup.clients,
        per_second: None,
        seconds: options.seconds,
    }
}
