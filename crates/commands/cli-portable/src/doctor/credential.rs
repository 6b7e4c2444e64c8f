//! Checks the caller's credential at each node, because each has its own grants and trusted CAs.

use super::{
    probe::Probe,
    report::{Check, Finding, Report},
};
use crate::connection::{CredentialSource, ResolvedConnection, now_ms};
use conclave_client::{Client, ClientError, views::CallerDescription};
use conclave_files::{chain_expiry::ChainExpiry, pem};
use conclave_types::time::format_time_ms;
use futures::future::join_all;

/// Logins are often short, so the warning comes late.
const TOKEN_WARNING_MS: u64 = 5 * 60 * 1_000;

/// Returns a client if the checks that need `operate` are worth trying.
pub(super) async fn check(
    connection: &ResolvedConnection,
    probes: &[Probe],
    report: &mut Report,
) -> Option<Client> {
    let client = match connection.client() {
        Ok(client) => client,
        Err(error) => {
            let advice = "Check --client-cert and --client-key, or run `conclave login`.";
            report.add(Finding::fail(Check::Credential, error.to_string(), advice));
            return None;
        }
    };
    let reachable_probes = probes
        .iter()
        .enumerate()
        .filter(|(_, probe)| probe.state().is_some());
    let requests = reachable_probes.map(|(position, probe)| {
        let node = client.at(position);
        async move {
            // A node that is not ready cannot identify the caller, but still verifies a certificate.
            let response = match probe.is_ready() {
                true => node.whoami().await.map(Some),
                false => node.health().await.map(|_| None),
            };
            (probe.address.as_str(), response)
        }
    });
    let (mut caller, mut is_denied) = (None, false);
    for (address, response) in join_all(requests).await {
        let finding = match response {
            Ok(description) => {
                caller = caller.or(description);
                continue;
            }
            Err(ClientError::Denied(denial)) => {
                is_denied = true;
                rejected(connection, denial.trim_start_matches(&format!("{address}: ")))
            }
            Err(error) if error.needs_newer_node() => {
                report.conclude(Finding::skip(
                    Check::Credential,
                    "a node is too old to describe the caller",
                ));
                Finding::warn(
                    Check::Versions,
                    "the node is older than this CLI",
                    "Upgrade it. Until then it supports neither `conclave login` nor --mount and --namespace.",
                )
            }
            Err(error) => Finding::warn(
                Check::Credential,
                format!("cannot be checked: {error}"),
                "Run `conclave doctor` again.",
            ),
        };
        report.add(finding.at(address));
    }
    let Some(caller) = caller else {
        // A certificate with `operate` also works at sealed nodes and without a quorum.
        return (!is_denied && connection.token.is_none()).then_some(client);
    };
    report.add(accepted(connection, &caller));
    let reason = match caller.token.as_ref().and_then(|token| token.uses_left) {
        _ if !caller.can_operate => "needs the `operate` permission",
        Some(_) => "would spend uses of the token",
        None => return Some(client),
    };
    report.conclude(Finding::skip(Check::Versions, reason));
    report.conclude(Finding::skip(Check::Nodes, reason));
    None
}

fn rejected(connection: &ResolvedConnection, denial: &str) -> Finding {
    let advice = match connection.source.advice(denial) {
        Some(advice) => {
            let mut characters = advice.chars();
            let first = characters.next().unwrap_or_default().to_ascii_uppercase();
            format!("{first}{}.", characters.as_str())
        }
        None => replacement_advice(&connection.source).to_owned(),
    };
    Finding::fail(Check::Credential, denial, &advice)
}

fn replacement_advice(source: &CredentialSource) -> &'static str {
    match source {
        CredentialSource::Certificate(_) => {
            "Get a new certificate from a CA in `tls.client_authority`, or run `conclave login`."
        }
        CredentialSource::Device => {
            "An operator can check this device with `conclave device list`. `conclave join` enrolls it again."
        }
        CredentialSource::TokenVariable => {
            "Put a new token in CONCLAVE_TOKEN, or unset it and run `conclave login`."
        }
        CredentialSource::Login => "Check the login options and the role.",
        CredentialSource::StoredToken { .. } | CredentialSource::None => "Run `conclave login`.",
    }
}

fn accepted(connection: &ResolvedConnection, caller: &CallerDescription) -> Finding {
    let expiry = match &caller.token {
        Some(token) => token
            .expires_ms
            .map(|time_ms| (time_ms, time_ms.saturating_sub(now_ms()) < TOKEN_WARNING_MS)),
        None => connection.settings.identity.as_ref().and_then(|(path, _)| {
            let expiry = ChainExpiry::of(&pem::certificates(path).ok()?, &[])?;
            Some((expiry.time_ms(), expiry.is_soon(now_ms())))
        }),
    };
    let until = expiry.map(|(time_ms, _)| format!(", valid until {}", format_time_ms(time_ms)));
    let message = format!(
        "{}, with {}{}",
        caller.principal,
        connection.source,
        until.unwrap_or_default()
    );
    if caller.token.is_none() && caller.grants.is_empty() && !caller.can_operate && !caller.can_audit {
        let advice = "It has no permissions. Add the principal to the grants file on every node, and reload.";
        Finding::warn(Check::Credential, message, advice)
    } else if expiry.is_some_and(|(_, is_soon)| is_soon) {
        let advice = format!("It expires soon. {}", replacement_advice(&connection.source));
        Finding::warn(Check::Credential, message, &advice)
    } else {
        Finding::ok(Check::Credential, message)
    }
}
