//! Progress display on standard error: a spinner on a terminal, and otherwise (as under cron) one line per
//! minute.

use super::output::{self, Format};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Shows progress until it is dropped.
pub struct Progress {
    bar: ProgressBar,
    /// `None` if the spinner is visible or the output is JSON.
    lines: Option<LineThrottle>,
}

impl Progress {
    /// Starts the display with this message.
    pub fn start(format: Format, message: String) -> Self {
        let bar = match format {
            Format::Json => ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden()),
            Format::Text => ProgressBar::new_spinner(),
        };
        let style =
            ProgressStyle::with_template("{spinner} {msg} ({elapsed})").expect("the template is well-formed");
        bar.set_style(style);
        bar.set_message(message);
        bar.enable_steady_tick(Duration::from_millis(100));
        let stays = format == Format::Text && bar.is_hidden();
        Self {
            bar,
            lines: stays.then(|| LineThrottle::starting_at(Instant::now())),
        }
    }

    /// Whether a message would be displayed now. If not, callers can skip polling for progress.
    pub fn is_shown(&self) -> bool {
        let is_due = |lines: &LineThrottle| lines.is_due(Instant::now());
        !self.bar.is_hidden() || self.lines.as_ref().is_some_and(is_due)
    }

    /// Replaces the message.
    pub fn set_message(&self, message: String) {
        if let Some(lines) = &self.lines
            && lines.try_acquire(Instant::now())
        {
            output::print_stderr(&message);
        }
        self.bar.set_message(message);
    }
}

/// Converts bytes to MiB, rounding up.
pub fn to_mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Throttles progress lines, so that they do not flood a log.
struct LineThrottle {
    next: Mutex<Instant>,
}

impl LineThrottle {
    const INTERVAL: Duration = Duration::from_secs(60);

    fn starting_at(began: Instant) -> Self {
        Self {
            next: Mutex::new(began + Self::INTERVAL),
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        now >= *self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a line is due, and if so schedules the next one.
    fn try_acquire(&self, now: Instant) -> bool {
        let is_due = self.is_due(now);
        if is_due {
            *self.next.lock().unwrap_or_else(PoisonError::into_inner) = now + Self::INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_has_a_line_each_minute() {
        let began = Instant::now();
        let lines = LineThrottle::starting_at(began);
        let told = (0..=300).filter(|second| lines.try_acquire(began + Duration::from_secs(*second)));
        assert_eq!(told.collect::<Vec<_>>(), [60, 120, 180, 240, 300]);
    }

    #[test]
    fn progress_is_shown_without_a_terminal() {
        let started = |format| Progress::start(format, String::new());
        let (people, programs) = (started(Format::Text), started(Format::Json));
        assert_eq!(people.bar.is_hidden(), people.lines.is_some());
        assert!(programs.lines.is_none() && !programs.is_shown());
    }
}
