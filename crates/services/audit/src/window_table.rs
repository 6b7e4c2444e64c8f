//! The table behind the windows for keys and for reads (rules 17 and 20): which are open, and the counts that are not logged yet.

use conclave_identity::{ApiKind, AuthzPreconditions, Caller};
use conclave_types::grants::{Grants, Principal};
use std::{
    collections::HashMap,
    hash::Hash,
    mem,
    net::IpAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::time::Instant;

/// The maximum number of items that a window counts, and so the most that a crash can lose of it.
pub(crate) const ITEMS_MAX: u32 = 1_000_000;

/// A time on two clocks, because this node's does not count time in suspend.
#[derive(Clone, Copy)]
pub struct Moment {
    pub instant: Instant,
    pub state_ms: u64,
}

/// Who a window belongs to. A token's principal contains its accessor.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct WindowCaller {
    principal: Principal,
    device: Option<String>,
    address: IpAddr,
    api: ApiKind,
    path: Option<String>,
}

/// Calls that were served in a window and are not logged yet.
pub struct Count<Id, Origin> {
    pub window: Id,
    /// What the entry says about the caller and the secret.
    pub origin: Origin,
    pub calls: u32,
    pub items: u32,
    /// The state time of the first call.
    pub first_ms: u64,
    /// The state time of the last call.
    pub last_ms: u64,
    /// When their window started.
    opened_at: Instant,
    /// When the background task logs them. From then on no request does.
    due_at: Instant,
}

/// An open window.
pub(crate) struct Window<Held> {
    pub held: Held,
    start: Moment,
    length_ms: u64,
    items_left: u32,
}

/// Windows that each hold a `Held`, and their counts.
pub(crate) struct WindowTable<Id, Held, Origin> {
    slots: HashMap<Id, Slot<Id, Held, Origin>>,
    /// Counts that are due, and to which no call is added any more.
    final_counts: Vec<Count<Id, Origin>>,
}

struct Slot<Id, Held, Origin> {
    window: Option<Window<Held>>,
    /// Boxed, because many windows never count a call.
    count: Option<Box<Count<Id, Origin>>>,
}

impl<Id, Held, Origin> Default for WindowTable<Id, Held, Origin> {
    fn default() -> Self {
        Self {
            slots: HashMap::new(),
            final_counts: Vec::new(),
        }
    }
}

impl<Id: Clone + Eq + Hash, Held, Origin> WindowTable<Id, Held, Origin> {
    /// The number of windows, including ended ones whose count is not logged.
    pub(crate) fn size(&self) -> usize {
        self.slots.len() + self.final_counts.len()
    }

    /// Whether opening this window would reuse a slot.
    pub(crate) fn has_slot(&self, id: &Id) -> bool {
        self.slots.contains_key(id)
    }

    /// The window, if it can count a call with this many items.
    pub(crate) fn usable(&self, id: &Id, items: u32, now: Moment) -> Option<&Window<Held>> {
        let window = self.slots.get(id)?.window.as_ref()?;
        (window.is_within(window.length_ms, now) && items.max(1) <= window.items_left).then_some(window)
    }

    /// Counts a call in a [usable](Self::usable) window, and returns the count, which is due `delay` after the window's end.
    pub(crate) fn count(
        &mut self,
        id: &Id,
        items: u32,
        now: Moment,
        delay: Duration,
        origin: impl FnOnce(&Held) -> Origin,
    ) -> Option<u32> {
        let slot = self.slots.get_mut(id)?;
        let window = slot.window.as_mut()?;
        window.items_left = window.items_left.saturating_sub(items.max(1));
        // The window may have opened after the caller read the clock.
        let now_ms = now.state_ms.max(window.start.state_ms);
        let count = slot.count.get_or_insert_with(|| {
            Box::new(Count {
                window: id.clone(),
                origin: origin(&window.held),
                calls: 0,
                items: 0,
                first_ms: now_ms,
                last_ms: now_ms,
                opened_at: window.start.instant,
                due_at: window.end() + delay,
            })
        });
        count.add(1, items, now_ms, now_ms);
        Some(count.calls)
    }

    /// Opens a window whose entry is committed. The count of the one that it replaces is due immediately.
    pub(crate) fn open(&mut self, id: Id, held: Held, start: Moment, length_ms: u64) {
        let window = Some(Window {
            held,
            start,
            length_ms,
            items_left: ITEMS_MAX,
        });
        let previous = self.slots.insert(id, Slot { window, count: None });
        self.final_counts
            .extend(previous.and_then(|slot| slot.count).map(|count| *count));
    }

    /// Ends a window, and returns its count unless that is due already.
    pub(crate) fn end_one(&mut self, id: &Id, now: Instant) -> Option<Count<Id, Origin>> {
        let slot = self.slots.get_mut(id)?;
        slot.window = None;
        slot.count.take_if(|count| now < count.due_at).map(|count| *count)
    }

    /// Ends the windows that have expired, and the outdated ones. The counts of the latter are due immediately.
    pub(crate) fn end(&mut self, is_outdated: impl Fn(&Held) -> bool, now: Instant) {
        self.slots.retain(|_, slot| {
            let was_outdated = slot.window.take_if(|window| is_outdated(&window.held)).is_some();
            if was_outdated && let Some(count) = &mut slot.count {
                count.due_at = now;
            }
            slot.window.take_if(|window| now >= window.end());
            slot.window.is_some() || slot.count.is_some()
        });
        if self.slots.len() < self.slots.capacity() / 8 {
            self.slots.shrink_to(2 * self.slots.len());
        }
    }

    /// Ends all windows. The counts remain.
    pub(crate) fn end_all(&mut self) {
        self.slots.retain(|_, slot| {
            slot.window = None;
            slot.count.is_some()
        });
    }

    /// Removes and returns the counts that are due at `due_by`, or all.
    pub(crate) fn take_counts(&mut self, due_by: Option<Instant>) -> Vec<Count<Id, Origin>> {
        let mut counts = mem::take(&mut self.final_counts);
        self.slots.retain(|_, slot| {
            let count = slot
                .count
                .take_if(|count| due_by.is_none_or(|due_by| count.due_at <= due_by));
            counts.extend(count.map(|count| *count));
            slot.window.is_some() || slot.count.is_some()
        });
        counts
    }

    /// Requeues counts that could not be logged, and ends their windows. So no call is counted until another entry has been
    /// committed.
    pub(crate) fn put_back(&mut self, counts: impl IntoIterator<Item = Count<Id, Origin>>) {
        for mut count in counts {
            match self.slots.remove(&count.window).and_then(|slot| slot.count) {
                Some(later) if later.opened_at == count.opened_at => {
                    count.add(later.calls, later.items, later.first_ms, later.last_ms);
                }
                later => self.final_counts.extend(later.map(|later| *later)),
            }
            self.final_counts.push(count);
        }
    }

    /// The open windows.
    pub(crate) fn windows(&self) -> impl Iterator<Item = &Window<Held>> {
        self.slots.values().filter_map(|slot| slot.window.as_ref())
    }

    /// The number of calls that are counted but not yet logged.
    pub(crate) fn pending_calls(&self) -> u64 {
        let counts = self.slots.values().filter_map(|slot| slot.count.as_deref());
        counts
            .chain(&self.final_counts)
            .map(|count| u64::from(count.calls))
            .sum()
    }
}

impl<Held> Window<Held> {
    /// Whether it started less than `length_ms` ago, on both clocks.
    pub(crate) fn is_within(&self, length_ms: u64, now: Moment) -> bool {
        now.instant < self.start.instant + Duration::from_millis(length_ms)
            && now.state_ms < self.start.state_ms + length_ms
    }

    fn end(&self) -> Instant {
        self.start.instant + Duration::from_millis(self.length_ms)
    }
}

impl<Id, Origin> Count<Id, Origin> {
    fn add(&mut self, calls: u32, items: u32, first_ms: u64, last_ms: u64) {
        self.calls = self.calls.saturating_add(calls);
        self.items = self.items.saturating_add(items);
        self.first_ms = self.first_ms.min(first_ms);
        self.last_ms = self.last_ms.max(last_ms);
    }
}

impl WindowCaller {
    /// Describes a caller.
    pub fn of(caller: &Caller) -> Self {
        Self {
            principal: caller.principal.clone(),
            device: caller.device.clone(),
            address: caller.remote.ip(),
            api: caller.api,
            path: caller.asked.as_ref().map(|request| request.path.clone()),
        }
    }

    /// Whether a request may use windows. An external decision point must be able to find each of its decisions in the log,
    /// and a token with limited uses needs a command for each request anyway.
    pub fn may_share_entries(caller: &Caller) -> bool {
        let decision = caller.decision.as_ref();
        !decision.is_some_and(|decision| decision.is_external()) && caller.basis.to_spend().is_none()
    }
}

/// A copy of a caller for the entry of a count. Its permissions applied only to the original request.
pub(crate) fn caller_of_count(caller: &Caller) -> Caller {
    static NO_GRANTS: LazyLock<Arc<Grants>> = LazyLock::new(Arc::default);
    Caller {
        basis: AuthzPreconditions::default(),
        grants: NO_GRANTS.clone(),
        ..caller.clone()
    }
}
