//! Secrets to rotate, and exposure: the list has every active value that the person saw, or names the specific gap.

use super::{Evidence, Verdicts};
use crate::{
    access::{company::Company, probes::DIRECTORIES},
    conclave::{items, text},
};
use serde_json::{Value, json};

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence { company, outcome, .. } = evidence;
    let Some(holder) = &outcome.offboarded else { return };
    let result = &outcome.response.json;
    // What a login did before an unlink is in the report of its former entity.
    let identities = [&result["exposure_identity"]]
        .into_iter()
        .chain(items(&result["other_exposure_identities"]));
    let report = Vec::from_iter(identities.flat_map(|identity| {
        company
            .conclave
            .report("exposure?assess_writes=true", json!({"identity": identity}))
    }));
    let questions = items(&result["open_questions"]);
    let names_links = questions.iter().any(|question| question["kind"] == "share-links");
    for directory in DIRECTORIES {
        let (path, secret) = (
            format!("{}db", directory.path()),
            company.conclave.read(&directory.route("data", "db")).json,
        );
        let readers = company
            .seen
            .iter()
            .chain(company.received.iter().filter(|_| !names_links))
            .filter(|(_, value)| secret["data"]["data"]["value"] == *value);
        for credential in readers
            .map(|(index, _)| &company.credentials[*index])
            .filter(|credential| credential.holder == *holder)
        {
            let is_own = result["person"]["id"] == credential.entity;
            let source = match (is_own, credential.account) {
                (true, _) => "their login",
                (false, Some(_)) => "another login",
                (false, None) => "their certificate",
            };
            let other_plan = plan_of_linked_person(company, &credential.id, result);
            let is_listed = items(&other_plan.as_ref().unwrap_or(result)["rotate"])
                .iter()
                .any(|item| item["path"] == path);
            verdicts.require(
                is_listed || evidence.names_origin(&["unknown"], credential),
                &format!("the secrets to rotate lack one that {source} saw"),
                || format!("{} saw {path}: {result}", credential.label),
            );
            let is_reported = report.iter().any(|row| {
                row["must_rotate"] == true && (row["path"] == path || row["current_path"] == path)
            });
            verdicts.require(is_reported || !is_own, "`report exposure` lacks a secret", || {
                format!("{} saw {path}", credential.label)
            });
        }
    }
    check_gaps(company, result, verdicts);
}

/// A certificate that is linked to someone other than the offboarded person is in the checklist of that person.
fn plan_of_linked_person(company: &Company, principal: &str, result: &Value) -> Option<Value> {
    let lookup = json!({"certificate_principal": principal});
    let entity = company.conclave.write("identity/lookup/entity", lookup).json;
    let id = &entity["data"]["id"];
    (id.is_string() && *id != result["person"]["id"]).then(|| {
        let request = json!({"person": id, "dry_run": true});
        company.conclave.task("people/offboard", request).json
    })
}

/// Without this, a product that always says "unknown" would pass.
fn check_gaps(company: &Company, result: &Value, verdicts: &mut Verdicts) {
    const KIND: &str = "no step explains what is unknown";
    let (person, questions) = (&result["person"], items(&result["open_questions"]));
    for question in questions {
        let id = &question["id"];
        let is_explained = match text(&question["kind"]) {
            "auth-method" => items(&person["logins"]).iter().all(|login| login["mount"] != *id),
            "certificate" => !items(&person["certificate_principals"]).contains(id),
            "person" => person["id"] != *id,
            "share-links" => !company.received.is_empty() || company.was_restored,
            _ => false,
        };
        verdicts.require(is_explained, KIND, || question.to_string());
    }
    for gap in items(&result["unknown"]).iter().map(text) {
        let is_question = questions
            .iter()
            .any(|question| gap.contains(text(&question["id"])));
        verdicts.require(
            is_question || (company.was_restored && gap.contains("restore")),
            KIND,
            || gap.to_owned(),
        );
    }
}
