//! The checks. Each compares a statement of Conclave's with a verifier, or with what the steps did.

mod accepted;
mod health;
mod inventory;
mod ocsp;
mod ssh;
mod transit;

use super::{
    site::Site,
    steps::{Outcome, Scope},
    verifiers::Verification,
};
use crate::theme::Verdicts;

enum Check {
    Response,
    /// Runs for each issuing mount in the step's scope.
    Authority(fn(&Site, &Verification<'_>, &mut Verdicts)),
    Site(Scope, fn(&Site, &mut Verdicts)),
}

const CHECKS: [(&str, Check); 8] = [
    ("response", Check::Response),
    ("crl", Check::Authority(accepted::check_lists)),
    ("login", Check::Authority(accepted::check_logins)),
    ("ocsp", Check::Authority(ocsp::check)),
    ("inventory", Check::Authority(inventory::check)),
    ("health", Check::Authority(health::check)),
    ("ssh", Check::Site(Scope::Ssh, ssh::check)),
    ("usage", Check::Site(Scope::Transit, transit::check)),
];

pub(super) fn names() -> Vec<&'static str> {
    CHECKS.map(|(name, _)| name).into()
}

pub(super) fn run(site: &Site, step: &str, outcome: &Outcome) -> Vec<(&'static str, Verdicts)> {
    let authorities = site
        .authorities
        .iter()
        .filter(|(name, _)| outcome.scope.includes(Scope::Authority(name)));
    let verifications: Vec<_> = authorities
        .map(|(_, authority)| Verification::new(site, authority))
        .collect();
    let apply = |check, verdicts: &mut Verdicts| match check {
        Check::Response => {
            let kind = format!("\"{step}\" {}", outcome.contradiction.unwrap_or_default());
            verdicts.require(outcome.contradiction.is_none(), &kind, || {
                outcome.response.text.clone()
            });
        }
        Check::Authority(check) => verifications
            .iter()
            .for_each(|verification| check(site, verification, verdicts)),
        Check::Site(scope, check) if outcome.scope.includes(scope) => check(site, verdicts),
        Check::Site(..) => {}
    };
    CHECKS
        .map(|(name, check)| (name, Verdicts::of(|verdicts| apply(check, verdicts))))
        .into()
}

/// A mount's revocations are called complete exactly if Conclave has them all.
fn check_completeness(site: &Site, mount: &str, lacks_list: bool, verdicts: &mut Verdicts) {
    let is_complete = site.calls_revocations_complete(mount);
    let kind = if is_complete {
        "revocations are missing, but are called complete"
    } else {
        "no step explains why revocations are called incomplete"
    };
    verdicts.require(is_complete != (lacks_list || site.is_in_doubt), kind, || {
        format!("{mount}: {}", site.data(mount, "revocation-status"))
    });
}
