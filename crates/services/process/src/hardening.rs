//! Keeps plaintext from leaving the process's memory: disables core dumps and ptrace, and locks memory if
//! that is permitted.

pub use conclave_platform::{make_non_dumpable, protect_memory};

use rustix::{
    mm::{MlockAllFlags, mlockall},
    process::{Resource, getrlimit},
};

/// Hardens a node's process. Returns a warning for each measure that failed. Failures are not fatal, because
/// containers often forbid some of these calls.
pub fn harden() -> Vec<String> {
    let mut warnings = protect_memory();
    if let Err(reason) = lock_memory() {
        warnings.push(format!("memory is not locked and may be swapped out: {reason}"));
    }
    warnings
}

/// Locks current and future memory, each page on first use. Under a finite limit it locks nothing, because a
/// later allocation would fail and abort the process.
fn lock_memory() -> Result<(), String> {
    if getrlimit(Resource::Memlock).current.is_some() && !may_exceed_memory_lock_limit() {
        return Err("the limit of locked memory (ulimit -l) is finite".to_owned());
    }
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)
        .map_err(|error| error.to_string())
}

/// Whether the capability `CAP_IPC_LOCK` is effective (capabilities(7)).
fn may_exceed_memory_lock_limit() -> bool {
    const CAP_IPC_LOCK: u32 = 14;
    std::fs::read_to_string("/proc/self/status")
        .ok()
        .and_then(|status| {
            let line = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
            u64::from_str_radix(line.trim(), 16).ok()
        })
        .is_some_and(|capabilities| capabilities & (1 << CAP_IPC_LOCK) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::DumpableBehavior;

    /// Kilobytes of this process that are locked in memory.
    fn locked_kb() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
        let size = line.unwrap().trim().strip_suffix("kB").unwrap();
        size.trim().parse().unwrap()
    }

    #[test]
    fn core_dumps_are_off_and_memory_is_locked_where_that_is_allowed() {
        let warnings = harden();
        assert!(
            warnings
                .iter()
                .all(|warning| warning.starts_with("memory is not locked")),
            "{warnings:?}"
        );
        assert_eq!(getrlimit(Resource::Core).current, Some(0));
        assert_eq!(
            rustix::process::dumpable_behavior().unwrap(),
            DumpableBehavior::NotDumpable
        );
        assert_eq!(locked_kb() > 0, warnings.is_empty(), "{warnings:?}");
    }
}
