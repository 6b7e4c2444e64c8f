//! Finds the processes that the program started, so that a restart stops them too. Otherwise the server below `npm start`
//! would keep its port and the old secrets.
//!
//! A process group would be simpler, but the program has to stay in the supervisor's group to read from the terminal and to
//! stop on Ctrl-Z.

use procfs::process::{Process, all_processes};
use rustix::process::{Pid, getpid, set_child_subreaper};
use std::{collections::BTreeMap, io};

/// The descendants of this process.
pub(super) struct ProcessTree {
    /// Those that existed before the program, such as a shell's `> >(tee log)`.
    unrelated_pids: Vec<Pid>,
}

impl ProcessTree {
    /// Makes this process adopt its orphaned descendants, which the caller must reap. Call it before the program starts.
    pub(super) fn new() -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        let unrelated_pids = descendants(&[]);
        Ok(Self { unrelated_pids })
    }

    /// The program and its descendants that are still running.
    pub(super) fn running(&self) -> Vec<Pid> {
        descendants(&self.unrelated_pids)
    }
}

fn descendants(excluded_pids: &[Pid]) -> Vec<Pid> {
    let current_pid = getpid().as_raw_pid();
    // The /proc of another PID namespace has other numbers, which would name unrelated processes here.
    if !Process::myself().is_ok_and(|process| process.pid == current_pid) {
        return Vec::new();
    }
    let mut children: BTreeMap<i32, Vec<Pid>> = BTreeMap::new();
    // A process that cannot be read has just exited.
    for process in all_processes().into_iter().flatten().flatten() {
        if let Ok(stat) = process.stat()
            && stat.state != 'Z'
            && let Some(pid) = Pid::from_raw(stat.pid)
            && !excluded_pids.contains(&pid)
        {
            children.entry(stat.ppid).or_default().push(pid);
        }
    }
    let (mut pids, mut pending) = (Vec::new(), vec![current_pid]);
    while let Some(parent) = pending.pop() {
        for child in children.remove(&parent).unwrap_or_default() {
            pending.push(child.as_raw_pid());
            pids.push(child);
        }
    }
    pids
}
