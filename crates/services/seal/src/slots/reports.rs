//! The members' results of checking their slots, the requests for a new check, and which unseal keys were entered. All are records
//! in the state, so that any node can answer for all members.
//!
//! They share the store of the audit signatures: like those, they are written by the nodes themselves, need no audit entry, and
//! are not bound to a revision. A report is encrypted and names its cluster, its node and the log index at which the check began,
//! so an old one cannot pass for the response to a newer request.

use super::SlotCheck;
use crate::{Keyring, SYSTEM_NAMESPACE, SealError, Sealer, unseal::unreadable_keyring_reason};
use conclave_cluster::{
    apply::RECORDED_GAPS,
    command::{Activation, Command, Create, NumberChoice, Operation, Outcome, Put, SameValue, Step},
    model::{Ciphertext, NameHmac, NameKey, SecretId, SecretSettings, Version},
    state::StateView,
};
use conclave_raft::codec;
use conclave_types::{plaintext::Plaintext, random::random_bytes};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use std::io;
use tokio::time::Instant;

/// One member's results.
#[derive(Serialize, Deserialize)]
pub(super) struct SlotReport {
    pub cluster_id: String,
    pub node: String,
    /// The index that the node had applied when it began the check.
    pub index: u64,
    /// The node's time in milliseconds since 1970.
    pub checked_ms: u64,
    pub checks: Vec<SlotCheck>,
    /// The warnings about keys that still work. They follow the encoded report, and only from state machine version 13, because
    /// earlier builds reject trailing bytes.
    #[serde(skip)]
    pub key_warnings: Option<Vec<String>>,
}

/// The unseal keys of which a threshold was entered. A restored cluster has another ID, and may have older keys.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EnteredKeys {
    pub cluster_id: String,
    pub key_id: String,
}

/// No node has an empty name.
const REQUEST_RECORD: &str = "";
/// No node has a space in its name.
const ENTERED_KEYS_RECORD: &str = "entered keys";

fn name_key(node: &str) -> NameKey {
    let hash = Sha256::new_with_prefix(b"conclave slot report 1\0").chain_update(node);
    let mut name = [0; 16];
    name.copy_from_slice(&hash.finalize()[..16]);
    NameKey {
        namespace: SYSTEM_NAMESPACE,
        store: NameHmac::AUDIT_SIGNATURES,
        name: NameHmac(name),
    }
}

fn secret_of(view: &StateView, node: &str) -> io::Result<Option<SecretId>> {
    view.secret_at(&name_key(node))
}

fn active_version(view: &StateView, node: &str) -> io::Result<Option<(SecretId, Version)>> {
    let Some(secret) = secret_of(view, node)? else {
        return Ok(None);
    };
    let active = view.secret(&secret)?.and_then(|record| record.active);
    Ok(active.map(|number| (secret, number)))
}

/// The number of the latest request. `None` if there never was one.
pub(super) fn last_request(view: &StateView) -> io::Result<Option<Version>> {
    Ok(active_version(view, REQUEST_RECORD)?.map(|(_, number)| number))
}

/// Reads a member's report. `None` if it has none for this cluster, or the record was not written with the keyring.
pub(super) fn read(
    view: &StateView,
    keyring: &Keyring,
    cluster_id: &str,
    node: &str,
) -> io::Result<Option<SlotReport>> {
    let report = match read_record::<(SlotReport, Vec<String>)>(view, keyring, node)? {
        Some((report, warnings)) => Some(SlotReport {
            key_warnings: Some(warnings),
            ..report
        }),
        None => read_record(view, keyring, node)?,
    };
    Ok(report.filter(|report| report.cluster_id == cluster_id && report.node == node))
}

pub(super) fn read_entered_keys(view: &StateView, keyring: &Keyring) -> io::Result<Option<EnteredKeys>> {
    read_record(view, keyring, ENTERED_KEYS_RECORD)
}

fn read_record<T: DeserializeOwned>(
    view: &StateView,
    keyring: &Keyring,
    name: &str,
) -> io::Result<Option<T>> {
    let Some((secret, number)) = active_version(view, name)? else {
        return Ok(None);
    };
    let value = view.encrypted_value(&secret, number)?;
    let digest = view.version(&secret, number)?.and_then(|version| version.digest);
    let plaintext = value
        .zip(digest)
        .and_then(|(value, digest)| keyring.decrypt_value(secret, &value, &digest).ok());
    Ok(plaintext.and_then(|plaintext| codec::decode(plaintext.as_bytes()).ok()))
}

pub(super) async fn publish_entered_keys(sealer: &Sealer, keys: &EnteredKeys) -> Result<(), SealError> {
    let deadline = Instant::now() + Sealer::QUORUM_TIMEOUT;
    let write_result = write(sealer, ENTERED_KEYS_RECORD, codec::encode(keys), deadline).await;
    write_result.map(drop)
}

pub(super) async fn publish(sealer: &Sealer, report: &SlotReport) -> Result<(), SealError> {
    let deadline = Instant::now() + Sealer::QUORUM_TIMEOUT;
    let content = match &report.key_warnings {
        Some(warnings) if sealer.cluster.state_machine_version() >= RECORDED_GAPS => {
            codec::encode(&(report, warnings))
        }
        _ => codec::encode(report),
    };
    let write_result = write(sealer, &report.node, content, deadline).await;
    write_result.map(drop)
}

/// Asks every member to check its slots. A report responds to the request if its index is at least the returned one.
pub(super) async fn request(sealer: &Sealer, deadline: Instant) -> Result<u64, SealError> {
    write(sealer, REQUEST_RECORD, vec![0], deadline).await
}

async fn write(sealer: &Sealer, node: &str, content: Vec<u8>, deadline: Instant) -> Result<u64, SealError> {
    let content = Plaintext::new(content);
    let mut rejection = String::new();
    // A second attempt is needed if another node created the record first.
    for _ in 0..2 {
        sealer.cluster.read_barrier(deadline).await?;
        let existing_id = secret_of(&sealer.cluster.view(), node).map_err(unreadable_keyring_reason)?;
        let secret = existing_id.unwrap_or_else(|| SecretId(random_bytes()));
        let (value, digest) = sealer.keyring()?.encrypt_value(secret, &content);
        let put = Put {
            place: name_key(node),
            secret,
            create: existing_id.is_none().then(|| Create {
                name: Ciphertext::nothing(),
                metadata: None,
                settings: SecretSettings {
                    keep_versions: Some(1),
                    ..SecretSettings::default()
                },
            }),
            number: NumberChoice::Next,
            activation: Activation::Always,
            same_value: SameValue::Store,
            check_and_set: None,
            value,
            digest,
            metadata: None,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        };
        let command = Command {
            guards: Vec::new(),
            steps: vec![Step {
                preconditions: Vec::new(),
                operation: Operation::Put(put),
                audit: None,
            }],
        };
        let response = sealer.cluster.propose(command, deadline).await?;
        match response.outcome {
            Outcome::Done(_) => return Ok(response.index),
            Outcome::Refused { refusal, .. } => rejection = refusal.to_string(),
        }
    }
    Err(SealError::Damaged(rejection))
}
