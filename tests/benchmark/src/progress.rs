//! Progress messages on standard error, each with the elapsed time.

use std::{fmt::Display, sync::OnceLock, time::Instant};

/// Prints a progress message.
pub(crate) fn log_progress(line: impl Display) {
    static STARTED: OnceLock<Instant> = OnceLock::new();
    let elapsed_s = STARTED.get_or_init(Instant::now).elapsed().as_secs();
    eprintln!("{:>3}:{:02} {line}", elapsed_s / 60, elapsed_s % 60);
}
