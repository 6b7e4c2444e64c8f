//! Brings Conclave into the steady state of a load before a round, and keeps the work that it defers inside
//! its own rounds.
//!
//! After a pause, Conclave has no outcomes to expire, no destroyed values to delete (rule 5) and no log
//! segments to reuse. So a long round follows an unmeasured retry window of the same load. After a round of
//! puts, other programs' rounds wait until its deletions are done. Short rounds do neither, so that they stay
//! quick.

use super::contender::{Case, Contender};
use crate::{BenchmarkError, parts::workload::Load, progress::log_progress};
use conclave_load::Workload;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The length of Conclave's retry window.
pub(super) const RETRY_WINDOW_S: u32 = 60;
/// An allowance for the start and warm-up of a round.
const MARGIN_S: u32 = 5;

/// The deferred work of earlier rounds.
#[derive(Default)]
pub(super) struct Schedule {
    /// When the last deferred deletion is due.
    busy_until: Option<Instant>,
}

impl Schedule {
    /// Returns when this round can be measured. The caller must start it immediately.
    ///
    /// # Errors
    /// Fails if the unmeasured round does.
    pub(super) async fn prepare(
        &mut self,
        contender: &Contender,
        case: Case,
        load: Load,
    ) -> Result<(), BenchmarkError> {
        if let Some(lead_in) = lead_in(load).filter(|_| contender.conclave().is_some()) {
            // The previous round's deletions finish during this time.
            log_progress(format!("{}: filling the retry window", contender.label()));
            contender.round(case, lead_in).await?;
            let busy = Duration::from_secs((load.seconds + MARGIN_S + RETRY_WINDOW_S).into());
            self.busy_until = (case.scenario().kind == Workload::Put).then(|| Instant::now() + busy);
        } else if let Some(busy_until) = self.busy_until.take() {
            log_progress("waiting for Conclave's deferred deletions");
            sleep_until(busy_until).await;
        }
        Ok(())
    }
}

/// The unmeasured load that precedes a round of Conclave, if the round is long.
pub(crate) fn lead_in(load: Load) -> Option<Load> {
    (load.seconds >= RETRY_WINDOW_S).then_some(Load {
        seconds: RETRY_WINDOW_S,
        ..load
    })
}
