//! Re-encryption after a key rotation: replaces a ciphertext with one under a newer key. It applies to
//! soft-deleted secrets too, because they must outlive the old key.

use super::{
    machine::{Machine, StepError},
    refusal::malformed_refusal,
    resolve,
};
use crate::{
    command::{Done, Refusal, SealedPart},
    model::{Sealed, SecretId, SecretRecord, ValueDigest, Version},
    state::StoredValue,
};

/// Replaces one ciphertext. Timestamps stay, because nothing visible changes.
pub(super) fn reseal(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    part: SealedPart,
    replacement: &Sealed,
) -> Result<Done, StepError> {
    let mut secret = resealed_secret(machine, id)?;
    match part {
        SealedPart::Name => secret.name = replacement.clone(),
        SealedPart::Metadata if secret.metadata.is_none() => return Err(Refusal::NotFound.into()),
        SealedPart::Metadata => secret.metadata = Some(replacement.clone()),
        SealedPart::Value(number) => replace(machine, (id, &secret), number, replacement, None)?,
        SealedPart::VersionMetadata(number) => {
            // A destroyed version can still have metadata.
            let mut version = resolve::version(machine, (id, &secret), number)?;
            if version.metadata.is_none() {
                return Err(Refusal::NotFound.into());
            }
            version.metadata = Some(replacement.clone());
            machine.put_version(id, number, &version)?;
        }
    }
    machine.put_secret(id, &secret)?;
    Ok(Done::Done)
}

/// Replaces a value and its digest, which must use a newer key. With the same key, an attacker who has no
/// keys could substitute another version's value and digest.
pub(super) fn reseal_value(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    number: Version,
    replacement: &Sealed,
    digest: ValueDigest,
) -> Result<Done, StepError> {
    let secret = resealed_secret(machine, id)?;
    let present = resolve::version_with_value(machine, (id, &secret), number)?.digest;
    if present.is_some_and(|present| present.key >= digest.key) {
        return Err(malformed_refusal("the digest is under no later key").into());
    }
    replace(machine, (id, &secret), number, replacement, Some(digest))?;
    machine.put_secret(id, &secret)?;
    Ok(Done::Done)
}

/// Loads a secret and increments both its revisions.
fn resealed_secret(machine: &Machine<'_, '_>, id: SecretId) -> Result<SecretRecord, StepError> {
    let mut secret = machine.secret(id)?.ok_or(Refusal::NotFound)?;
    secret.revision += 1;
    secret.sealed_revision += 1;
    Ok(secret)
}

fn replace(
    machine: &mut Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    number: Version,
    replacement: &Sealed,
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
