//! Parses a mount's `user_lockout_config`.

use super::mount_config::LeaseTtl;
use conclave_service::mounts::{Mount, MountSettings};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Fields, codec::Codec},
    logins::lockout::LockoutSettings,
};

const THRESHOLD: &str = "lockout_threshold";
const DURATION: &str = "lockout_duration";
const COUNTER_RESET: &str = "lockout_counter_reset_duration";
const DISABLE: &str = "lockout_disable";
const MEMBERS: [&str; 4] = [THRESHOLD, DURATION, COUNTER_RESET, DISABLE];

/// Stores the members that the request has, and keeps the others.
pub(super) fn store(
    config: &mut MountSettings,
    fields: &Fields,
    name: &'static str,
) -> Result<(), VaultError> {
    let Some(members) = members(fields)? else {
        return Ok(());
    };
    let settings = merge(LockoutSettings::read(config).unwrap_or_default(), &members);
    settings
        .map_err(|error| VaultError::field(name, error.message()))?
        .write(config);
    Ok(())
}

/// Whether this part of a request has the field, with any member.
pub(super) fn is_in(fields: &Fields) -> bool {
    !matches!(members(fields), Ok(None))
}

/// Rejects the field in a part of the request where it would have no effect.
pub(super) fn reject_misplaced(fields: &Fields, expected_location: &str) -> Result<(), VaultError> {
    match is_in(fields) {
        true => Err(VaultError::field(
            LockoutSettings::FIELD,
            format!("it must be {expected_location}"),
        )),
        false => Ok(()),
    }
}

fn members(fields: &Fields) -> Result<Option<Fields>, VaultError> {
    let members = fields.nested_ignoring_case(LockoutSettings::FIELD)?;
    Ok(members.filter(|members| members.entries().next().is_some()))
}

fn merge(mut settings: LockoutSettings, members: &Fields) -> Result<LockoutSettings, VaultError> {
    // Vault ignores a misspelled member, which leaves the lockout weaker than intended.
    if members
        .entries()
        .any(|(name, _)| !MEMBERS.contains(&name.to_lowercase().as_str()))
    {
        return Err(invalid(format!("its members can be only {}", MEMBERS.join(", "))));
    }
    if let Some(text) = members.string(THRESHOLD)?.filter(|text| !text.is_empty()) {
        let reason = format!("it must be a whole number from 0 to {}", u32::MAX);
        settings.threshold = text.parse().map_err(|_| VaultError::field(THRESHOLD, reason))?;
    }
    settings.duration_s = LeaseTtl::parse(members, DURATION)?.unwrap_or(settings.duration_s);
    settings.counter_reset_s = LeaseTtl::parse(members, COUNTER_RESET)?.unwrap_or(settings.counter_reset_s);
    if members.string(DISABLE)?.is_some() {
        settings.is_disabled = members.flag(DISABLE)?.unwrap_or_default();
    }
    Ok(settings)
}

/// Rejects the settings at a mount that counts no failed logins.
pub(super) fn check_supported(mount: &Mount) -> Result<(), VaultError> {
    if LockoutSettings::read(&mount.config).is_none() || LockoutSettings::is_supported(mount.engine) {
        return Ok(());
    }
    let reason = format!(
        "tuning of user lockout configuration for auth type {:?} not allowed",
        mount.type_name()
    );
    Err(VaultError::field(LockoutSettings::FIELD, reason))
}
