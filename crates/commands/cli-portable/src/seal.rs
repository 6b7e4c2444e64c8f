//! `conclave seal`: seal key generation, seal status, sealing and unsealing, slots, key rotation and rekeying.

mod init;
mod replace_keys;
mod slots;
mod unseal;

pub(crate) use init::{KEYS_LOST, request_first_keys};
pub(crate) use slots::{KEY_TIMEOUT, fetch_slots, summarize_slots, test_unseal_keys, write_keys};
pub use unseal::unseal_with;
pub(crate) use unseal::{UnsealProgress, query as query_seal, read_keys};

use super::{
    CliError,
    connection::Connection,
    new_file::NewFile,
    output::{Format, Stream, print_stderr, table},
    progress::Progress,
};
use clap::{Args, Subcommand};
use conclave_backoff::Backoff;
use conclave_cli_io::if_exists::IfExists;
use conclave_client::{Client, ClientError};
use conclave_proto::messages::{Rekey, SealStatus};
use conclave_types::seal_key;
use serde_json::json;
use std::{
    future::Future,
    path::{Path, PathBuf},
    time::Duration,
};

/// Initialize, unseal and seal nodes, manage seal slots, and rotate keys
#[derive(Args, Debug)]
pub struct Seal {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Initialize a cluster, and print its unseal keys and first root token
    ///
    /// Run it once, after the first start, unless seal.key_file is the only seal setting. It needs no credential. The keys are
    /// returned once, and the cluster does not store them. Each other key in the node's configuration gets a seal slot; the
    /// nodes then unseal automatically, and the unseal keys are for recovery.
    Init(init::Init),
    /// Enter unseal keys at every sealed node. Exits with 6 while a node stays sealed
    ///
    /// Each key is sent to all addresses, so list the nodes themselves and not a load balancer. The nodes remember the keys, so
    /// that each holder can run the command on their own host. It needs no credential. An unsealed node checks no key;
    /// `conclave seal test --unseal-keys` does that.
    Unseal(unseal::Unseal),
    /// Seal every node in the addresses: it discards its keys and serves no client
    ///
    /// A sealed node still votes and replicates. Requires `operate`, or a token with `sudo` on sys/seal.
    Seal(unseal::SealNodes),
    /// List the seal slots, any one of which opens the keyring, and the members that opened each at their last check
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Make every member try its seal slots now. Exits with 6 if a key fails or a member does not respond
    ///
    /// It also tries configured keys that have no slot yet. A failure seals no node.
    Test(slots::Test),
    /// Create a seal slot. Exits with 6 while more unseal keys must approve it
    ///
    /// Put the key into every node's configuration and reload the nodes first. A slot opens all data, so this requires `operate`
    /// and all permissions on all secrets. If the cluster has unseal keys, a threshold of them must approve: the node collects
    /// them, so that each holder can run the same command on their own host.
    ///
    /// If the slot exists, the configured key must open it, and then wraps it again with its newest version.
    #[command(alias = "add")]
    Create(slots::Add),
    /// Delete a seal slot, if every member opens a remaining one. Exits with 6 while more unseal keys must approve it
    ///
    /// It needs the same permissions and approval as `conclave seal create`.
    Delete {
        #[command(flatten)]
        slot: slots::Remove,
        #[command(flatten)]
        if_exists: IfExists,
    },
    /// Like `conclave seal delete`, but exits with 5 if there is no such slot
    #[command(hide = true)]
    Remove(slots::Remove),
    /// Generate a seal key file
    ///
    /// Writes 32 random bytes with mode 0600, and never overwrites a file. Keep a copy: without the key, the
    /// cluster cannot be unsealed.
    GenerateKey {
        /// The file to write, or "-" for standard output
        #[arg(long, short, value_name = "FILE", required_unless_present = "file")]
        output: Option<PathBuf>,
        /// The same as --output
        #[arg(hide = true, conflicts_with = "output")]
        file: Option<PathBuf>,
    },
    /// Show each node's seal status
    Status {
        #[command(flatten)]
        connection: Connection,
    },
    /// Make each node try its seal key again. Exits with 6 if a node stays sealed or does not respond
    Retry {
        #[command(flatten)]
        connection: Connection,
    },
    /// Rotate the data key, and re-encrypt all data in the background
    Rotate {
        /// Wait until all data is re-encrypted. A write that was in progress during the rotation is
        /// re-encrypted about a minute later
        #[arg(long)]
        wait: bool,
        /// Also replace the keys for value digests and for signing checkpoints and backups. Use it after a
        /// leaked seal key was replaced with `conclave seal rekey`, then give auditors the new output of
        /// `conclave audit key`
        #[arg(long)]
        after_leak: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Replace the recovery or unseal keys. Exits with 6 while more keys must be entered
    ///
    /// A threshold of the current keys approves. The new keys take effect only after they were written to --output and entered
    /// again, so an interruption cannot lock you out: repeat the command to resume. Requires an administrator's certificate, or
    /// a token with `operate` that may update and delete sys/rekey/init.
    ///
    /// Key holders on other hosts run it without --output, and need no credential. The last current key must be entered where
    /// the new ones are written. List the nodes themselves in the addresses, and not a load balancer.
    ReplaceKeys(replace_keys::ReplaceKeys),
    /// Replace the seal key with a new key file
    ///
    /// Copy the file to every node first. Run the command against one node (--addresses), then set
    /// seal.key_file on all nodes. Keep the previous key: earlier backups can only be restored with it.
    /// For recovery or unseal keys, use `conclave seal replace-keys`.
    Rekey {
        /// The absolute path of the new key file on that node
        key_file: PathBuf,
        #[command(flatten)]
        connection: Connection,
    },
}

impl Seal {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::Init(command) => command.run(format).await,
            Action::Unseal(command) => command.run(format).await,
            Action::Seal(command) => command.run(format).await,
            Action::List { connection } => slots::list(&connection, format).await,
            Action::ReplaceKeys(command) => command.run(format).await,
            Action::Test(command) => command.run(format).await,
            Action::Create(command) => command.run(format).await,
            Action::Delete { slot, if_exists } => slot.run(Some(if_exists), format).await,
            Action::Remove(slot) => slot.run(None, format).await,
            Action::GenerateKey { output, file } => {
                generate_key(&output.or(file).expect("clap requires one of them"), format)
            }
            Action::Status { connection } => {
                let responses =
                    query_each_node(
                        &connection.client()?,
                        |node| async move { node.seal_status().await },
                    )
                    .await;
                show(&responses, format)?;
                require_all_responses(responses).map(drop)
            }
            Action::Retry { connection } => {
                let responses =
                    query_each_node(
                        &connection.client()?,
                        |node| async move { node.seal_retry().await },
                    )
                    .await;
                show(&responses, format)?;
                require_all_unsealed(&require_all_responses(responses)?)
            }
            Action::Rotate {
                wait,
                after_leak,
                connection,
            } => {
                let client = connection.client()?;
                let status = match after_leak {
                    true => rotate_after_leak(&client, format).await?,
                    false => client.seal_rotate().await?,
                };
                let status = match wait {
                    true => wait_until_reencrypted(&client, &status, format).await?,
                    false => status,
                };
                format.print(&status, || describe_rotation(&status))
            }
            Action::Rekey { key_file, connection } => rekey(key_file, &connection, format).await,
        }
    }
}

fn generate_key(file: &Path, format: Format) -> Result<(), CliError> {
    let (id, stream) = match NewFile::special(file)? {
        Some(mut special) => {
            let id = seal_key::generate_into(&mut special)?;
            let stream = special.summary_stream();
            special.finish()?;
            (id, stream)
        }
        None => {
            let id = seal_key::generate(file)
                .map_err(|error| CliError::Other(format!("seal key {}: {error}", file.display())))?;
            (id, Stream::Output)
        }
    };
    format.print_to(stream, &json!({"file": file, "seal_key_id": id}), || {
        format!("wrote the seal key {id} to {}", file.display())
    })
}

/// A restore accepts only backups that the saved keys verify.
const SAVE_AUDIT_KEYS: &str = "New backups and checkpoints are signed with a new key. Save it now, or you cannot verify and restore them: \
     `conclave audit key >> conclave-cluster/audit-keys.txt`. Give it to your auditors too. The old seal key still decrypts \
     old backups, so if it leaked, rotate the secrets themselves.";

async fn rotate_after_leak(client: &Client, format: Format) -> Result<SealStatus, CliError> {
    let status = client
        .seal_rotate_after_leak()
        .await
        .map_err(explain_missing_route)?;
    if format == Format::Text {
        print_stderr(&format!(
            "The new keys are encrypted with the seal key {}. If that is the key that leaked, \
             run `conclave seal rekey` (or remove its slot), and then this command again.",
            status.seal_key_id.as_deref().unwrap_or("?")
        ));
        format.print_stderr(SAVE_AUDIT_KEYS);
    }
    Ok(status)
}

fn describe_rotation(status: &SealStatus) -> String {
    let term = status
        .key_term
        .map_or_else(|| "?".to_owned(), |term| term.to_string());
    format!(
        "rotated the data key to term {term}; {}",
        describe_reencryption(status)
    )
}

async fn rekey(key_file: PathBuf, connection: &Connection, format: Format) -> Result<(), CliError> {
    let key_file = key_file
        .into_os_string()
        .into_string()
        .map_err(|_| CliError::Usage("the key file's path must be UTF-8".into()))?;
    let client = connection.client()?;
    let mut addresses = client
        .addresses()
        .map(|url| url.as_str().trim_end_matches('/').to_owned());
    let (Some(address), None) = (addresses.next(), addresses.next()) else {
        // The path is local to one node, so the request must not fail over to another.
        let message = "the key file is read on one node: specify exactly that node with --addresses";
        return Err(CliError::Usage(message.into()));
    };
    let before = client.seal_status().await.ok();
    let previous = before.and_then(|status| status.seal_key_id);
    let status = client.seal_rekey(&Rekey { key_file }).await?;
    let warning = earlier_backups_warning(previous.filter(|id| Some(id) != status.seal_key_id.as_ref()));
    if format == Format::Text {
        format.print_stderr(&format!("Warning: {warning}"));
    }
    format.print(
        &json!({"address": address, "seal": status, "warning": warning}),
        || {
            format!(
                "{address}: the keyring is now encrypted with the seal key {}",
                status.seal_key_id.as_deref().unwrap_or("?")
            )
        },
    )
}

/// The Raft log, snapshots and free blocks keep earlier versions of the keyring for an unknown time. The remedy follows this text.
const DISKS_KEEP_OLD_KEYRING: &str =
    "The nodes' disks still hold a keyring that the old key opens. So that it cannot decrypt new data,";

fn earlier_backups_warning(previous_key_id: Option<String>) -> String {
    let id = previous_key_id.map(|id| format!(" {id}")).unwrap_or_default();
    format!(
        "earlier backups can only be restored with the previous seal key{id}. Keep it as long as you keep them, and \
         take a new backup now. {DISKS_KEEP_OLD_KEYRING} run `conclave seal rotate --after-leak`."
    )
}

/// Explains the plain-text 404 of a node that does not have this route.
fn explain_missing_route(error: ClientError) -> ClientError {
    match error {
        error if error.needs_newer_node() => ClientError::Invalid(
            "the node runs a version that cannot replace these keys; upgrade every node first".to_owned(),
        ),
        other => other,
    }
}

/// One node's response.
struct NodeResponse {
    address: String,
    response: Result<SealStatus, ClientError>,
}

/// Sends a request to each configured node.
async fn query_each_node<F: Future<Output = Result<SealStatus, ClientError>>>(
    client: &Client,
    query: impl Fn(Client) -> F,
) -> Vec<NodeResponse> {
    let responses =
        futures::future::join_all((0..client.addresses().len()).map(|position| query(client.at(position))))
            .await;
    let addresses = client
        .addresses()
        .map(|url| url.as_str().trim_end_matches('/').to_owned());
    addresses
        .zip(responses)
        .map(|(address, response)| NodeResponse { address, response })
        .collect()
}

fn show(responses: &[NodeResponse], format: Format) -> Result<(), CliError> {
    match format {
        Format::Json => {
            for NodeResponse { address, response } in responses {
                let line = match response {
                    Ok(status) => json!({"address": address, "seal": status}),
                    Err(error) => json!({"address": address, "error": error.to_string()}),
                };
                format.print(&line, String::new)?;
            }
            Ok(())
        }
        Format::Text => {
            let rows: Vec<_> = responses
                .iter()
                .map(|node| row(&node.address, &node.response))
                .collect();
            super::output::write_line(&table(["ADDRESS", "SEAL", "SEAL-KEY", "KEY-TERM", "NOTE"], &rows))
        }
    }
}

/// Returns each node's address and seal status, or the first error.
fn require_all_responses(responses: Vec<NodeResponse>) -> Result<Vec<(String, SealStatus)>, CliError> {
    responses
        .into_iter()
        .map(|node| Ok((node.address, node.response?)))
        .collect()
}

fn require_all_unsealed(nodes: &[(String, SealStatus)]) -> Result<(), CliError> {
    let without_keys: Vec<String> = nodes
        .iter()
        .filter_map(|(address, status)| match (&status.reason, &status.waits_for) {
            (None, Some(dependency)) => Some(format!(
                "{address} is not sealed but is waiting, and retrying its seal key does not help: {dependency}"
            )),
            (reason, _) if status.sealed => {
                let reason = reason.as_deref().unwrap_or("the node gave no reason");
                Some(format!("{address} stays sealed: {reason}"))
            }
            _ => None,
        })
        .collect();
    if without_keys.is_empty() {
        Ok(())
    } else {
        Err(ClientError::Unavailable(without_keys.join("; ")).into())
    }
}

/// A node's seal state in one word. A node that waits for the keyring is not reported as sealed, because its
/// seal key is fine.
pub(super) fn seal_state(
    is_sealed: bool,
    reason: Option<&String>,
    dependency: Option<&String>,
) -> &'static str {
    match (reason, dependency) {
        (None, Some(_)) => "waiting",
        _ if is_sealed => "sealed",
        _ => "unsealed",
    }
}

fn row(address: &str, response: &Result<SealStatus, ClientError>) -> [String; 5] {
    match response {
        Err(error) => [
            address.to_owned(),
            "?".into(),
            "-".into(),
            "-".into(),
            error.to_string(),
        ],
        Ok(status) => [
            address.to_owned(),
            seal_state(status.sealed, status.reason.as_ref(), status.waits_for.as_ref()).to_owned(),
            status.seal_key_id.clone().unwrap_or_else(|| "-".to_owned()),
            status
                .key_term
                .map_or_else(|| "-".to_owned(), |term| term.to_string()),
            (status.reason.clone())
                .or_else(|| status.waits_for.clone())
                .or_else(|| status.warning.clone())
                .unwrap_or_else(|| describe_reencryption(status)),
        ],
    }
}

fn describe_reencryption(status: &SealStatus) -> String {
    match &status.reseal {
        None => "no re-encryption is running on this node".to_owned(),
        Some(reseal) if reseal.finished => format!("all data is encrypted with key term {}", reseal.key_term),
        Some(reseal) => {
            let (secret_count, ciphertext_count) = (reseal.secrets_seen, reseal.parts_resealed);
            format!(
                "re-encrypting with key term {}: {secret_count} secrets scanned, {ciphertext_count} ciphertexts replaced",
                reseal.key_term
            )
        }
    }
}

/// Each poll writes an audit entry, so the interval backs off.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Polls all nodes, because each reports only its own re-encryption.
async fn wait_until_reencrypted(
    client: &Client,
    rotation_status: &SealStatus,
    format: Format,
) -> Result<SealStatus, CliError> {
    let progress = Progress::start(format, "re-encrypting".into());
    let mut backoff = Backoff::new(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
    loop {
        let mut nodes = Vec::new();
        for position in 0..client.addresses().len() {
            let node = client.at(position).with_timeout(Duration::from_secs(2));
            if let Ok(status) = node.seal_status().await {
                if reencryption_term(&status) >= rotation_status.key_term {
                    progress.set_message(describe_reencryption(&status));
                }
                nodes.push(status);
            }
        }
        if nodes.iter().all(|status| status.key_term.is_none()) {
            return Err(ClientError::Unavailable(
                "no unsealed node is responding; check the re-encryption with `conclave seal status`".into(),
            )
            .into());
        }
        if let Some(status) = completed_rotation_status(rotation_status, nodes) {
            return Ok(status);
        }
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Returns the finishing node's status once the rotation is complete: one node has finished, none is still
/// working, and every unsealed node has the new key. A node that did no work for this rotation may still
/// report an earlier one.
fn completed_rotation_status(rotation_status: &SealStatus, nodes: Vec<SealStatus>) -> Option<SealStatus> {
    let has_old_keys =
        |status: &SealStatus| status.key_term.is_some() && status.key_term < rotation_status.key_term;
    if nodes.iter().any(has_old_keys) {
        return None;
    }
    let mut rotated_nodes = nodes;
    rotated_nodes.retain(|status| reencryption_term(status) >= rotation_status.key_term);
    let has_finished = |status: &SealStatus| status.reseal.as_ref().is_some_and(|reseal| reseal.finished);
    let all_have = rotated_nodes.iter().all(has_finished);
    rotated_nodes
        .into_iter()
        .max_by_key(reencryption_term)
        .filter(|_| all_have)
}

/// The key term of a node's current or last re-encryption.
fn reencryption_term(status: &SealStatus) -> Option<u32> {
    status.reseal.as_ref().map(|reseal| reseal.key_term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::messages::ResealProgress;

    fn unsealed_status() -> SealStatus {
        SealStatus {
            sealed: false,
            reason: None,
            waits_for: None,
            seal_key_id: None,
            keyring_id: None,
            key_term: None,
            reseal: None,
            warning: None,
        }
    }

    #[test]
    fn a_node_that_stays_sealed_is_reported_with_its_reason() {
        let open = unsealed_status();
        let sealed = SealStatus {
            sealed: true,
            reason: Some("no seal key is configured".to_owned()),
            ..open.clone()
        };
        let named = |address: &str, status: &SealStatus| (address.to_owned(), status.clone());
        assert!(require_all_unsealed(&[named("a", &open)]).is_ok());
        let failure = require_all_unsealed(&[named("a", &open), named("b", &sealed)]).unwrap_err();
        assert_eq!(
            failure.to_string(),
            "unavailable: b stays sealed: no seal key is configured"
        );
    }

    #[test]
    fn a_node_that_waits_for_the_cluster_suggests_a_remedy() {
        let help = "run `conclave cluster replace` to admit it now";
        let waiting = SealStatus {
            sealed: true,
            waits_for: Some(help.to_owned()),
            ..unsealed_status()
        };
        let row = row("a", &Ok(waiting.clone()));
        assert_eq!((row[1].as_str(), row[4].as_str()), ("waiting", help));
        let failure = require_all_unsealed(&[("a".to_owned(), waiting)]).unwrap_err();
        let message = failure.to_string();
        assert!(
            message.contains("a is not sealed") && message.contains(help),
            "{message}"
        );
    }

    #[test]
    fn rotation_completes_when_a_node_finishes_its_term() {
        let node = |key_term: Option<u32>, reseal: Option<(u32, bool)>| SealStatus {
            key_term,
            reseal: reseal.map(|(key_term, finished)| ResealProgress {
                key_term,
                secrets_seen: 0,
                parts_resealed: 0,
                finished,
            }),
            ..unsealed_status()
        };
        let (rotated, earlier) = (node(Some(3), Some((3, false))), node(Some(3), Some((2, true))));
        let (idle, sealed) = (node(Some(3), None), node(None, None));
        let finished = node(Some(3), Some((3, true)));
        let after = |nodes: &[&SealStatus]| {
            completed_rotation_status(&rotated, nodes.iter().copied().cloned().collect())
        };
        // The re-encrypting node did not respond, or is still working.
        assert_eq!(after(&[&earlier, &idle]), None);
        assert_eq!(after(&[&earlier, &rotated, &finished]), None);
        assert_eq!(after(&[&finished, &node(Some(2), Some((2, true)))]), None);
        let over = after(&[&earlier, &finished, &idle, &sealed]);
        assert_eq!(over, Some(finished));
    }

    #[test]
    fn a_node_that_will_start_sealed_is_reported() {
        let status = SealStatus {
            warning: Some("wrong seal key".to_owned()),
            ..unsealed_status()
        };
        assert_eq!(row("a", &Ok(status))[4], "wrong seal key");
    }
}
