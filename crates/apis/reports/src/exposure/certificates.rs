//! Decides whether a certificate that the identity obtained is still valid, and how to revoke it.

use crate::ReportError;
use conclave_audit::CertificateDetails;
use conclave_audit_search::{LogSnapshot, MountDirectory};
use conclave_certificates::{ChainCheck, Snapshot};
use conclave_types::{
    calendar,
    name::StorePath,
    shell::{namespace_option, shell_word},
    time::format_time_ms,
};
use std::collections::HashSet;

const NAMES_MAX: usize = 5;
const CA_CAUTION: &str = "revoking it invalidates all that this CA issued, and a root can only be distrusted; if its key is \
                          not in a mount that you trust, ";

/// What became of a certificate or an ACME account.
pub(super) struct CredentialState {
    /// The detail of its row. Expired certificates have the same, so they share one.
    pub(super) description: String,
    /// `None` if that is unknown.
    pub(super) is_valid: Option<bool>,
    pub(super) explanation: Option<String>,
}

/// Assesses the certificate that an entry of a CA key's use names.
pub(super) fn assess(
    log: &LogSnapshot,
    mounts: &MountDirectory,
    chains: Option<&ChainCheck>,
    revoked_ssh_issuers: &HashSet<String>,
    store: &StorePath,
    certificate: &CertificateDetails,
) -> Result<CredentialState, ReportError> {
    let now_ms = log.view().time_ms();
    if certificate
        .expires_ms
        .is_some_and(|time_ms| time_ms <= calendar::to_date_ms(now_ms))
    {
        return Ok(CredentialState {
            description: "expired certificates".to_owned(),
            is_valid: Some(false),
            explanation: None,
        });
    }
    let snapshot = Snapshot::new(log.view().clone(), log.keyring().clone(), store, now_ms);
    let mount = mounts.get(store).filter(|mount| mount.live.is_some());
    let ca_revocation = chains
        .map(|chains| chains.ca(store, &certificate.list))
        .transpose()?
        .flatten();
    let is_ca_revoked = ca_revocation.is_some() || revoked_ssh_issuers.contains(&certificate.issuer);
    let (is_valid, explanation) = match mount {
        _ if snapshot
            .revocation(&certificate.list, &certificate.serial)?
            .is_some() =>
        {
            (Some(false), "revoked".to_owned())
        }
        _ if is_ca_revoked => (Some(false), "its CA is revoked".to_owned()),
        None => (
            None,
            "its mount is removed: restore that to revoke it, or stop trusting its CA".to_owned(),
        ),
        Some(mount) => {
            let engine = if certificate.kind.starts_with("ssh") {
                "ssh"
            } else {
                "pki"
            };
            let is_stored = snapshot.certificate(&certificate.serial)?.is_some();
            let (target, note) = match is_stored {
                false => (
                    format!("--serial {} --issuer {}", certificate.serial, certificate.issuer),
                    "",
                ),
                _ if certificate.kind == "ca" => (format!("--serial {}", certificate.serial), CA_CAUTION),
                _ => (format!("--serial {}", certificate.serial), ""),
            };
            let explanation = format!(
                "expires {}; {note}revoke: conclave {engine} revoke {target} --mount {}{}",
                certificate
                    .expires_ms
                    .map_or_else(|| "never".to_owned(), format_time_ms),
                shell_word(mount.path.trim_end_matches('/')),
                namespace_option(&mount.namespace)
            );
            // One that should be stored and is not was either never returned, or lost in a restore.
            ((is_stored || !certificate.is_stored).then_some(true), explanation)
        }
    };
    Ok(CredentialState {
        description: describe(certificate),
        is_valid,
        explanation: Some(explanation),
    })
}

/// Offboarding finds the serial number after `certificate `.
fn describe(certificate: &CertificateDetails) -> String {
    let kind = match certificate.kind.as_str() {
        "ca" => "a CA: ",
        "ssh-user" => "the SSH user ",
        "ssh-host" => "the SSH host ",
        _ => "",
    };
    let names = &certificate.names;
    let rest = if names.len() > NAMES_MAX { " and more" } else { "" };
    let names = match names[..names.len().min(NAMES_MAX)].join(", ") {
        names if names.is_empty() => "(no name)".to_owned(),
        names => names,
    };
    format!("certificate {} for {kind}{names}{rest}", certificate.serial)
}
