//! The theme of people, teams and applications: who can do what.

mod checks;
mod company;
mod counterparts;
mod probes;
mod settings;
mod steps;

use crate::{
    conclave::Conclave,
    theme::{PlannedStep, Step, StepReport, Theme, Verdicts, World},
};
use checks::{CHECKS, Evidence};
use company::Company;
use probes::Observation;

struct ObservedCompany {
    company: Company,
    observation: Option<Observation>,
}

pub(crate) fn theme() -> Theme {
    Theme {
        name: "access",
        length: 100,
        opening: &[
            "join",
            "join",
            "add a team",
            "add a team",
            "add an application",
            "grant a role",
        ],
        steps: steps::all().filter_map(Step::card).collect(),
        checks: CHECKS.map(|(name, _)| name).into(),
        start: |nodes| {
            Box::new(ObservedCompany {
                company: Company::start(nodes),
                observation: None,
            })
        },
    }
}

impl World for ObservedCompany {
    fn conclave(&self) -> &Conclave {
        &self.company.conclave
    }

    fn take(&mut self, planned: PlannedStep, is_checked: bool) -> Option<StepReport> {
        let Self { company, observation } = self;
        if is_checked {
            observation.get_or_insert_with(|| Observation::default().renew(company, planned.dice, |_| true));
        }
        company.step_number = planned.number;
        let step = steps::all().find(|step| step.name == planned.name)?;
        let outcome = (step.action)(company, &mut planned.dice.clone())?;
        let mut checks = Vec::new();
        if let Some(before) = observation {
            // If a personal step changes someone else's access, the probes after the next other step find that.
            let after = before.renew(company, planned.dice, |index| {
                !outcome.is_personal
                    || outcome.holders.contains(&company.credentials[index].holder)
                    || outcome.ended.contains(&index)
                    || index >= before.credential_count
            });
            let evidence = Evidence {
                company,
                step: step.name,
                outcome: &outcome,
                before,
                after: &after,
            };
            checks.extend(
                CHECKS.map(|(name, check)| (name, Verdicts::of(|verdicts| check(&evidence, verdicts)))),
            );
            *before = after;
        }
        Some(StepReport {
            is_success: outcome.response.is_success,
            checks,
        })
    }
}
