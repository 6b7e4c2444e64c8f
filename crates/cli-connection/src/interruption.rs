//! Lets a command revoke a credential before a signal ends it.

use conclave_platform::is_signal_ignored;
use rustix::process::Signal;
use signal_hook::{flag, iterator::Signals, low_level::emulate_default_handler};
use std::{
    io, process,
    sync::{Arc, atomic::AtomicBool},
    thread,
};

/// From now on, SIGINT, SIGTERM and SIGHUP set `is_interrupted` and run `clean_up`, and then end the process as they
/// otherwise would. A second signal ends it immediately.
///
/// `clean_up` gets its own thread, because a prompt blocks the command's.
pub(crate) fn clean_up_on_signal(
    is_interrupted: &Arc<AtomicBool>,
    clean_up: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let caught_signals = [Signal::INT, Signal::TERM, Signal::HUP].into_iter();
    let caught_signals = caught_signals.filter(|signal| !is_signal_ignored(*signal));
    let numbers: Vec<i32> = caught_signals.map(Signal::as_raw).collect();
    let mut signals = Signals::new(&numbers)?;
    for number in numbers {
        flag::register_conditional_default(number, Arc::clone(is_interrupted))?;
        flag::register(number, Arc::clone(is_interrupted))?;
    }
    thread::Builder::new().name("signals".into()).spawn(move || {
        if let Some(number) = signals.forever().next() {
            clean_up();
            let _ = emulate_default_handler(number);
            process::exit(128 + number);
        }
    })?;
    Ok(())
}
