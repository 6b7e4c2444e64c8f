//! Measures a node's disk usage with 100,000 secrets, compared with etcd's, and breaks it down.

use super::{VALUE_BYTES, conclave, etcd, secrets};
use crate::{
    BenchmarkError,
    measure::{audit_file_bytes, fill, measure_usage, mebibytes, state_tables, thousands},
    options::Options,
    peers::Cluster,
    progress::log_progress,
    report::{Section, Table},
};
use std::{path::Path, time::Duration};
use tokio::time::sleep;

/// Time for both programs to finish snapshots and compactions.
const SETTLE_TIME: Duration = Duration::from_secs(15);

pub(super) async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let setup = &options.setup;
    let secrets = secrets(options.disk_secrets as usize);
    let mut table = Table::new(&[
        "program",
        "load time, s",
        "data directory, MiB by node",
        "files by node",
    ]);
    let mut conclave = conclave(setup, "conclave").await?;
    let our_fill = fill(&conclave, &secrets).await?;
    sleep(SETTLE_TIME).await;
    table.row(row(&conclave, our_fill)?);

    let follower = (conclave.leader().await? + 1) % conclave.len();
    conclave.stop(follower).await?;
    log_progress("conclave: inspecting a follower's data directory");
    let (accounts, beside_audit) = usage_breakdown(conclave.data_dir(follower))?;
    accounts.show();
    drop(conclave);

    let etcd = etcd(setup, "etcd").await?;
    let their_fill = fill(&etcd, &secrets).await?;
    sleep(SETTLE_TIME).await;
    table.row(row(&etcd, their_fill)?);
    table.verdict(
        "at most 100 MiB without the audit log, at 100,000 secrets of 256 bytes",
        format!(
            "{} MiB at {} secrets of {VALUE_BYTES} bytes",
            thousands(beside_audit),
            options.disk_secrets
        ),
        beside_audit <= 100.0,
    );
    Ok(Section::new(vec![table]))
}

fn row<C: Cluster>(cluster: &C, filled: Duration) -> Result<[String; 4], BenchmarkError> {
    let mut sizes = Vec::new();
    let mut files = Vec::new();
    for node in 0..cluster.len() {
        let usage = measure_usage(cluster.data_dir(node))?;
        sizes.push(thousands(mebibytes(usage.bytes)));
        files.push(usage.files.to_string());
    }
    Ok([
        cluster.name().to_owned(),
        thousands(filled.as_secs_f64()),
        sizes.join(", "),
        files.join(", "),
    ])
}

/// Returns the breakdown of a stopped node's data directory, and its size in MiB without the audit log.
fn usage_breakdown(data_dir: &Path) -> Result<(Table, f64), BenchmarkError> {
    let mut table = Table::new(&["a stopped Conclave follower", "MiB"]);
    let total = measure_usage(data_dir)?.bytes;
    let audit_files = audit_file_bytes(data_dir)?;
    let (mut in_tables, mut audit) = (0, audit_files);
    for (family, bytes) in state_tables(data_dir)? {
        in_tables += bytes;
        if family.starts_with("audit") {
            audit += bytes;
        }
        if bytes > 0 {
            table.row([format!("state: table `{family}`"), thousands(mebibytes(bytes))]);
        }
    }
    let (state, log) = (
        measure_usage(&data_dir.join("state"))?.bytes,
        measure_usage(&data_dir.join("log"))?.bytes,
    );
    let rest = [
        ("state: audit files", audit_files),
        (
            "state: other files",
            state.saturating_sub(in_tables + audit_files),
        ),
        ("log", log),
        (
            "snapshot files not shared with the state",
            total.saturating_sub(state + log),
        ),
        ("all", total),
        ("all except the audit log", total.saturating_sub(audit)),
    ];
    for (what, bytes) in rest {
        table.row([what.to_owned(), thousands(mebibytes(bytes))]);
    }
    Ok((table, mebibytes(total.saturating_sub(audit))))
}
