//! `config`: the mount-wide settings of the certificate auth method.

use super::mount_record::MountRecord;
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::{name::NamespacePath, plaintext};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Count, Flag},
        field, setting,
    },
    history,
    logins::records,
    routes::RouteSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;
use zeroize::Zeroizing;

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The settings for all certificate logins at this mount.")
        .read(Action::Info, read)
        .write(Action::Configure, write)
        .fields(&SETTINGS.fields());
    ("/cert/config", spec)
}

const SETTINGS: Table<Config> = Table::new(&[
    setting!(
        "disable_binding",
        Flag,
        Config.is_binding_disabled,
        "Whether a token can be renewed without the certificate that it was issued for."
    ),
    setting!(
        "enable_identity_alias_metadata",
        Flag,
        Config.has_alias_metadata,
        "Whether the certificate's metadata is stored in the alias, for policy templates."
    ),
    setting!(
        "enable_metadata_on_failures",
        Flag,
        Config.enable_metadata_on_failures,
        "Errors of failed logins never include the certificate's metadata."
    )
    .without_effect(),
    Setting::new(
        field(
            "ocsp_cache_size",
            Kind::Integer,
            "Nodes do not query OCSP servers.",
        )
        .informational(),
        Config::parse_ocsp_cache_size,
        |config| json!(config.ocsp_cache_size),
    ),
    setting!(
        "role_cache_size",
        Count,
        Config.role_cache_size,
        "Roles share the node's record cache."
    )
    .informational(),
]);

/// The configuration of a mount. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    #[serde(rename = "disable_binding")]
    pub(super) is_binding_disabled: bool,
    #[serde(rename = "enable_identity_alias_metadata")]
    pub(super) has_alias_metadata: bool,
    ocsp_cache_size: u32,
    role_cache_size: u32,
    enable_metadata_on_failures: bool,
}

impl Record for Config {
    const KIND: &'static str = "cert config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let mut fields = SETTINGS.writable(self);
        if self.ocsp_cache_size == 0 {
            // A write rejects the default.
            fields.remove("ocsp_cache_size");
        }
        history::settings_view(RECORD_NAME, name, fields)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Config {
    /// Reads a mount's configuration.
    pub(super) async fn load(
        app: &AppState,
        home: &NamespacePath,
        accessor: &str,
        deadline: Instant,
    ) -> Result<MountRecord<Self>, OperationError> {
        MountRecord::load(app, home, format!("{accessor}/{RECORD_NAME}"), deadline).await
    }

    fn parse_ocsp_cache_size(&mut self, fields: &Fields, name: &'static str) -> Result<(), VaultError> {
        if let Some(size) = fields.integer(name)? {
            let size = u32::try_from(size)
                .ok()
                .filter(|size| (2..=100_000).contains(size));
            let size_error = || VaultError::field(name, "invalid cache size, must be >= 2 and <= 100000");
            self.ocsp_cache_size = size.ok_or_else(size_error)?;
        }
        Ok(())
    }
}

/// The record's name, below the mount's accessor.
const RECORD_NAME: &str = "config";

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let accessor = &call.address.mounted.mount.accessor;
    call.audit_lookup(&format!("{} {accessor}", Config::KIND)).await?;
    let config = Config::load(&call.app, call.namespace_path(), accessor, call.deadline()).await?;
    Ok(envelope::ok(
        &call.caller,
        &SETTINGS.render(&config.record_or_default()),
    ))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    SETTINGS.update(&mut Config::default(), &fields)?;
    let change = |stored_config: Option<&Config>| {
        let mut config = stored_config.cloned().unwrap_or_default();
        SETTINGS.update(&mut config, &fields)?;
        Ok(config)
    };
    records::change(&call, RECORD_NAME, change).await?;
    let warnings = fields.warnings(&SETTINGS.fields());
    Ok(envelope::no_content(&call.caller, &warnings))
}
