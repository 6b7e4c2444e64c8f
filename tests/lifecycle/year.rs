//! One year: the steps that a seed chooses, and the checks after each.

use crate::theme::{PlannedStep, Theme};
use std::{
    collections::BTreeMap,
    env,
    panic::{AssertUnwindSafe, catch_unwind},
};

#[derive(Clone)]
pub(crate) struct Failure {
    pub theme: &'static Theme,
    pub seed: u64,
    pub detail: String,
    /// The steps up to the one after which the check failed.
    pub steps: Vec<PlannedStep>,
    pub transcript: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Year {
    /// The first failure of each kind.
    pub failures: BTreeMap<String, Failure>,
    /// The name of each step that succeeded, and of each check that applied.
    pub coverage: Vec<&'static str>,
}

impl Year {
    /// Runs `length` steps that apply, or the whole plan. The first `unchecked` run without probes and checks.
    pub(crate) fn run(
        theme: &'static Theme,
        seed: u64,
        plan: &mut dyn Iterator<Item = PlannedStep>,
        length: usize,
        unchecked: usize,
    ) -> Self {
        // Only a single node's clock can be advanced, and it costs less.
        let mut world = (theme.start)(if seed.is_multiple_of(10) { 3 } else { 1 });
        let (mut year, mut steps) = (Self::default(), Vec::new());
        for (position, planned) in plan.enumerate() {
            let result = catch_unwind(AssertUnwindSafe(|| world.take(planned, position >= unchecked)));
            let (has_panicked, mut failures) = (result.is_err(), Vec::new());
            match result {
                Ok(None) => continue,
                Ok(Some(report)) => {
                    year.coverage.extend(report.is_success.then_some(planned.name));
                    for (name, verdicts) in report.checks {
                        year.coverage.extend(verdicts.has_applied.then_some(name));
                        for (kind, detail) in verdicts.failures {
                            failures.push((format!("{name}: {kind}"), detail));
                        }
                    }
                }
                Err(panic) => failures.push((
                    format!("an unexpected response in \"{}\"", planned.name),
                    panic.downcast_ref::<String>().cloned().unwrap_or_default(),
                )),
            }
            steps.push(planned);
            for (kind, detail) in failures {
                year.failures.entry(kind).or_insert_with(|| Failure {
                    theme,
                    seed,
                    detail,
                    steps: steps.clone(),
                    transcript: world.conclave().transcript.borrow().clone(),
                });
            }
            if has_panicked || steps.len() == length {
                break;
            }
        }
        if env::var_os("LIFECYCLE_TRACE").is_some() {
            println!("{}", world.conclave().transcript.borrow().join("\n"));
        }
        year
    }
}
