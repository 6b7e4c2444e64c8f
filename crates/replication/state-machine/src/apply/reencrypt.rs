//! Re-encryption after a key rotation: replaces a ciphertext with one under a newer key. It applies to
//! soft-deleted secrets too, because they must outlive the old key.

use super::{
    machine::{Machine, StepError},
    rejection::malformed_rejection,
    resolve,
};
use crate::{
    command::{CiphertextPart, StepRejection, StepResult},
    model::{Ciphertext, SecretId, SecretRecord, ValueDigest, Version},
    state::StoredValue,
};

/// Replaces one ciphertext. Timestamps stay, because nothing visible changes.
pub(super) fn reencrypt(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    part: CiphertextPart,
    replacement: &Ciphertext,
) -> Result<StepResult, StepError> {
    let mut secret = load_for_reencryption(machine, id)?;
    match part {
        CiphertextPart::Name => secret.name = replacement.clone(),
        CiphertextPart::Metadata if secret.metadata.is_none() => return Err(StepRejection::NotFound.into()),
        CiphertextPart::Metadata => secret.metadata = Some(replacement.clone()),
        CiphertextPart::Value(number) => replace_value(machine, (id, &secret), number, replacement, None)?,
        CiphertextPart::VersionMetadata(number) => {
            // A destroyed version can still have metadata.
            let mut version = resolve::version(machine, (id, &secret), number)?;
            if version.metadata.is_none() {
                return Err(StepRejection::NotFound.into());
            }
            version.metadata = Some(replacement.clone());
            machine.put_version(id, number, &version)?;
        }
    }
    machine.put_secret(id, &secret)?;
    Ok(StepResult::Done)
}

/// Replaces a value and its digest, which must use a newer key. With the same key, an attacker who has no
/// keys could substitute another version's value and digest.
pub(super) fn reencrypt_value(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    number: Version,
    replacement: &Ciphertext,
    digest: ValueDigest,
) -> Result<StepResult, StepError> {
    let secret = load_for_reencryption(machine, id)?;
    let current_digest = resolve::version_with_value(machine, (id, &secret), number)?.digest;
    if current_digest.is_some_and(|current_digest| current_digest.key >= digest.key) {
        return Err(malformed_rejection("the digest is under no later key").into());
    }
    replace_value(machine, (id, &secret), number, replacement, Some(digest))?;
    machine.put_secret(id, &secret)?;
    Ok(StepResult::Done)
}

/// Loads a secret and increments both its revisions.
fn load_for_reencryption(machine: &Machine<'_, '_>, id: SecretId) -> Result<SecretRecord, StepError> {
    let mut secret = machine.secret(id)?.ok_or(StepRejection::NotFound)?;
    secret.revision += 1;
    secret.sealed_revision += 1;
    Ok(secret)
}

fn replace_value(
    machine: &mut Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    number: Version,
    replacement: &Ciphertext,
    digest: Option<ValueDigest>,
) -> Result<(), StepError> {
    let mut version = resolve::version_with_value(machine, (id, secret), number)?;
    version.sealed_revision = secret.sealed_revision;
    version.digest = digest.or(version.digest);
    machine.put_version(id, number, &version)?;
    let value = StoredValue {
        sealed: replacement.clone(),
        sealed_revision: secret.sealed_revision,
    };
    machine.put_value(id, number, &value);
    Ok(())
}
