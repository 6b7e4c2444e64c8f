//! The details of an audit entry about the use of a key.

use conclave_cluster::model::Action;
use conclave_proto::bundle::ProvenRecord;
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a key version was used for. It never includes the input. A denied use has the default values.
///
/// The fields must stay in alphabetical order, like those of [`PlainRecord`](super::PlainRecord).
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUseDetails {
    /// The number of inputs, which is more than one in a batch.
    pub items: u32,
    /// The engine's name of the operation, such as `encrypt`.
    pub operation: String,
}

impl fmt::Display for KeyUseDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.items == 1 { "" } else { "s" };
        write!(f, "{}, {} item{plural}", self.operation, self.items)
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
