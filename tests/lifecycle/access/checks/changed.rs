//! A change succeeded: it has its stated effect, and nobody else's access changed unannounced.

use super::{Evidence, Verdicts, operations_in};
use crate::{
    access::{company::Credential, settings},
    conclave::items,
};
use serde_json::Value;

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence { outcome, step, .. } = evidence;
    check_logins(evidence, verdicts);
    if !outcome.response.is_success {
        return;
    }
    // The check `shown` ties the settings to what works.
    if let Some(effect) = &outcome.effect {
        let lines = evidence
            .after
            .owner(&effect.owner)
            .map(settings::lines)
            .unwrap_or_default();
        verdicts.require(
            lines.contains(&effect.line) == effect.is_present,
            &format!("\"{step}\" succeeds without its effect"),
            || format!("{:?}, in {lines:?}: {}", effect.line, outcome.response.text),
        );
    }
    let announcement = outcome.response.json.get("access_changes");
    for difference in evidence
        .differences()
        .iter()
        .filter(|difference| !outcome.ended.contains(&difference.index))
    {
        let is_meant = outcome.holders.contains(&difference.credential.holder)
            && difference.target.starts_with(&outcome.targets);
        let is_completion = outcome.completed.as_ref().is_some_and(|(holders, paths)| {
            difference.is_gain
                && holders.contains(&difference.credential.holder)
                && paths.iter().any(|path| difference.target.starts_with(path))
        });
        verdicts.require(
            is_meant || is_completion,
            &format!("\"{step}\" changes other access"),
            || difference.describe(),
        );
        // A token that ends is not a change of permissions.
        if let Some(announcement) =
            announcement.filter(|_| evidence.after.abilities.contains_key(&difference.index))
        {
            let is_announced = items(&announcement["changes"]).iter().any(|change| {
                let rows = &change[if difference.is_gain { "gains" } else { "loses" }];
                items(&change["who"]).iter().any(|who| {
                    is_about(who, difference.credential)
                        || who["id"] == evidence.before.entities[difference.index]
                }) && operations_in(rows, difference.target).contains(difference.operation)
            });
            verdicts.require(is_announced, &format!("\"{step}\" omits a gain or loss"), || {
                format!("{}: {announcement}", difference.describe())
            });
        }
    }
    for change in announcement
        .iter()
        .flat_map(|announcement| items(&announcement["changes"]))
    {
        check_announced(evidence, change, verdicts);
    }
}

fn is_about(who: &Value, credential: &Credential) -> bool {
    (who["kind"] == "person" && who["id"] == credential.entity)
        || (who["kind"] == "application" && who["name"] == credential.holder)
}

fn check_announced(evidence: &Evidence<'_>, change: &Value, verdicts: &mut Verdicts) {
    for (index, abilities) in &evidence.after.abilities {
        let credential = &evidence.company.credentials[*index];
        if !items(&change["who"]).iter().any(|who| is_about(who, credential)) {
            continue;
        }
        for (target, operations) in abilities {
            let holds = operations_in(&change["gains"], target).is_subset(operations)
                && operations_in(&change["loses"], target).is_disjoint(operations);
            verdicts.require(
                holds,
                &format!("\"{}\" announces a false gain or loss", evidence.step),
                || format!("{} can {operations:?} on {target}: {change}", credential.label),
            );
        }
    }
}

/// A login states who the caller is: the same as last time, and nobody else.
fn check_logins(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    for login in evidence
        .new_credentials()
        .iter()
        .filter(|credential| credential.is_login())
    {
        let origin = evidence.company.origin(login);
        for other in evidence
            .company
            .credentials
            .iter()
            .filter(|other| other.is_login())
        {
            let detail = || format!("{} and {}", login.label, other.label);
            if other.holder != login.holder {
                verdicts.require(
                    other.entity != login.entity,
                    &format!("a login at {origin} gets another holder's entity"),
                    detail,
                );
            } else if other.account == login.account {
                verdicts.require(
                    other.entity == login.entity,
                    &format!("an account at {origin} becomes a new entity"),
                    detail,
                );
            }
        }
    }
}
