//! `sys/quotas/config`: the settings for all quotas.

use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{
        Fields, Table,
        codec::{Flag, Texts},
        setting,
    },
    history,
    routes::RouteSpec,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{CorruptRecordError, HistoryView, Record, Records};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::{name::NamespacePath, plaintext};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The stored settings, which each write replaces. Fields added later need a default.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    /// Whether rejected requests are audited.
    pub(super) records_refusals: bool,
    /// Whether responses have rate limit headers.
    pub(super) tells_limits: bool,
    /// Path prefixes that no quota counts. A prefix that starts with `!` is counted even so.
    pub(super) exempt_paths: Vec<String>,
    /// Like `exempt_paths`, but matched only against the full path, which starts with the namespace.
    #[serde(default)]
    pub(super) absolute_exempt_paths: Vec<String>,
}

impl Default for Settings {
    /// By default, the paths for unsealing, health checks and root token generation are exempt.
    fn default() -> Self {
        let paths = [
            "sys/generate-recovery-token/attempt",
            "sys/generate-recovery-token/update",
            "sys/generate-root/attempt",
            "sys/generate-root/update",
            "sys/health",
            "sys/seal-status",
            "sys/unseal",
        ];
        Self {
            records_refusals: false,
            tells_limits: false,
            exempt_paths: paths.map(str::to_owned).to_vec(),
            absolute_exempt_paths: Vec::new(),
        }
    }
}

impl Record for Settings {
    const KIND: &'static str = "vault quota settings";

    fn history_view(&self, _: &str) -> Option<HistoryView> {
        const PATH: &str = "sys/quotas/config";
        Some(history::view(
            "settings",
            PATH,
            PATH.to_owned(),
            SETTINGS.writable(self),
        ))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Settings {
    /// The name of the only record of this kind.
    const NAME: &'static str = "all";

    /// Reads the settings from the root namespace's records.
    pub(super) fn load(records: &Records) -> Result<Arc<Self>, CorruptRecordError> {
        Ok(records.get::<Self>(Self::NAME)?.unwrap_or_default())
    }
}

const EXEMPT_PATHS: &str = "rate_limit_exempt_paths";
const ABSOLUTE_EXEMPT_PATHS: &str = "absolute_rate_limit_exempt_paths";

const SETTINGS: Table<Settings> = Table::new(&[
    setting!(
        EXEMPT_PATHS,
        Texts,
        Settings.exempt_paths,
        "Path prefixes that no quota counts, in every namespace."
    ),
    setting!(
        ABSOLUTE_EXEMPT_PATHS,
        Texts,
        Settings.absolute_exempt_paths,
        "Path prefixes that no quota counts, each starting with its namespace."
    )
    .omitted_if_empty(),
    setting!(
        "enable_rate_limit_audit_logging",
        Flag,
        Settings.records_refusals,
        "Whether requests that a quota rejects are audited."
    ),
    setting!(
        "enable_rate_limit_response_headers",
        Flag,
        Settings.tells_limits,
        "Whether responses have `X-Ratelimit-` headers."
    ),
]);

/// The maximum number of exempt paths, and their maximum total size.
const PATHS_MAX: usize = 1_024;
const PATH_BYTES_MAX: usize = 64 * 1024;

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The settings for all quotas.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .fields(&SETTINGS.fields())
        .only_in_root();
    ("/sys/quotas/config", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let operations = &call.app.operations;
    let records = operations.see_records(
        &call.caller,
        call.namespace_path(),
        Settings::KIND,
        call.deadline(),
    );
    let settings = Settings::load(&*records.await?).map_err(OperationError::from)?;
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&settings)))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    // A write replaces all settings, as in Vault.
    let mut settings = Settings {
        exempt_paths: Vec::new(),
        ..Settings::default()
    };
    SETTINGS.update(&mut settings, &fields)?;
    for (name, paths) in [
        (EXEMPT_PATHS, &settings.exempt_paths),
        (ABSOLUTE_EXEMPT_PATHS, &settings.absolute_exempt_paths),
    ] {
        let bytes: usize = paths.iter().map(String::len).sum();
        if paths.len() > PATHS_MAX || bytes > PATH_BYTES_MAX {
            let reason = format!(
                "it has more than {PATHS_MAX} paths, or more than {} KiB",
                PATH_BYTES_MAX / 1024
            );
            return Err(VaultError::field(name, reason));
        }
    }
    let root = NamespacePath::root();
    let write_future = call.change(Settings::KIND, |draft| {
        Ok(draft.put(&root, Settings::NAME, &settings)?)
    });
    write_future.await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}
