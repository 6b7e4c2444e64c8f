//! Progress display on standard error: on a terminal a spinner, which becomes a bar with an ETA once the total
//! is known, and otherwise (as under cron) one line per minute.

use super::output::{self, Format};
use indicatif::{HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

const SPINNER: &str = "{spinner} {msg} ({elapsed})";
/// The message comes last, so that the bar stays in place and a narrow terminal cuts off only the message.
const BAR: &str = "[{bar:24}] {percent:>3}% ETA {eta:<3} {wide_msg}";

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
        bar.set_style(style(SPINNER));
        bar.set_message(message);
        bar.enable_steady_tick(Duration::from_millis(100));
        let logs_lines = format == Format::Text && bar.is_hidden();
        Self {
            bar,
            lines: logs_lines.then(|| LineThrottle::starting_at(Instant::now())),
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
            output::print_stderr(&self.log_line(&message));
        }
        self.bar.set_message(message);
    }

    /// Shows a bar with an ETA, for `position` of `total` units of work. The total may be an estimate that changes;
    /// 0 means that it is unknown.
    pub fn set_position(&self, position: u64, total: u64) {
        if total == 0 {
            if self.bar.length().is_some() {
                self.bar.set_style(style(SPINNER));
                self.bar.unset_length();
            }
            return;
        }
        if self.bar.length().is_none() {
            self.bar.set_style(style(BAR));
        }
        self.bar.set_length(total.max(position));
        self.bar.set_position(position);
    }

    /// A message with the percentage and the ETA, if they are known.
    fn log_line(&self, message: &str) -> String {
        let position = self.bar.position();
        match self.bar.length().filter(|_| position > 0) {
            Some(total) => {
                let percent = u128::from(position) * 100 / u128::from(total);
                format!("{message} ({percent}%, ETA {:#})", HumanDuration(self.bar.eta()))
            }
            None => message.to_owned(),
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    style.progress_chars("#-")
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

    fn starting_at(start: Instant) -> Self {
        Self {
            next: Mutex::new(start + Self::INTERVAL),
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
        let logged_seconds =
            (0..=300).filter(|second| lines.try_acquire(began + Duration::from_secs(*second)));
        assert_eq!(logged_seconds.collect::<Vec<_>>(), [60, 120, 180, 240, 300]);
    }

    #[test]
    fn a_known_total_adds_a_percentage_and_an_eta() {
        let progress = Progress::start(Format::Json, String::new());
        progress.set_position(7, 0);
        assert_eq!(progress.log_line("copying"), "copying");
        progress.set_position(1, 4);
        assert!(progress.log_line("copying").starts_with("copying (25%, ETA "));
        progress.set_position(5, 4);
        assert!(progress.log_line("copying").starts_with("copying (100%, ETA "));
    }

    #[test]
    fn progress_is_shown_without_a_terminal() {
        let started = |format| Progress::start(format, String::new());
        let (people, programs) = (started(Format::Text), started(Format::Json));
        assert_eq!(people.bar.is_hidden(), people.lines.is_some());
        assert!(programs.lines.is_none() && !programs.is_shown());
    }
}
