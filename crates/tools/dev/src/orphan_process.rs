//! Finds and stops nodes of a development cluster that are not children of this process, because the user
//! restarted them manually.
//!
//! A node is found by the lock on its Raft log. The kernel reports which process holds it, however that was
//! started, so no unrelated process can be signaled.

use rustix::process::{
    Flock, FlockType, Pid, PidfdFlags, Signal, fcntl_getlk, pidfd_open, pidfd_send_signal,
};
use std::{
    fs::File,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// A running `conclave server` that this process did not start.
#[derive(Debug)]
pub struct OrphanProcess {
    name: String,
    pid: Pid,
    lock: PathBuf,
    process: OwnedFd,
}

/// Finds the running nodes of a cluster directory, regardless of who started them.
pub fn find_orphans(directory: &Path) -> Vec<OrphanProcess> {
    (0..)
        .map(super::layout::node_name)
        .take_while(|name| directory.join(name).is_dir())
        .filter_map(|name| find(directory, name))
        .collect()
}

fn find(directory: &Path, name: String) -> Option<OrphanProcess> {
    let lock = directory.join(&name).join(super::layout::DATA).join(LOCK);
    let pid = lock_holder(&lock)?;
    let process = pidfd_open(pid, PidfdFlags::empty()).ok()?;
    // Process IDs are reused, so the pidfd refers to the node only if that process still holds the lock.
    (lock_holder(&lock) == Some(pid)).then_some(OrphanProcess {
        name,
        pid,
        lock,
        process,
    })
}

/// The Raft log's lock file, relative to a data directory.
const LOCK: &str = "log/LOCK";

/// The process that holds a lock, if any.
fn lock_holder(lock: &Path) -> Option<Pid> {
    let lock = File::open(lock).ok()?;
    fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock)).ok()??.pid
}

impl OrphanProcess {
    /// The node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process ID.
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Sends SIGTERM, and SIGKILL if the process has not exited after `grace`.
    pub async fn stop(self, grace: Duration) {
        // An error means that the process has just exited.
        let _ = pidfd_send_signal(&self.process, Signal::TERM);
        if !self.releases_lock_within(grace).await {
            let _ = pidfd_send_signal(&self.process, Signal::KILL);
            self.releases_lock_within(grace).await;
        }
    }

    /// Waits for the lock to be released, which is the last step of a node's shutdown.
    async fn releases_lock_within(&self, time: Duration) -> bool {
        let deadline = Instant::now() + time;
        while lock_holder(&self.lock) == Some(self.pid) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::storage::{engine::LogDisk, segments::SegmentDisk};
    use std::{
        fs,
        io::{BufRead, BufReader, stdin},
        os::unix::process::ExitStatusExt,
        process::{Child, Command, Stdio},
    };

    /// The variable that makes a child process of the test hold a Raft log open.
    const DATA: &str = "CONCLAVE_TEST_STRAY_DATA";
    const HELD: &str = "THE LOG IS OPEN";

    /// Holds a log until its standard input is closed.
    #[test]
    #[ignore = "runs in a process of its own, for another test"]
    fn hold_a_log() {
        if let Some(data) = std::env::var_os(DATA) {
            let _log = SegmentDisk::within(Path::new(&data)).open().unwrap();
            println!("{HELD}");
            let _ = stdin().read_line(&mut String::new());
        }
    }

    fn hold(data: &Path) -> Child {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "orphan_process::tests::hold_a_log",
                "--ignored",
                "--nocapture",
            ])
            .env(DATA, data)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains(HELD)));
        child
    }

    #[tokio::test]
    async fn only_the_holder_of_the_log_lock_is_stopped() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("node-1/data");
        fs::create_dir_all(&data).unwrap();
        assert!(find_orphans(folder.path()).is_empty());
        drop(SegmentDisk::within(&data).open().unwrap());
        assert!(data.join(LOCK).is_file());
        assert!(find_orphans(folder.path()).is_empty(), "the lock is nobody's");

        let mut node = hold(&data);
        let mut strays = find_orphans(folder.path());
        assert_eq!(strays.len(), 1);
        let stray = strays.remove(0);
        assert_eq!((stray.name(), stray.pid()), ("node-1", node.id()));
        stray.stop(Duration::from_secs(60)).await;
        assert_eq!(node.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
        assert!(find_orphans(folder.path()).is_empty());
    }
}
