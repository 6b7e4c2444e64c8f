//! Which leases survive a restore or a recovery. This layer cannot tell a token from an internal lease, so the caller
//! decides, by the plaintext fields of each record.

use crate::{
    apply,
    model::{LeaseId, LeaseRecord, NameHmac},
    state::{Direction, KeyRange, Rows, StateView, Table, all_ancestors},
};
use std::{io, ops::ControlFlow};

/// Selects the leases that survive. Whatever it selects, a lease with limited uses is revoked, and so is
/// every descendant of a revoked lease.
pub struct LeaseSelection(pub(super) Box<dyn Fn(&LeaseRecord) -> bool>);

impl LeaseSelection {
    /// Selects the leases that `selects` accepts, and all engine records (rule 18).
    pub fn new(selects: impl Fn(&LeaseRecord) -> bool + 'static) -> Self {
        Self(Box::new(move |lease| {
            lease.store.holds_engine_records() || selects(lease)
        }))
    }

    /// Leaves out ACME accounts, which are credentials although they are engine records.
    #[must_use]
    pub fn without_acme_accounts(self) -> Self {
        let kinds = [NameHmac::ACME_ACCOUNT_KIND, NameHmac::ACME_KEY_INDEX_KIND];
        Self(Box::new(move |lease| {
            let is_account = lease.store.holds_engine_records() && kinds.contains(&lease.store.0[15]);
            !is_account && (self.0)(lease)
        }))
    }

    /// Selects the leases that never expire.
    pub fn without_expiry() -> Self {
        Self::new(|lease| lease.ends_ms.is_none())
    }

    /// Calls `visit` with each lease that is valid at `now_ms`, and with whether it would survive. Changes nothing.
    ///
    /// # Errors
    /// The state is corrupt, or `visit` failed.
    pub fn preview(
        &self,
        view: &StateView,
        now_ms: u64,
        mut visit: impl FnMut(LeaseId, &LeaseRecord, bool) -> io::Result<()>,
    ) -> io::Result<()> {
        let now_ms = now_ms.max(view.time_ms());
        let range = KeyRange::default();
        Rows::scan(view, Table::Lease, &range, Direction::Ascending, |key, row| {
            let lease = key.try_into().map(LeaseId);
            let lease = lease.map_err(|_| view.corruption_error(Table::Lease, "a key is malformed"))?;
            let record: LeaseRecord = view.decode(Table::Lease, row)?;
            if record.is_valid_at(now_ms)
                && all_ancestors(view, &record, |ancestor| ancestor.is_valid_at(now_ms))?
            {
                visit(lease, &record, apply::survives(view, &record, &*self.0)?)?;
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}
