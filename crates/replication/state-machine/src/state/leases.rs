//! Reads leases and decides whether they are valid (rule 16).
//!
//! Validity depends on the time and on the lease's ancestors, never on whether its rows exist: those are
//! deleted later.

use super::{
    key_range::{Direction, KeyRange},
    meta::{LEASES_KEY, LeaseMeta},
    row_access::Rows,
    rows::{due_lease_of_key, lease_handle_key},
    table::Table,
    view::StateView,
};
use crate::{
    command::LeaseView,
    model::{Ciphertext, LeaseId, LeaseRecord, LeaseState, NameHmac},
};
use std::{io, ops::ControlFlow};

/// Maximum size of the contents in one page. A single lease may exceed it.
const PAGE_BYTES: usize = 16 * 1024 * 1024;

impl StateView {
    /// Looks up a lease. Its validity is evaluated at the later of `now_ms` and the state time. Take `now_ms`
    /// from `Freshness::now_ms`, because an idle cluster's state time does not advance.
    pub fn lease(&self, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseView>> {
        match self.get::<LeaseRecord>(Table::Lease, &lease.0)? {
            Some(record) => self.lease_view(lease, record, now_ms),
            None => Ok(None),
        }
    }

    fn lease_view(&self, lease: LeaseId, record: LeaseRecord, now_ms: u64) -> io::Result<Option<LeaseView>> {
        // A released lease keeps only its record, for its orphans.
        let Some(content) = self.get::<Ciphertext>(Table::LeaseContent, &lease.0)? else {
            return Ok(None);
        };
        let now_ms = now_ms.max(self.time_ms());
        let is_living = record.is_valid_at(now_ms)
            && all_ancestors(self, &record, |ancestor| ancestor.is_valid_at(now_ms))?;
        Ok(Some(record.view(lease, content, is_living)))
    }

    /// Like [`Self::lease`], by store and handle.
    pub fn lease_by_handle(
        &self,
        store: NameHmac,
        handle: NameHmac,
        now_ms: u64,
    ) -> io::Result<Option<LeaseView>> {
        let lease = self.get::<LeaseId>(Table::LeaseByHandle, &lease_handle_key(store, handle))?;
        match lease {
            Some(lease) => self.lease(lease, now_ms),
            None => Ok(None),
        }
    }

    /// A page of a store's leases in handle order, after `after`. It has at most `limit`, fewer if they are
    /// large, and is empty at the end.
    pub fn leases_of(
        &self,
        store: NameHmac,
        after: Option<NameHmac>,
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
            let lease = lease
                .ok_or_else(|| self.corruption_error(Table::LeaseByHandle, "it refers to a missing lease"))?;
            bytes += lease.content.ciphertext.len();
            leases.push(lease);
        }
        Ok(leases)
    }

    /// Visits the store, handle and ID of the leases whose store and handle together start with `prefix`, in that order, from
    /// `start` on. It reads only the index, which can include leases that have just expired.
    pub fn scan_lease_handles(
        &self,
        prefix: &[u8],
        start: &[u8],
        visit: &mut dyn FnMut(NameHmac, NameHmac, LeaseId) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut range = KeyRange::prefix(prefix);
        if start.starts_with(prefix) {
            range.start = start.to_vec();
        }
        let mut cursor = self.cursor(Table::LeaseByHandle, &range, Direction::Ascending);
        while let Some((key, row)) = cursor.next()? {
            let parts = key.split_first_chunk::<16>();
            let parts = parts.and_then(|(store, handle)| Some((*store, <[u8; 16]>::try_from(handle).ok()?)));
            let (store, handle) =
                parts.ok_or_else(|| self.corruption_error(Table::LeaseByHandle, "a key is malformed"))?;
            let lease: LeaseId = self.decode(Table::LeaseByHandle, row)?;
            if visit(NameHmac(store), NameHmac(handle), lease).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// A lease's record, whether or not the lease is valid.
    pub fn lease_record(&self, lease: LeaseId) -> io::Result<Option<LeaseRecord>> {
        self.get(Table::Lease, &lease.0)
    }

    /// Visits the leases that expire by `until_ms` and are not yet marked as ended, with their expiry times.
    pub fn scan_expiring_leases(&self, until_ms: u64, visit: &mut dyn FnMut(u64, LeaseId)) -> io::Result<()> {
        let due: LeaseMeta = self.get(Table::Meta, LEASES_KEY)?.unwrap_or_default();
        self.scan_due_leases(Table::LeaseEnd, due.first_end_ms, until_ms, visit)
    }

    /// Visits the leases that ended from this log index on, with that index. A lease is listed at least until the outcomes up
    /// to its end have left the retry window. Its descendants may be missing.
    pub fn scan_ended_leases(&self, from_index: u64, visit: &mut dyn FnMut(u64, LeaseId)) -> io::Result<()> {
        self.scan_due_leases(Table::EndedLease, from_index, u64::MAX, visit)
    }

    fn scan_due_leases(
        &self,
        table: Table,
        from: u64,
        until: u64,
        visit: &mut dyn FnMut(u64, LeaseId),
    ) -> io::Result<()> {
        let range = KeyRange::from(from.to_be_bytes().to_vec());
        let mut cursor = self.cursor(table, &range, Direction::Ascending);
        while let Some((key, _)) = cursor.next()? {
            let due_lease = due_lease_of_key(key);
            let (due, lease) = due_lease.ok_or_else(|| self.corruption_error(table, "a key is malformed"))?;
            if due > until {
                break;
            }
            visit(due, lease);
        }
        Ok(())
    }

    /// A page of all leases in ID order, after `after`, evaluated at the state time. It has at most `limit`,
    /// fewer if they are large, and is empty at the end.
    pub fn leases(&self, after: Option<LeaseId>, limit: usize) -> io::Result<Vec<LeaseView>> {
        self.leases_where(after, limit, &|_| true)
    }

    /// Like [`Self::leases`], for those that `is_match` accepts. It does not read the contents of the others.
    pub fn leases_where(
        &self,
        after: Option<LeaseId>,
        limit: usize,
        is_match: &dyn Fn(&LeaseRecord) -> bool,
    ) -> io::Result<Vec<LeaseView>> {
        let start = after.map_or_else(Vec::new, |after| [&after.0[..], &[0]].concat());
        let mut cursor = self.cursor(Table::Lease, &KeyRange::from(start), Direction::Ascending);
        let (mut leases, mut bytes) = (Vec::new(), 0);
        while leases.len() < limit
            && bytes < PAGE_BYTES
            && let Some((key, row)) = cursor.next()?
        {
            let lease = key.try_into().map(LeaseId);
            let lease = lease.map_err(|_| self.corruption_error(Table::Lease, "a key is malformed"))?;
            let record: LeaseRecord = self.decode(Table::Lease, row)?;
            if is_match(&record)
                && let Some(lease) = self.lease_view(lease, record, 0)?
            {
                bytes += lease.content.ciphertext.len();
                leases.push(lease);
            }
        }
        Ok(leases)
    }

    /// Number of rows in all lease tables, for tests.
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

/// A lease's record, if it and all its ancestors are valid at `now_ms`.
pub(crate) fn valid_lease(rows: &impl Rows, lease: LeaseId, now_ms: u64) -> io::Result<Option<LeaseRecord>> {
    let record: Option<LeaseRecord> = rows.get(Table::Lease, &lease.0)?;
    match record.filter(|record| record.is_valid_at(now_ms)) {
        Some(record) if all_ancestors(rows, &record, |ancestor| ancestor.is_valid_at(now_ms))? => {
            Ok(Some(record))
        }
        _ => Ok(None),
    }
}

/// Whether all ancestors of a lease satisfy `is_valid`. The chain stops at a released lease, whose row stays
/// while it has children. So a missing ancestor has ended.
pub(crate) fn all_ancestors(
    rows: &impl Rows,
    record: &LeaseRecord,
    is_valid: impl Fn(&LeaseRecord) -> bool,
) -> io::Result<bool> {
    let (mut parent, mut created_ms) = (record.parent, record.made_ms);
    for _ in 0..record.depth {
        let Some(id) = parent else { break };
        let ancestor: Option<LeaseRecord> = rows.get(Table::Lease, &id.0)?;
        // A parent newer than its child reuses the ID of an ended lease. This keeps an attacker with a node
        // certificate from reviving a child by recreating its parent.
        let Some(ancestor) = ancestor.filter(|ancestor| ancestor.made_ms <= created_ms) else {
            return Ok(false);
        };
        match ancestor.state {
            LeaseState::Released { .. } => return Ok(true),
            _ if !is_valid(&ancestor) => return Ok(false),
            _ => (parent, created_ms) = (ancestor.parent, ancestor.made_ms),
        }
    }
    Ok(parent.is_none())
}
