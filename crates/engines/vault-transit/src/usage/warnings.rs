//! Warns before a change retires versions that are or may be in use. No warning means that this was checked.
//!
//! A token that may change a key need not be allowed to see who uses it, so callers are named only if it may read the usage.

use super::{UsageReport, VersionReport, may_see_callers};
use crate::{key::TransitKey, settings::KeySettings};
use conclave_cluster::model::Version;
use conclave_vault::{call::Call, errors::VaultError, times::format_time};

const NAMED_VERSIONS_MAX: usize = 10;
/// The operations that `min_encryption_version` restricts.
const OUTPUT_OPERATIONS: [&str; 5] = ["encrypt", "datakey", "rewrap to", "sign", "hmac"];

/// The warnings for deleting or replacing a key.
pub(crate) async fn removal_warnings(call: &Call, key: &TransitKey) -> Result<Vec<String>, VaultError> {
    warnings(call, key, key.usable_versions(), u64::MAX).await
}

/// The warnings for changing a key's settings to `after`, which includes trimming.
pub(crate) async fn settings_warnings(
    call: &Call,
    key: &TransitKey,
    after: &KeySettings,
) -> Result<Vec<String>, VaultError> {
    let before = &key.settings;
    let output_minimum = before.min_encryption_version.max(before.min_decryption_version);
    let retired = before.min_decryption_version..after.min_decryption_version;
    let is_affected = |version: &Version| {
        version.get() < after.min_available_version
            || retired.contains(&version.get())
            || (output_minimum..after.min_encryption_version).contains(&version.get())
    };
    let versions: Vec<Version> = key.stored.record.versions().filter(is_affected).collect();
    warnings(call, key, versions, after.min_decryption_version.into()).await
}

/// `versions` are ascending. Those from `usable_from` on still decrypt and verify, and only stop encrypting and signing.
async fn warnings(
    call: &Call,
    key: &TransitKey,
    mut versions: Vec<Version>,
    usable_from: u64,
) -> Result<Vec<String>, VaultError> {
    let Some(&last) = versions.last() else {
        return Ok(Vec::new());
    };
    let count = versions.len();
    // Each version is compared with its successor.
    versions.extend(key.stored.record.versions().find(|version| *version > last));
    let report = UsageReport::read(call, key, versions).await?;
    let names_callers = may_see_callers(call, key);
    let mut warnings = Vec::new();
    for (position, version) in report.versions.iter().enumerate().take(count).rev() {
        let successor = report.versions.get(position + 1);
        let stays_usable = u64::from(version.usage.version.get()) >= usable_from;
        warnings.extend(match successor.filter(|_| stays_usable) {
            Some(successor) => {
                // An imported successor existed at its source before it was stored here.
                let since = |time_ms: u64| report.in_use_since_ms.max(time_ms);
                output_warning(version, since(successor.stored_ms + 1), names_callers)
                    .or_else(|| gap_warning(version, since(successor.created_ms)))
            }
            None => use_warning(version, report.in_use_since_ms, names_callers),
        });
    }
    if warnings.len() > NAMED_VERSIONS_MAX {
        let omitted = warnings.split_off(NAMED_VERSIONS_MAX).len();
        warnings.push(format!("{omitted} more versions are or may be in use"));
    }
    Ok(warnings)
}

/// Warns if a version was or may have been used since `since_ms`.
fn use_warning(version: &VersionReport, since_ms: u64, names_callers: bool) -> Option<String> {
    let number = version.usage.version;
    let Some(last_use) = version
        .usage
        .callers
        .first()
        .filter(|last_use| last_use.time_ms >= since_ms)
    else {
        return gap_warning(version, since_ms);
    };
    let caller = match names_callers {
        true => format!(" by {} from {}", last_use.caller, last_use.address),
        false => String::new(),
    };
    Some(format!(
        "version {number} is in use: its last use was {}{caller} at {}",
        last_use.operation,
        format_time(last_use.time_ms)
    ))
}

/// Warns if callers have chosen a version for their output since `since_ms`, when a newer one existed.
fn output_warning(version: &VersionReport, since_ms: u64, names_callers: bool) -> Option<String> {
    let last_ms = version.usage.last_use_ms(&OUTPUT_OPERATIONS);
    if last_ms < since_ms {
        return None;
    }
    let mut callers = version.usage.callers.iter();
    let last_use = callers.find(|caller_use| OUTPUT_OPERATIONS.contains(&caller_use.operation.as_str()));
    let caller = last_use
        .filter(|_| names_callers)
        .map_or("a caller", |last_use| last_use.caller.as_str());
    Some(format!(
        "version {} is in use: {caller} chose it over a newer one to encrypt or sign at {}",
        version.usage.version,
        format_time(last_ms)
    ))
}

fn gap_warning(version: &VersionReport, since_ms: u64) -> Option<String> {
    let gap = version.gap_since(since_ms)?;
    Some(format!(
        "version {} may be in use: {}",
        version.usage.version,
        gap.describe()
    ))
}
