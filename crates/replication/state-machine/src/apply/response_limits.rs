//! Size limits on responses. A batch of small commands can produce a huge response, so there are three
//! limits: per command (a rejection, identical on every node), per Raft entry, and per run of entries. A
//! command whose outcome exceeds one of the last two is still applied; the proposer retries with the same ID
//! and gets the stored outcome.
//!
//! Invariant: the limits per entry and per run never affect the state, because nodes differ in which
//! proposals they wait for.

use super::machine::StepError;
use crate::command::{Outcome, StepRejection, StepResult};

/// Maximum response size of one command. A single step's result may exceed it.
pub const COMMAND_RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum response size of one Raft entry. A single command's response may exceed it.
const ENTRY_RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum response size of one run of entries.
const RUN_RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The remaining response budget of a run of entries.
pub(crate) struct RunBudget {
    remaining_bytes: usize,
}

impl RunBudget {
    pub(crate) fn new() -> Self {
        Self {
            remaining_bytes: RUN_RESPONSE_BYTES_MAX,
        }
    }

    /// The budget for one entry. If no proposer waits on this node (`is_answered` is false), it admits
    /// nothing.
    pub(super) fn for_entry(&mut self, is_answered: bool) -> EntryBudget<'_> {
        EntryBudget {
            run: self,
            bytes: 0,
            is_answered,
        }
    }
}

/// The remaining response budget of a Raft entry.
pub(super) struct EntryBudget<'r> {
    run: &'r mut RunBudget,
    bytes: usize,
    is_answered: bool,
}

impl EntryBudget<'_> {
    /// Returns the outcome, or `None` if it does not fit in the budget.
    pub(super) fn admit(&mut self, outcome: Outcome) -> Option<Outcome> {
        let bytes = outcome.large_bytes();
        let fits_entry = self.bytes == 0 || self.bytes + bytes <= ENTRY_RESPONSE_BYTES_MAX;
        if !self.is_answered || !fits_entry || bytes > self.run.remaining_bytes {
            return None;
        }
        self.bytes += bytes;
        self.run.remaining_bytes -= bytes;
        Some(outcome)
    }
}

/// Collects the results of one command's steps.
#[derive(Default)]
pub(super) struct StepResults {
    results: Vec<StepResult>,
    bytes: usize,
}

impl StepResults {
    /// Adds a step's result, or rejects the command if its response would become too large.
    pub(super) fn push(&mut self, result: StepResult) -> Result<(), StepError> {
        let bytes = result.large_bytes();
        if self.bytes > 0 && self.bytes + bytes > COMMAND_RESPONSE_BYTES_MAX {
            return Err(StepRejection::AnswerTooLarge.into());
        }
        self.bytes += bytes;
        self.results.push(result);
        Ok(())
    }

    pub(super) fn into_results(self) -> Vec<StepResult> {
        self.results
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::tests::fixtures::view_of;

    fn step_result(bytes: usize) -> StepResult {
        StepResult::Secret(Box::new(view_of(bytes)))
    }

    fn outcome(bytes: usize) -> Outcome {
        Outcome::Done(vec![step_result(bytes)])
    }

    #[test]
    fn an_entry_admits_up_to_its_limit_or_one_larger_response() {
        let mut run = RunBudget::new();
        let mut entry = run.for_entry(true);
        assert!(entry.admit(outcome(ENTRY_RESPONSE_BYTES_MAX / 2)).is_some());
        assert!(entry.admit(outcome(ENTRY_RESPONSE_BYTES_MAX)).is_none());
        // Small outcomes are still returned.
        assert!(entry.admit(Outcome::Done(vec![StepResult::Recorded])).is_some());
        let mut entry = run.for_entry(true);
        assert!(entry.admit(outcome(ENTRY_RESPONSE_BYTES_MAX + 1)).is_some());
        assert!(entry.admit(outcome(1)).is_none());
    }

    #[test]
    fn a_run_admits_responses_up_to_its_limit() {
        let mut run = RunBudget::new();
        let admitted_count = (0..10)
            .filter(|_| {
                run.for_entry(true)
                    .admit(outcome(ENTRY_RESPONSE_BYTES_MAX))
                    .is_some()
            })
            .count();
        assert_eq!(admitted_count, RUN_RESPONSE_BYTES_MAX / ENTRY_RESPONSE_BYTES_MAX);
    }

    #[test]
    fn no_response_is_built_without_a_waiting_proposer() {
        let mut run = RunBudget::new();
        assert!(run.for_entry(false).admit(outcome(1)).is_none());
    }

    #[test]
    fn only_a_single_result_may_exceed_the_command_limit() {
        let mut results = StepResults::default();
        assert!(results.push(StepResult::Recorded).is_ok());
        assert!(results.push(step_result(COMMAND_RESPONSE_BYTES_MAX + 1)).is_ok());
        assert!(
            results.push(StepResult::Recorded).is_err(),
            "the entry's budget is used up"
        );
        assert_eq!(results.into_results().len(), 2);
    }
}
