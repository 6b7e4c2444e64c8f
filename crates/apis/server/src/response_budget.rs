//! The memory budget for large responses that wait to be sent. A response up to the request body limit is
//! bounded by the concurrency slot that it holds, but a listing grows with the number of secrets.
//!
//! Invariant: all waiting large responses together stay within the configured budget, and those of one
//! principal within a quarter of it, unless it is a single response. Likewise, those of all unauthenticated
//! callers stay within half of it. Responses that share one buffer count as one, for the first caller.

use conclave_types::grants::{Principal, PrincipalKind};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

/// One node's budget for large responses.
pub(super) struct ResponseBudget {
    /// A response above this size counts as large.
    threshold_bytes: usize,
    limit_bytes: usize,
    reserved_bytes: Mutex<ReservedBytes>,
    /// The reservations of shared buffers, by their address and size.
    shared: Mutex<BTreeMap<(usize, usize), Weak<Reservation>>>,
}

#[derive(Default)]
struct ReservedBytes {
    bytes: usize,
    /// The part that unauthenticated callers have.
    anonymous_bytes: usize,
    /// Has entries only for principals with waiting responses.
    bytes_by_principal: BTreeMap<Principal, usize>,
}

/// The reservation for one response, released on drop.
pub(super) struct Reservation {
    budget: Arc<ResponseBudget>,
    principal: Principal,
    bytes: usize,
}

/// Why a response does not fit into the budget.
#[derive(Debug, PartialEq, Eq)]
pub enum ResponseBudgetError {
    /// Other responses use up the budget.
    Now,
    /// The response exceeds the whole budget.
    Ever,
}

impl ResponseBudget {
    pub(super) fn new(threshold_bytes: usize, limit_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            threshold_bytes,
            limit_bytes,
            reserved_bytes: Mutex::default(),
            shared: Mutex::default(),
        })
    }

    /// Reserves budget for a response. `None` if it is not large and needs none.
    pub(super) fn reserve(
        self: &Arc<Self>,
        principal: &Principal,
        bytes: usize,
    ) -> Result<Option<Reservation>, ResponseBudgetError> {
        if bytes <= self.threshold_bytes {
            return Ok(None);
        }
        if bytes > self.limit_bytes {
            return Err(ResponseBudgetError::Ever);
        }
        let mut reserved_bytes = self.lock_reserved();
        let principal_bytes = reserved_bytes
            .bytes_by_principal
            .get(principal)
            .copied()
            .unwrap_or(0);
        let fits_share = |used_bytes: usize, divisor: usize| {
            used_bytes == 0 || used_bytes.saturating_add(bytes) <= self.limit_bytes / divisor
        };
        if !fits_share(principal_bytes, 4)
            || (is_anonymous(principal) && !fits_share(reserved_bytes.anonymous_bytes, 2))
            || reserved_bytes.bytes.saturating_add(bytes) > self.limit_bytes
        {
            return Err(ResponseBudgetError::Now);
        }
        if is_anonymous(principal) {
            reserved_bytes.anonymous_bytes += bytes;
        }
        reserved_bytes.bytes += bytes;
        reserved_bytes
            .bytes_by_principal
            .insert(principal.clone(), principal_bytes + bytes);
        Ok(Some(Reservation {
            budget: self.clone(),
            principal: principal.clone(),
            bytes,
        }))
    }

    /// Like [`Self::reserve`], for the buffer at `address`. It needs no more budget while another response sends it.
    pub(super) fn reserve_shared(
        self: &Arc<Self>,
        principal: &Principal,
        address: usize,
        bytes: usize,
    ) -> Result<Option<Arc<Reservation>>, ResponseBudgetError> {
        if bytes <= self.threshold_bytes {
            return Ok(None);
        }
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(reservation) = shared.get(&(address, bytes)).and_then(Weak::upgrade) {
            return Ok(Some(reservation));
        }
        shared.retain(|_, reservation| reservation.strong_count() > 0);
        let reservation = self.reserve(principal, bytes)?.map(Arc::new);
        if let Some(reservation) = &reservation {
            shared.insert((address, bytes), Arc::downgrade(reservation));
        }
        Ok(reservation)
    }

    fn lock_reserved(&self) -> MutexGuard<'_, ReservedBytes> {
        self.reserved_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_anonymous(principal: &Principal) -> bool {
    principal.kind() == PrincipalKind::Address
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut reserved_bytes = self.budget.lock_reserved();
        reserved_bytes.bytes -= self.bytes;
        if is_anonymous(&self.principal) {
            reserved_bytes.anonymous_bytes -= self.bytes;
        }
        if let Some(principal_bytes) = reserved_bytes.bytes_by_principal.get_mut(&self.principal) {
            *principal_bytes -= self.bytes;
            if *principal_bytes == 0 {
                reserved_bytes.bytes_by_principal.remove(&self.principal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn principal(name: &str) -> Principal {
        format!("cn:{name}").parse().unwrap()
    }

    #[test]
    fn unsent_bytes_are_bounded_per_node_and_per_principal() {
        let budget = ResponseBudget::new(10, 100);
        let (a, b) = (principal("a"), principal("b"));
        let room = |who: &Principal, bytes| budget.reserve(who, bytes).map(Option::unwrap);
        let _first = room(&a, 12).ok().unwrap();
        let second = room(&a, 13).ok().unwrap();
        assert_eq!(
            room(&a, 11).err(),
            Some(ResponseBudgetError::Now),
            "the principal's quarter is used up"
        );
        drop(second);
        let _second = room(&a, 11).ok().unwrap();
        // A single response may exceed its principal's share, but not the remaining budget.
        assert_eq!(room(&b, 78).err(), Some(ResponseBudgetError::Now));
        assert_eq!(room(&b, 101).err(), Some(ResponseBudgetError::Ever));
        let large = room(&b, 77).ok().unwrap();
        assert!(room(&principal("c"), 11).is_err());
        drop(large);
        assert!(room(&principal("c"), 11).is_ok());
    }

    #[test]
    fn anonymous_callers_get_half_and_a_shared_buffer_counts_once() {
        let budget = ResponseBudget::new(10, 100);
        let address =
            |number: u8| Principal::new(PrincipalKind::Address, format!("192.0.2.{number}")).unwrap();
        let download = |number, buffer, bytes| {
            budget
                .reserve_shared(&address(number), buffer, bytes)
                .map(Option::unwrap)
        };
        let mut downloads: Vec<_> = (1..10).map(|number| download(number, 1, 30).unwrap()).collect();
        downloads.push(download(10, 2, 20).unwrap());
        downloads.remove(0);
        assert_eq!(download(11, 3, 11).err(), Some(ResponseBudgetError::Now));
        assert_eq!(
            budget.reserve(&address(11), 11).err(),
            Some(ResponseBudgetError::Now)
        );
        assert!(budget.reserve(&principal("a"), 50).is_ok());
        drop(downloads);
        assert!(
            download(1, 1, 80).is_ok(),
            "a single response may exceed the half"
        );
        assert_eq!(budget.lock_reserved().anonymous_bytes, 0);
        assert_eq!(budget.shared.lock().unwrap().len(), 1);
    }

    #[test]
    fn small_responses_need_no_reservation_and_sent_ones_leave_no_state() {
        let budget = ResponseBudget::new(10, 0);
        assert!(
            budget
                .reserve(&principal("a"), 10)
                .is_ok_and(|room| room.is_none())
        );
        assert!(budget.reserve(&principal("a"), 11).is_err());
        let budget = ResponseBudget::new(0, 10);
        for name in ["a", "b"] {
            drop(budget.reserve(&principal(name), 10));
        }
        assert_eq!(budget.lock_reserved().bytes, 0);
        assert!(budget.lock_reserved().bytes_by_principal.is_empty());
    }
}
