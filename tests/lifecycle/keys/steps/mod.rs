//! The steps, one file per family.

mod accidents;
mod authorities;
mod certificates;
mod ssh;
mod transit;

use super::site::{Authority, Site};
use crate::{conclave::Response, dice::Dice};

type Step = crate::theme::Step<fn(&mut Site, &mut Dice) -> Option<Outcome>>;

pub(super) struct Outcome {
    pub response: Response,
    pub scope: Scope,
    /// What is wrong with the response, given what was asked.
    pub contradiction: Option<&'static str>,
    /// The step's second half, which follows the checks of the first.
    pub sequel: Option<fn(&mut Site) -> Outcome>,
}

/// What the checks try after a step. If it changes something else, a later step's checks find that.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    Authority(&'static str),
    Ssh,
    Transit,
    Everything,
}

pub(super) fn all() -> impl Iterator<Item = &'static Step> {
    [
        authorities::STEPS,
        certificates::STEPS,
        ssh::STEPS,
        transit::STEPS,
        accidents::STEPS,
    ]
    .into_iter()
    .flatten()
}

impl Scope {
    /// The outcome of a request that Conclave may reject.
    fn tried(self, response: Response) -> Outcome {
        Outcome {
            response,
            scope: self,
            contradiction: None,
            sequel: None,
        }
    }

    /// The outcome of a request that Conclave has no valid reason to reject.
    fn done(self, response: Response) -> Outcome {
        let is_success = response.is_success;
        self.tried(response).requiring(is_success, "is rejected")
    }

    fn event(self) -> Outcome {
        self.tried(Response {
            is_success: true,
            ..Response::default()
        })
    }

    pub(super) fn includes(self, other: Self) -> bool {
        self == other || self == Self::Everything
    }
}

impl Outcome {
    fn requiring(mut self, holds: bool, contradiction: &'static str) -> Self {
        self.contradiction = self.contradiction.or((!holds).then_some(contradiction));
        self
    }
}

/// An authority's first path, and its current one.
fn choose_authority(
    site: &Site,
    dice: &mut Dice,
    filter: impl Fn(&Authority) -> bool,
) -> Option<(&'static str, String)> {
    let authorities = site.authorities.iter().filter(|(_, authority)| filter(authority));
    dice.choose(authorities.map(|(&name, authority)| (name.to_owned(), (name, authority.mount.clone()))))
}
