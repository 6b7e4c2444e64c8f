//! What the client needs from the operating system beyond POSIX. No other crate of the client has code for one system.
//!
//! `linux` and `macos` have the same functions. Where macOS has no counterpart with the same guarantees, its function returns an
//! error. `make check-macos` type-checks it.
//!
//! May depend on no other Conclave crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Conclave supports Linux, and its client also macOS");

#[cfg(target_os = "linux")]
mod linux;
// It makes only POSIX calls, so its tests also run on Linux.
#[cfg(any(target_os = "macos", test))]
#[cfg_attr(target_os = "linux", allow(dead_code, unreachable_pub))]
mod macos;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;

use rustix::process::{Resource, Rlimit, setrlimit};

/// Disables core dumps and, on Linux, access by other processes of the same user. Commands call it, because they
/// may hold keys or values. Returns a warning for each measure that failed.
pub fn protect_memory() -> Vec<String> {
    let attempts = [
        ("core dumps could not be switched off", disable_core_dumps()),
        ("the process could not be made non-dumpable", make_non_dumpable()),
    ];
    let failures = attempts
        .into_iter()
        .filter_map(|(message, result)| Some((message, result.err()?)));
    failures
        .map(|(message, reason)| format!("{message}: {reason}"))
        .collect()
}

fn disable_core_dumps() -> Result<(), String> {
    setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )
    .map_err(|error| error.to_string())
}
