//! The stored count of a secret's versions, which saves a scan on each put.
//!
//! Invariant: a stored count matches the rows. A secret with few versions has none and is recounted each
//! time.

use super::{
    machine::Machine,
    state_machine_versions::{COUNTED_VERSIONS, FETCH},
};
use crate::{
    model::{SecretId, SecretRecord},
    state::{Direction, Rows, Table, VersionCount},
};
use std::{io, ops::ControlFlow};

/// Maximum number of versions with a value per secret, which bounds a metadata read.
pub const VERSIONS_MAX: u32 = 16 * 1024;

/// Up to this many versions, no count is stored. Changing it needs a new state machine version, because it
/// decides which rows exist.
pub(super) const UNCOUNTED_VERSIONS_MAX: u32 = 64;
/// [`UNCOUNTED_VERSIONS_MAX`], lowered in tests.
const EFFECTIVE_UNCOUNTED_MAX: u32 = if cfg!(test) { 2 } else { UNCOUNTED_VERSIONS_MAX };

/// The count including a new version whose row is already written. `None` if the secret cannot exceed a
/// limit.
pub(super) fn including_new_version(
    machine: &Machine<'_, '_>,
    id: SecretId,
    secret: &SecretRecord,
) -> io::Result<Option<VersionCount>> {
    let few = if is_stored(machine) {
        EFFECTIVE_UNCOUNTED_MAX
    } else {
        VERSIONS_MAX
    };
    // From state machine version 7, `version_limit` enforces the version limit.
    let is_trimmed_by_count = secret.settings.keep_versions.is_some() && machine.meta.rules_version < FETCH;
    if !is_trimmed_by_count && secret.used.count() <= u64::from(few) {
        return Ok(None);
    }
    let count = match machine.version_count(id)? {
        Some(before) => VersionCount {
            rows: before.rows + 1,
            values: before.values + 1,
        },
        None => count_by_scan(machine, id)?,
    };
    Ok(Some(count))
}

/// Stores the count if it is large. A count that is already stored is updated even if it is small.
pub(super) fn store(machine: &mut Machine<'_, '_>, id: SecretId, count: VersionCount) -> io::Result<()> {
    if is_stored(machine) && (count.rows > EFFECTIVE_UNCOUNTED_MAX || machine.version_count(id)?.is_some()) {
        machine.put_version_count(id, Some(count))?;
    }
    Ok(())
}

/// Subtracts `values` destroyed values from the stored count.
pub(super) fn subtract_values(machine: &mut Machine<'_, '_>, id: SecretId, values: u32) -> io::Result<()> {
    if let Some(mut count) = machine.version_count(id)? {
        let too_few = || {
            machine.rows.corruption_error(
                Table::VersionCount,
                "the version count is lower than the number of destroyed values",
            )
        };
        count.values = count.values.checked_sub(values).ok_or_else(too_few)?;
        machine.put_version_count(id, Some(count))?;
    }
    Ok(())
}

/// Deletes the stored count of a secret that is destroyed or trimmed to few versions.
pub(super) fn delete_count(
    machine: &mut Machine<'_, '_>,
    id: SecretId,
    secret: &SecretRecord,
) -> io::Result<()> {
    let may_have_many = secret.used.count() > u64::from(EFFECTIVE_UNCOUNTED_MAX);
    if may_have_many && machine.version_count(id)?.is_some() {
        machine.put_version_count(id, None)?;
    }
    Ok(())
}

/// Whether the current state machine version stores counts.
pub(super) fn is_stored(machine: &Machine<'_, '_>) -> bool {
    machine.meta.rules_version >= COUNTED_VERSIONS
}

fn count_by_scan(machine: &Machine<'_, '_>, id: SecretId) -> io::Result<VersionCount> {
    let mut count = VersionCount::default();
    machine.scan_versions(id, Direction::Ascending, |_, version| {
        count.rows += 1;
        count.values += u32::from(version.has_value());
        ControlFlow::Continue(())
    })?;
    Ok(count)
}
