//! The details of an audit entry about the use of a key.

use super::AuditEntry;
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_proto::bundle::ProvenRecord;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How long after an entry that opens a window its caller can use the key without another one (rule 17).
pub const KEY_WINDOW_MS: u64 = 60_000;
/// What a result says if it has entries that open a window or count calls.
pub const KEY_COUNTS_NOTICE: &str = "Uses of keys are counted: an entry that opens a window also permits the same \
    caller's calls of the next minute, and a later entry has their number. A node that crashes loses the counts of its \
    last minute.";

/// What a key version was used for. It never includes the input. A denied use has the default values.
///
/// The fields must stay in alphabetical order, like those of [`PlainRecord`](super::PlainRecord).
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUseDetails {
    /// Whether the entry includes calls that were served in an earlier window. Its `attempts` are the number of all its calls.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counts_earlier_calls: bool,
    /// The number of inputs of all its calls. A batch has several.
    pub items: u32,
    /// Whether the caller's next calls are only counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub opens_window: bool,
    /// The engine's name of the operation, such as `encrypt`.
    pub operation: String,
}

impl KeyUseDetails {
    /// Whether the entry stands for other calls than its own request.
    pub fn is_windowed(&self) -> bool {
        self.counts_earlier_calls || self.opens_window
    }
}

impl AuditEntry {
    /// What a key was used for, if the entry is that of a successful use. Each item is in one such entry.
    pub fn key_use(&self) -> Option<&KeyUseDetails> {
        let key_use = self.plain.as_ref().ok()?.as_ref()?.key_use.as_ref();
        key_use.filter(|_| self.action == Action::Use && self.outcome == OutcomeKind::Done)
    }
}

impl fmt::Display for KeyUseDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.items == 1 { "" } else { "s" };
        write!(f, "{}, {} item{plural}", self.operation, self.items)?;
        if self.counts_earlier_calls {
            f.write_str("; counts earlier calls")?;
        }
        if self.opens_window {
            f.write_str("; opens a window")?;
        }
        Ok(())
    }
}

/// The action of a bundle's entry whose leaf names `leaf_action`. It is the inverse of [`Action::in_leaf`].
pub fn proven_action(leaf_action: Action, line: &ProvenRecord) -> Action {
    // Quotes within JSON strings are escaped, so no name or path can contain this text.
    let is_use = |json: &str| json.contains(r#","key_use":{"#);
    match (leaf_action, &line.opening) {
        (Action::Get, Some(opening)) if is_use(&opening.plain) => Action::Use,
        _ => leaf_action,
    }
}
