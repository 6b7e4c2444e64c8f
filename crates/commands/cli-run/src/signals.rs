//! The signals that the supervisor receives and passes on.

use conclave_platform::{is_from_kernel, is_signal_ignored};
use rustix::process::Signal;
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use std::{io, thread};
use tokio::sync::mpsc;

/// The signals that are forwarded, which are also those that `--signal` accepts.
const FORWARDED: [(&str, Signal); 8] = [
    ("HUP", Signal::HUP),
    ("INT", Signal::INT),
    ("QUIT", Signal::QUIT),
    ("TERM", Signal::TERM),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
    ("ALRM", Signal::ALARM),
    ("WINCH", Signal::WINCH),
];
const QUEUE_LENGTH: usize = 64;

/// A signal that this process received.
#[derive(Clone, Copy)]
pub(super) struct ReceivedSignal {
    pub signal: Signal,
    /// Whether the terminal sent it, and so to the whole process group.
    pub is_from_terminal: bool,
}

/// Catches SIGCHLD and the signals to forward. Tokio's signal streams would not say who sent a signal.
pub(super) fn listen() -> io::Result<mpsc::Receiver<ReceivedSignal>> {
    let forwarded_signals = FORWARDED.into_iter().map(|(_, signal)| signal);
    // Under nohup the program must ignore SIGHUP too, and it inherits that only if the signal is not caught here.
    let caught_signals =
        forwarded_signals.filter(|signal| *signal != Signal::HUP || !is_signal_ignored(Signal::HUP));
    let mut signals =
        SignalsInfo::<WithRawSiginfo>::new(caught_signals.chain([Signal::CHILD]).map(Signal::as_raw))?;
    let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
    thread::Builder::new().name("signals".into()).spawn(move || {
        for info in signals.forever() {
            let Some(signal) = Signal::from_named_raw(info.si_signo) else {
                continue;
            };
            // The SIGHUP of a hangup is not among them: it goes only to the session leader.
            let is_from_terminal =
                is_from_kernel(info.si_code) && [Signal::INT, Signal::QUIT, Signal::WINCH].contains(&signal);
            let received_signal = ReceivedSignal {
                signal,
                is_from_terminal,
            };
            if sender.blocking_send(received_signal).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}

/// Parses a name such as `HUP` or `SIGHUP`.
pub(super) fn parse_signal(text: &str) -> Result<Signal, String> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let entry = FORWARDED.into_iter().find(|(entry_name, _)| *entry_name == name);
    entry
        .map(|(_, signal)| signal)
        .ok_or_else(|| format!("expected one of {}", FORWARDED.map(|(name, _)| name).join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_names_may_have_the_prefix_and_either_case() {
        for text in ["HUP", "SIGHUP", "sighup"] {
            assert_eq!(parse_signal(text), Ok(Signal::HUP));
        }
        for text in ["", "SIG", "KILL", "1"] {
            assert!(parse_signal(text).is_err(), "{text}");
        }
    }
}
