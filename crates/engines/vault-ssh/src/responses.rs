//! Errors and lists that several routes return.

pub(crate) use conclave_vault::key_errors::key_error;

use conclave_api::ApiResponse;
use conclave_key_algorithms::KeyError;
use conclave_vault::{call::Call, errors::VaultError, listing};
use serde_json::Value;
use std::collections::BTreeMap;

/// Like [`key_error`], for the value of one field.
pub(crate) fn field_error(name: &'static str) -> impl Fn(KeyError) -> VaultError {
    move |error| match error.is_callers_fault() {
        true => VaultError::field(name, error),
        false => key_error(error),
    }
}

/// A page of `keys` and `key_info`, without the items that the token may not see.
pub(crate) fn list_with_info(call: &Call, items: BTreeMap<String, Value>) -> Result<ApiResponse, VaultError> {
    listing::key_info_response(call, items, |keys| call.bearer.retain_visible(keys))
}
