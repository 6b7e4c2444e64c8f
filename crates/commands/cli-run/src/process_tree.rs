//! Finds the processes that the program started, so that a restart stops them too. Otherwise the server below `npm start`
//! would keep its port and the old secrets.
//!
//! A process group would be simpler, but the program has to stay in the supervisor's group to read from the terminal and to
//! stop on Ctrl-Z.

use conclave_platform::{adopt_orphans, running_processes};
use rustix::process::{Pid, getpid};
use std::{collections::BTreeMap, io};

/// The descendants of this process.
pub(super) struct ProcessTree {
    /// Those that existed before the program, such as a shell's `> >(tee log)`.
    unrelated_pids: Vec<Pid>,
}

impl ProcessTree {
    /// Makes this process adopt its orphaned descendants, which the caller must reap. Call it before the program starts.
    pub(super) fn new() -> io::Result<Self> {
        adopt_orphans()?;
        let unrelated_pids = descendants(&[]);
        Ok(Self { unrelated_pids })
    }

    /// The program and its descendants that are still running.
    pub(super) fn running(&self) -> Vec<Pid> {
        descendants(&self.unrelated_pids)
    }
}

fn descendants(excluded_pids: &[Pid]) -> Vec<Pid> {
    let mut children: BTreeMap<i32, Vec<Pid>> = BTreeMap::new();
    for (pid, parent) in running_processes() {
        if !excluded_pids.contains(&pid) {
            children.entry(parent).or_default().push(pid);
        }
    }
    let (mut pids, mut pending) = (Vec::new(), vec![getpid().as_raw_pid()]);
    while let Some(parent) = pending.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            pending.push(child.as_raw_pid());
            pids.push(child);
        }
    }
    pids
}
