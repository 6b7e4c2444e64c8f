//! Sends panic messages through the log queue. The default hook writes to standard error directly, and would
//! block if that is not being read.
//!
//! A message that was formatted at run time is withheld, because it may quote plaintext: a bad index into a string prints
//! the string, and `unwrap` prints the error.

use super::{flush_before_exit, print_stderr};
use std::{
    backtrace::{Backtrace, BacktraceStatus},
    panic::{self, PanicHookInfo},
    thread,
};
use tracing::{Level, field::display};

const LOG_TARGET: &str = "conclave::telemetry::panics";

/// Installs the panic hook. It flushes the log, because a panic may end the process.
pub(super) fn install_hook() {
    panic::set_hook(Box::new(|panic_info| {
        let message = describe(panic_info);
        if tracing::enabled!(target: LOG_TARGET, Level::ERROR) {
            let backtrace = Backtrace::capture();
            let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| display(backtrace));
            let current = thread::current();
            tracing::error!(target: LOG_TARGET, thread = current.name(), backtrace, "{message}");
        } else {
            print_stderr(&message);
        }
        flush_before_exit();
    }));
}

/// The panic's location, and its message if that cannot contain plaintext.
fn describe(panic_info: &PanicHookInfo<'_>) -> String {
    let is_literal = panic_info.payload().is::<&'static str>();
    // The replication layer's threads see only ciphertext (rule 1).
    let is_replication = thread::current()
        .name()
        .is_some_and(|name| name.starts_with("raft-"));
    if is_literal || is_replication {
        return panic_info.to_string().replace('\n', " ");
    }
    let location = panic_info.location().map(ToString::to_string).unwrap_or_default();
    format!("panicked at {location}: (the message is withheld, because it may contain secrets)")
}

#[cfg(test)]
mod tests {
    use crate::telemetry;
    use conclave_config::LogSection;
    use std::{env, process::Command, thread};

    /// The variable that makes a child process of the test panic.
    const LEVEL: &str = "CONCLAVE_TEST_PANIC_AT_LEVEL";

    #[test]
    #[ignore = "the child process of the test below"]
    fn log_and_abort() {
        let level = env::var(LEVEL).expect("the parent test sets it");
        let log = LogSection {
            level,
            ..LogSection::default()
        };
        telemetry::install(&log).unwrap();
        tracing::info!("the line before");
        let _ = thread::Builder::new()
            .name("worker".to_owned())
            .spawn(|| panic!("the reason"))
            .unwrap()
            .join();
        for (name, text) in [("request-worker", "a password"), ("raft-worker", "a log index")] {
            let thread = thread::Builder::new().name(name.to_owned());
            let _ = thread.spawn(move || panic!("with {text}")).unwrap().join();
        }
        std::process::abort();
    }

    #[test]
    fn panic_is_logged_before_abort() {
        for (level, has_all) in [("info", true), ("off", false)] {
            let ended = Command::new(env::current_exe().unwrap())
                .args([
                    "--exact",
                    "telemetry::panics::tests::log_and_abort",
                    "--ignored",
                    "--nocapture",
                ])
                .env(LEVEL, level)
                .output()
                .unwrap();
            let stderr = String::from_utf8_lossy(&ended.stderr);
            assert!(
                stderr.contains("panicked at ") && stderr.contains("the reason"),
                "{stderr}"
            );
            assert_eq!(stderr.matches("panicked at ").count(), 3, "{stderr}");
            assert!(
                stderr.contains("with a log index") && !stderr.contains("a password"),
                "{stderr}"
            );
            assert_eq!(stderr.contains("the line before"), has_all, "{stderr}");
            assert_eq!(stderr.contains("\"thread\":\"worker\""), has_all, "{stderr}");
        }
    }
}
