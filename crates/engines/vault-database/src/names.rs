//! The names of connections and roles in paths. They are case-sensitive.

use conclave_vault::{
    address::RequestTarget, errors::VaultError, logins::names::is_valid_name, paths::PathParameter,
};

const NAME_BYTES_MAX: usize = 128;

pub(crate) fn is_valid(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && is_valid_name(name)
}

/// Checks the name in `field`.
pub(crate) fn check(field: &'static str, name: &str) -> Result<(), VaultError> {
    if is_valid(name) {
        return Ok(());
    }
    let rule = format!(
        "a name has up to {NAME_BYTES_MAX} letters, digits and underscores, with - and . between them"
    );
    Err(VaultError::field(field, rule))
}

/// The name in a route's path.
pub(crate) fn from_path(name: &PathParameter) -> Result<&str, VaultError> {
    check("name", name.as_str()).map(|()| name.as_str())
}

/// The name in a path such as `roles/NAME`, for an existence check. `None`: it is invalid.
pub(crate) fn from_target(target: &RequestTarget) -> Option<&str> {
    target.rest()?.split('/').nth(1).filter(|name| is_valid(name))
}
