//! What a CA passes on to the CA that replaces it.

use crate::{Certificate, CertificateFields, Extension, extensions::can_be_verbatim, oid, quote};

/// The extensions that describe one key, or the CA that signed it.
const NOT_INHERITED: [&[u8]; 8] = [
    oid::SUBJECT_KEY_ID,
    oid::PRIVATE_KEY_USAGE_PERIOD,
    oid::ISSUER_ALT_NAME,
    oid::AUTHORITY_INFO_ACCESS,
    oid::CRL_DISTRIBUTION_POINTS,
    oid::FRESHEST_CRL,
    oid::MICROSOFT_CA_VERSION,
    oid::MICROSOFT_PREVIOUS_CA_HASH,
];
/// The extensions that restrict everything below a CA.
const RESTRICTIONS: [(&[u8], &str); 5] = [
    (oid::NAME_CONSTRAINTS, "name constraints"),
    (oid::EXTENDED_KEY_USAGE, "extended key usages"),
    (oid::POLICY_CONSTRAINTS, "policy constraints"),
    (oid::INHIBIT_ANY_POLICY, "inhibitAnyPolicy"),
    (oid::MICROSOFT_APPLICATION_POLICIES, "application policies"),
];

impl CertificateFields {
    /// The extensions for its successor, except basic constraints. Unknown ones are included, because they may restrict it.
    pub fn inherited_extensions(&self) -> Vec<Extension> {
        let mut extensions = self.raw_extensions.clone();
        extensions.retain(|extension| {
            can_be_verbatim(extension) && !NOT_INHERITED.contains(&extension.oid.as_bytes())
        });
        extensions
    }
}

/// Names the restrictions in `old_chain` that no certificate of `new_chain` has in the same form.
pub fn changed_restrictions(old_chain: &[Certificate], new_chain: &[Certificate]) -> Vec<String> {
    let mut changes = Vec::new();
    for ca in old_chain {
        for (oid, name) in RESTRICTIONS {
            let Some(old) = ca.extension(oid) else { continue };
            let mut candidates = new_chain.iter().filter_map(|other| other.extension(oid));
            if !candidates.any(|new| new.value == old.value && (new.is_critical || !old.is_critical)) {
                changes.push(format!("the {name} of {}", quote(&ca.subject.to_string())));
            }
        }
    }
    changes
}
