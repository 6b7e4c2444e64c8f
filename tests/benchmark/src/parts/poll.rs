//! Measures unchanged polls on a follower, interleaved with the bare handler.

use super::{
    conclave, default_secrets,
    rates::{HEADINGS, load, row},
    workload::{Load, Scenario, row_label},
};
use crate::{
    BenchmarkError,
    measure::{Round, Rounds, fill, plan, round},
    options::Options,
    peers::BareServer,
    progress::log_progress,
    report::{Section, Table},
};
use conclave_load::Workload;

pub(super) async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let setup = &options.setup;
    let cluster = conclave(setup, "conclave").await?;
    let bare = BareServer::start(&setup.folder.join("bare")).await?;
    // All secrets are at version 1, as are the handler's.
    let secrets = default_secrets(setup);
    fill(&cluster, &secrets).await?;
    let work = Scenario::at_follower(Workload::Poll);
    let (mut ours, mut at_half, mut theirs) = (Rounds::default(), Rounds::default(), Rounds::default());
    for _ in 0..options.rounds {
        let callers = (0..setup.clients).map(|_| bare.polling_client(&secrets));
        let done = round(plan(None, options.seconds), callers.collect(), &[bare.pid()]).await?;
        log_progress(format!("bare handler: poll: {:.0}/s", done.measured.per_second()));
        theirs.push(done);
        let done = work.round(&cluster, &secrets, load(options)).await?;
        let half = Load {
            per_second: Some(done.measured.per_second() / 2.0),
            ..load(options)
        };
        ours.push(done);
        at_half.push(work.round(&cluster, &secrets, half).await?);
    }
    let mut table = Table::new(&HEADINGS);
    let what = row_label("poll", setup.clients, work.at, &secrets);
    table.row(row(&what, "conclave", &ours));
    table.row(row("the same at half of that rate", "conclave", &at_half));
    table.row(row(
        &format!("poll, {} clients", setup.clients),
        "bare handler",
        &theirs,
    ));
    let ratio = ours.rate_ratio(&theirs);
    table.verdict(
        "a poll answered 304 by a follower: at least the bare handler's rate",
        format!("{ratio} ×"),
        ratio.median() >= 1.0,
    );
    let cpu_ratio = ours.ratio(&theirs, Round::total_server_us);
    table.remark(format!("The nodes use {cpu_ratio} × the handler's CPU time."));
    Ok(Section::new("poll", vec![table]))
}
