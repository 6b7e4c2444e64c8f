//! The checks, one file each. All run after every step, and compare a statement of Conclave's with the probes.

mod changed;
mod exposure;
mod failed;
mod revoked;
mod shown;
mod valid;

use crate::{
    access::{
        company::{Company, Credential},
        probes::Observation,
        steps::Outcome,
    },
    conclave::{items, text},
    theme::Verdicts,
};
use serde_json::Value;
use std::collections::BTreeSet;

type Check = fn(&Evidence<'_>, &mut Verdicts);

pub(crate) const CHECKS: [(&str, Check); 6] = [
    ("shown", shown::check),
    ("changed", changed::check),
    ("failed", failed::check),
    ("revoked", revoked::check),
    ("exposure", exposure::check),
    ("valid", valid::check),
];

pub(crate) struct Evidence<'a> {
    pub company: &'a Company,
    pub step: &'static str,
    pub outcome: &'a Outcome,
    pub before: &'a Observation,
    pub after: &'a Observation,
}

/// An operation that a credential gained or lost in a step.
struct Difference<'a> {
    index: usize,
    credential: &'a Credential,
    target: &'a str,
    operation: &'a str,
    is_gain: bool,
}

impl Evidence<'_> {
    /// Covers the credentials and targets that exist both before and after the step.
    fn differences(&self) -> Vec<Difference<'_>> {
        let mut differences = Vec::new();
        for (index, credential) in self.company.credentials[..self.before.credential_count]
            .iter()
            .enumerate()
        {
            let (before, after) = (self.before.allowed(index), self.after.allowed(index));
            for &(target, operation) in before.symmetric_difference(&after) {
                if self.before.targets.contains(target) && self.after.targets.contains(target) {
                    differences.push(Difference {
                        index,
                        credential,
                        target,
                        operation,
                        is_gain: after.contains(&(target, operation)),
                    });
                }
            }
        }
        differences.retain(|difference| !self.company.replaced.contains(&difference.index));
        differences
    }

    fn new_credentials(&self) -> &[Credential] {
        &self.company.credentials[self.before.credential_count..]
    }

    /// Whether these fields of an offboarding name the login or certificate from which a credential descends. Advice about
    /// an auth method at which the person is said to be locked out does not.
    fn names_origin(&self, fields: &[&str], credential: &Credential) -> bool {
        let (result, origin) = (&self.outcome.response.json, self.company.origin(credential));
        let is_covered = items(&result["person"]["logins"])
            .iter()
            .any(|login| login["mount"] == origin);
        let is_other_entity = !["", text(&result["person"]["id"])].contains(&credential.entity.as_str());
        fields
            .iter()
            .map(|field| result[field].to_string())
            .any(|listed| {
                (listed.contains(&origin) && !is_covered)
                    || (is_other_entity && listed.contains(&credential.entity))
            })
    }
}

impl Difference<'_> {
    fn describe(&self) -> String {
        let verb = if self.is_gain { "gained" } else { "lost" };
        format!(
            "{} {verb} {} on {}",
            self.credential.label, self.operation, self.target
        )
    }
}

/// What a table of effective access says about a target, in the probes' words. Its closest row applies.
fn operations_in(rows: &Value, target: &str) -> BTreeSet<&'static str> {
    let matching = items(rows).iter().filter_map(|row| {
        let pattern = format!("{}{}", text(&row["mount"]), text(&row["pattern"]));
        let matches = pattern
            .strip_suffix('*')
            .map_or(pattern == target, |prefix| target.starts_with(prefix));
        matches.then_some((pattern.len(), items(&row["operations"])))
    });
    let operations = matching
        .max_by_key(|(length, _)| *length)
        .into_iter()
        .flat_map(|(_, operations)| operations);
    let names = operations.filter_map(|operation| match text(operation) {
        _ if !target.ends_with("/probe") => Some("use"),
        "read" => Some("read"),
        "write" => Some("write"),
        "delete" | "undelete" | "destroy" => Some("delete"),
        _ => None,
    });
    names.collect()
}
