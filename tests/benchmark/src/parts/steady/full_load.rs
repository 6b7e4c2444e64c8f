//! Measures puts or gets at the maximum throughput, and derives their lines of the summary.

use super::{
    comparison::{Comparison, rates_table, ratios_table},
    contender::{Case, Contender, DataSet, Role},
    schedule::Schedule,
};
use crate::{
    BenchmarkError,
    measure::{Rounds, thousands},
    options::Options,
    parts::workload::Load,
    report::Section,
    summary::{Figure, SummaryLine, SummarySubject},
};
use conclave_load::Workload;

/// The label of the etcd that the targets refer to begins with this.
const TARGET_ETCD: &str = "etcd 3.4.";

pub(super) async fn run(
    options: &Options,
    data: &DataSet,
    contenders: &[Contender],
    schedule: &mut Schedule,
    kind: Workload,
) -> Result<Section, BenchmarkError> {
    let load = |clients| Load {
        clients,
        per_second: None,
        seconds: options.steady_seconds,
    };
    let (by_token, at_leader) = (Case::Token(kind), Case::at_leader(kind));
    let cases = [by_token, at_leader, Case::at_all(kind)];
    let main_load = load(options.setup.clients);
    let main = Comparison::measure(contenders, schedule, &cases, main_load, options.rounds).await?;
    main.show_writes(at_leader);
    let lines = summary_lines(options, contenders, &main, kind);

    let mut comparisons = vec![main];
    for &clients in &options.other_clients {
        let cases = [by_token, at_leader];
        comparisons.push(Comparison::measure(contenders, schedule, &cases, load(clients), 1).await?);
    }
    let mut rates = rates_table(&comparisons);
    rates.remark(format!("{data}. Rounds take {} s.", options.steady_seconds));
    Ok(Section {
        lines,
        ..Section::new(
            at_leader.scenario().name(),
            vec![rates, ratios_table(&comparisons)],
        )
    })
}

fn summary_lines(
    options: &Options,
    contenders: &[Contender],
    comparison: &Comparison<'_>,
    kind: Workload,
) -> Vec<SummaryLine> {
    let (at_leader, at_all) = (Case::at_leader(kind), Case::at_all(kind));
    let is_other_etcd = |it: &Contender| it.role == Role::Etcd && !it.label().starts_with(TARGET_ETCD);
    let etcd_caveat = contenders.iter().any(is_other_etcd).then_some("not etcd 3.4");
    let against_etcd = |about: SummarySubject, case: Case, divide: fn(&Rounds, &Rounds) -> Figure| {
        let figure = |build: Role, etcd: Role| {
            Some(divide(
                comparison.rounds(build, case)?,
                comparison.rounds(etcd, case)?,
            ))
        };
        let (current, baseline) = (
            figure(Role::Current, Role::Etcd)?,
            figure(Role::Baseline, Role::Etcd),
        );
        let mut line = SummaryLine::new(about, current, baseline, etcd_caveat.or(options.caveat()));
        line.against_newer_etcd = figure(Role::Current, Role::NewerEtcd);
        Some(line)
    };
    let of_each_build = |about: SummarySubject, figure: fn(&Comparison<'_>, Role) -> Option<Figure>| {
        let (current, baseline) = (
            figure(comparison, Role::Current)?,
            figure(comparison, Role::Baseline),
        );
        Some(SummaryLine::new(about, current, baseline, options.caveat()))
    };
    let lines = if kind == Workload::Put {
        vec![
            against_etcd(SummarySubject::PutsAtLeader, at_leader, Figure::rate_ratio),
            against_etcd(SummarySubject::PutsAtAll, at_all, Figure::rate_ratio),
        ]
    } else {
        vec![
            against_etcd(SummarySubject::GetsAtLeader, at_leader, Figure::rate_ratio),
            against_etcd(SummarySubject::GetsAtAll, at_all, Figure::rate_ratio),
            against_etcd(SummarySubject::GetTail, at_leader, tail_ratio),
            of_each_build(SummarySubject::TokenGets, token_cost),
            of_each_build(SummarySubject::GetWrites, bytes_per_get),
        ]
    };
    lines.into_iter().flatten().collect()
}

/// Divides the p99.9 of `one` by that of `other`.
fn tail_ratio(one: &Rounds, other: &Rounds) -> Figure {
    let tail_ms = |rounds: &Rounds| thousands(rounds.latency_ms(0.999).median());
    Figure {
        value: one.ratio(other, |round| round.measured.latency_ms(0.999)),
        detail: format!("{} ms against {} ms, at the leader", tail_ms(one), tail_ms(other)),
        errors: one.errors() + other.errors(),
    }
}

/// Divides the time of a get by token by that of a get by certificate.
fn token_cost(comparison: &Comparison<'_>, build: Role) -> Option<Figure> {
    let by_token = comparison.rounds(build, Case::Token(Workload::Get))?;
    let by_certificate = comparison.rounds(build, Case::at_leader(Workload::Get))?;
    Some(Figure::time_ratio(by_token, by_certificate))
}

/// Returns the bytes written per get, if the host exposes its disks.
fn bytes_per_get(comparison: &Comparison<'_>, build: Role) -> Option<Figure> {
    let rounds = comparison.rounds(build, Case::at_leader(Workload::Get))?;
    Some(Figure {
        value: rounds.written_bytes()?,
        detail: format!("{}, at the leader", rounds.format_summary()),
        errors: rounds.errors(),
    })
}
