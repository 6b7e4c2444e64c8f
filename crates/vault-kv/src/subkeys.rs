//! The KV v2 `subkeys/` route, which returns a secret's keys without their values.

use super::{data, secret_path::SecretPath};
use conclave_api::Answer;
use conclave_types::object::Object;
use conclave_vault::{
    call::Call,
    envelope::{self, RawObject, VersionMetadata},
    errors::Refusal,
    query,
};
use serde::Serialize;

#[derive(Serialize)]
struct Subkeys<'a> {
    metadata: VersionMetadata,
    subkeys: Option<RawObject<'a>>,
}

pub(super) async fn read(call: Call, named: SecretPath) -> Result<Answer, Refusal> {
    let query = call.query();
    // 0 and negative numbers mean all levels.
    let depth = query::number_in(query, "depth")?.unwrap_or(0);
    let levels = usize::try_from(depth).ok().filter(|&levels| levels > 0);
    let found = data::fetch(&call.edge, &call.caller, &named.secret()?, query).await?;
    let metadata = VersionMetadata::new(&found.secret, &found.version);
    let keys = found
        .value
        .map(|value| Object::of_value(&value).keys_alone(levels));
    let subkeys = keys.as_ref().map(RawObject::new);
    let is_gone = subkeys.is_none();
    let answer = Subkeys { metadata, subkeys };
    Ok(if is_gone {
        envelope::gone(&call.caller, &answer)
    } else {
        envelope::answer(&call.caller, &answer)
    })
}
