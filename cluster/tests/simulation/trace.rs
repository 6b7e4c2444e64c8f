//! The hash of a history. Two runs with the same hash had the same events at the same times.
//!
//! It covers only the lengths of messages. Appends, votes and responses are events of their own, and a
//! snapshot's files have random names from RocksDB.

use super::history::{Event, SimTimeUs};
use std::{fs::File, io::Write};

/// A hash over everything that happened so far.
pub(crate) struct Trace {
    hasher: blake3::Hasher,
    events: u64,
    written: Option<File>,
}

impl Trace {
    /// Also writes each event to the file that `SIMULATE_TRACE` names, to find where two runs diverge.
    pub(crate) fn new() -> Self {
        let written = std::env::var_os("SIMULATE_TRACE")
            .map(|path| File::create(path).expect("the file of the trace can be made"));
        Self {
            hasher: blake3::Hasher::new(),
            events: 0,
            written,
        }
    }

    pub(crate) fn add(&mut self, at: SimTimeUs, event: &Event) {
        let line = format!("{at} {event:?}\n");
        self.hasher.update(line.as_bytes());
        self.events += 1;
        if let Some(file) = &mut self.written {
            file.write_all(line.as_bytes()).expect("the trace can be written");
        }
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    pub(crate) fn hash(&self) -> String {
        self.hasher.finalize().to_hex()[..16].to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_depends_on_order_and_time() {
        let hash = |events: &[(SimTimeUs, Event)]| {
            let mut trace = Trace::new();
            events.iter().for_each(|(at, event)| trace.add(*at, event));
            trace.hash()
        };
        let (a, b) = (
            Event::Polled { node: 0, applied: 1 },
            Event::Polled { node: 1, applied: 1 },
        );
        let first = hash(&[(1, a.clone()), (1, b.clone())]);
        assert_eq!(first, hash(&[(1, a.clone()), (1, b.clone())]));
        assert_ne!(first, hash(&[(1, b.clone()), (1, a.clone())]));
        assert_ne!(first, hash(&[(1, a), (2, b)]));
    }
}
