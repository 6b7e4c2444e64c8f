//! Custom wakers that coalesce the wake-ups of a connection's task.
//!
//! During an HTTP/1 request, the connection and its handler, which share one task, wake each other several
//! times. Each time, tokio would requeue the task behind all others and wake another worker thread. Instead,
//! a wake-up during a poll causes an immediate re-poll, or none if it was for the handler and the handler has
//! been polled since.
//!
//! The task's other futures, such as the shutdown signal, fire rarely and are polled only when they are
//! woken.

use futures::task::AtomicWaker;
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// The wakers of one connection.
pub(super) struct ConnectionWakers {
    flags: Arc<WakeFlags>,
    connection_waker: Waker,
    request_waker: Waker,
    other_waker: Waker,
}

/// The maximum number of consecutive polls before the task yields.
const POLLS_MAX: usize = 8;

/// What has been woken since the connection was last polled.
#[derive(Default)]
struct WakeFlags {
    bits: AtomicU8,
    /// Whether a future other than the connection or its handler was woken.
    others: AtomicBool,
    task: AtomicWaker,
}

/// Set while the connection is being polled, so that its task need not be woken.
const POLLING: u8 = 1;
const CONNECTION: u8 = 2;
const REQUEST: u8 = 4;

struct ConnectionWaker(Arc<WakeFlags>);
struct RequestWaker(Arc<WakeFlags>);
struct OtherWaker(Arc<WakeFlags>);

impl ConnectionWakers {
    pub(super) fn new() -> Arc<Self> {
        let flags = Arc::new(WakeFlags::default());
        Arc::new(Self {
            connection_waker: Arc::new(ConnectionWaker(flags.clone())).into(),
            request_waker: Arc::new(RequestWaker(flags.clone())).into(),
            other_waker: Arc::new(OtherWaker(flags.clone())).into(),
            flags,
        })
    }

    /// Polls the connection until it completes or no wake-up is pending.
    pub(super) fn poll_connection<F: Future>(
        &self,
        mut connection: Pin<&mut F>,
        context: &Context<'_>,
    ) -> Poll<F::Output> {
        self.flags.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            // This poll handles all earlier wake-ups. It must be a swap, not a store, to see what the wakers
            // wrote before.
            self.flags.bits.swap(POLLING, Ordering::SeqCst);
            let poll = connection
                .as_mut()
                .poll(&mut Context::from_waker(&self.connection_waker));
            if poll.is_ready() {
                return poll;
            }
            let rests = self
                .flags
                .bits
                .compare_exchange(POLLING, 0, Ordering::SeqCst, Ordering::SeqCst);
            if rests.is_ok() {
                return Poll::Pending;
            }
        }
        self.flags.bits.swap(0, Ordering::SeqCst);
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Runs a request's handler. An HTTP/1 connection has one at a time.
    pub(super) async fn request<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|_| {
            self.flags.bits.fetch_and(!REQUEST, Ordering::SeqCst);
            work.as_mut().poll(&mut Context::from_waker(&self.request_waker))
        })
        .await
    }

    /// Awaits another future, polling it only when it is woken. The same task must poll the connection first.
    pub(super) async fn other<F: Future>(&self, other: F) -> F::Output {
        let mut other = pin!(other);
        self.flags.others.store(true, Ordering::SeqCst);
        poll_fn(|_| {
            if !self.flags.others.swap(false, Ordering::SeqCst) {
                return Poll::Pending;
            }
            other.as_mut().poll(&mut Context::from_waker(&self.other_waker))
        })
        .await
    }
}

impl WakeFlags {
    fn wake(&self, bit: u8) {
        if self.bits.fetch_or(bit, Ordering::SeqCst) & POLLING == 0 {
            self.task.wake();
        }
    }
}

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake(CONNECTION);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.wake(CONNECTION);
    }
}

impl Wake for RequestWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake(REQUEST);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.wake(REQUEST);
    }
}

impl Wake for OtherWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.others.store(true, Ordering::SeqCst);
        self.0.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;
    use std::{cell::Cell, sync::atomic::AtomicUsize};

    #[derive(Default)]
    struct CountingWaker(AtomicUsize);

    impl Wake for CountingWaker {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Polls once a connection that runs `look` on each poll. Returns how often it was polled and how often
    /// its task was woken.
    fn count_polls_and_wakes(
        wakes: &ConnectionWakers,
        mut look: impl FnMut(usize, &Context<'_>),
    ) -> (usize, usize) {
        let (looks, woken) = (Cell::new(0), Arc::new(CountingWaker::default()));
        let mut connection = pin!(poll_fn(|context| {
            looks.set(looks.get() + 1);
            look(looks.get(), context);
            Poll::<()>::Pending
        }));
        let task = Waker::from(woken.clone());
        let polled = wakes.poll_connection(connection.as_mut(), &Context::from_waker(&task));
        assert!(polled.is_pending());
        (looks.get(), woken.0.load(Ordering::SeqCst))
    }

    #[test]
    fn a_wake_during_a_poll_causes_an_immediate_repoll() {
        let wakes = ConnectionWakers::new();
        assert_eq!(count_polls_and_wakes(&wakes, |_, _| {}), (1, 0));
        let woken_twice = |look, context: &Context<'_>| {
            if look < 3 {
                context.waker().wake_by_ref();
            }
        };
        assert_eq!(count_polls_and_wakes(&wakes, woken_twice), (3, 0));
        // The task yields after the maximum number of polls.
        let woken_always = |_, context: &Context<'_>| context.waker().wake_by_ref();
        assert_eq!(count_polls_and_wakes(&wakes, woken_always), (POLLS_MAX, 1));
    }

    #[test]
    fn a_request_polled_since_its_wake_is_not_polled_again() {
        let wakes = ConnectionWakers::new();
        let mut work = pin!(wakes.request(std::future::pending::<()>()));
        let mut go_on = |_, _: &Context<'_>| {
            wakes.request_waker.wake_by_ref();
            let _ = work.as_mut().poll(&mut Context::from_waker(&noop_waker()));
        };
        assert_eq!(count_polls_and_wakes(&wakes, &mut go_on), (1, 0));
        let woken_afterwards = |look, context: &Context<'_>| {
            go_on(look, context);
            if look == 1 {
                wakes.request_waker.wake_by_ref();
            }
        };
        assert_eq!(count_polls_and_wakes(&wakes, woken_afterwards), (2, 0));
    }

    #[test]
    fn other_futures_are_polled_only_when_woken() {
        let (wakes, task) = (ConnectionWakers::new(), Arc::new(CountingWaker::default()));
        let (looks, woken) = (Cell::new(0), AtomicWaker::new());
        let mut other = pin!(wakes.other(poll_fn(|context| {
            looks.set(looks.get() + 1);
            woken.register(context.waker());
            if looks.get() < 3 {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })));
        let waiting = Waker::from(task.clone());
        let mut poll = || {
            let mut context = Context::from_waker(&waiting);
            assert!(
                wakes
                    .poll_connection(pin!(std::future::pending::<()>()), &context)
                    .is_pending()
            );
            other.as_mut().poll(&mut context)
        };
        assert!(poll().is_pending() && poll().is_pending());
        assert_eq!(looks.get(), 1);
        woken.wake();
        assert_eq!(task.0.load(Ordering::SeqCst), 1, "its task is woken");
        assert!(poll().is_pending() && poll().is_pending());
        assert_eq!(looks.get(), 2);
        woken.wake();
        assert!(poll().is_ready());
    }

    #[test]
    fn a_wake_between_polls_wakes_the_task() {
        let (wakes, task) = (ConnectionWakers::new(), Arc::new(CountingWaker::default()));
        for waker in [&wakes.connection_waker, &wakes.request_waker] {
            let waiting = Waker::from(task.clone());
            let pending = pin!(std::future::pending::<()>());
            let polled = wakes.poll_connection(pending, &Context::from_waker(&waiting));
            assert!(polled.is_pending());
            waker.wake_by_ref();
            waker.wake_by_ref();
        }
        assert_eq!(task.0.load(Ordering::SeqCst), 2);
    }
}
