//! Tests our linearizability checker against stateright's `LinearizabilityTester`, on random histories of one
//! secret. Some are valid, and some have one wrong response.

use super::linearizability::{self, Entry, SearchOutcome};
use crate::{
    history::{Call, NodeResponse},
    model::Secret,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

impl SequentialSpec for Secret {
    type Op = Call;
    type Ret = NodeResponse;

    fn invoke(&mut self, call: &Call) -> NodeResponse {
        let (response, next) = self.apply(call);
        if let Some(next) = next {
            *self = next;
        }
        response
    }
}

const THREADS: usize = 3;
const EVENTS: usize = 22;

/// An invocation or a response on a thread.
#[derive(Clone, Debug)]
enum Event {
    Invoke(usize, Call),
    Return(usize, NodeResponse),
}

/// The state of a simulated thread.
enum Thread {
    Idle,
    Invoked(Call),
    Effective(NodeResponse),
    /// The thread never gets a response to its last call.
    Lost,
}

#[test]
fn both_checkers_agree_on_random_histories() {
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..1_500 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut events = simulate(&mut random);
        if random.random_range(0..3) > 0 {
            swap_in_wrong_response(&mut events, &mut random);
        }
        let theirs = stateright_accepts(&events);
        let ours = linearizability::search(&entries(&events));
        assert_ne!(ours, SearchOutcome::GaveUp);
        assert_eq!(
            ours == SearchOutcome::Linearizable,
            theirs,
            "seed {seed}: {events:?} gave {ours:?}"
        );
        if theirs {
            accepted += 1;
        } else {
            refused += 1;
        }
    }
    assert!(
        accepted > 300 && refused > 300,
        "{accepted} accepted, {refused} refused"
    );
}

/// Generates a linearizable history by simulating a single copy of a secret.
fn simulate(random: &mut StdRng) -> Vec<Event> {
    let mut secret = Secret::default();
    let mut threads: Vec<Thread> = (0..THREADS).map(|_| Thread::Idle).collect();
    let mut events = Vec::new();
    while events.len() < EVENTS && !threads.iter().all(|thread| matches!(thread, Thread::Lost)) {
        let number = random.random_range(0..THREADS);
        let thread = &mut threads[number];
        *thread = match std::mem::replace(thread, Thread::Lost) {
            Thread::Idle => {
                let call = random_call(random);
                events.push(Event::Invoke(number, call.clone()));
                Thread::Invoked(call)
            }
            Thread::Invoked(call) if call.is_write() && random.random_range(0..12) == 0 => {
                // The write may or may not take effect.
                if random.random_range(0..2) == 0 {
                    secret.invoke(&call);
                }
                Thread::Lost
            }
            Thread::Invoked(call) => Thread::Effective(secret.invoke(&call)),
            Thread::Effective(response) => {
                events.push(Event::Return(number, response));
                Thread::Idle
            }
            Thread::Lost => Thread::Lost,
        };
    }
    events
}

fn random_call(random: &mut StdRng) -> Call {
    let value = random.random_range(1..4);
    let version = random.random_range(1..5);
    match random.random_range(0..14) {
        0..4 => Call::Put { value },
        4 => Call::CreateVersion { version, value },
        5..7 => Call::Activate { version },
        7..9 => Call::Get,
        9 => Call::GetVersion { version },
        10 => Call::Poll { version },
        11 => Call::Info,
        12 => Call::DeleteVersion { version },
        _ => Call::Delete,
    }
}

/// Replaces one call's response with that of another.
fn swap_in_wrong_response(events: &mut [Event], random: &mut StdRng) {
    let responses: Vec<NodeResponse> = events
        .iter()
        .filter_map(|event| match event {
            Event::Return(_, response) => Some(response.clone()),
            Event::Invoke(..) => None,
        })
        .collect();
    let mut returns: Vec<&mut NodeResponse> = events
        .iter_mut()
        .filter_map(|event| match event {
            Event::Return(_, response) => Some(response),
            Event::Invoke(..) => None,
        })
        .collect();
    if let Some(other) = responses.choose(random) {
        let position = random.random_range(0..returns.len());
        *returns[position] = other.clone();
    }
}

fn stateright_accepts(events: &[Event]) -> bool {
    let mut tester = LinearizabilityTester::new(Secret::default());
    for event in events {
        let tester_result = match event {
            Event::Invoke(thread, call) => tester.on_invoke(*thread, call.clone()),
            Event::Return(thread, response) => tester.on_return(*thread, response.clone()),
        };
        tester_result.expect("threads invoke and return in turn");
    }
    tester.is_consistent()
}

/// Converts events to our checker's input. Reads without a response are dropped.
fn entries(events: &[Event]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut under_way = [None; THREADS];
    for (at_ns, event) in (0..).zip(events) {
        match event {
            Event::Invoke(thread, call) => {
                under_way[*thread] = Some(entries.len());
                entries.push(Entry {
                    id: entries.len(),
                    call: call.clone(),
                    from_ns: at_ns,
                    until: None,
                });
            }
            Event::Return(thread, response) => {
                let entry = under_way[*thread].take().expect("it was invoked");
                entries[entry].until = Some((at_ns, response.clone()));
            }
        }
    }
    entries.retain(|entry| entry.until.is_some() || entry.call.is_write());
    entries
}
