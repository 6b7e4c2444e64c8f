//! Valid, or `doctor` or an application's check passes: a real verifier accepts it, and each role can issue.

use super::{Evidence, Verdicts};
use crate::{
    access::{
        company::Secret,
        counterparts::verifies,
        probes::{DATABASE_ROLE, PKI_ROLE},
    },
    conclave::{block_on, items, text},
};
use serde_json::json;

pub(super) fn check(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let Evidence { company, outcome, .. } = evidence;
    for credential in evidence
        .new_credentials()
        .iter()
        .filter(|credential| credential.parent.is_some())
    {
        verdicts.require(
            company.works(credential),
            "a new credential is not accepted",
            || credential.label.clone(),
        );
    }
    check_application(evidence, verdicts);
    if !(outcome.declares_health && outcome.response.is_success) {
        return;
    }
    let conclave = &company.conclave;
    let certificate = conclave.write(PKI_ROLE, json!({"common_name": "new.example.com"}));
    verdicts.require(
        verifies(conclave, &certificate.json["data"]),
        "the PKI role cannot issue",
        || certificate.text,
    );
    let user = conclave.read(DATABASE_ROLE);
    let [name, password] = ["username", "password"].map(|key| text(&user.json["data"][key]));
    verdicts.require(
        block_on(company.counterparts.database.accepts(name, password)),
        "the database role cannot issue",
        || user.text,
    );
    for credential in company
        .credentials
        .iter()
        .filter(|credential| matches!(credential.secret, Secret::ServerCertificate(_)))
    {
        let is_valid =
            conclave.read(&format!("pki/cert/{}", credential.id)).json["data"]["revocation_time"] == 0;
        verdicts.require(
            is_valid == company.works(credential),
            "OpenSSL disagrees about a certificate",
            || credential.label.clone(),
        );
    }
}

fn check_application(evidence: &Evidence<'_>, verdicts: &mut Verdicts) {
    let result = &evidence.outcome.response.json;
    let tokens = evidence
        .after
        .abilities
        .iter()
        .filter(|(index, _)| result["app"]["name"] == evidence.company.credentials[**index].holder);
    for (_, abilities) in tokens.filter(|_| result["check"]["passed"] == true) {
        for prefix in items(&result["check"]["prefixes"]) {
            let path = format!("{}{}", text(&prefix["mount"]), text(&prefix["prefix"]));
            if let Some(operations) = abilities.get(&path).or(abilities.get(&format!("{path}probe"))) {
                verdicts.require(
                    !operations.is_empty(),
                    "an application's check passes without access",
                    || format!("{path}: {}", result["check"]),
                );
            }
        }
    }
}
