//! The theme of CAs and transit keys: whether verifiers agree with Conclave, and with what was revoked.

mod checks;
mod outside;
mod site;
mod steps;
mod verifiers;

use crate::{
    conclave::Conclave,
    theme::{PlannedStep, Step, StepReport, Theme, World},
};
use site::Site;

pub(crate) fn theme() -> Theme {
    Theme {
        name: "keys",
        length: 60,
        opening: &[
            "issue certificates",
            "sign an SSH key",
            "replace the SSH CA",
            "use a key version",
        ],
        steps: steps::all().filter_map(Step::card).collect(),
        checks: checks::names(),
        start: |nodes| Box::new(Site::start(nodes)),
    }
}

impl World for Site {
    fn conclave(&self) -> &Conclave {
        &self.conclave
    }

    fn take(&mut self, planned: PlannedStep, is_checked: bool) -> Option<StepReport> {
        self.step_number = planned.number;
        let step = steps::all().find(|step| step.name == planned.name)?;
        let mut dice = planned.dice;
        let mut outcome = (step.action)(self, &mut dice)?;
        let mut checks = Vec::new();
        loop {
            if is_checked {
                checks.extend(checks::run(self, step.name, &outcome));
            }
            let Some(sequel) = outcome.sequel else {
                return Some(StepReport {
                    is_success: outcome.response.is_success,
                    checks,
                });
            };
            outcome = sequel(self);
        }
    }
}
