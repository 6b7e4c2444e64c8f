//! Describes the issuers whose expiry and revocation are monitored.

use crate::{
    authority::{Authority, DEFAULT_REFERENCE, Issuer, Usage},
    roles::Role,
    signing::seconds_to_ms,
};
use conclave_api::AppState;
use conclave_certificates::{ChainLink, IssuerSpec, SignerName, SignerSpec};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_x509::Certificate;
use std::sync::Arc;

/// The issuers that can issue. One that a role names does not count as replaced.
pub(crate) async fn monitored_issuers(
    app: &AppState,
    mount: &LocatedMount,
    authority: &Authority,
) -> Result<Vec<IssuerSpec>, OperationError> {
    let issuers: Vec<Issuer> = authority.issuers().filter(can_issue).collect();
    let mut references: Vec<String> = Vec::new();
    if issuers.iter().any(is_replaced) {
        let pick = |_: &str, role: Arc<Role>| {
            (role.issuer_ref != DEFAULT_REFERENCE).then(|| role.issuer_ref.clone())
        };
        let (registry, home) = (app.operations.registry(), &mount.namespace.home);
        let page = registry.page::<Role, _>(
            home,
            &mount.mount.accessor,
            None,
            usize::MAX,
            pick,
            app.deadline(),
        );
        references = page.await?.picked;
    }
    let specs = issuers.iter().map(|issuer| IssuerSpec {
        name: issuer.label().to_owned(),
        serial: issuer.certificate.serial_number.to_string(),
        not_before_ms: seconds_to_ms(issuer.certificate.not_before),
        not_after_ms: seconds_to_ms(issuer.certificate.not_after),
        is_replaced: is_replaced(issuer)
            && !references.contains(&issuer.id)
            && !references.contains(&issuer.name),
        chain: issuer.chain().into_iter().map(chain_link).collect(),
    });
    Ok(specs.collect())
}

/// The issuers whose certificates the mount can have revoked. Those without a key count only if one of the mount's issuers is
/// revoked, because otherwise each mount that has a copy of a root would be searched for each of its intermediates.
pub(crate) fn signers(authority: &Authority) -> Vec<SignerSpec> {
    let has_revoked_issuer = authority.issuers().any(|issuer| issuer.revoked_ms.is_some());
    let issuers = authority
        .issuers()
        .filter(|issuer| has_revoked_issuer || issuer.key().is_some());
    let specs = issuers.map(|issuer| SignerSpec {
        name: SignerName {
            subject: issuer.certificate.subject.as_der().to_vec(),
            key_id: issuer.certificate.extensions.subject_key_id.clone(),
        },
        list: issuer.list_name(),
    });
    specs.collect()
}

fn chain_link(certificate: &Certificate) -> ChainLink {
    ChainLink {
        serial: certificate.serial_number.to_string(),
        signer: SignerName {
            subject: certificate.issuer.as_der().to_vec(),
            key_id: certificate.authority_key_id.clone(),
        },
    }
}

fn can_issue(issuer: &Issuer) -> bool {
    issuer.check_usage(Usage::Issuing).is_ok()
}

/// Whether the default issuer has the same common name and expires later. An issuer with a different name may be a second CA,
/// which clients select by its path.
fn is_replaced(issuer: &Issuer) -> bool {
    let default_issuer = issuer.authority.find_issuer(DEFAULT_REFERENCE);
    default_issuer.filter(can_issue).is_some_and(|default_issuer| {
        let (old, new) = (&issuer.certificate, &default_issuer.certificate);
        new.not_after > old.not_after && new.subject.common_name() == old.subject.common_name()
    })
}
