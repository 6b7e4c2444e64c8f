//! Version limits: a secret that retains N versions keeps the N highest numbers that it ever used, and the
//! active version.
//!
//! Invariant: if a secret is marked as trimmed, no other version has a row. A put then checks only the
//! version that the new one displaces, instead of scanning all versions and the tombstones of deleted ones.
//! Before state machine version 7, no secret is marked.

use super::{
    deferred_delete,
    machine::Machine,
    state_machine_versions::FETCH,
    version_count::{self, VERSIONS_MAX},
};
use crate::{
    model::{SecretId, SecretRecord, Version},
    state::{Table, keys},
};
use std::io;

/// The secret's version limit, if this module enforces it. A limit above `VERSIONS_MAX` has no effect.
pub(super) fn limit(machine: &Machine<'_, '_>, secret: &SecretRecord) -> Option<u32> {
    let keep = secret.settings.keep_versions?;
    (machine.meta.rules_version >= FETCH && keep <= VERSIONS_MAX).then_some(keep)
}

/// Destroys the versions that fall outside the limit after `new` was added. `new` itself always stays.
pub(super) fn trim(
    machine: &mut Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    keep: u32,
    new: Version,
    formerly_active: Option<Version>,
) -> io::Result<()> {
    // Most secrets never get a second version, so first versions would only fill the cache.
    if secret.used.nth_highest(2).is_some() {
        machine.rows.cache_terms_of(keys::version_key(id, new));
    }
    let Some(highest_gone) = secret.used.nth_highest(keep + 1) else {
        return version_count::delete_count(machine, id, secret);
    };
    let is_retained = |number| number > highest_gone || secret.active == Some(number);
    let excess_versions: Vec<(Version, bool)> = if is_trimmed(machine, id)? {
        let mut excess_versions = Vec::new();
        for number in [
            Some(highest_gone),
            formerly_active.filter(|&number| number != highest_gone),
        ] {
            if let Some(number) = number.filter(|&number| !is_retained(number) && number != new)
                && let Some(has_value) = has_value(machine, id, number)?
            {
                excess_versions.push((number, has_value));
            }
        }
        excess_versions
    } else {
        let mut versions = machine.versions(id)?;
        versions.retain(|&(number, _)| !is_retained(number) && number != new);
        version_count::delete_count(machine, id, secret)?;
        machine.rows.put_key(Table::Trimmed, &id.0);
        versions
    };
    for (number, has_value) in excess_versions {
        if has_value {
            deferred_delete::schedule_deletion(machine, id, number)?;
        }
        machine.delete_version(id, number)?;
    }
    if !is_retained(new) {
        clear_trimmed_mark(machine, id)?;
    }
    Ok(())
}

/// Call before the active version changes. If it was retained only because it was active, the next put
/// destroys it.
pub(super) fn before_active_changes(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    secret: &SecretRecord,
) -> io::Result<()> {
    let highest_gone = limit(machine, secret).and_then(|keep| secret.used.nth_highest(keep + 1));
    if secret.active.is_some_and(|active| Some(active) <= highest_gone) {
        clear_trimmed_mark(machine, id)?;
    }
    Ok(())
}

/// Clears the trimmed mark, so that any version may have a row.
pub(super) fn clear_trimmed_mark(machine: &mut Machine<'_, '_>, id: SecretId) -> io::Result<()> {
    if is_trimmed(machine, id)? {
        machine.rows.delete(Table::Trimmed, &id.0);
    }
    Ok(())
}

/// Whether a version has a value; `None` if it has no row.
fn has_value(machine: &Machine<'_, '_>, id: SecretId, number: Version) -> io::Result<Option<bool>> {
    if machine
        .rows
        .is_known_to_have_value(&keys::version_key(id, number))
    {
        return Ok(Some(true));
    }
    Ok(machine.version(id, number)?.map(|version| version.has_value()))
}

fn is_trimmed(machine: &Machine<'_, '_>, id: SecretId) -> io::Result<bool> {
    machine.rows.contains(Table::Trimmed, &id.0)
}
