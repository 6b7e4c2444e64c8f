//! A KV mount's `repeated_read_window`. It is a setting, and also an option, because Vault's CLI and its Terraform provider
//! can pass on only options that they do not know.
//!
//! Only the setting has an effect. Released nodes store any option without asking for `audit`, so a stored option is never
//! applied: it only retains the caller's spelling, which Terraform compares literally.

use conclave_audit::Subject;
use conclave_catalog::registry::audit_description;
use conclave_cluster::model::Action;
use conclave_service::{
    mounts::{Mount, MountSettings},
    operations::OperationError,
};
use conclave_vault::{
    call::Call,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    native_tokens::AUDIT_PATH,
    times,
};
use std::collections::BTreeMap;

pub(super) const NAME: &str = "repeated_read_window";
pub(super) const FIELD: Field = field(
    NAME,
    Kind::Text,
    "For a KV mount: how long after an audited read the same caller's reads of that version are only counted, such as `60s`. \
     0 logs every read. Turning it on or raising it also needs `read` on sys/conclave/audit. It can also be in `options`.",
)
.format("duration");

/// The options of a request. `None` removes one.
pub(super) type RequestedOptions = BTreeMap<String, Option<String>>;

/// The window in seconds that a request sets, if it sets one.
pub(super) fn requested(
    settings: Option<&Fields>,
    options: Option<&RequestedOptions>,
) -> Result<Option<u32>, VaultError> {
    let setting_s = settings.map(parse_setting).transpose()?.flatten();
    let option_s = match options.and_then(|options| options.get(NAME)) {
        Some(Some(text)) if !text.is_empty() => Some(parse(text)?),
        Some(_) => Some(0),
        None => None,
    };
    if setting_s
        .zip(option_s)
        .is_some_and(|(setting_s, option_s)| setting_s != option_s)
    {
        return Err(VaultError::field(NAME, "it has a different value in `options`"));
    }
    Ok(setting_s.or(option_s))
}

/// Rejects the setting in a part of the request where it has no effect, unless the mount has that value anyway.
pub(super) fn reject_misplaced(
    config: &MountSettings,
    misplaced_fields: &Fields,
    expected_location: &str,
) -> Result<(), VaultError> {
    match parse_setting(misplaced_fields)? {
        Some(window_s) if window_s != config.repeated_read_window => {
            Err(VaultError::field(NAME, format!("it must be {expected_location}")))
        }
        _ => Ok(()),
    }
}

/// A mount's options as a read returns them. The option, if the mount has it, is the window that is in effect.
pub(super) fn render_options(mount: &Mount) -> Option<BTreeMap<String, String>> {
    let (mut options, window_s) = (mount.options.clone()?, mount.config.repeated_read_window);
    if let Some(text) = options.get_mut(NAME)
        && !text.is_empty()
        && parse(text).ok() != Some(window_s)
    {
        *text = format!("{window_s}s");
    }
    Some(options)
}

/// Whether the caller may replace a window of `old_s` seconds with that of `mount`. A longer one takes detail from the
/// audit log, so it needs `audit`, until the change is committed.
pub(super) fn may_set(call: &Call, old_s: u32, mount: &Mount) -> bool {
    mount.config.repeated_read_window <= old_s || call.bearer.require_audit()
}

/// Audits a request that [`may_set`] did not allow.
pub(super) async fn deny(call: &Call, path: &str) -> VaultError {
    let description = audit_description::<Mount>(&call.address.namespace.home, path);
    let detail = format!("raising {NAME} for {description}");
    let operations = &call.app.operations;
    let denial = operations.deny(
        &call.caller,
        Action::Operate,
        Subject::Other(&detail),
        call.deadline(),
    );
    match denial.await {
        OperationError::Denied => VaultError::Forbidden(format!(
            "permission denied: turning on or raising {NAME} also needs `audit`, which is `read` on {AUDIT_PATH} in the root \
             namespace"
        )),
        error => error.into(),
    }
}

/// Rejects JSON's `true`, which would be read as "1".
pub(super) fn reject_true(fields: &Fields) -> Result<(), VaultError> {
    match fields
        .entries()
        .any(|(name, json)| *name == NAME && json == "true")
    {
        true => Err(invalid_window()),
        false => Ok(()),
    }
}

fn parse_setting(fields: &Fields) -> Result<Option<u32>, VaultError> {
    reject_true(fields)?;
    let text = fields.string(NAME)?.filter(|text| !text.is_empty());
    text.map(|text| parse(&text)).transpose()
}

fn parse(text: &str) -> Result<u32, VaultError> {
    let window_s = match times::parse_duration(text) {
        Some((false, window)) if window.subsec_nanos() == 0 => u32::try_from(window.as_secs()).ok(),
        _ => None,
    };
    let window_s = window_s.filter(|window_s| *window_s <= MountSettings::REPEATED_READ_WINDOW_MAX_S);
    window_s.ok_or_else(invalid_window)
}

fn invalid_window() -> VaultError {
    let max_s = MountSettings::REPEATED_READ_WINDOW_MAX_S;
    let reason =
        format!("it must be a duration in whole seconds from 1s to {max_s}s, or 0 to log every read");
    VaultError::field(NAME, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_service::mounts::Engine;

    #[test]
    fn an_option_that_a_released_node_stored_is_shown_as_off() {
        let mut mount = Mount::new(Engine::KvV2);
        mount.options = Some([(NAME.to_owned(), "1m".to_owned())].into());
        assert_eq!(render_options(&mount).unwrap()[NAME], "0s");
        mount.config.repeated_read_window = 60;
        assert_eq!(render_options(&mount).unwrap()[NAME], "1m");
    }
}
