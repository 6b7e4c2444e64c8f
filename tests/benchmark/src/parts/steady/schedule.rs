//! Keeps the work that Conclave defers inside its own rounds.
//!
//! Conclave deletes a destroyed value only when its outcome leaves the retry window (rule 5). Without
//! preparation, a round of puts would not include those deletions, and they would slow the next contender's
//! round instead. So a long round of Conclave's puts follows an unmeasured window of the same load, and other
//! rounds wait until its deletions are done. Short rounds do neither, so that they stay quick.

use super::contender::{Case, Contender};
use crate::{BenchmarkError, parts::workload::Load, progress::log_progress};
use conclave_load::Workload;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The length of Conclave's retry window.
const RETRY_WINDOW_S: u32 = 60;
/// An allowance for the start and warm-up of a round.
const MARGIN_S: u32 = 5;

/// The deferred work of earlier rounds.
#[derive(Default)]
pub struct Schedule {
    /// When the last deferred deletion is due.
    busy_until: Option<Instant>,
}

impl Schedule {
    /// Returns when this round can be measured. The caller must start it immediately.
    ///
    /// # Errors
    /// Fails if the unmeasured round does.
    pub async fn prepare(
        &mut self,
        contender: &Contender,
        case: Case,
        load: Load,
    ) -> Result<(), BenchmarkError> {
        let defers_deletions = contender.conclave().is_some() && case.scenario().kind == Workload::Put;
        if defers_deletions && load.seconds >= RETRY_WINDOW_S {
            // The previous round's deletions finish during this time.
            log_progress(format!("{}: filling the retry window", contender.label()));
            let window = Load {
                seconds: RETRY_WINDOW_S,
                ..load
            };
            contender.round(case, window).await?;
            let busy_s = load.seconds + MARGIN_S + RETRY_WINDOW_S;
            self.busy_until = Some(Instant::now() + Duration::from_secs(busy_s.into()));
        } else if let Some(busy_until) = self.busy_until.take() {
            log_progress("waiting for Conclave's deferred deletions");
            sleep_until(busy_until).await;
        }
        Ok(())
    }
}
