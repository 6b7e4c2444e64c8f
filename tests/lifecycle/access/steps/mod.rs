//! The steps, one file per family.

mod access;
mod accidents;
mod people;
mod structure;
mod work;

use crate::{access::company::Company, conclave::Response, dice::Dice};
use std::collections::BTreeSet;

type Step = crate::theme::Step<fn(&mut Company, &mut Dice) -> Option<Outcome>>;

/// What a step did, and what that promises.
#[derive(Default)]
pub(crate) struct Outcome {
    pub response: Response,
    /// Whether it is the doing of one person or application, and not of an administrator.
    pub is_personal: bool,
    /// The holders whose access it is meant to change, and the prefix of the targets.
    pub holders: BTreeSet<String>,
    pub targets: String,
    /// The holders and paths of settings that were shown as incomplete, which any change puts into effect.
    pub completed: Option<(Vec<String>, Vec<String>)>,
    pub effect: Option<Effect>,
    /// Whether it takes access away from a team or an application.
    pub is_removal: bool,
    /// Whether Conclave has no valid reason to reject it.
    pub must_succeed: bool,
    /// The credentials that it ends.
    pub ended: Vec<usize>,
    pub offboarded: Option<String>,
    /// Whether its success says that all is well.
    pub declares_health: bool,
}

/// A line that the settings of a team or application have afterwards, or lack. See [`super::settings::lines`].
pub(crate) struct Effect {
    pub owner: String,
    pub line: String,
    pub is_present: bool,
}

pub(crate) fn all() -> impl Iterator<Item = &'static Step> {
    [
        people::STEPS,
        access::STEPS,
        work::STEPS,
        structure::STEPS,
        accidents::STEPS,
    ]
    .into_iter()
    .flatten()
}

impl Outcome {
    /// A command that is meant to change nobody's access.
    fn of(response: Response) -> Self {
        Self {
            response,
            ..Self::default()
        }
    }

    /// The same for something that is not a single command.
    fn event(is_success: bool) -> Self {
        Self::of(Response {
            is_success,
            ..Response::default()
        })
    }

    fn personal(self) -> Self {
        Self {
            is_personal: true,
            ..self
        }
    }

    fn changing(mut self, holders: impl IntoIterator<Item = String>, targets: &str) -> Self {
        self.holders = holders.into_iter().collect();
        self.targets = targets.to_owned();
        self
    }

    fn changing_everyone(self, company: &Company, targets: &str) -> Self {
        self.changing(
            company.accounts.iter().map(|account| account.holder.clone()),
            targets,
        )
    }

    fn adding(mut self, owner: &str, line: String) -> Self {
        self.effect = Some(Effect {
            owner: owner.to_owned(),
            line,
            is_present: true,
        });
        self
    }

    fn removing(mut self, owner: &str, line: String) -> Self {
        self.effect = Some(Effect {
            owner: owner.to_owned(),
            line,
            is_present: false,
        });
        self.is_removal = true;
        self
    }
}
