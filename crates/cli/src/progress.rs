//! What a person sees while something long goes on: on a terminal a line on standard error that vanishes; where nobody sits at
//! one, as under cron, another line each minute.

use super::output::{self, Format};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Says what is going on, until it is dropped.
pub struct Progress {
    bar: ProgressBar,
    /// `None`: the bar is seen, or a program reads what is printed.
    lines: Option<Lines>,
}

impl Progress {
    /// Starts it.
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
            lines: stays.then(|| Lines::after(Instant::now())),
        }
    }

    /// Whether anybody sees what is said now. Where nobody does, nobody needs to be asked how far it is.
    pub fn is_shown(&self) -> bool {
        let is_due = |lines: &Lines| lines.is_due(Instant::now());
        !self.bar.is_hidden() || self.lines.as_ref().is_some_and(is_due)
    }

    /// Says something else.
    pub fn say(&self, message: String) {
        if let Some(lines) = &self.lines
            && lines.take_turn(Instant::now())
        {
            output::say(&message);
        }
        self.bar.set_message(message);
    }
}

/// For people: whole ones, at least one.
pub fn mebibytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Lines that stay where they are written: so few that a log bears them.
struct Lines {
    next: Mutex<Instant>,
}

impl Lines {
    const EVERY: Duration = Duration::from_secs(60);

    fn after(began: Instant) -> Self {
        Self {
            next: Mutex::new(began + Self::EVERY),
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        now >= *self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether one is written now; the next one is later.
    fn take_turn(&self, now: Instant) -> bool {
        let is_due = self.is_due(now);
        if is_due {
            *self.next.lock().unwrap_or_else(PoisonError::into_inner) = now + Self::EVERY;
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
        let lines = Lines::after(began);
        let told = (0..=300).filter(|second| lines.take_turn(began + Duration::from_secs(*second)));
        assert_eq!(told.collect::<Vec<_>>(), [60, 120, 180, 240, 300]);
    }

    #[test]
    fn who_has_no_terminal_is_told_too() {
        let started = |format| Progress::start(format, String::new());
        let (people, programs) = (started(Format::Text), started(Format::Json));
        assert_eq!(people.bar.is_hidden(), people.lines.is_some());
        assert!(programs.lines.is_none() && !programs.is_shown());
    }
}
