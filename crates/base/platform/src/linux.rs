//! The functions for Linux.

use rustix::{
    fs::{MemfdFlags, memfd_create, statfs},
    process::{
        DumpableBehavior, Pid, Resource, Signal, getpid, getrlimit, set_child_subreaper,
        set_dumpable_behavior, set_parent_process_death_signal,
    },
};
use std::{
    env,
    fs::{self, File},
    io,
    os::fd::RawFd,
    path::{Path, PathBuf},
};
use vmm_sys_util::signal::{block_signal, unblock_signal};

/// The part of [`protect_memory`](crate::protect_memory) that `exec` resets, for a process that starts a user's program. It
/// prevents core dumps even without the resource limit.
pub fn make_non_dumpable() -> Result<(), String> {
    set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(|error| error.to_string())
}

/// The program that opens a URL, if this session has a desktop.
pub fn default_browser() -> Option<&'static str> {
    let mut variables = ["DISPLAY", "WAYLAND_DISPLAY"].into_iter();
    variables
        .any(|name| env::var_os(name).is_some())
        .then_some("xdg-open")
}

/// Whether this process ignores a signal, as it does SIGHUP under nohup.
pub fn is_signal_ignored(signal: Signal) -> bool {
    let status = fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

/// The limit on a program's arguments and environment together (execve(2)).
pub fn exec_limit_bytes() -> u64 {
    let stack_bytes = getrlimit(Resource::Stack).current.unwrap_or(u64::MAX);
    (stack_bytes / 4).clamp(128 << 10, 6 << 20)
}

/// Succeeds if the system has the files in memory of the next functions.
pub fn check_memory_files() -> io::Result<()> {
    Ok(())
}

/// Creates an anonymous file in memory, which programs that this process starts inherit.
pub fn create_memory_file(name: &str) -> io::Result<File> {
    Ok(File::from(memfd_create(name, MemfdFlags::empty())?))
}

/// The path of one of this process's descriptors. It names the process instead of `self`, so that it also works in
/// descendants that have closed the descriptor, such as those of npm and Python.
pub fn descriptor_path(descriptor: RawFd) -> io::Result<PathBuf> {
    let process = fs::read_link("/proc/self")?;
    Ok(PathBuf::from(format!(
        "/proc/{}/fd/{descriptor}",
        process.display()
    )))
}

/// Whether a directory is on tmpfs or ramfs.
pub fn is_in_memory(directory: &Path) -> bool {
    /// The types in statfs(2).
    const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    statfs(directory).is_ok_and(|status| MEMORY_FILE_SYSTEMS.contains(&(status.f_type as u32)))
}

/// A directory in memory that all users can write to.
pub fn shared_memory_directory() -> io::Result<&'static Path> {
    Ok(Path::new("/dev/shm"))
}

/// Succeeds if the system can supervise a program with the next functions.
pub fn check_supervision() -> io::Result<()> {
    Ok(())
}

/// A path of this binary that works even after an upgrade has replaced the file.
pub fn own_executable() -> io::Result<&'static Path> {
    Ok(Path::new("/proc/self/exe"))
}

/// Makes this process adopt its orphaned descendants, which the caller must reap.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Requests SIGTERM for when the thread that started this process exits. `exec` preserves the request.
pub fn terminate_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
}

/// Every process that has not exited, with its parent's ID. It is empty if they cannot be listed.
pub fn running_processes() -> Vec<(Pid, i32)> {
    // The /proc of another PID namespace has other numbers, which would name unrelated processes here.
    let own_number = PathBuf::from(getpid().as_raw_pid().to_string());
    if !fs::read_link("/proc/self").is_ok_and(|number| number == own_number) {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        // A process that cannot be read has just exited.
        let stat = fs::read(entry.path().join("stat")).ok()?;
        Some((pid, parent_if_running(&String::from_utf8_lossy(&stat))?))
    });
    processes.collect()
}

/// Parses `PID (NAME) STATE PARENT …` (proc_pid_stat(5)). The name can contain spaces and parentheses.
fn parent_if_running(stat: &str) -> Option<i32> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok()
}

/// Whether a signal's `si_code` says that the kernel generated it, for example for Ctrl-C (sigaction(2)).
pub fn is_from_kernel(si_code: i32) -> bool {
    const SI_KERNEL: i32 = 0x80;
    si_code == SI_KERNEL
}

/// Calls `action` while this thread blocks a signal.
pub fn with_signal_blocked(signal: Signal, action: &dyn Fn()) {
    let was_blocked_here = block_signal(signal.as_raw()).is_ok();
    action();
    if was_blocked_here {
        let _ = unblock_signal(signal.as_raw());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::getppid;

    #[test]
    fn the_name_of_a_process_cannot_fake_its_state_or_parent() {
        assert_eq!(parent_if_running("7 (a) Z 1 (\n) S 42 7 7 0"), Some(42));
        assert_eq!(parent_if_running("7 (a) S 1 b) Z 42 7 7 0"), None);
        assert_eq!(parent_if_running(""), None);
    }

    #[test]
    fn this_process_is_running() {
        assert!(running_processes().contains(&(getpid(), Pid::as_raw(getppid()))));
    }
}
