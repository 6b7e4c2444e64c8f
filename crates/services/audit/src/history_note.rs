//! What the API layer adds to a step's history (rule 22): the change that it belongs to, and the object's contents.

use conclave_cluster::model::{AuditStub, HistoryNote, HistoryTag, SecretId};
use conclave_identity::Caller;
use conclave_proto::{history::ObjectDifference, identity::AuditIdentity};
use conclave_seal::{Binding, DecryptError, Keyring, Kind};
use conclave_types::{name::NamespacePath, plaintext};
use serde::{Deserialize, Serialize, de::IgnoredAny};

/// The plaintext of a note. It is stored, so fields added later need a default.
#[derive(Serialize, Deserialize)]
pub struct NoteContent {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectChange>,
}

/// A step's change of a configuration record. The fields are those of `HistoryView` and `ConfigurationEvent`.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct ObjectChange<Difference = ObjectDifference> {
    /// The storage path of its namespace.
    pub namespace: String,
    pub kind: String,
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown_name: Option<String>,
    pub mount_accessor: Option<String>,
    pub path: String,
    pub state: String,
    pub summary: String,
    pub difference: Difference,
}

impl<Difference> ObjectChange<Difference> {
    /// The second path of an object whose `path` has its ID.
    pub fn path_by_name(&self) -> Option<String> {
        match self.kind.as_str() {
            "group" => Some(format!("identity/group/name/{}", self.name)),
            "person" => Some(format!("identity/entity/name/{}", self.name)),
            _ => None,
        }
    }
}

impl ObjectChange {
    /// The IDs and names of the subgroups that a group lost.
    pub fn removed_subgroups(&self) -> impl Iterator<Item = (&String, &String)> {
        let subgroups = self.difference.members.get("member_group_ids");
        subgroups.into_iter().flat_map(|subgroups| &subgroups.removed)
    }
}

/// A change without the object's contents, which are most of the cost of decoding it.
pub type ObjectOutline = ObjectChange<IgnoredAny>;

/// A test of an object by its outline.
pub type OutlineFilter = dyn Fn(&ObjectOutline) -> bool + Send + Sync;

/// The part of [`NoteContent`] that has the outline.
#[derive(Deserialize)]
struct NoteOutline {
    object: Option<ObjectOutline>,
}

impl NoteContent {
    /// Adds a note to the stub of a step by `caller`.
    pub fn attach(
        stub: &mut AuditStub,
        keyring: &Keyring,
        caller: &Caller,
        object: Option<(HistoryTag, ObjectChange)>,
    ) {
        let label = caller.change.as_ref().and_then(|change| change.label.as_ref());
        let change = match label {
            // A key has no space. With the account, no other caller can add to this change.
            Some(label) => {
                let administrator =
                    administrator_behind(caller.principal.as_str(), caller.identity.as_deref());
                let account = administrator.and_then(|administrator| administrator.principal.as_deref());
                let account = account.unwrap_or(caller.account().as_str());
                keyed_tag(keyring, "history label", &format!("{} {account}", label.key))
            }
            None => request_tag(keyring, &caller.request_id),
        };
        let (object_tag, object) = object.unzip();
        let content = Self {
            title: label
                .map(|label| label.title.clone())
                .filter(|title| !title.is_empty()),
            object,
        };
        stub.history = Some(Box::new(HistoryNote {
            change,
            object: object_tag,
            content: keyring.encrypt(&binding(&stub.commitment, change), &plaintext::json(&content)),
        }));
    }

    /// Decrypts the note of the audit entry with this commitment.
    pub fn open(keyring: &Keyring, note: &HistoryNote, commitment: &[u8; 32]) -> Result<Self, DecryptError> {
        let json = keyring.decrypt(&binding(commitment, note.change), &note.content)?;
        serde_json::from_slice(&json).map_err(|_| DecryptError::Malformed)
    }

    /// Like [`Self::open`], for only the outline of the object. `None` if the note has none, or is unreadable.
    pub fn open_outline(
        keyring: &Keyring,
        note: &HistoryNote,
        commitment: &[u8; 32],
    ) -> Option<ObjectOutline> {
        let json = keyring
            .decrypt(&binding(commitment, note.change), &note.content)
            .ok()?;
        serde_json::from_slice::<NoteOutline>(&json).ok()?.object
    }
}

/// The administrator who exchanged their own credential for this root token, as the CLI does during a command. Requests with
/// either have the same author.
pub fn administrator_behind<'a>(
    principal: &str,
    identity: Option<&'a AuditIdentity>,
) -> Option<&'a AuditIdentity> {
    let is_named = |creator: &AuditIdentity, start: &str| {
        let principal = creator.principal.as_deref();
        principal.is_some_and(|principal| principal.starts_with(start))
    };
    let creator = identity?.created_by.as_deref()?;
    // `auth/token/create` puts `token-` before every name that a caller chooses.
    let is_exchanged = match principal.rsplit_once('/')?.0 {
        "token:root" | "token:temporary-root" => true,
        "token:token-import" => is_named(creator, "token:root/"),
        _ => false,
    };
    let administrator = creator.chain().find(|creator| !is_named(creator, "token:"));
    administrator.or(creator.chain().last()).filter(|_| is_exchanged)
}

/// The tag of a change that is one request.
pub fn request_tag(keyring: &Keyring, request_id: &str) -> HistoryTag {
    keyed_tag(keyring, "history request", request_id)
}

/// A keyed digest of `text`. No registry record has the kind `purpose`.
pub fn keyed_tag(keyring: &Keyring, purpose: &str, text: &str) -> HistoryTag {
    let digest = keyring.record(&NamespacePath::root(), purpose, text);
    HistoryTag(*digest.0.first_chunk().expect("a digest has 16 bytes"))
}

/// Ties a note to its author's audit entry and to its change.
fn binding(commitment: &[u8; 32], change: HistoryTag) -> Binding {
    Binding {
        secret: SecretId(*commitment.first_chunk().expect("a commitment has 32 bytes")),
        kind: Kind::HistoryNote,
        sealed_revision: Some(u64::from_be_bytes(change.0)),
    }
}
