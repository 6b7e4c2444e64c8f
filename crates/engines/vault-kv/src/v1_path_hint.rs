//! Hints for requests that use a KV v1 path on a KV v2 mount, that is, without `data/`.

use conclave_api::ApiResponse;
use conclave_vault::{call::Call, envelope, errors::VaultError};

pub(super) async fn hint(call: Call) -> ApiResponse {
    if matches!(
        call.address.rest(),
        "data" | "metadata" | "delete" | "undelete" | "destroy"
    ) {
        return hint_at_root(call).await;
    }
    // Clients match the first sentence, and then retry below `data/`.
    let warning = format!(
        "Invalid path for a versioned K/V secrets engine. Values are below {}data/; `vault kv` adds \
         that automatically.",
        call.address.mount_path()
    );
    envelope::not_found_with_warning(&call.caller, warning)
}

/// The root of a KV v2 mount can only be listed.
pub(super) async fn hint_at_root(call: Call) -> ApiResponse {
    let warning = "Non-listing operations on the root of a K/V v2 mount are not supported.";
    envelope::not_found_with_warning(&call.caller, warning.to_owned())
}

pub(super) async fn hint_for_write(call: Call) -> Result<ApiResponse, VaultError> {
    if call.address.rest().ends_with('/') {
        return Err(VaultError::WriteToFolder);
    }
    Ok(hint(call).await)
}
