//! Compares Conclave with OpenBao on puts, gets and logins through Vault's API. The same clients call each
//! leader, in interleaved rounds.

use super::{
    conclave, default_secrets,
    rates::{HEADINGS, row},
    workload::{TargetNodes, row_label},
};
use crate::{
    BenchmarkError,
    measure::{FILLERS, Round, Rounds, plan, round},
    options::Options,
    peers::{Application, Conclave, OpenBao, VaultClient, VaultCluster, VaultWorkload},
    progress::log_progress,
    report::{Section, Table},
    summary::{SummaryLine, SummarySubject},
};
use conclave_load::{Plan, Progress, Secrets, run as drive};
use std::path::Path;

/// The target throughput as a multiple of OpenBao's, and the summary line that reports it.
type Target = (f64, SummarySubject);

/// The workloads, each with its label and target.
const WORKLOADS: [(VaultWorkload, &str, Option<Target>); 3] = [
    (VaultWorkload::Put, "put", Some((8.0, SummarySubject::VaultPuts))),
    (VaultWorkload::Get, "get", Some((3.0, SummarySubject::VaultGets))),
    (VaultWorkload::Login, "login by AppRole", None),
];

pub async fn run(options: &Options, program: &Path) -> Result<Section, BenchmarkError> {
    let setup = &options.setup;
    let ours = conclave(setup, "conclave-openbao").await?;
    let theirs = OpenBao::start(program, &setup.folder.join("openbao")).await?;
    let secrets = default_secrets(setup);
    let at_ours = set_up_application(&ours, &secrets).await?;
    let at_theirs = set_up_application(&theirs, &secrets).await?;

    let (mut table, mut lines) = (Table::new(&HEADINGS), Vec::new());
    let mut puts = None;
    for (work, name, goal) in WORKLOADS {
        let (mut our_rounds, mut their_rounds) = (Rounds::default(), Rounds::default());
        for _ in 0..options.rounds {
            our_rounds.push(round_of(&ours, &at_ours, &secrets, work, options).await?);
            their_rounds.push(round_of(&theirs, &at_theirs, &secrets, work, options).await?);
        }
        let what = row_label(name, setup.clients, TargetNodes::Leader, &secrets);
        table.row(row(&what, Conclave::PROGRAM, &our_rounds));
        table.row(row(&what, OpenBao::PROGRAM, &their_rounds));
        let ratio = our_rounds.rate_ratio(&their_rounds);
        match goal {
            Some((times, about)) => {
                let target = format!("at least {times} ×");
                table.verdict(
                    &format!("{name}: {target} OpenBao's"),
                    format!("{ratio} ×"),
                    ratio.median() >= times,
                );
                lines.push(SummaryLine {
                    about,
                    secrets: secrets.count(),
                    found: our_rounds.format_summary(),
                    compared: format!("{ratio} × OpenBao's"),
                    target,
                });
            }
            None => table.remark(format!("{name}: {ratio} × OpenBao's.")),
        }
        if work == VaultWorkload::Put {
            puts = Some(our_rounds);
        } else if let (VaultWorkload::Login, Some(puts)) = (work, &puts) {
            let share = our_rounds.rate_ratio(puts);
            let target = "logins: at least 0.5 × the rate of puts";
            table.verdict(target, format!("{share} ×"), share.median() >= 0.5);
        }
    }
    Ok(Section {
        lines,
        ..Section::new("openbao", vec![table])
    })
}

/// Runs one round of a workload on the leader.
pub(super) async fn round_of<C: VaultCluster>(
    cluster: &C,
    application: &Application,
    secrets: &Secrets,
    work: VaultWorkload,
    options: &Options,
) -> Result<Round, BenchmarkError> {
    let (leader, servers) = cluster.leading().await?;
    let callers = (0..options.setup.clients).map(|_| application.caller(&leader, secrets, work));
    let done = round(plan(None, options.seconds), callers.collect(), &servers).await?;
    let per_second = done.measured.per_second();
    log_progress(format!(
        "{}: {work:?} by Vault's API: {per_second:.0}/s",
        C::PROGRAM
    ));
    Ok(done)
}

/// Sets up an application and creates each secret with its token.
async fn set_up_application<C: VaultCluster>(
    cluster: &C,
    secrets: &Secrets,
) -> Result<Application, BenchmarkError> {
    log_progress(format!(
        "{}: loading {} secrets through Vault's API",
        C::PROGRAM,
        secrets.count()
    ));
    let (leader, _) = cluster.leading().await?;
    let mut root = VaultClient::new(leader.clone(), cluster.root_token().await?);
    let application = Application::create_with_role(&mut root).await?;
    // Use only the leader, because OpenBao's other nodes would just forward the requests.
    let callers = (0..FILLERS).map(|_| application.caller(&leader, secrets, VaultWorkload::Fill));
    let filling = Plan::of_operations(secrets.count() as u64);
    let filled = drive(filling, callers.collect(), Progress::default()).await;
    match filled.reasons().iter().next() {
        Some((reason, _)) => Err(reason.clone().into()),
        None => Ok(application),
    }
}
