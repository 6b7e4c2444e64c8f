//! What each node's key signed, as the cluster stores it: one secret for each node in the system's namespace, which
//! that node alone writes.
//!
//! A signature is believed for what it is over, not for where it lies: it counts only where this node's own tree has
//! the root that was signed.

use super::{
    checkpoint::{Checkpoint, CheckpointKey, node_key_name},
    log::Log,
};
use bytes::Bytes;
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Put, SameValue},
    model::{Place, Sealed, SecretId, SecretSettings, Token},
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

/// What a node signed last, and with which key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeSignatures {
    /// What verifiers are given.
    pub key: String,
    /// Signatures of the newest checkpoints, each with the checkpoint's entry, the oldest first.
    pub signatures: Vec<(u64, Bytes)>,
}

/// The keys that sign checkpoints, as verifiers want them.
pub struct VerifierKeys {
    /// The log's, which every unsealed node has.
    pub log: String,
    /// Those of the logs that it goes on from, after a restore.
    pub former_logs: Vec<String>,
    /// Each node's own.
    pub nodes: Vec<String>,
    /// The log's before they leaked and were replaced.
    pub former: Vec<String>,
}

/// Who signed a checkpoint.
#[derive(Default)]
pub struct Cosigned {
    /// The signatures of nodes.
    pub signatures: Vec<Signature>,
    /// The members whose signature is missing.
    pub unsigned_by: Vec<String>,
    /// Those of them that signed something else instead.
    pub contradicted_by: Vec<String>,
}

/// How a node's signature of a checkpoint stands.
#[derive(PartialEq, Debug)]
enum Standing {
    Signed(Signature),
    Missing,
    Contradicts,
}

/// How often it is looked who signed.
const PAUSE: Duration = Duration::from_millis(20);
/// Nodes that run sign within this: nobody waits longer for one that does not.
const PATIENCE: Duration = Duration::from_secs(2);

impl NodeSignatures {
    /// So many signatures are kept: of checkpoints that are asked for at the same time, each is looked for.
    pub const KEPT: usize = 16;

    /// What the node with this name signed; `None` where there is nothing that a holder of the keyring wrote.
    pub fn read(view: &StateView, keyring: &Keyring, node: &str) -> io::Result<Option<Self>> {
        let Some(secret) = view.place(&place(node))?.and_then(|place| place.secret) else {
            return Ok(None);
        };
        let Some(number) = view.secret(&secret)?.and_then(|record| record.active) else {
            return Ok(None);
        };
        let value = view.sealed_value(&secret, number)?;
        let digest = view.version(&secret, number)?.and_then(|version| version.digest);
        let opened = value
            .zip(digest)
            .and_then(|(value, digest)| keyring.open_value(secret, &value, &digest).ok());
        Ok(opened.and_then(|opened| codec::decode(opened.as_bytes()).ok()))
    }

    /// Adds the signatures of newer checkpoints.
    pub fn add(&mut self, checkpoints: &[Checkpoint], signatures: &[Signature]) {
        let added = checkpoints.iter().zip(signatures);
        let added =
            added.map(|(checkpoint, signature)| (checkpoint.entry, signature.signature().to_vec().into()));
        self.signatures.extend(added);
        let excess = self.signatures.len().saturating_sub(Self::KEPT);
        self.signatures.drain(..excess);
    }

    /// The operation that stores this in place of what is there.
    pub fn put(&self, view: &StateView, keyring: &Keyring, node: &str) -> io::Result<Operation> {
        let place = place(node);
        let present = view.place(&place)?.and_then(|place| place.secret);
        let secret = present.unwrap_or_else(|| SecretId(random_bytes()));
        let (value, digest) = keyring.seal_value(secret, &Plaintext::new(codec::encode(self)));
        let create = Create {
            // The place says all: there is no name to hide.
            name: Sealed::nothing(),
            metadata: None,
            settings: SecretSettings {
                keep_versions: Some(1),
                ..SecretSettings::default()
            },
        };
        Ok(Operation::Put(Put {
            place,
            secret,
            create: present.is_none().then_some(create),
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

    fn standing(&self, checkpoint: &Checkpoint, node: &str) -> Standing {
        let signed = self
            .signatures
            .iter()
            .find(|(entry, _)| *entry == checkpoint.entry);
        let name = node_key_name(&checkpoint.origin, node);
        let verifier = StandardVerifier::new(&self.key).ok();
        let verifier = verifier.filter(|verifier| verifier.name() == name);
        let Some(((_, signature), verifier)) = signed.zip(verifier) else {
            return Standing::Missing;
        };
        if !verifier.verify(&checkpoint.text(), signature) {
            return Standing::Contradicts;
        }
        let signature = Signature::new(name, verifier.key_id(), signature.to_vec());
        signature.map_or(Standing::Missing, Standing::Signed)
    }
}

impl VerifierKeys {
    /// Those of a cluster.
    pub fn read(cluster: &Cluster, keyring: &Keyring) -> io::Result<Self> {
        let view = cluster.view();
        let log = Log::of(&view, keyring)?;
        let mut nodes = Vec::new();
        for node in members(cluster) {
            let stored = NodeSignatures::read(&view, keyring, &node)?;
            // After a restore there are those of before.
            let name = format!("{}+", node_key_name(&log.name, &node));
            let stored = stored.filter(|stored| stored.key.starts_with(&name));
            nodes.extend(stored.map(|stored| stored.key));
        }
        let verifier_key = |key: &CheckpointKey| key.verifier_key();
        let former = |log: &str| -> Vec<String> {
            let former = CheckpointKey::former_of_log(keyring, log);
            former.iter().map(verifier_key).collect()
        };
        let of_log = |log: &str| CheckpointKey::of_log(keyring, log).verifier_key();
        let before = log.continues.iter().map(|before| &before.log);
        Ok(Self {
            log: of_log(&log.name),
            former_logs: before
                .flat_map(|log| [former(log), vec![of_log(log)]].concat())
                .collect(),
            nodes,
            former: former(&log.name),
        })
    }

    /// All that ever signed as the log, or as one that it goes on from.
    pub fn of_log(&self) -> Vec<String> {
        [slice::from_ref(&self.log), &self.former, &self.former_logs].concat()
    }

    /// As whoever verifies is given them: the log's first, and none that leaked.
    pub fn all(&self) -> Vec<String> {
        [slice::from_ref(&self.log), &self.nodes].concat()
    }
}

impl Cosigned {
    /// Waits until every member signed a checkpoint, and tells who did. After [`PATIENCE`] a majority is enough, and at
    /// the deadline whatever there is.
    pub async fn collect(
        cluster: &Cluster,
        keyring: &Keyring,
        checkpoint: &Checkpoint,
        deadline: Instant,
    ) -> io::Result<Self> {
        let began = Instant::now();
        loop {
            let cosigned = Self::read(&cluster.view(), keyring, checkpoint, members(cluster))?;
            let (signed, unsigned) = (cosigned.signatures.len(), cosigned.unsigned_by.len());
            let now = Instant::now();
            let is_enough = unsigned == 0 || signed > unsigned && now >= began + PATIENCE;
            if is_enough || now >= deadline {
                return Ok(cosigned);
            }
            sleep_until(deadline.min(now + PAUSE)).await;
        }
    }

    /// The checkpoint with the log's signature and these.
    pub fn note(&self, keyring: &Keyring, checkpoint: &Checkpoint) -> String {
        let of_log = CheckpointKey::of_log(keyring, &checkpoint.origin).sign(checkpoint);
        checkpoint.note(&[&[of_log][..], &self.signatures].concat())
    }

    fn read(
        view: &StateView,
        keyring: &Keyring,
        checkpoint: &Checkpoint,
        members: BTreeSet<String>,
    ) -> io::Result<Self> {
        let mut cosigned = Self::default();
        for node in members {
            let stored = NodeSignatures::read(view, keyring, &node)?;
            let standing = stored.map_or(Standing::Missing, |stored| stored.standing(checkpoint, &node));
            match standing {
                Standing::Signed(signature) => {
                    cosigned.signatures.push(signature);
                    continue;
                }
                Standing::Missing => {}
                Standing::Contradicts => cosigned.contradicted_by.push(node.clone()),
            }
            cosigned.unsigned_by.push(node);
        }
        Ok(cosigned)
    }
}

/// The names of the cluster's members, in order.
pub fn members(cluster: &Cluster) -> BTreeSet<String> {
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

/// Where a node's signatures lie. The core knows the names of nodes: there is nothing to hide.
fn place(node: &str) -> Place {
    let hash = Sha256::digest(node);
    let mut name = [0; 16];
    name.copy_from_slice(&hash[..16]);
    Place {
        namespace: SYSTEM_NAMESPACE,
        store: Token::AUDIT_SIGNATURES,
        name: Token(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::audit::KeptRoots;
    use conclave_seal::Key;

    #[test]
    fn a_signature_counts_for_its_own_node_and_tree_only() {
        let keyring = Keyring::generate();
        let roots = KeptRoots {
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
        assert_eq!(stored.standing(&checkpoint, "n1"), Standing::Signed(signature));
        assert_eq!(stored.standing(&checkpoint, "n2"), Standing::Missing);
        let later = Checkpoint::new(&log, 6, roots);
        assert_eq!(stored.standing(&later, "n1"), Standing::Missing);
        let other_tree = KeptRoots {
            tree: [9; 32],
            ..roots
        };
        let other = Checkpoint::new(&log, 5, other_tree);
        assert_eq!(stored.standing(&other, "n1"), Standing::Contradicts);
    }

    /// What an earlier build stored is read, where it lay.
    #[test]
    fn the_stored_form_is_fixed() {
        let stored = NodeSignatures {
            key: "k".to_owned(),
            signatures: vec![(7, Bytes::from_static(b"ab"))],
        };
        assert_eq!(codec::encode(&stored), [1, 1, b'k', 1, 7, 2, b'a', b'b']);
        // The beginning of SHA-256 of "node-1".
        let Token(name) = place("node-1").name;
        assert_eq!(
            u128::from_be_bytes(name),
            0x3597_1be6_e9bb_024a_8955_82fe_0e42_e048
        );
    }
}
