//! The settings of a mount: `config/keys` and `cache-config`.

use conclave_api::ApiResponse;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action::{Info, Put};
use conclave_service::operations::OperationError;
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    history,
    logins::{names::record_name, records},
    routes::RouteSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MountSettings {
    pub(crate) disable_upsert: bool,
    /// It is only read back.
    cache_size: u64,
}

impl Record for MountSettings {
    const KIND: &'static str = "transit config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view(
            "config/keys",
            name,
            [(DISABLE_UPSERT.name, self.disable_upsert.into())],
        )
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

const RECORD_NAME: &str = "config";
const DISABLE_UPSERT: Field = field(
    "disable_upsert",
    Kind::Flag,
    "Whether `encrypt` fails for a missing key instead of creating it.",
)
.reset_if_omitted();
const SIZE: Field = field(
    "size",
    Kind::Integer,
    "0, or at least 10. It is only read back: a node's caches are bounded in bytes.",
)
.informational();
const CACHE_SIZE_MIN: u64 = 10;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let keys = RouteSpec::new("The settings for all keys of the mount.")
        .read(Info, read_key_config)
        .write(Put, write_key_config)
        .fields(&[DISABLE_UPSERT]);
    let cache = RouteSpec::new("The size of Vault's key cache, which has no effect here.")
        .read(Info, read_cache_config)
        .write(Put, write_cache_config)
        .fields(&[SIZE]);
    vec![("/transit/config/keys", keys), ("/transit/cache-config", cache)]
}

/// The settings in this node's applied state.
pub(crate) async fn read(call: &Call) -> Result<MountSettings, OperationError> {
    let (registry, name) = (
        call.app.operations.registry(),
        record_name(&call.address, RECORD_NAME),
    );
    let lookup = registry
        .lookup::<MountSettings>(call.namespace_path(), &name, call.deadline())
        .await?;
    Ok(lookup.record.as_deref().copied().unwrap_or_default())
}

async fn audited_read(call: &Call) -> Result<MountSettings, OperationError> {
    call.audit_lookup(MountSettings::KIND).await?;
    read(call).await
}

async fn read_key_config(call: Call) -> Result<ApiResponse, VaultError> {
    let disable_upsert = audited_read(&call).await?.disable_upsert;
    Ok(envelope::ok(
        &call.caller,
        &json!({ "disable_upsert": disable_upsert }),
    ))
}

async fn write_key_config(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let disable_upsert = fields.flag(DISABLE_UPSERT.name)?.unwrap_or_default();
    let change = |settings: Option<&MountSettings>| {
        Ok(MountSettings {
            disable_upsert,
            ..settings.copied().unwrap_or_default()
        })
    };
    records::change(&call, RECORD_NAME, change).await?;
    let view = json!({ "disable_upsert": disable_upsert });
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view,
        &fields.warnings(&[DISABLE_UPSERT]),
    ))
}

async fn read_cache_config(call: Call) -> Result<ApiResponse, VaultError> {
    let size = audited_read(&call).await?.cache_size;
    Ok(envelope::ok(&call.caller, &json!({ "size": size })))
}

async fn write_cache_config(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let size = u64::try_from(fields.integer(SIZE.name)?.unwrap_or_default()).ok();
    let Some(cache_size) = size.filter(|size| *size == 0 || *size >= CACHE_SIZE_MIN) else {
        return Err(invalid(format!(
            "size must be 0 or a value greater or equal to {CACHE_SIZE_MIN}"
        )));
    };
    let change = |settings: Option<&MountSettings>| {
        Ok(MountSettings {
            cache_size,
            ..settings.copied().unwrap_or_default()
        })
    };
    records::change(&call, RECORD_NAME, change).await?;
    let view = json!({ "size": cache_size });
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view,
        &fields.warnings(&[SIZE]),
    ))
}
