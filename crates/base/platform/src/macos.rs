//! The functions for macOS. `linux.rs` documents them.
//!
//! `conclave run` cannot pass files or supervise a program here. macOS has no anonymous files in memory, and no tmpfs by default.
//! A process can neither adopt orphans nor be signaled when its parent dies, so a program could survive with old secrets.

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, setrlimit};
use std::{
    env,
    fs::File,
    io,
    os::fd::RawFd,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Sets only the soft limit of core dumps, which the user's program can raise. macOS itself decides who may attach a debugger.
pub fn make_non_dumpable() -> Result<(), String> {
    let limit = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    setrlimit(Resource::Core, limit).map_err(|error| error.to_string())
}

pub fn default_browser() -> Option<&'static str> {
    env::var_os("SSH_CONNECTION").is_none().then_some("/usr/bin/open")
}

/// Only unsafe code can query a disposition here. But a child inherits ignored signals, so a shell survives signaling itself
/// exactly if this process ignores that signal. Use it only for signals that end a process by default, and not for SIGPIPE.
pub fn is_signal_ignored(signal: Signal) -> bool {
    Command::new("/bin/sh")
        .args(["-c", &format!("kill -{} $$", signal.as_raw())])
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// `ARG_MAX` since macOS 11, the first for ARM64.
pub fn exec_limit_bytes() -> u64 {
    1 << 20
}

pub fn check_memory_files() -> io::Result<()> {
    Err(no_memory_files())
}

pub fn create_memory_file(_name: &str) -> io::Result<File> {
    Err(no_memory_files())
}

pub fn descriptor_path(_descriptor: RawFd) -> io::Result<PathBuf> {
    Err(no_memory_files())
}

pub fn is_in_memory(_directory: &Path) -> bool {
    false
}

pub fn shared_memory_directory() -> io::Result<&'static Path> {
    Err(no_memory_files())
}

pub fn check_supervision() -> io::Result<()> {
    Err(no_supervision())
}

pub fn own_executable() -> io::Result<&'static Path> {
    Err(no_supervision())
}

pub fn adopt_orphans() -> io::Result<()> {
    Err(no_supervision())
}

pub fn terminate_with_parent() -> io::Result<()> {
    Err(no_supervision())
}

// Only a supervisor calls the next three, and it cannot start without `adopt_orphans`.

pub fn running_processes() -> Vec<(Pid, i32)> {
    unreachable!("{}", no_supervision())
}

pub fn is_from_kernel(_si_code: i32) -> bool {
    unreachable!("{}", no_supervision())
}

pub fn with_signal_blocked(_signal: Signal, _action: &dyn Fn()) {
    unreachable!("{}", no_supervision())
}

fn no_memory_files() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "macOS has no files in memory, and secrets are not written to disk",
    )
}

fn no_supervision() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "on macOS, a program's descendants could keep running with the old secrets",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs itself again below a shell that ignores SIGHUP.
    #[test]
    fn an_ignored_signal_is_detected() {
        const IS_CHILD: &str = "CONCLAVE_TEST_IGNORES_SIGHUP";
        if env::var_os(IS_CHILD).is_some() {
            for is_ignored in [is_signal_ignored, crate::is_signal_ignored] {
                assert!(is_ignored(Signal::HUP) && !is_ignored(Signal::TERM));
            }
            return;
        }
        let output = Command::new("/bin/sh")
            .args(["-c", "trap '' HUP; exec \"$0\" an_ignored_signal_is_detected"])
            .arg(env::current_exe().unwrap())
            .env(IS_CHILD, "1")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("ok. 1 passed"), "{report}");
    }
}
