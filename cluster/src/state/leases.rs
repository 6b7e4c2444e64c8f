//! Leases as they are stored, and whether one lives.
//!
//! That is judged by time and by what is above a lease, never by whether rows are left of it: those go later.

use super::{
    key_range::{Direction, KeyRange},
    rows::{Rows, lease_handle_key},
    table::Table,
    view::StateView,
};
use crate::{
    command::LeaseView,
    model::{LeaseId, LeaseRecord, LeaseState, Sealed, Token},
};
use std::io;

/// So many bytes of contents a page has at most, or one content.
const PAGE_BYTES: usize = 16 * 1024 * 1024;

impl StateView {
    /// A lease. `now_ms` is the time at which it is to live, or that of the state if that is later; a reader has it
    /// from [`crate::node::Freshness::now_ms`], for the time of an idle cluster's state stands still.
    pub fn lease(&self, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseView>> {
        match self.get::<LeaseRecord>(Table::Lease, &lease.0)? {
            Some(record) => self.seen(lease, record, now_ms),
            None => Ok(None),
        }
    }

    fn seen(&self, lease: LeaseId, record: LeaseRecord, now_ms: u64) -> io::Result<Option<LeaseView>> {
        // Of one that was released, the row alone stays for those that hung on it.
        let Some(content) = self.get::<Sealed>(Table::LeaseContent, &lease.0)? else {
            return Ok(None);
        };
        let now_ms = now_ms.max(self.time_ms());
        let is_living = record.stands(now_ms) && all_above(self, &record, |above| above.stands(now_ms))?;
        Ok(Some(record.view(lease, content, is_living)))
    }

    /// The lease with this handle in its store, as [`Self::lease`] shows it.
    pub fn lease_by_handle(&self, store: Token, handle: Token, now_ms: u64) -> io::Result<Option<LeaseView>> {
        let lease = self.get::<LeaseId>(Table::LeaseByHandle, &lease_handle_key(store, handle))?;
        match lease {
            Some(lease) => self.lease(lease, now_ms),
            None => Ok(None),
        }
    }

    /// The next leases of a store by handle after `after`, as [`Self::lease`] shows them: at most `limit`, and fewer
    /// where they are large. After the last there are none.
    pub fn leases_of(
        &self,
        store: Token,
        after: Option<Token>,
        limit: usize,
        now_ms: u64,
    ) -> io::Result<Vec<LeaseView>> {
        let mut range = KeyRange::prefix(&store.0);
        if let Some(after) = after {
            range.start = [&lease_handle_key(store, after)[..], &[0]].concat();
        }
        let mut cursor = self.cursor(Table::LeaseByHandle, &range, Direction::Ascending);
        let (mut leases, mut bytes) = (Vec::new(), 0);
        while leases.len() < limit
            && bytes < PAGE_BYTES
            && let Some((_, row)) = cursor.next()?
        {
            let lease: LeaseId = self.decode(Table::LeaseByHandle, row)?;
            let lease = self.lease(lease, now_ms)?;
            let lease =
                lease.ok_or_else(|| self.damage(Table::LeaseByHandle, "it names a lease that is missing"))?;
            bytes += lease.content.ciphertext.len();
            leases.push(lease);
        }
        Ok(leases)
    }

    /// The next leases of all stores by id after `after`, at the state's time: at most `limit`, and fewer where they
    /// are large. After the last there are none.
    pub fn leases(&self, after: Option<LeaseId>, limit: usize) -> io::Result<Vec<LeaseView>> {
        let start = after.map_or_else(Vec::new, |after| [&after.0[..], &[0]].concat());
        let mut cursor = self.cursor(Table::Lease, &KeyRange::from(start), Direction::Ascending);
        let (mut leases, mut bytes) = (Vec::new(), 0);
        while leases.len() < limit
            && bytes < PAGE_BYTES
            && let Some((key, row)) = cursor.next()?
        {
            let lease = key.try_into().map(LeaseId);
            let lease = lease.map_err(|_| self.damage(Table::Lease, "a key is malformed"))?;
            if let Some(lease) = self.seen(lease, self.decode(Table::Lease, row)?, 0)? {
                bytes += lease.content.ciphertext.len();
                leases.push(lease);
            }
        }
        Ok(leases)
    }

    /// How many rows there are of leases, for tests.
    #[doc(hidden)]
    pub fn lease_rows(&self) -> io::Result<u64> {
        let mut rows = 0;
        for table in [
            Table::Lease,
            Table::LeaseContent,
            Table::LeaseByHandle,
            Table::LeaseEnd,
            Table::EndedLease,
            Table::LeaseBelow,
        ] {
            let mut cursor = self.cursor(table, &KeyRange::default(), Direction::Ascending);
            while cursor.next()?.is_some() {
                rows += 1;
            }
        }
        Ok(rows)
    }
}

/// A lease that lives at this time, and all that it hangs on.
pub fn living_lease(rows: &impl Rows, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseRecord>> {
    let record: Option<LeaseRecord> = rows.get(Table::Lease, &lease.0)?;
    match record.filter(|record| record.stands(now_ms)) {
        Some(record) if all_above(rows, &record, |above| above.stands(now_ms))? => Ok(Some(record)),
        _ => Ok(None),
    }
}

/// Whether all that a lease hangs on `lives`. It hangs on nothing above one that was released: the row of that stays as
/// long as anything hangs directly on it. Any other that is missing died.
pub fn all_above(
    rows: &impl Rows,
    record: &LeaseRecord,
    lives: impl Fn(&LeaseRecord) -> bool,
) -> io::Result<bool> {
    let (mut parent, mut made_ms) = (record.parent, record.made_ms);
    for _ in 0..record.depth {
        let Some(id) = parent else { break };
        let above: Option<LeaseRecord> = rows.get(Table::Lease, &id.0)?;
        // A younger one has the id of one that died: whoever has a node's certificate revives nothing by granting it
        // anew.
        let Some(above) = above.filter(|above| above.made_ms <= made_ms) else {
            return Ok(false);
        };
        match above.state {
            LeaseState::Released { .. } => return Ok(true),
            _ if !lives(&above) => return Ok(false),
            _ => (parent, made_ms) = (above.parent, above.made_ms),
        }
    }
    Ok(parent.is_none())
}
