//! The rules of `enforce_rfc5280`, which Vault's roles lack.

use super::names::COMMON_NAME_CHARACTERS_MAX;
use conclave_vault::errors::{VaultError, invalid};
use conclave_x509::{CertificateTemplate, KeyKind, KeyUsage};

/// Checks a certificate's names, and removes the key usages that its key cannot have.
pub(crate) fn enforce_rfc5280(template: &mut CertificateTemplate) -> Result<(), VaultError> {
    let (common_name, extensions) = (template.subject.common_name(), &mut template.extensions);
    if common_name.is_empty() && extensions.alt_names.is_empty() {
        return Err(invalid("this role requires a common name or an alternative name"));
    }
    if common_name.chars().count() > COMMON_NAME_CHARACTERS_MAX {
        return Err(invalid(format!(
            "a common name can have at most {COMMON_NAME_CHARACTERS_MAX} characters; request a longer one only as an alternative name"
        )));
    }
    extensions.key_usage = possible_usages(extensions.key_usage, template.public_key.kind())
        .ok_or_else(|| invalid("this type of key can have none of the role's key usages"))?;
    Ok(())
}

/// See RFC 3279, 8813 and 9295. `None` if none is left, because a certificate without key usages allows all.
pub(super) fn possible_usages(usages: KeyUsage, key_kind: Option<KeyKind>) -> Option<KeyUsage> {
    let encryption = KeyUsage::KEY_ENCIPHERMENT | KeyUsage::DATA_ENCIPHERMENT;
    let agreement = KeyUsage::KEY_AGREEMENT | KeyUsage::ENCIPHER_ONLY | KeyUsage::DECIPHER_ONLY;
    let possible = usages.without(match key_kind {
        Some(KeyKind::Rsa) => agreement,
        Some(KeyKind::Ec) => encryption,
        Some(KeyKind::Ed25519) | None => encryption | agreement,
    });
    (usages.is_empty() || !possible.is_empty()).then_some(possible)
}
