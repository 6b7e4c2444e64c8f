//! Takes the terminal back from a program that was stopped for a restart.
//!
//! An interactive shell makes its own process group the foreground one, and cannot undo that if it is killed. Its
//! successor would then start in the background, and stop at its first read.

use conclave_platform::with_signal_blocked;
use rustix::{
    process::{Pid, Signal, getpgid, getpgrp},
    termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp},
};
use std::fs::File;

/// The controlling terminal.
pub(super) struct Terminal {
    device: File,
    /// The modes before the program started, if this process was in the foreground then.
    modes: Option<Termios>,
}

impl Terminal {
    /// Returns `None` if this process has no terminal.
    pub(super) fn open() -> Option<Self> {
        let device = File::open("/dev/tty").ok()?;
        let is_foreground = tcgetpgrp(&device) == Ok(getpgrp());
        let modes = tcgetattr(&device).ok().filter(|_| is_foreground);
        Some(Self { device, modes })
    }

    /// Whether one of these processes has taken the foreground from this process's group.
    pub(super) fn is_taken_by(&self, pids: &[Pid]) -> bool {
        tcgetpgrp(&self.device)
            .is_ok_and(|group| group != getpgrp() && pids.iter().any(|pid| getpgid(Some(*pid)) == Ok(group)))
    }

    /// Returns to the foreground, and restores the modes. It does nothing if the terminal has been closed.
    pub(super) fn reclaim(&self) {
        // Otherwise the kernel would stop a background process for these calls.
        with_signal_blocked(Signal::TTOU, &|| {
            if tcsetpgrp(&self.device, getpgrp()).is_ok()
                && let Some(modes) = &self.modes
            {
                let _ = tcsetattr(&self.device, OptionalActions::Now, modes);
            }
        });
    }
}
