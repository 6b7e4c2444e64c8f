//! Reads the audit log for a task of this node, such as an audit device. It has no caller, so nothing is authorized or
//! audited, and it takes no stream slot.

use super::{
    Streams,
    numbering::EventNumbering,
    reader::{NextEntries, Reader},
    source::EntrySource,
};
use crate::operations::{OperationError, StreamKind};
use conclave_audit::AuditEntry;
use futures::{FutureExt, future::BoxFuture};
use std::ops::RangeInclusive;
use tokio::time::Instant;

/// A cursor in the audit log. A position is a number of entries, from the start of the log.
pub struct AuditFollower {
    reader: Reader,
    source: EntrySource,
}

/// Consecutive audit entries.
pub struct FollowedEntries {
    next: NextEntries,
    gap_ids: Option<RangeInclusive<u64>>,
}

impl Streams {
    /// Creates a follower that starts after a position.
    pub fn follow(&self, position: u64) -> AuditFollower {
        AuditFollower {
            reader: self.read_after(position, StreamKind::Audit),
            source: self.source.clone(),
        }
    }
}

impl AuditFollower {
    /// The next entries, or `None` if there are none by `until`.
    pub fn next_entries(
        &mut self,
        until: Instant,
    ) -> BoxFuture<'_, Result<Option<FollowedEntries>, OperationError>> {
        async move {
            let Some(next) = self.reader.next(until, None).await? else {
                return Ok(None);
            };
            let mut gap_ids = None;
            if next.pruned_count > 0 {
                let (numbering, last) = (
                    EventNumbering::from_state(&self.source.view())?,
                    next.start_position(),
                );
                gap_ids = Some(numbering.event_id(last + 1 - next.pruned_count)..=numbering.event_id(last));
            }
            Ok(Some(FollowedEntries { next, gap_ids }))
        }
        .boxed()
    }
}

impl FollowedEntries {
    pub fn entries(&self) -> impl Iterator<Item = &AuditEntry> {
        self.next.entries().iter().map(|record| &record.entry)
    }

    /// The position after the last entry.
    pub fn end_position(&self) -> u64 {
        self.next.start_position() + self.next.entries().len() as u64
    }

    /// The number and the event IDs of the entries before the first that were pruned or lost, if there are any.
    pub fn gap(&self) -> Option<(u64, RangeInclusive<u64>)> {
        Some((self.next.pruned_count, self.gap_ids.clone()?))
    }
}
