//! How many versions a secret has, without looking through them at each put.
//!
//! The invariant: where a count is stored, it is that of the rows. Few versions are counted anew each time.

use super::{
    machine::Machine,
    rules::{COUNTED_VERSIONS, FETCH},
};
use crate::{
    model::{SecretId, SecretRecord},
    state::{Direction, Rows, Table, VersionCount},
};
use std::{io, ops::ControlFlow};

/// The most versions of one secret that have a value, so that a look at it has an end.
pub const VERSIONS_MAX: u32 = 16 * 1024;

/// Up to so many versions are counted each time. A part of the rules: nodes with another number would store other
/// rows.
pub(super) const COUNTED_EACH_TIME: u32 = 64;
/// The same, here: tests make few.
const FEW: u32 = if cfg!(test) { 2 } else { COUNTED_EACH_TIME };

/// How many there are with one more, whose row is written already. `None` if the secret cannot have too many.
pub(super) fn with_new(
    machine: &Machine<'_, '_>,
    id: SecretId,
    secret: &SecretRecord,
) -> io::Result<Option<VersionCount>> {
    let few = if is_stored(machine) { FEW } else { VERSIONS_MAX };
    // By later rules `kept` sees to it that no more are left.
    let is_trimmed_here = secret.settings.keep_versions.is_some() && machine.meta.rules_version < FETCH;
    if !is_trimmed_here && secret.used.count() <= u64::from(few) {
        return Ok(None);
    }
    let count = match machine.version_count(id)? {
        Some(before) => VersionCount {
            rows: before.rows + 1,
            values: before.values + 1,
        },
        None => counted(machine, id)?,
    };
    Ok(Some(count))
}

/// Stores the count if there are many. Once it is stored it has to stay right, also where few are left.
pub(super) fn store(machine: &mut Machine<'_, '_>, id: SecretId, count: VersionCount) -> io::Result<()> {
    if is_stored(machine) && (count.rows > FEW || machine.version_count(id)?.is_some()) {
        machine.put_version_count(id, Some(count))?;
    }
    Ok(())
}

/// So many of them lost their values.
pub(super) fn without_values(machine: &mut Machine<'_, '_>, id: SecretId, values: u32) -> io::Result<()> {
    if let Some(mut count) = machine.version_count(id)? {
        let too_few = || {
            machine
                .rows
                .damage(Table::VersionCount, "there were fewer values")
        };
        count.values = count.values.checked_sub(values).ok_or_else(too_few)?;
        machine.put_version_count(id, Some(count))?;
    }
    Ok(())
}

/// Forgets the count of a secret whose versions go, or are few from here on.
pub(super) fn forget(machine: &mut Machine<'_, '_>, id: SecretId, secret: &SecretRecord) -> io::Result<()> {
    let may_have_many = secret.used.count() > u64::from(FEW);
    if may_have_many && machine.version_count(id)?.is_some() {
        machine.put_version_count(id, None)?;
    }
    Ok(())
}

/// Whether counts are stored, by the rules in force.
pub(super) fn is_stored(machine: &Machine<'_, '_>) -> bool {
    machine.meta.rules_version >= COUNTED_VERSIONS
}

fn counted(machine: &Machine<'_, '_>, id: SecretId) -> io::Result<VersionCount> {
    let mut count = VersionCount::default();
    machine.scan_versions(id, Direction::Ascending, |_, version| {
        count.rows += 1;
        count.values += u32::from(version.has_value());
        ControlFlow::Continue(())
    })?;
    Ok(count)
}
