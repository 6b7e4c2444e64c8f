//! The same plaintext, sealed under another key term. Also for secrets that are deleted
//! recoverably: their bytes must outlive the old term as well.

use super::{
    machine::{Machine, Stop},
    refusal::malformed_refusal,
    resolve,
};
use crate::{
    command::{Done, Refusal, SealedPart},
    model::{Sealed, SecretId, SecretRecord, ValueDigest, Version},
    state::StoredValue,
};

/// Replaces sealed bytes. Times stay: nothing changed that anyone could see.
pub(super) fn reseal(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    part: SealedPart,
    replacement: &Sealed,
) -> Result<Done, Stop> {
    let mut secret = resealed_secret(machine, id)?;
    match part {
        SealedPart::Name => secret.name = replacement.clone(),
        SealedPart::Metadata if secret.metadata.is_none() => return Err(Refusal::NotFound.into()),
        SealedPart::Metadata => secret.metadata = Some(replacement.clone()),
        SealedPart::Value(number) => replace(machine, (id, &secret), number, replacement, None)?,
        SealedPart::VersionMetadata(number) => {
            // Also of a destroyed version: its metadata is still there.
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

/// Replaces a value together with its digest, which is of the same value under a later key. Under the same key it could be
/// another version's, which nobody without keys may put in this one's place.
pub(super) fn reseal_value(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    number: Version,
    replacement: &Sealed,
    digest: ValueDigest,
) -> Result<Done, Stop> {
    let secret = resealed_secret(machine, id)?;
    let present = resolve::version_with_value(machine, (id, &secret), number)?.digest;
    if present.is_some_and(|present| present.key >= digest.key) {
        return Err(malformed_refusal("the digest is under no later key").into());
    }
    replace(machine, (id, &secret), number, replacement, Some(digest))?;
    machine.put_secret(id, &secret)?;
    Ok(Done::Done)
}

/// A secret with the revisions that it has afterwards.
fn resealed_secret(machine: &Machine<'_, '_>, id: SecretId) -> Result<SecretRecord, Stop> {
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
) -> Result<(), Stop> {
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
