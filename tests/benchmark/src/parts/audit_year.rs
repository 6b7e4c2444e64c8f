//! Extrapolates the cost of a year of audit log at 100 entries per second from a measured sample: each node's
//! disk usage, the size of a bundle with proofs, and the time to export and verify it.

use super::{conclave, default_secrets};
use crate::{
    BenchmarkError,
    measure::{audit_file_bytes, fill, state_tables, thousands},
    options::Options,
    peers::{Cluster, Conclave, spread_over},
    progress::log_progress,
    report::{Section, Table},
};
use conclave_load::{Plan, Progress, Workload, run as drive};
use std::fs;
use tokio::time::Instant;

const ENTRIES_PER_S: f64 = 100.0;
const DAY_S: f64 = 86_400.0;
const YEAR_S: f64 = 365.0 * DAY_S;
/// The size of one proof hash in a bundle: 32 bytes in base64, with quotes and a comma.
const PROOF_HASH_BYTES: f64 = 47.0;
const GIB: f64 = (1u64 << 30) as f64;

pub(super) async fn run(options: &Options) -> Result<Section, BenchmarkError> {
    let mut cluster = conclave(&options.setup, "conclave").await?;
    generate_audit_entries(&cluster, options).await?;
    let records = cluster.audit_entry_count().await?;

    log_progress(format!("conclave: exporting and verifying {records} records"));
    let bundle = options.setup.folder.join("year.bundle");
    let path = bundle.to_str().ok_or("the path of --folder is not UTF-8")?;
    let keys = cluster.command(&["audit", "key"]).await?;
    let exported = seconds(cluster.command(&["audit", "export", "--output", path])).await?;
    let verified = seconds(cluster.command(&["audit", "verify", path, "--key", &keys])).await?;
    let bundle_bytes = fs::metadata(&bundle)?.len();
    fs::remove_file(&bundle)?;

    let follower = (cluster.leader().await? + 1) % cluster.len();
    cluster.stop(follower).await?;
    let tables = state_tables(cluster.data_dir(follower))?;
    // These column families hold the newest entries, their indexes and the Merkle tree.
    let of_audit = tables.iter().filter(|(name, _)| name.starts_with("audit"));
    let stored_bytes =
        of_audit.map(|(_, bytes)| bytes).sum::<u64>() + audit_file_bytes(cluster.data_dir(follower))?;

    let count = records as f64;
    // A year's proofs are longer, by one hash for each doubling of the tree.
    let longer = ((YEAR_S * ENTRIES_PER_S).log2().ceil() - count.log2().ceil()) * PROOF_HASH_BYTES;
    let mut table = Table::new(&["", "measured per entry", "a day", "a year"]);
    for (what, bytes, later) in [
        ("disk of each node, while entries are retained", stored_bytes, 0.0),
        (
            "a bundle or an archive of them, with proofs",
            bundle_bytes,
            longer,
        ),
    ] {
        let each = bytes as f64 / count;
        let size = |seconds| {
            format!(
                "{} GiB",
                thousands((each + later) * ENTRIES_PER_S * seconds / GIB)
            )
        };
        table.row([
            what.to_owned(),
            format!("{} bytes", thousands(each)),
            size(DAY_S),
            size(YEAR_S),
        ]);
    }
    for (what, took) in [("to export it", exported), ("to verify it, on one CPU", verified)] {
        let time = |seconds| {
            format!(
                "{} h",
                thousands(took / count * ENTRIES_PER_S * seconds / 3_600.0)
            )
        };
        table.row([
            what.to_owned(),
            format!("{} µs", thousands(took / count * 1e6)),
            time(DAY_S),
            time(YEAR_S),
        ]);
    }
    table.remark(format!(
        "Measured with {records} records. A bundle's bytes are calculated with the longer proofs of a year's tree."
    ));
    Ok(Section::new(vec![table]))
}

/// Generates audit entries by reading secrets.
async fn generate_audit_entries(cluster: &Conclave, options: &Options) -> Result<(), BenchmarkError> {
    let secrets = default_secrets(&options.setup);
    fill(cluster, &secrets).await?;
    log_progress(format!("conclave: reading {} values", options.records));
    let nodes: Vec<usize> = (0..cluster.len()).collect();
    let callers = spread_over(&nodes, options.setup.clients);
    let callers = callers.map(|node| cluster.working(node, &secrets, Workload::Get));
    let plan = Plan::of_operations(options.records.into());
    let measured = drive(plan, callers.collect(), Progress::default()).await;
    match measured.reasons().iter().next() {
        Some((reason, _)) => Err(format!("{} values were not read: {reason}", measured.errors()).into()),
        None => Ok(()),
    }
}

async fn seconds(work: impl Future<Output = Result<String, BenchmarkError>>) -> Result<f64, BenchmarkError> {
    let began = Instant::now();
    work.await?;
    Ok(began.elapsed().as_secs_f64())
}
