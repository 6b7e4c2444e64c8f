//! The details of audit entries about reads that share entries (rule 20).

use super::AuditEntry;
use conclave_cluster::model::{Action, OutcomeKind};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum length of a window for reads, in seconds.
pub const READ_WINDOW_MAX_S: u32 = 300;
/// How long after a window's end a healthy node has logged its count.
pub const READ_COUNT_DELAY_MS: u64 = 5_000;
/// What a result says if it has entries that open a window for reads or count them.
pub const READ_COUNTS_NOTICE: &str = "Repeated reads are counted: an entry that opens a window also permits the same \
    caller's reads of that version until the window ends, and a later entry has their number. A node that crashes loses \
    the counts of its open windows.";

/// An entry's part in a window. Exactly one field is set.
///
/// The fields must stay in alphabetical order, like those of [`PlainRecord`](super::PlainRecord).
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RepeatedReadDetails {
    /// Set if the entry counts reads that were served earlier. Its `attempts` are their number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counted: Option<CountedReads>,
    /// Set if the entry is a read after which the caller's reads of that version are only counted, for this many seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window_s: Option<u32>,
}

/// When counted reads were served, in state time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountedReads {
    /// The time of the first, in milliseconds.
    pub first_ms: u64,
    /// The time of the last, in milliseconds.
    pub last_ms: u64,
}

impl AuditEntry {
    /// The entry's part in a window, if it has one. A read that fails opens none.
    pub fn repeated_reads(&self) -> Option<RepeatedReadDetails> {
        let details = self.plain.as_ref().ok()?.as_ref()?.repeated_reads;
        details.filter(|_| self.action == Action::Get && self.outcome == OutcomeKind::Done)
    }
}

impl fmt::Display for RepeatedReadDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.window_s {
            Some(window_s) => write!(f, "opens a window of {window_s} s"),
            None => f.write_str("counts earlier reads"),
        }
    }
}
