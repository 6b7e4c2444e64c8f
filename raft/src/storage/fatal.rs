//! Aborts the process when a disk write fails.
//!
//! After a failed sync it is unknown what is durable, and the kernel may report success the next time without
//! having written anything (Rebello et al., "Can Applications Recover from fsync Failures?", 2020). So
//! nothing is retried.

use std::{
    io::{self, Write},
    sync::{Arc, OnceLock},
};

/// The function that logs the final message.
static FATAL_LOGGER: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the function that logs the reason before the process aborts. It must return once the message is
/// written, or soon if the output is blocked. Without one, the reason goes to standard error.
pub fn set_fatal_logger(logger: fn(&str)) {
    // The first call wins, because a process has only one logger.
    let _ = FATAL_LOGGER.set(logger);
}

/// A hook that is called once, with the reason, when the disk has failed. In production it does not return.
#[derive(Clone)]
pub struct OnFatal(Arc<dyn Fn(&str) + Send + Sync>);

impl OnFatal {
    /// Calls `hook`, so that a test can observe the failure. The store rejects everything afterwards.
    pub fn new(hook: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }

    /// Logs the reason and aborts the process, without running anything that could touch the disk.
    pub fn exit() -> Self {
        Self::new(|reason| {
            let message = format!(
                "the disk failed; aborting, because a failed write cannot be retried safely: {reason}"
            );
            match FATAL_LOGGER.get() {
                Some(logger) => logger(&message),
                // Abort even if standard error cannot be written.
                None => drop(writeln!(io::stderr(), "{message}")),
            }
            std::process::abort();
        })
    }

    /// Reports a disk failure.
    pub fn call(&self, reason: &str) {
        (self.0)(reason);
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::set_fatal_logger as say_last_with;
