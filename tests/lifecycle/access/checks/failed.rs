//! A command failed: it had a reason to, and nothing changed, or it listed what did.

use super::{Evidence, Verdicts};
use crate::conclave::items;
use serde_json::Value;

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence {
        outcome,
        step,
        before,
        after,
        ..
    } = evidence;
    let response = &outcome.response;
    if response.is_success {
        return;
    }
    verdicts.require(!outcome.must_succeed, &format!("\"{step}\" is rejected"), || {
        response.text.clone()
    });
    let lists_changes = response
        .text
        .lines()
        .flat_map(serde_json::from_str::<Value>)
        .any(|line| !items(&line["steps"]).is_empty());
    let differences: Vec<_> = evidence
        .differences()
        .iter()
        .map(|difference| difference.describe())
        .collect();
    let is_unchanged =
        differences.is_empty() && before.teams == after.teams && before.applications == after.applications;
    verdicts.require(
        is_unchanged || lists_changes,
        &format!("\"{step}\" fails, but changes something"),
        || format!("{differences:?}: {}", response.text),
    );
}
