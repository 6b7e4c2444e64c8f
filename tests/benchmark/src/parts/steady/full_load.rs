//! Measures puts or gets at the maximum throughput.

use super::{
    Clusters,
    comparison::{Comparison, rates_table, ratios_table},
    contender::{Case, Role},
};
use crate::{
    BenchmarkError,
    options::Part,
    page::PageRow,
    parts::{
        rates::{page_cells, steady_load},
        workload::Load,
        write_breakdown::WriteBreakdown,
    },
    report::Section,
    runner::Runner,
    summary::{Figure, SummaryLine, SummarySubject},
};
use conclave_load::Workload;

pub(super) async fn run(
    runner: &Runner<'_>,
    clusters: &Clusters,
    kind: Workload,
) -> Result<Section, BenchmarkError> {
    let (options, load) = (runner.options, steady_load(runner.options));
    let (subject, leader_row, all_row) = match kind {
        Workload::Put => (SummarySubject::Puts, PageRow::PutAtLeader, PageRow::PutAtAll),
        _ => (SummarySubject::Gets, PageRow::GetAtLeader, PageRow::GetAtAll),
    };
    let contest = clusters.contest(Case::at_leader(kind), load);
    contest.lead_in(options.lead_in()).await;
    let writes = WriteBreakdown::begin(clusters.find(Role::Current)?.conclave()?);
    let at_leader = contest.measure(runner.rounds(2)).await?;
    if let Some(rounds) = at_leader.rounds(Role::Current) {
        writes.show(rounds);
    }
    let at_all = clusters
        .contest(Case::at_all(kind), load)
        .measure(runner.rounds(1))
        .await?;

    let line = summary_line(subject, &at_leader, clusters.caveat(options));
    let mut section = section(
        clusters,
        vec![(Some(leader_row), at_leader), (Some(all_row), at_all)],
    );
    section.lines.extend(line);
    Ok(section)
}

/// Measures puts and gets at the leader with each of `--other-clients`.
pub(super) async fn other_clients(
    runner: &Runner<'_>,
    clusters: &Clusters,
) -> Result<Section, BenchmarkError> {
    let (options, mut comparisons, mut lines) = (runner.options, Vec::new(), Vec::new());
    for (part, kind, one_client_row) in [
        (Part::Put, Workload::Put, PageRow::PutOneClient),
        (Part::Get, Workload::Get, PageRow::GetOneClient),
    ] {
        for &clients in options.other_clients.iter().filter(|_| options.is_selected(part)) {
            let contest = clusters.contest(
                Case::at_leader(kind),
                Load {
                    clients,
                    ..steady_load(options)
                },
            );
            let comparison = contest.measure(runner.rounds(1)).await?;
            if clients == 1 && kind == Workload::Get {
                let caveat = clusters.caveat(options);
                lines.extend(summary_line(SummarySubject::GetsOneClient, &comparison, caveat));
            }
            comparisons.push(((clients == 1).then_some(one_client_row), comparison));
        }
    }
    Ok(Section {
        lines,
        ..section(clusters, comparisons)
    })
}

/// Divides each build's rate by etcd's, if that was measured.
fn summary_line(
    subject: SummarySubject,
    comparison: &Comparison,
    caveat: Option<&'static str>,
) -> Option<SummaryLine> {
    let (ours, etcd) = comparison.with_etcd(Role::Current)?;
    let mut line = SummaryLine::new(subject, Figure::rate_ratio(ours, etcd), caveat);
    line.baseline = comparison
        .rounds(Role::Baseline)
        .map(|baseline| baseline.rate_ratio(etcd));
    Some(line)
}

fn section(clusters: &Clusters, comparisons: Vec<(Option<PageRow>, Comparison)>) -> Section {
    let mut section = Section::default();
    for (page_row, comparison) in &comparisons {
        let cells = comparison
            .with_etcd(Role::Current)
            .map(|(ours, etcd)| page_cells(ours, etcd));
        section.page_rows.extend(page_row.zip(cells));
        section.failures.extend_from_slice(&comparison.failures);
    }
    let comparisons: Vec<Comparison> = comparisons
        .into_iter()
        .map(|(_, comparison)| comparison)
        .collect();
    let mut rates = rates_table(&comparisons);
    rates.remark(format!("{}.", clusters.data));
    section.tables = vec![rates, ratios_table(&comparisons)];
    section
}
