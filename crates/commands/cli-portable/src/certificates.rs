//! Describes what needs attention in PKI and SSH mounts, for `status` and `doctor`.

use conclave_client::ClientError;
use conclave_proto::certificates::{
    CertificateHealth, CertificateProblem, CertificateStatus, mount_command as command,
};
use conclave_types::shell::shell_word;

/// The lines of `status`. A failure has one too, because no line means that there is nothing to do.
pub(crate) fn warnings(response: &Result<CertificateHealth, ClientError>) -> Vec<String> {
    let line = |problem: CertificateProblem| format!("{}. {}", problem.message, problem.advice);
    match response {
        Ok(health) => problems(health).into_iter().map(line).collect(),
        Err(error) => vec![failure_warning(error)],
    }
}

pub(crate) fn failure_warning(error: &ClientError) -> String {
    format!("the state of issuers and certificates is unknown: {error}")
}

/// The problems that the node has described, and one for each list of the status.
pub(crate) fn problems(health: &CertificateHealth) -> Vec<CertificateProblem> {
    let (status, mut problems) = (&health.status, Vec::new());
    let mut add = |select: &dyn Fn(&mut CertificateStatus), advice: String| {
        let mut part = CertificateStatus::default();
        select(&mut part);
        problems.extend(
            part.warnings()
                .pop()
                .map(|message| CertificateProblem::new("", "", message, &advice)),
        );
    };
    add(&|part| part.missing_revocations.clone_from(&status.missing_revocations),
        "Their revocation lists are withheld. Run `conclave pki revocation settle FILE...` with the last published CRLs and KRLs, \
         and with --confirm-rest if nothing else was revoked after the backup.".to_owned());
    // Nodes of 0.4 do not explain their issuers.
    if health.problems.is_empty() {
        add(
        &|part| part.expiring_issuers.clone_from(&status.expiring_issuers),
        "`conclave pki renew-issuer` with its --mount and --namespace replaces an intermediate. To replace a root, or to \
         retire an issuer that has a successor or is revoked, see ConclaveIssuerExpiring on the page Troubleshooting in the \
         manual."
            .to_owned(),
    );
    }
    if let Some(list) = status.stale_lists.first() {
        add(
            &|part| part.stale_lists.clone_from(&status.stale_lists),
            format!(
                "{} signs a new one, or shows why that fails.",
                command(
                    "pki",
                    &format!("crl --issuer {}", shell_word(&list.issuer)),
                    &list.mount
                )
            ),
        );
    }
    if let Some(certificate) = status.without_successor.first() {
        let arguments = "inventory --without-successor --state all --expires-within 14d";
        add(
            &|part| {
                part.without_successor.clone_from(&status.without_successor);
                part.without_successor_count = status.without_successor_count;
            },
            format!(
                "Renew them, or revoke those that are no longer used (an expired one by --serial and --issuer). {} shows who requested them.",
                command(&certificate.engine, arguments, &certificate.mount)
            ),
        );
    }
    add(
        &|part| part.unreadable_mounts.clone_from(&status.unreadable_mounts),
        "The node's log has the cause.".to_owned(),
    );
    problems.extend_from_slice(&health.problems);
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::certificates::{ExpiringCertificate, ExpiringIssuer, MissingRevocations, StaleList};

    #[test]
    fn every_problem_has_its_own_command() {
        assert!(warnings(&Ok(CertificateHealth::default())).is_empty());
        let missing = |engine: &str, mount: &str| MissingRevocations {
            engine: engine.to_owned(),
            mount: mount.to_owned(),
            ..MissingRevocations::default()
        };
        let status = CertificateStatus {
            missing_revocations: vec![
                missing("ssh", "a b/"),
                missing("pki", "team/pki/"),
                missing("pki", "team/pki/"),
            ],
            expiring_issuers: vec![ExpiringIssuer::default()],
            stale_lists: vec![StaleList::default()],
            without_successor: vec![ExpiringCertificate::default()],
            without_successor_count: 7,
            ..CertificateStatus::default()
        };
        let mut health = CertificateHealth::default();
        health.status = status;
        let lines = warnings(&Ok(health));
        let expected = [
            ("may be missing", "revocation settle"),
            ("need a successor", "renew-issuer"),
            ("overdue", "pki crl --issuer"),
            ("6 more", "--without-successor"),
        ];
        assert_eq!(lines.len(), expected.len());
        for (line, (problem, command)) in lines.iter().zip(expected) {
            assert!(line.contains(problem) && line.contains(command), "{line}");
        }
    }
}
