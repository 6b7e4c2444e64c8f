//! The details of an audit entry that only the API layer can read, with their commitment, encryption and
//! decryption.

use super::{
    AggregatedSubjects, CertificateDetails, ForgeryEvidence, KeyUseDetails, RepeatedReadDetails,
    action_names::action_name, aggregated_subjects::SEVERAL_DETAIL, command_binding::CommandBinding,
    compact_details, history_note::NoteContent, redaction::redact_tokens,
};
use conclave_cluster::{
    apply::{AUDIT_SEGMENTS, CLUSTER_SETTINGS},
    command::{Activation, Operation, Put, Step},
    model::{Action, AuditRecord, AuditStub, Ciphertext, NameHmac, SecretId},
    node::Cluster,
};
use conclave_identity::{Caller, Decision};
use conclave_proto::{audit_entry::AuditedVaultRequest, identity::AuditIdentity};
use conclave_raft::identity::RaftId;
use conclave_seal::{Binding, DecryptError, Keyring, Kind, mac_once};
use conclave_types::name::{FullName, NamespacePath, SecretName, StoreName, StorePath};
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, fmt::Write, sync::Arc};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The plaintext details of an audit entry: caller, address, API and subject.
///
/// They are serialized as canonical JSON (RFC 8785), so the fields must stay in alphabetical order, and
/// numbers must be small integers. Fields that do not apply are omitted. A [`NewRecord`] borrows its strings,
/// because every request builds one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainRecord<Text = String> {
    /// The requested action, named as in the entry's leaf. Absent in format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Text>,
    /// The API that received the request.
    pub api: Text,
    /// The request in that API's own terms, if the API has paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<AuditedVaultRequest>,
    /// The number of aggregated metadata reads, repeated reads or uses of a key, if the unencrypted part does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// The certificate that a secrets engine issues or revokes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Box<CertificateDetails>>,
    /// Whether the request writes to something that does not exist yet. Since state machine version 15.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates: bool,
    /// The authorization decision and who made it, if one was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// What was done, if the action alone does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Text>,
    /// The tailnet node that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Text>,
    /// The format of these details, which is 2. Format 1 has no `action` or `operation`.
    pub format: u32,
    /// Who is behind the caller's credential. Absent if the principal already says so, and in entries from
    /// before release 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Arc<AuditIdentity>>,
    /// What a key was used for. It is present exactly in the entries of [`Action::Use`], whose leaves say `get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_use: Option<KeyUseDetails>,
    /// The path of the subject's mount, if `asked` is absent and the request named a mount. Since state machine version 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mount: Option<Text>,
    /// Whether that is a KV version 1 mount.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mount_is_v1: bool,
    /// The secret's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Text>,
    /// The subject's namespace; empty for the root namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Text>,
    /// The name of the node that received the request.
    pub node: Text,
    /// The digest of the command's [`CommandBinding`]. Absent in format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<Text>,
    /// The caller, as `type:name`.
    pub principal: Text,
    /// The client's `address:port`.
    pub remote: Text,
    /// Present if a read opens a window, or if the entry counts the reads of one. Since state machine version 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_reads: Option<RepeatedReadDetails>,
    /// The request ID.
    pub request_id: Text,
    /// The subject's store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Text>,
    /// What the requests of an aggregated denial were about, if that differed. Absent before state machine version 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subjects: Option<Box<AggregatedSubjects>>,
    /// What changed in a configuration record. Since state machine version 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Text>,
}

/// The details of a new entry, before encryption.
pub type NewRecord<'a> = PlainRecord<Cow<'a, str>>;

/// What an audit entry is about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    /// One secret.
    Secret(&'a FullName),
    /// A whole store.
    Store(&'a StorePath),
    /// Anything else, described by text that contains no secret name.
    Other(&'a str),
    /// Several subjects, in an aggregated entry.
    Several,
}

/// An owned [`Subject`].
#[derive(Clone, PartialEq, Eq)]
pub enum OwnedSubject {
    /// One secret.
    Secret(FullName),
    /// A whole store.
    Store(StorePath),
    /// Anything else, described by text that contains no secret name.
    Other(String),
    /// Several subjects, in an aggregated entry.
    Several,
}

/// The form in which details are encrypted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DetailsEncoding {
    Json,
    /// See [`compact_details`].
    Compact,
}

impl DetailsEncoding {
    /// The shortest encoding that every node of a cluster at this state machine version can read.
    fn for_version(state_machine_version: u32) -> Self {
        if state_machine_version >= AUDIT_SEGMENTS {
            Self::Compact
        } else {
            Self::Json
        }
    }
}

/// The length of the salt, which precedes the details in the plaintext.
const SALT_BYTES: usize = 32;
/// A capacity that fits the salt and most entries, so that the buffer is rarely reallocated.
const SALTED_BYTES: usize = 1536;
/// The maximum length of `address:port`, reached by an IPv6 address with a scope.
const ADDRESS_BYTES: usize = 58;
/// The `detail` of a put that deliberately left the new version inactive.
const NOT_ACTIVATED: &str = "not activated";

impl<'a> NewRecord<'a> {
    /// Builds the details of a request by `caller` to the named node.
    pub fn new(caller: &'a Caller, node: &'a str, subject: Subject<'a>) -> Self {
        let (namespace, store) = match subject {
            Subject::Secret(FullName { namespace, store, .. })
            | Subject::Store(StorePath { namespace, store }) => (Some(namespace), Some(store)),
            Subject::Other(_) | Subject::Several => (None, None),
        };
        let mount = match subject {
            _ if caller.asked.is_some() || caller.basis.is_empty() => None,
            Subject::Secret(name) => caller.basis.kv_mount(&name.store_path()),
            Subject::Store(store) => caller.basis.kv_mount(store),
            Subject::Other(_) | Subject::Several => None,
        };
        // Readers of `asked` expect `update` for every write.
        let mut asked = caller.asked.as_deref().cloned();
        let creation = asked.as_mut().filter(|request| request.operation == "create");
        let creates = creation.is_some();
        if let Some(request) = creation {
            "update".clone_into(&mut request.operation);
        }
        let mut remote = String::with_capacity(ADDRESS_BYTES);
        write!(remote, "{}", caller.remote).expect("writing into memory cannot fail");
        Self {
            action: None,
            api: caller.api.as_str().into(),
            asked,
            attempts: None,
            certificate: None,
            creates,
            decision: caller.decision.as_deref().cloned(),
            detail: match subject {
                Subject::Other(detail) => Some(redact_tokens(detail)),
                Subject::Several => Some(SEVERAL_DETAIL.into()),
                Subject::Secret(_) | Subject::Store(_) => None,
            },
            device: caller.device.as_deref().map(Cow::from),
            format: 2,
            identity: caller.identity.clone(),
            key_use: None,
            mount: mount.map(|(path, _)| path.into()),
            mount_is_v1: mount.is_some_and(|(_, is_v1)| is_v1),
            name: match subject {
                Subject::Secret(name) => Some(name.name.as_str().into()),
                Subject::Store(_) | Subject::Other(_) | Subject::Several => None,
            },
            namespace: namespace.map(|namespace| namespace.as_str().into()),
            node: node.into(),
            operation: None,
            principal: caller.principal.as_str().into(),
            remote: remote.into(),
            repeated_reads: None,
            request_id: (&*caller.request_id).into(),
            store: store.map(|store| store.as_str().into()),
            subjects: None,
            summary: None,
        }
    }

    /// Sets the number of metadata reads that the entry represents.
    pub fn with_attempts(self, attempts: u32) -> Self {
        let attempts = Some(attempts);
        Self { attempts, ..self }
    }

    /// Builds the step that runs `operation` and audits it for the caller. The encrypted details include a
    /// digest of the operation, so that they cannot be reused for another one without keys. The step is for
    /// this node of `cluster` to propose.
    pub fn step_for(
        self,
        cluster: &Cluster,
        keyring: &Keyring,
        caller: &Caller,
        action: Action,
        operation: Operation,
    ) -> Step {
        let version = cluster.state_machine_version();
        self.encoded_step(version, keyring, caller, action, operation, cluster.raft_id())
    }

    /// Like [`Self::step_for`], for the node with this Raft ID in a cluster of any version. The step is larger.
    pub fn step(
        self,
        keyring: &Keyring,
        caller: &Caller,
        action: Action,
        operation: Operation,
        node: Option<RaftId>,
    ) -> Step {
        self.encoded_step(1, keyring, caller, action, operation, node)
    }

    fn encoded_step(
        mut self,
        state_machine_version: u32,
        keyring: &Keyring,
        caller: &Caller,
        action: Action,
        operation: Operation,
        node: Option<RaftId>,
    ) -> Step {
        if let Operation::Put(Put {
            activation: Activation::Never,
            ..
        }) = &operation
        {
            // Streams need the exact text only for other actions: a `put` is never assumed to be active.
            self.detail = Some(match self.detail.as_deref().filter(|_| action == Action::Put) {
                Some(detail) => format!("{detail}; {NOT_ACTIVATED}").into(),
                None => NOT_ACTIVATED.into(),
            });
        }
        self.creates |= self.name.is_some()
            && matches!(
                operation,
                Operation::Create { .. } | Operation::Put(Put { create: Some(_), .. })
            );
        if state_machine_version < CLUSTER_SETTINGS {
            (self.creates, self.mount, self.mount_is_v1) = (false, None, false);
            if let Some(identity) = &mut self.identity
                && !identity.issued_policies.is_empty()
            {
                Arc::make_mut(identity).issued_policies.clear();
            }
        }
        let encoding = DetailsEncoding::for_version(state_machine_version);
        let principal = keyring.principal(&caller.principal);
        let claim = node.and_then(|node| CommandBinding::of(&operation, node, principal));
        self.action = Some(action_name(action.in_leaf()).into());
        self.key_use = (action == Action::Use).then(|| self.key_use.take().unwrap_or_default());
        self.operation = claim.map(|claim| claim.digest().into());
        let mut stub = self.encrypt(encoding, keyring, action, principal);
        // Apply knows what happens to a secret, so such a step needs a note only for its label.
        if caller
            .change
            .as_ref()
            .is_some_and(|change| change.label.is_some())
            && state_machine_version >= CLUSTER_SETTINGS
            && self.name.is_some()
            && operation.changes_a_secret()
        {
            NoteContent::attach(&mut stub, keyring, caller, None);
        }
        Step {
            preconditions: Vec::new(),
            operation,
            audit: Some(stub),
        }
    }

    /// Commits to the details under a fresh salt, and encrypts the salt and the details.
    fn encrypt(
        &self,
        encoding: DetailsEncoding,
        keyring: &Keyring,
        action: Action,
        principal: NameHmac,
    ) -> AuditStub {
        let mut details_commitment = [0; 32];
        let ciphertext = keyring.encrypt_salted(&BINDING, |salt| {
            let mut plaintext = Zeroizing::new(Vec::with_capacity(SALTED_BYTES));
            plaintext.extend_from_slice(salt);
            serde_json::to_writer(&mut *plaintext, self)
                .expect("strings and a number always have a JSON form");
            details_commitment = commitment(*salt, &plaintext[SALT_BYTES..]);
            if encoding == DetailsEncoding::Compact {
                let details_bytes = compact_details::encode(&mut plaintext[SALT_BYTES..]);
                // `Zeroizing` also wipes the spare capacity, which has the rest of the JSON.
                plaintext.truncate(SALT_BYTES + details_bytes);
            }
            plaintext
        });
        let index_keys = self.identity.as_deref().map(AuditIdentity::index_keys);
        let index_keys = index_keys.unwrap_or_default();
        AuditStub {
            action,
            principal,
            commitment: details_commitment,
            sealed: ciphertext,
            identities: keyring.stub_identities(&index_keys),
            history: None,
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_attempts`")]
    pub fn standing_for(self, attempts: u32) -> Self {
        self.with_attempts(attempts)
    }
}

impl PlainRecord {
    /// Decrypts the details and checks them against their commitment.
    pub fn open(
        keyring: &Keyring,
        ciphertext: &Ciphertext,
        expected_commitment: &[u8; 32],
    ) -> Result<Self, DecryptError> {
        let (_, json) = Self::open_text(keyring, ciphertext, expected_commitment)?;
        serde_json::from_str(&json).map_err(|_| DecryptError::Malformed)
    }

    /// Like [`Self::open`], but returns the salt and the canonical JSON that the commitment covers.
    pub fn open_text(
        keyring: &Keyring,
        ciphertext: &Ciphertext,
        expected_commitment: &[u8; 32],
    ) -> Result<([u8; SALT_BYTES], String), DecryptError> {
        let plaintext = keyring.decrypt(&BINDING, ciphertext)?;
        let (salt, details) = plaintext
            .split_first_chunk::<SALT_BYTES>()
            .ok_or(DecryptError::Malformed)?;
        let json = compact_details::decode(details).ok_or(DecryptError::Malformed)?;
        let equal: bool = commitment(*salt, &json).ct_eq(expected_commitment).into();
        if !equal {
            return Err(DecryptError::WrongDigest);
        }
        let json = String::from_utf8(json).map_err(|_| DecryptError::Malformed)?;
        Ok((*salt, json))
    }

    /// Returns evidence that these details do not belong to `record`. It needs no keys, and finds nothing in
    /// format 1.
    pub(super) fn forgery_evidence(&self, record: &AuditRecord) -> Option<ForgeryEvidence> {
        let is_other = |action: &&String| action.as_str() != action_name(record.action.in_leaf());
        if let Some(action) = self.action.as_ref().filter(is_other) {
            return Some(ForgeryEvidence::OtherAction(action.clone()));
        }
        if record.action == Action::Use && self.key_use.is_none() {
            return Some(ForgeryEvidence::OtherAction(action_name(Action::Get).to_owned()));
        }
        let is_other = |digest: &String| !CommandBinding::matches(record, digest);
        self.operation
            .as_ref()
            .is_some_and(is_other)
            .then_some(ForgeryEvidence::OtherRequest)
    }

    /// Whether the request created a version without activating it, whatever the action's name suggests.
    pub fn leaves_inactive(&self) -> bool {
        self.detail.as_deref() == Some(NOT_ACTIVATED)
    }

    /// Whether a node did this itself.
    pub(crate) fn is_by_node(&self) -> bool {
        self.principal.starts_with("uri:conclave://")
    }

    /// Returns the full name of the subject, if that is a secret.
    pub fn full_name(&self) -> Option<FullName> {
        let name = SecretName::new(self.name.as_deref()?).ok()?;
        Some(self.store_path()?.secret(name))
    }

    /// Returns the store that is the subject or contains it.
    pub fn store_path(&self) -> Option<StorePath> {
        Some(StorePath {
            namespace: NamespacePath::new(self.namespace.as_deref()?).ok()?,
            store: StoreName::new(self.store.as_deref()?).ok()?,
        })
    }

    /// Whether the subject is this secret.
    pub fn is_about(&self, name: &FullName) -> bool {
        self.name.as_deref() == Some(name.name.as_str())
            && self.store.as_deref() == Some(name.store.as_str())
            && self.namespace.as_deref() == Some(name.namespace.as_str())
    }
}

impl OwnedSubject {
    /// Borrows the subject.
    pub fn subject(&self) -> Subject<'_> {
        match self {
            Self::Secret(name) => Subject::Secret(name),
            Self::Store(store) => Subject::Store(store),
            Self::Other(words) => Subject::Other(words),
            Self::Several => Subject::Several,
        }
    }
}

impl From<Subject<'_>> for OwnedSubject {
    fn from(subject: Subject<'_>) -> Self {
        match subject {
            Subject::Secret(name) => Self::Secret(name.clone()),
            Subject::Store(store) => Self::Store(store.clone()),
            Subject::Other(words) => Self::Other(words.to_owned()),
            Subject::Several => Self::Several,
        }
    }
}

/// The policy names that fit into an audit entry. They are limited because every request has an entry, and
/// entries are retained for a long time.
pub fn truncated_policies(policies: &[String]) -> Vec<String> {
    let mut budget_bytes = 512_usize;
    let fits = |policy: &&String| {
        let remaining_bytes = budget_bytes.checked_sub(policy.len());
        remaining_bytes
            .inspect(|remaining_bytes| budget_bytes = *remaining_bytes)
            .is_some()
    };
    policies.iter().take_while(fits).cloned().collect()
}

/// The associated data has no secret ID: an entry may be about no secret, and it outlives its secret.
const BINDING: Binding = Binding {
    secret: SecretId([0; 16]),
    kind: Kind::AuditRecord,
    sealed_revision: None,
};

/// Computes the commitment: HMAC-SHA-256 keyed with the salt. It is binding, and hides the details from
/// anyone without the salt.
pub(super) fn commitment(salt: [u8; SALT_BYTES], json: &[u8]) -> [u8; 32] {
    mac_once(&salt, json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_identity::{ApiKind, Effect};
    use proptest::prelude::*;

    fn caller() -> Caller {
        Caller {
            principal: "email:alice@example.org".parse().unwrap(),
            account: None,
            device: None,
            grants: Default::default(),
            basis: Default::default(),
            decision: None,
            asked: None,
            identity: None,
            remote: "192.0.2.7:4711".parse().unwrap(),
            api: ApiKind::Setec,
            request_id: "r-1".into(),
            change: None,
        }
    }

    #[test]
    fn the_canonical_form_is_fixed() {
        let (caller, name) = (caller(), FullName::setec("prod/db").unwrap());
        let record = PlainRecord {
            action: Some("get".into()),
            operation: Some("00ff".into()),
            ..PlainRecord::new(&caller, "n1", Subject::Secret(&name))
        };
        assert_eq!(
            serde_json::to_string(&record).unwrap(),
            r#"{"action":"get","api":"setec","format":2,"name":"prod/db","namespace":"","node":"n1","operation":"00ff","principal":"email:alice@example.org","remote":"192.0.2.7:4711","request_id":"r-1","store":"secret"}"#
        );
        // Format 1 still parses.
        let first = r#"{"api":"setec","format":1,"name":"prod/db","namespace":"","node":"n1","principal":"email:alice@example.org","remote":"192.0.2.7:4711","request_id":"r-1","store":"secret"}"#;
        let first: PlainRecord = serde_json::from_str(first).unwrap();
        assert!(first.is_about(&name) && first.action.is_none());
    }

    proptest! {
        #[test]
        fn details_serialize_as_canonical_json(text: String, other: Option<String>, attempts: Option<u32>) {
            let decision = Decision {
                decided_by: text.clone(),
                decision_id: text.clone(),
                effect: Effect::Deny,
                obligations: other.iter().cloned().collect(),
                purpose: text.clone(),
                resource_ref: text.clone(),
                subject: text.clone(),
            };
            let asked = AuditedVaultRequest {
                namespace: other.clone(),
                operation: text.clone(),
                path: text.clone(),
                policies: attempts.map(|_| text.clone()).into_iter().collect(),
                token: other.clone(),
            };
            let mut identity = AuditIdentity::default();
            for field in [
                &mut identity.auth_accessor,
                &mut identity.auth_mount,
                &mut identity.auth_namespace,
                &mut identity.device,
                &mut identity.entity_id,
                &mut identity.entity_name,
                &mut identity.issued, &mut identity.job,
                &mut identity.key,
                &mut identity.method,
                &mut identity.principal,
                &mut identity.role,
                &mut identity.secret_id_accessor,
                &mut identity.user,
            ] {
                *field = Some(text.clone());
            }
            identity.tags = other.iter().cloned().collect();
            identity.issued_policies = identity.tags.clone();
            identity.created_by = Some(Box::new(identity.clone()));
            let subjects = AggregatedSubjects {
                named: vec![crate::NamedSubject {
                    attempts: 1,
                    name: other.clone(),
                    namespace: text.clone(),
                    store: text.clone(),
                }],
                other: 2,
                unnamed: 3,
            };
            let record = PlainRecord {
                action: other.clone(),
                api: text.clone(),
                asked: attempts.map(|_| asked),
                attempts,
                certificate: attempts.map(|_| Box::new(CertificateDetails {
                    expires_ms: Some(1_798_623_667_000),
                    is_continuation: true,
                    is_stored: true,
                    issuer: text.clone(),
                    kind: text.clone(),
                    list: text.clone(),
                    names: vec![text.clone()],
                    role: other.clone(),
                    serial: text.clone(),
                })),
                creates: true,
                mount: other.clone(),
                mount_is_v1: true,
                decision: attempts.map(|_| decision),
                detail: other.clone(),
                device: Some(text.clone()),
                format: 1,
                key_use: attempts.map(|items| KeyUseDetails {
                    counts_earlier_calls: true,
                    items,
                    opens_window: true,
                    operation: text.clone(),
                }),
                identity: attempts.map(|_| Arc::new(identity)),
                name: other.clone(),
                namespace: Some(text.clone()),
                node: text.clone(),
                operation: other.clone(),
                repeated_reads: attempts.map(|window_s| RepeatedReadDetails {
                    counted: Some(crate::CountedReads {
                        first_ms: 1_798_623_667_000,
                        last_ms: 1_798_623_668_000,
                    }),
                    window_s: Some(window_s),
                }),
                principal: text.clone(),
                remote: text.clone(),
                request_id: text,
                store: other.clone(),
                summary: other,
                subjects: attempts.map(|_| Box::new(subjects)),
            };
            let canonical = serde_json_canonicalizer::to_vec(&record).unwrap();
            prop_assert_eq!(serde_json::to_vec(&record).unwrap(), canonical);
        }
    }

    #[test]
    fn decrypts_only_with_its_own_commitment() {
        let (keyring, caller) = (Keyring::generate(), caller());
        let record = PlainRecord::new(&caller, "n1", Subject::Other("status"));
        let stub = record.encrypt(DetailsEncoding::Json, &keyring, Action::Operate, NameHmac::NONE);
        let again = record.encrypt(DetailsEncoding::Json, &keyring, Action::Operate, NameHmac::NONE);
        assert_ne!(stub.commitment, again.commitment, "each has a salt of its own");
        let opened = PlainRecord::open(&keyring, &stub.sealed, &stub.commitment).unwrap();
        let written = serde_json::to_string(&record).unwrap();
        assert_eq!(serde_json::to_string(&opened).unwrap(), written);
        let other = PlainRecord::open(&keyring, &stub.sealed, &again.commitment);
        assert_eq!(other.err(), Some(DecryptError::WrongDigest));
        assert!(PlainRecord::open(&Keyring::generate(), &stub.sealed, &stub.commitment).is_err());
    }

    #[test]
    fn details_are_compact_only_once_every_node_can_read_them() {
        let (keyring, caller) = (Keyring::generate(), caller());
        let name = FullName::setec("prod/db").unwrap();
        let record = PlainRecord::new(&caller, "n1", Subject::Secret(&name));
        let json = serde_json::to_string(&record).unwrap();
        let [before, after] = [AUDIT_SEGMENTS - 1, AUDIT_SEGMENTS].map(|version| {
            let encoding = DetailsEncoding::for_version(version);
            let stub = record.encrypt(encoding, &keyring, Action::Get, NameHmac::NONE);
            let (salt, opened) = PlainRecord::open_text(&keyring, &stub.sealed, &stub.commitment).unwrap();
            assert_eq!(opened, json);
            assert_eq!(stub.commitment, commitment(salt, json.as_bytes()));
            keyring.decrypt(&BINDING, &stub.sealed).unwrap()[SALT_BYTES..].to_vec()
        });
        assert_eq!(before, json.as_bytes());
        assert!(after.len() < before.len() / 2);
    }

    #[test]
    fn fields_for_audit_devices_need_their_state_machine_version() {
        let (keyring, mut caller, mut identity) = (Keyring::generate(), caller(), AuditIdentity::default());
        identity.issued_policies.push("root".to_owned());
        caller.identity = Some(Arc::new(identity));
        for version in [CLUSTER_SETTINGS - 1, CLUSTER_SETTINGS] {
            let mut record = PlainRecord::new(&caller, "n1", Subject::Several);
            (record.creates, record.mount, record.mount_is_v1) = (true, Some("kv/".into()), true);
            let operation = Operation::Look(conclave_cluster::command::MetadataRead::Several { looks: 1 });
            let stub = record
                .encoded_step(version, &keyring, &caller, Action::Info, operation, None)
                .audit
                .unwrap();
            let (_, json) = PlainRecord::open_text(&keyring, &stub.sealed, &stub.commitment).unwrap();
            for field in ["creates", "mount", "issued_policies"] {
                assert_eq!(json.contains(field), version == CLUSTER_SETTINGS, "{json}");
            }
        }
    }

    /// The expected value comes from another program: HMAC-SHA-256 of the canonical JSON, keyed with the
    /// salt.
    #[test]
    fn the_commitment_is_fixed() {
        let digest = commitment([7; SALT_BYTES], br#"{"format":1}"#);
        let written = hex::encode(digest);
        assert_eq!(
            written,
            "70725e33cf3bcad3e9cb6cb311df79e1930b4944cf4912633f69e1ffd698ebeb"
        );
    }

    #[test]
    fn the_ciphertext_contains_no_plaintext() {
        let keyring = Keyring::generate();
        let stub = PlainRecord::new(&caller(), "n1", Subject::Several).encrypt(
            DetailsEncoding::Compact,
            &keyring,
            Action::Get,
            NameHmac::NONE,
        );
        let bytes = conclave_raft::codec::encode(&stub);
        for marker in ["alice", "192.0.2.7", "setec", "several"] {
            assert!(
                !bytes
                    .windows(marker.len())
                    .any(|window| window == marker.as_bytes())
            );
        }
    }
}
