//! The steps that `conclave restore` and `conclave cluster recover` share to bootstrap a new cluster on a
//! stopped node.

mod credentials;
mod lease_kinds;
mod seal_key;

pub(crate) use credentials::{CredentialCounts, CredentialOptions, CredentialRetention};
pub(crate) use seal_key::{ConfiguredSeal, KeyringAccess, SealCheck, read_unseal_keys, slots_to_json};

use super::{CliError, config::ConfigOptions, location::shell_word, output::Format};
use conclave_backup::SkippedBackup;
use conclave_cli_init::restored_archive;
use conclave_cluster::disaster_recovery::{RecoveryNode, RestoreReport};
use conclave_config::{self as config, Config, create_data_dir};
use conclave_types::time::format_time_ms;
use rustix::process::geteuid;
use serde_json::json;
use std::{fs, os::unix::fs::MetadataExt, path::Path};

/// Loads the node's configuration and prepares its data directory. Returns `None`, after reporting it, if
/// this completed an interrupted earlier run.
pub(crate) fn prepare_bootstrap(
    source: &ConfigOptions,
    format: Format,
) -> Result<Option<(RecoveryNode, ConfiguredSeal)>, CliError> {
    // Load without validating: keys and certificates do not have to exist yet.
    let config = config::load(&source.file, &source.overrides());
    let config = config.map_err(|error| CliError::Invalid(error.to_string()))?;
    let node = recovery_node(&config, &source.file)?;
    let data_dir = &config.data_dir;
    let with_path = |error: std::io::Error| CliError::Other(format!("{}: {error}", data_dir.display()));
    create_data_dir(&config).map_err(with_path)?;
    // The node could not use files that root writes. A root-owned volume is fine: the node then has access
    // through its group.
    let owner = fs::metadata(data_dir).map_err(with_path)?.uid();
    if geteuid().is_root() && owner != 0 {
        return Err(CliError::Usage(format!(
            "{} belongs to the user with id {owner}: run this as that user, so that the node can use the \
             files that it writes",
            data_dir.display()
        )));
    }
    let seal = ConfiguredSeal::from_config(&config);
    match node.finish_interrupted()? {
        None => Ok(Some((node, seal))),
        Some(cluster_id) => {
            let cluster_id = cluster_id.to_string();
            format.print(&json!({"cluster_id": cluster_id}), || {
                format!(
                    "completed an interrupted run: created cluster {cluster_id} on this node\n{PUBLIC_ADDRESS_NOTICE}\n{MANUAL_STEPS}"
                )
            })?;
            Ok(None)
        }
    }
}

/// The node of the configuration in `file`.
pub(crate) fn recovery_node(config: &Config, file: &Path) -> Result<RecoveryNode, CliError> {
    let address = config.advertised_address().ok_or_else(|| {
        let (file, node) = (file.display(), &config.node_name);
        CliError::Invalid(format!("{file}: cluster.nodes has no node {node:?}"))
    })?;
    Ok(RecoveryNode {
        address: address.to_owned(),
        cluster_name: config.cluster_name.clone(),
        node_name: config.node_name.clone(),
        data_dir: config.data_dir.clone(),
    })
}

/// Prints the new cluster's summary and the next steps.
/// The text omits the credentials, which the caller printed before it asked for confirmation.
pub(crate) fn report(
    restore_report: &RestoreReport,
    seal: &SealCheck,
    counts: &CredentialCounts,
    source: &ConfigOptions,
    format: Format,
) -> Result<(), CliError> {
    let steps = match config::load(&source.file, &source.overrides()) {
        Ok(config) => recovery_steps(&config, &restore_report.cluster_id.to_string()),
        Err(_) => MANUAL_STEPS.to_owned(),
    };
    print_report(restore_report, seal, counts, "", &[], &steps, format)
}

/// The steps after a recovery. The archive is the one that `conclave restore join` chooses on the other hosts.
fn recovery_steps(config: &Config, cluster_id: &str) -> String {
    let start = match &config.audit.archive {
        Some(archive) => format!(
            "Set audit.archive to {:?}, because the old archive may have entries that this node lacks. Start this node",
            restored_archive(&archive.to_string_lossy(), cluster_id)
        ),
        None => "Start this node".to_owned(),
    };
    format!(
        "{start}, {}.\nFor a cluster that `conclave init` does not manage: {MANUAL_STEPS}",
        join_steps(config, cluster_id)
    )
}

/// The commands that add the other nodes to the new cluster on this one.
pub(crate) fn join_steps(config: &Config, cluster_id: &str) -> String {
    let address = config.advertised_address().unwrap_or_default();
    format!(
        "run `conclave restore join {cluster_id} --from {}` on any remaining host (with --yes if there is no terminal), and \
         then `conclave restore finish {cluster_id}` on the workstation",
        shell_word(&format!("{}={address}", config.node_name))
    )
}

/// Like [`report`], and adds the credentials to the text, and the files that `--latest` passed over to the JSON.
pub(crate) fn report_with_skipped(
    restore_report: &RestoreReport,
    seal: &SealCheck,
    counts: &CredentialCounts,
    skipped: &[SkippedBackup],
    format: Format,
) -> Result<(), CliError> {
    print_report(
        restore_report,
        seal,
        counts,
        &counts.to_text(),
        skipped,
        MANUAL_STEPS,
        format,
    )
}

fn print_report(
    restore_report: &RestoreReport,
    seal: &SealCheck,
    counts: &CredentialCounts,
    counts_text: &str,
    skipped: &[SkippedBackup],
    steps: &str,
    format: Format,
) -> Result<(), CliError> {
    let cluster_id = restore_report.cluster_id.to_string();
    let digest = hex::encode(restore_report.digest);
    let set_aside = restore_report
        .set_aside
        .as_ref()
        .map(|path| path.display().to_string());
    let mut summary = json!({
        "cluster_id": cluster_id, "entry": restore_report.entry, "time_ms": restore_report.time_ms, "digest": digest,
        "living_leases": restore_report.living_leases, "set_aside": set_aside,
        "seal_key_id": seal.seal_key_id, "seal_key_verified": seal.keyring().is_some(),
        "seal_slot_keys": slots_to_json(&seal.slots),
        "credentials": counts.to_json(), "engine_records": counts.engine_records,
        "external_effects_paused": counts.is_paused
    });
    if !skipped.is_empty() {
        summary["skipped"] = json!(skipped);
    }
    format.print(&summary, || {
        let mut text = format!(
            "created cluster {cluster_id} on this node, with the data up to log index {} ({})\ndigest {digest}\n",
            restore_report.entry,
            format_time_ms(restore_report.time_ms)
        );
        text += &format!("seal key {}\n{counts_text}", seal.required_key_description());
        if let Some(path) = set_aside {
            text += &format!("the node's previous data was moved to {path}\n");
        }
        format!("{text}{PUBLIC_ADDRESS_NOTICE}\n{steps}")
    })
}

/// The public address is encrypted, and a restore may lack the key, so this cannot print it.
const PUBLIC_ADDRESS_NOTICE: &str = "Share links and logins keep using any public address, which `conclave cluster show` prints. If it does not lead to \
                    this cluster, change it once the node runs: conclave cluster update --public-address HOST:PORT";
const MANUAL_STEPS: &str = "Stop the other nodes and empty their data directories. Then start this node and the others, and add them one by one: \
                    conclave cluster add NAME, conclave cluster promote NAME";
