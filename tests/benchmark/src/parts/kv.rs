//! Compares gets and puts through Vault's API with a service token against setec's API with a certificate.
//! The rounds are interleaved, on the same secrets and node.

use super::{
    conclave, default_secrets, openbao,
    rates::{HEADINGS, load, row},
    workload::{Scenario, row_label},
};
use crate::{
    BenchmarkError,
    measure::{Rounds, fill},
    options::Options,
    peers::{Application, VaultClient, VaultCluster, VaultWorkload},
    report::{Section, Table},
};
use conclave_load::Workload;

pub async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let cluster = conclave(&options.setup, "conclave-kv").await?;
    let secrets = default_secrets(&options.setup);
    fill(&cluster, &secrets).await?;
    let mut root = VaultClient::new(cluster.leading().await?.0, cluster.root_token().await?);
    let application = Application::create(&mut root).await?;
    let mut table = Table::new(&HEADINGS);
    for (kind, work_by_token, times) in [
        (Workload::Get, VaultWorkload::Get, Some(1.15)),
        (Workload::Put, VaultWorkload::Put, None),
    ] {
        let work = Scenario::at_leader(kind);
        let (mut by_token, mut by_certificate) = (Rounds::default(), Rounds::default());
        for _ in 0..options.rounds {
            by_token.push(openbao::round_of(&cluster, &application, &secrets, work_by_token, options).await?);
            by_certificate.push(work.round(&cluster, &secrets, load(options)).await?);
        }
        let name = work.name();
        let clients = row_label(name, options.setup.clients, work.at, &secrets);
        table.row(row(&clients, "conclave, by a token (Vault's API)", &by_token));
        table.row(row(
            &clients,
            "conclave, by a certificate (setec's API)",
            &by_certificate,
        ));
        // In a closed loop, latency is inversely proportional to throughput.
        let ratio = by_certificate.rate_ratio(&by_token);
        match times {
            Some(times) => table.verdict(
                &format!("a {name} by a token: at most {times} × the time of one by a certificate"),
                format!("{ratio} ×"),
                ratio.median() <= times,
            ),
            None => table.remark(format!(
                "A {name} by a token takes {ratio} × the time of one by a certificate."
            )),
        }
    }
    Ok(Section::new("kv", vec![table]))
}
