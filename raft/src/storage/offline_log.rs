//! Read-only access to the log of a stopped node, to replay it into a state during recovery.

use super::{
    engine::LogEngine,
    log_store::{decode_entry, entries_end_key, entry_key, load},
    state_machine_adapter::{StateMachineAdapter, to_committed_entry},
};
use crate::{
    state_machine::{LogPosition, StateMachine, describe_position},
    types::LogId,
};
use std::{io, mem, sync::Arc};

/// The log of a node that is not running.
pub struct OfflineLog {
    engine: Arc<dyn LogEngine>,
    purged: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
}

impl OfflineLog {
    /// Reads the whole log and verifies every record.
    ///
    /// # Errors
    /// A record is corrupt or missing. The error names it.
    pub fn read(engine: Arc<dyn LogEngine>) -> io::Result<Self> {
        let memory = load(&*engine)?;
        Ok(Self {
            engine,
            purged: memory.purged,
            last: memory.last,
            committed: memory.committed,
        })
    }

    /// The position of the last entry.
    pub fn last(&self) -> Option<LogPosition> {
        self.last.map(LogPosition::from)
    }

    /// The last entry that the node knew to be committed.
    pub fn committed(&self) -> Option<LogPosition> {
        self.committed.map(LogPosition::from)
    }

    /// Applies all entries that the state does not have yet, committed or not.
    ///
    /// # Errors
    /// The data is corrupt, or the state ends before the log begins.
    pub fn apply_to(&self, state_machine: &dyn StateMachine) -> io::Result<()> {
        let applied = state_machine.applied()?.position;
        if self.purged.map(|purged| purged.index) > applied.map(|applied| applied.index) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the state ends at {}, but {} begins after {}: a part of the data directory was lost",
                    describe_position(applied),
                    self.engine.location(),
                    describe_position(self.purged.map(LogPosition::from)),
                ),
            ));
        }
        let location = self.engine.location();
        let mut next = applied.map_or(0, |applied| applied.index.saturating_add(1));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        self.engine
            .scan(entry_key(next)..entries_end_key(), &mut |_, value| {
                entries.push(to_committed_entry(decode_entry(value, next, &location)?, false));
                bytes += value.len();
                next += 1;
                if bytes >= StateMachineAdapter::APPLY_LIMIT_BYTES {
                    state_machine.apply(mem::take(&mut entries))?;
                    bytes = 0;
                }
                Ok(true)
            })?;
        state_machine.apply(entries).map(drop)
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::OfflineLog as AbandonedLog;
