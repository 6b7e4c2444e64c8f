//! An in-memory log engine that simulates power cuts and disk failures.
//!
//! Invariant: after [`SimulatedEngine::crash`], exactly the synced writes remain, and old handles cannot
//! write.

use super::engine::{Batch, Change, Durability, LogDisk, LogEngine, ScanVisitor};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

/// A simulated [`LogDisk`]. It outlives the node, and retains what would survive a power cut.
#[derive(Default)]
pub struct SimulatedDisk {
    engine: Mutex<SimulatedEngine>,
}

impl SimulatedDisk {
    /// Simulates a power cut: open handles can no longer write, and the next start finds exactly what was
    /// synced.
    pub fn crash(&self) {
        let mut engine = self.lock();
        *engine = engine.crash();
    }

    /// Returns a handle to the current engine.
    pub fn engine(&self) -> SimulatedEngine {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, SimulatedEngine> {
        self.engine.lock().expect("no holder of the lock panics")
    }
}

impl LogDisk for SimulatedDisk {
    fn open(&self) -> io::Result<Arc<dyn LogEngine>> {
        let engine = self.engine();
        {
            let mut state = engine.lock();
            state.durable = state.visible.clone();
        }
        Ok(Arc::new(engine))
    }

    fn exists(&self) -> bool {
        !self.engine().lock().visible.is_empty()
    }

    /// Discards the log.
    fn set_aside(&self, _destination: &Path) -> io::Result<()> {
        *self.lock() = SimulatedEngine::default();
        Ok(())
    }
}

/// A [`LogEngine`] for tests and simulations. Clones share the same data.
#[derive(Clone, Default)]
pub struct SimulatedEngine {
    state: Arc<Mutex<EngineState>>,
}

#[derive(Default)]
struct EngineState {
    /// What reads see.
    visible: BTreeMap<Bytes, Bytes>,
    /// What survives a power cut.
    durable: BTreeMap<Bytes, Bytes>,
    /// How many synced writes there were.
    syncs: u64,
    fail_next_sync: bool,
    /// Why all writes fail, if they do.
    failure: Option<&'static str>,
}

impl SimulatedEngine {
    /// Simulates a power cut, and returns the engine as the next start finds it. Writes through this one fail
    /// from now on.
    pub fn crash(&self) -> Self {
        let mut state = self.lock();
        state.failure = Some("the power is cut");
        let durable = state.durable.clone();
        let next = EngineState {
            visible: durable.clone(),
            durable,
            ..EngineState::default()
        };
        Self {
            state: Arc::new(Mutex::new(next)),
        }
    }

    /// Makes the next synced write fail and lose its data. Every later write fails too.
    pub fn fail_next_sync(&self) {
        self.lock().fail_next_sync = true;
    }

    /// How many synced writes there were.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Flips one bit of a stored value, durably. Returns false if there is no such key.
    pub fn damage(&self, key: &[u8]) -> bool {
        let mut state = self.lock();
        let Some(value) = state.visible.get(key) else {
            return false;
        };
        let mut corrupt_value = value.to_vec();
        let Some(byte) = corrupt_value.last_mut() else {
            return false;
        };
        *byte ^= 1;
        let (key, corrupt_value) = (Bytes::copy_from_slice(key), Bytes::from(corrupt_value));
        state.visible.insert(key.clone(), corrupt_value.clone());
        state.durable.insert(key, corrupt_value);
        true
    }

    fn lock(&self) -> MutexGuard<'_, EngineState> {
        self.state.lock().expect("no holder of the lock panics")
    }
}

impl LogEngine for SimulatedEngine {
    fn location(&self) -> String {
        "simulated".to_owned()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.lock().visible.get(key).cloned())
    }

    fn scan(&self, keys: Range<Bytes>, visit: &mut ScanVisitor<'_>) -> io::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let pairs: Vec<_> = self
            .lock()
            .visible
            .range(keys)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        for (key, value) in pairs {
            if !visit(&key, &value)? {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, batch: Batch, durability: Durability) -> io::Result<()> {
        let mut state = self.lock();
        if let Some(reason) = state.failure {
            return Err(io::Error::other(reason));
        }
        if durability == Durability::Synced && state.fail_next_sync {
            state.failure = Some("the disk failed to sync");
            return Err(io::Error::other("the disk failed to sync"));
        }
        for change in batch.into_changes() {
            match change {
                Change::Put { key, value } => {
                    state.visible.insert(key, value);
                }
                Change::DeleteRange { keys } => state.visible.retain(|key, _| !keys.contains(key)),
            }
        }
        if durability == Durability::Synced {
            state.syncs += 1;
            state.durable = state.visible.clone();
        }
        Ok(())
    }

    fn reclaim(&self, _keys: Range<Bytes>) -> io::Result<()> {
        Ok(())
    }

    fn stop_reclaiming(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_visible_after_opening_survives_a_power_cut() {
        let disk = SimulatedDisk::default();
        let write = |key: &'static [u8]| {
            let mut batch = Batch::default();
            batch.put(key, key);
            let opened = disk.open().unwrap();
            opened.write(batch, Durability::Buffered).unwrap();
        };
        let holds = |key: &[u8]| disk.engine().get(key).unwrap().is_some();
        write(b"a");
        // Not synced, so the power cut loses it.
        write(b"b");
        disk.crash();
        assert!(holds(b"a"));
        assert!(!holds(b"b"));
    }
}
