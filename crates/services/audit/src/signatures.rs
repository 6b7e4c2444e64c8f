//! Stores and collects the nodes' signatures of audit checkpoints. Each node has one secret in the system
//! namespace, which only it writes.
//!
//! Being stored there does not make a signature trusted. It counts only if it verifies against the root of
//! this node's own tree.

use super::{
    checkpoint::{Checkpoint, CheckpointKey, node_key_name},
    log::Log,
};
use bytes::Bytes;
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Put, SameValue},
    model::{Ciphertext, NameHmac, NameKey, SecretId, SecretSettings},
    node::Cluster,
    state::StateView,
};
use conclave_raft::{codec, node::Member};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{plaintext::Plaintext, random::random_bytes};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use signed_note::{Signature, StandardVerifier, Verifier};
use std::{collections::BTreeSet, io, slice, time::Duration};
use tokio::time::{Instant, sleep_until};

/// A node's public key and its latest signatures.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeSignatures {
    /// The public key in signed-note format.
    pub key: String,
    /// Signatures of the newest checkpoints, each with the checkpoint's Raft index, oldest first.
    pub signatures: Vec<(u64, Bytes)>,
}

/// The public keys that verify checkpoints, in signed-note format.
pub struct VerifierKeys {
    /// The log's key. Every unsealed node has its private half.
    pub log: String,
    /// The keys of the logs that this one continues after a restore.
    pub former_logs: Vec<String>,
    /// Each node's own key.
    pub nodes: Vec<String>,
    /// The log's former keys, which were replaced after a leak.
    pub former: Vec<String>,
}

/// The members' signatures of one checkpoint.
#[derive(Default)]
pub struct CheckpointSignatures {
    /// The valid signatures.
    pub signatures: Vec<Signature>,
    /// The members whose signature is missing.
    pub unsigned_by: Vec<String>,
    /// The members in `unsigned_by` that signed a different checkpoint for the same Raft index.
    pub contradicted_by: Vec<String>,
}

/// Whether a node has signed a checkpoint.
#[derive(PartialEq, Debug)]
enum SignatureStatus {
    Signed(Signature),
    Missing,
    Contradicts,
}

/// The interval at which signatures are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for all members. A running node signs within this time.
const ALL_SIGNATURES_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeSignatures {
    /// The number of signatures retained, so that concurrent requests for different checkpoints each find
    /// theirs.
    pub const KEPT: usize = 16;

    /// Reads the named node's signatures. Returns `None` if there are none, or they were not written with the
    /// keyring.
    pub fn read(view: &StateView, keyring: &Keyring, node: &str) -> io::Result<Option<Self>> {
        let Some(secret) = view.secret_at(&name_key(node))? else {
            return Ok(None);
        };
        let Some(number) = view.secret(&secret)?.and_then(|record| record.active) else {
            return Ok(None);
        };
        let value = view.encrypted_value(&secret, number)?;
        let digest = view.version(&secret, number)?.and_then(|version| version.digest);
        let plaintext = value
            .zip(digest)
            .and_then(|(value, digest)| keyring.decrypt_value(secret, &value, &digest).ok());
        Ok(plaintext.and_then(|plaintext| codec::decode(plaintext.as_bytes()).ok()))
    }

    /// Adds the signatures of newer checkpoints.
    pub fn add(&mut self, checkpoints: &[Checkpoint], signatures: &[Signature]) {
        let new_signatures = checkpoints.iter().zip(signatures);
        let new_signatures = new_signatures
            .map(|(checkpoint, signature)| (checkpoint.entry, signature.signature().to_vec().into()));
        self.signatures.extend(new_signatures);
        let excess = self.signatures.len().saturating_sub(Self::KEPT);
        self.signatures.drain(..excess);
    }

    /// Builds the operation that replaces the node's stored signatures with these.
    pub fn put(&self, view: &StateView, keyring: &Keyring, node: &str) -> io::Result<Operation> {
        let name_key = name_key(node);
        let existing_id = view.secret_at(&name_key)?;
        let secret = existing_id.unwrap_or_else(|| SecretId(random_bytes()));
        let (value, digest) = keyring.encrypt_value(secret, &Plaintext::new(codec::encode(self)));
        let create = Create {
            // The name key identifies the record, so it needs no encrypted name.
            name: Ciphertext::nothing(),
            metadata: None,
            settings: SecretSettings {
                keep_versions: Some(1),
                ..SecretSettings::default()
            },
        };
        Ok(Operation::Put(Put {
            place: name_key,
            secret,
            create: existing_id.is_none().then_some(create),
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
        }))
    }

    fn status(&self, checkpoint: &Checkpoint, node: &str) -> SignatureStatus {
        let stored_signature = self
            .signatures
            .iter()
            .find(|(entry, _)| *entry == checkpoint.entry);
        let name = node_key_name(&checkpoint.origin, node);
        let verifier = StandardVerifier::new(&self.key).ok();
        let verifier = verifier.filter(|verifier| verifier.name() == name);
        let Some(((_, signature), verifier)) = stored_signature.zip(verifier) else {
            return SignatureStatus::Missing;
        };
        if !verifier.verify(&checkpoint.text(), signature) {
            return SignatureStatus::Contradicts;
        }
        let signature = Signature::new(name, verifier.key_id(), signature.to_vec());
        signature.map_or(SignatureStatus::Missing, SignatureStatus::Signed)
    }
}

impl VerifierKeys {
    /// Reads a cluster's keys.
    pub fn read(cluster: &Cluster, keyring: &Keyring) -> io::Result<Self> {
        let view = cluster.view();
        let log = Log::of(&view, keyring)?;
        let mut nodes = Vec::new();
        for node in members(cluster) {
            let node_signatures = NodeSignatures::read(&view, keyring, &node)?;
            // Skip keys that were stored before a restore.
            let name = format!("{}+", node_key_name(&log.name, &node));
            let node_signatures = node_signatures.filter(|signatures| signatures.key.starts_with(&name));
            nodes.extend(node_signatures.map(|signatures| signatures.key));
        }
        let verifier_key = |key: &CheckpointKey| key.verifier_key();
        let former_keys = |log: &str| -> Vec<String> {
            let keys = CheckpointKey::former_of_log(keyring, log);
            keys.iter().map(verifier_key).collect()
        };
        let log_key = |log: &str| CheckpointKey::of_log(keyring, log).verifier_key();
        let before = log.continues.iter().map(|before| &before.log);
        Ok(Self {
            log: log_key(&log.name),
            former_logs: before
                .flat_map(|log| [former_keys(log), vec![log_key(log)]].concat())
                .collect(),
            nodes,
            former: former_keys(&log.name),
        })
    }

    /// Returns every key that ever signed as this log, or as a log that it continues.
    pub fn of_log(&self) -> Vec<String> {
        [slice::from_ref(&self.log), &self.former, &self.former_logs].concat()
    }

    /// Returns the keys to give to verifiers: the log's, then the nodes'. Leaked keys are excluded.
    pub fn all(&self) -> Vec<String> {
        [slice::from_ref(&self.log), &self.nodes].concat()
    }
}

impl CheckpointSignatures {
    /// Waits until every member has signed the checkpoint. After [`ALL_SIGNATURES_TIMEOUT`] a quorum is
    /// enough, and at the deadline it returns whatever it has.
    pub async fn collect(
        cluster: &Cluster,
        keyring: &Keyring,
        checkpoint: &Checkpoint,
        deadline: Instant,
    ) -> io::Result<Self> {
        let start = Instant::now();
        loop {
            let signatures = Self::read(&cluster.view(), keyring, checkpoint, members(cluster))?;
            let (signer_count, unsigned) = (signatures.signatures.len(), signatures.unsigned_by.len());
            let now = Instant::now();
            let is_enough = unsigned == 0 || signer_count > unsigned && now >= start + ALL_SIGNATURES_TIMEOUT;
            if is_enough || now >= deadline {
                return Ok(signatures);
            }
            sleep_until(deadline.min(now + POLL_INTERVAL)).await;
        }
    }

    /// Formats the signed note, with the log's signature followed by the nodes'.
    pub fn note(&self, keyring: &Keyring, checkpoint: &Checkpoint) -> String {
        let log_signature = CheckpointKey::of_log(keyring, &checkpoint.origin).sign(checkpoint);
        checkpoint.note(&[&[log_signature][..], &self.signatures].concat())
    }

    fn read(
        view: &StateView,
        keyring: &Keyring,
        checkpoint: &Checkpoint,
        members: BTreeSet<String>,
    ) -> io::Result<Self> {
        let mut signatures = Self::default();
        for node in members {
            let node_signatures = NodeSignatures::read(view, keyring, &node)?;
            let status = node_signatures.map_or(SignatureStatus::Missing, |node_signatures| {
                node_signatures.status(checkpoint, &node)
            });
            match status {
                SignatureStatus::Signed(signature) => {
                    signatures.signatures.push(signature);
                    continue;
                }
                SignatureStatus::Missing => {}
                SignatureStatus::Contradicts => signatures.contradicted_by.push(node.clone()),
            }
            signatures.unsigned_by.push(node);
        }
        Ok(signatures)
    }
}

/// Returns the names of the cluster's members.
pub(crate) fn members(cluster: &Cluster) -> BTreeSet<String> {
    let name = |member: &Member| member.record.name.clone();
    cluster
        .status()
        .borrow()
        .raft
        .members
        .values()
        .map(name)
        .collect()
}

/// Returns the name key of a node's signatures. A plain hash is enough, because the state machine knows the
/// nodes' names.
fn name_key(node: &str) -> NameKey {
    let hash = Sha256::digest(node);
    let mut name = [0; 16];
    name.copy_from_slice(&hash[..16]);
    NameKey {
        namespace: SYSTEM_NAMESPACE,
        store: NameHmac::AUDIT_SIGNATURES,
        name: NameHmac(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::audit::SavedRoots;
    use conclave_seal::Key;

    #[test]
    fn a_signature_is_valid_only_for_its_own_node_and_tree() {
        let keyring = Keyring::generate();
        let roots = SavedRoots {
            time_ms: 1,
            size: 2,
            first: 0,
            gone_until_ms: 0,
            tree: [3; 32],
            places: [4; 32],
        };
        let log = Log::first(&keyring);
        let checkpoint = Checkpoint::new(&log, 5, roots);
        let name = node_key_name(&checkpoint.origin, "n1");
        let key = CheckpointKey::new(name, &Key::random());
        let signature = key.sign(&checkpoint);
        let stored = NodeSignatures {
            key: key.verifier_key(),
            signatures: vec![(5, signature.signature().to_vec().into())],
        };
        assert_eq!(
            stored.status(&checkpoint, "n1"),
            SignatureStatus::Signed(signature)
        );
        assert_eq!(stored.status(&checkpoint, "n2"), SignatureStatus::Missing);
        let later = Checkpoint::new(&log, 6, roots);
        assert_eq!(stored.status(&later, "n1"), SignatureStatus::Missing);
        let other_tree = SavedRoots {
            tree: [9; 32],
            ..roots
        };
        let other = Checkpoint::new(&log, 5, other_tree);
        assert_eq!(stored.status(&other, "n1"), SignatureStatus::Contradicts);
    }

    /// The stored bytes and the name key must not change, so that existing data stays readable.
    #[test]
    fn the_stored_form_is_fixed() {
        let stored = NodeSignatures {
            key: "k".to_owned(),
            signatures: vec![(7, Bytes::from_static(b"ab"))],
        };
        assert_eq!(codec::encode(&stored), [1, 1, b'k', 1, 7, 2, b'a', b'b']);
        // The beginning of SHA-256 of "node-1".
        let NameHmac(name) = name_key("node-1").name;
        assert_eq!(
            u128::from_be_bytes(name),
            0x3597_1be6_e9bb_024a_8955_82fe_0e42_e048
        );
    }
}
