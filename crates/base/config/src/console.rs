//! The `[console]` section.

use serde::{Deserialize, Serialize};

/// `[console]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleSection {
    /// Serve the web console at `/ui/`. If false, this node also accepts no browser session, rejects requests from its own
    /// origin, and keeps no history of its traffic. Default true.
    pub enabled: bool,
    /// A session ends after this many milliseconds without user activity, from 1000 to `session_max_ms`. Default 1800000
    /// (30 minutes).
    pub idle_timeout_ms: u64,
    /// A session ends this many milliseconds after the login at the latest, up to 2592000000 (30 days). Default 43200000
    /// (12 hours).
    pub session_max_ms: u64,
}

impl ConsoleSection {
    /// The keys whose values are out of range, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let mut problems = Vec::new();
        if !(1_000..=2_592_000_000).contains(&self.session_max_ms) {
            problems.push(("console.session_max_ms", "must be 1000 to 2592000000"));
        } else if !(1_000..=self.session_max_ms).contains(&self.idle_timeout_ms) {
            problems.push((
                "console.idle_timeout_ms",
                "must be 1000 to console.session_max_ms",
            ));
        }
        problems
    }
}

impl Default for ConsoleSection {
    fn default() -> Self {
        Self {
            enabled: true,
            idle_timeout_ms: 30 * 60 * 1_000,
            session_max_ms: 12 * 60 * 60 * 1_000,
        }
    }
}
