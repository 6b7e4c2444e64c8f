//! The KV v2 `subkeys/` route, which returns a secret's keys without their values.

use super::{data, secret_path::SecretPath};
use conclave_api::ApiResponse;
use conclave_types::object::Object;
use conclave_vault::{
    call::Call,
    envelope::{self, RawObject, VersionMetadata},
    errors::VaultError,
    query,
};
use serde::Serialize;

#[derive(Serialize)]
struct Subkeys<'a> {
    metadata: VersionMetadata,
    subkeys: Option<RawObject<'a>>,
}

pub(super) async fn read(call: Call, path: SecretPath) -> Result<ApiResponse, VaultError> {
    let query = call.query();
    // 0 and negative numbers mean all levels.
    let depth = query::number_parameter(query, "depth")?.unwrap_or(0);
    let levels = usize::try_from(depth).ok().filter(|&levels| levels > 0);
    let fetched_version = data::fetch(&call.app, &call.caller, &path.secret()?, query).await?;
    let metadata = VersionMetadata::new(&fetched_version.secret, &fetched_version.version);
    let keys = fetched_version
        .value
        .map(|value| Object::of_value(&value).keys_alone(levels));
    let subkeys = keys.as_ref().map(RawObject::new);
    let is_gone = subkeys.is_none();
    let response = Subkeys { metadata, subkeys };
    Ok(if is_gone {
        envelope::not_found_with_data(&call.caller, &response)
    } else {
        envelope::ok(&call.caller, &response)
    })
}
