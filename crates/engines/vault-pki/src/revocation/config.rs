//! `config/crl`: the settings of a mount's CRLs and OCSP responses.

use super::{audit_lookup, history::History};
use crate::scope::Scope;
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Codec, Flag},
        field, setting,
    },
    history,
    logins::records,
    routes::RouteSpec,
    times::parse_duration,
};
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

/// The name of each of the mount's records of which there is only one.
pub(super) const RECORD_NAME: &str = "config";
/// The time that the renewal job gets, whatever the grace period is.
const GRACE_MIN_S: i64 = 60;

/// Durations are stored as they were written, because Terraform compares what it reads back as text.
#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CrlConfig {
    expiry: String,
    auto_rebuild_grace_period: String,
    pub(super) disable: bool,
    ocsp_expiry: String,
    pub(super) ocsp_disable: bool,
    auto_rebuild: bool,
    enable_delta: bool,
    delta_rebuild_interval: String,
    max_crl_entries: i64,
    /// Whether a role had `no_store` before state machine version 15, so that the expiry of its certificates is unknown.
    pub(super) has_unstored_certificates: bool,
    /// The Unix time until which later unstored certificates can be valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unstored_until: Option<i64>,
    /// By the names of their lists.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) histories: BTreeMap<String, History>,
}

const ENTERPRISE_FLAGS: [&str; 3] = [
    "cross_cluster_revocation",
    "unified_crl",
    "unified_crl_on_existing_paths",
];

const SETTINGS: Table<CrlConfig> = Table::new(&[
    setting!(
        "expiry",
        DurationText,
        CrlConfig.expiry,
        "How long a CRL is valid."
    )
    .default_json("\"72h\""),
    setting!(
        "auto_rebuild_grace_period",
        DurationText,
        CrlConfig.auto_rebuild_grace_period,
        "How long before its expiry a CRL is renewed."
    )
    .default_json("\"12h\""),
    setting!(
        "disable",
        Flag,
        CrlConfig.disable,
        "Whether CRLs are empty. Revocations are still stored."
    ),
    setting!(
        "ocsp_expiry",
        DurationText,
        CrlConfig.ocsp_expiry,
        "How long verifiers may cache an OCSP response, up to seven days. With 0 they must not."
    )
    .default_json("\"12h\""),
    setting!(
        "ocsp_disable",
        Flag,
        CrlConfig.ocsp_disable,
        "Whether OCSP requests are rejected."
    ),
    setting!(
        "auto_rebuild",
        Flag,
        CrlConfig.auto_rebuild,
        "CRLs are always renewed."
    )
    .informational(),
    setting!(
        "enable_delta",
        Flag,
        CrlConfig.enable_delta,
        "Delta CRLs are always served."
    )
    .informational(),
    setting!(
        "delta_rebuild_interval",
        DurationText,
        CrlConfig.delta_rebuild_interval,
        "A delta CRL is empty, because the complete CRL has every revocation immediately."
    )
    .default_json("\"15m\"")
    .informational(),
    setting!(
        "max_crl_entries",
        EntryLimit,
        CrlConfig.max_crl_entries,
        "A CRL always has all revocations."
    )
    .default_json("100000")
    .without_effect(),
    enterprise_flag(ENTERPRISE_FLAGS[0]),
    enterprise_flag(ENTERPRISE_FLAGS[1]),
    enterprise_flag(ENTERPRISE_FLAGS[2]),
]);

const fn enterprise_flag(name: &'static str) -> Setting<CrlConfig> {
    Setting::unstored(field(name, Kind::Flag, "All nodes of a cluster share one CRL.").rejected())
}

impl Default for CrlConfig {
    fn default() -> Self {
        Self {
            expiry: "72h".to_owned(),
            auto_rebuild_grace_period: "12h".to_owned(),
            disable: false,
            ocsp_expiry: "12h".to_owned(),
            ocsp_disable: false,
            auto_rebuild: false,
            enable_delta: false,
            delta_rebuild_interval: "15m".to_owned(),
            max_crl_entries: 100_000,
            has_unstored_certificates: false,
            unstored_until: None,
            histories: BTreeMap::new(),
        }
    }
}

impl CrlConfig {
    pub(super) fn expiry_s(&self) -> i64 {
        seconds(&self.expiry)
    }

    pub(super) fn ocsp_expiry_s(&self) -> i64 {
        seconds(&self.ocsp_expiry)
    }

    /// Whether a certificate that is not stored can be valid at a Unix time.
    pub(super) fn has_unstored_at(&self, time: i64) -> bool {
        self.has_unstored_certificates || self.unstored_until.is_some_and(|until| time <= until)
    }

    /// How long before its expiry a CRL is renewed.
    pub(super) fn grace_s(&self) -> i64 {
        let (expiry_s, grace_s) = (self.expiry_s(), seconds(&self.auto_rebuild_grace_period));
        // Without `auto_rebuild`, Vault accepts a period that is too long.
        if grace_s >= expiry_s {
            expiry_s / 2
        } else {
            grace_s.max(GRACE_MIN_S.min(expiry_s / 2))
        }
    }

    fn validate(&self) -> Result<(), VaultError> {
        let is_too_long = |duration: &str| seconds(duration) >= self.expiry_s();
        if self.expiry_s() == 0 {
            return Err(VaultError::field("expiry", "it must be at least one second"));
        }
        if self.auto_rebuild && is_too_long(&self.auto_rebuild_grace_period) {
            return Err(invalid(format!(
                "auto_rebuild_grace_period ({}) must be strictly shorter than expiry ({})",
                self.auto_rebuild_grace_period, self.expiry
            )));
        }
        Ok(())
    }

    fn view(&self) -> Value {
        let mut view = SETTINGS.render(self);
        view.extend(ENTERPRISE_FLAGS.map(|name| (name, json!(false))));
        json!(view)
    }
}

impl Record for CrlConfig {
    const KIND: &'static str = "pki crl config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view("config/crl", name, SETTINGS.writable(self))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

fn seconds(duration: &str) -> i64 {
    let seconds = parse_duration(duration).map_or(0, |(_, duration)| duration.as_secs());
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

/// A duration as it was written. An empty one changes nothing.
struct DurationText;

impl Codec for DurationText {
    type Stored = String;

    const KIND: Kind = Kind::Duration;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        fields.lifetime(name)?;
        let text = fields.string(name)?.filter(|text| !text.is_empty());
        Ok(text.map(|text| text.to_string()))
    }

    fn render(stored_value: &String) -> Value {
        json!(stored_value)
    }
}

/// A positive number, or -1 for no limit. As in Vault, other numbers change nothing.
struct EntryLimit;

impl Codec for EntryLimit {
    type Stored = i64;

    const KIND: Kind = Kind::Integer;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<i64>, VaultError> {
        Ok(fields.integer(name)?.filter(|limit| *limit > 0 || *limit == -1))
    }

    fn render(stored_value: &i64) -> Value {
        json!(stored_value)
    }
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("The settings of CRLs and OCSP responses.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .fields(&SETTINGS.fields());
    vec![("/pki/config/crl", route)]
}

/// A mount's settings in this node's applied state.
pub(super) async fn load<R: Record + Default>(
    app: &AppState,
    mount: &LocatedMount,
) -> Result<Arc<R>, OperationError> {
    let (registry, name) = (app.operations.registry(), record_name(mount));
    let lookup = registry.lookup::<R>(&mount.namespace.home, &name, app.deadline());
    Ok(lookup.await?.record.unwrap_or_default())
}

/// The settings as of a write that this request has made.
pub(super) async fn load_written<R: Record + Default>(call: &Call) -> Result<Arc<R>, OperationError> {
    call.app.cluster.read_barrier(call.deadline()).await?;
    load(&call.app, &call.address.mounted).await
}

/// Changes the state that is stored with the settings, and waits until this node has applied that.
pub(super) async fn change(
    scope: Scope<'_>,
    edit: &(dyn Fn(&mut CrlConfig) + Sync),
) -> Result<(), VaultError> {
    let Scope { app, caller, mount } = scope;
    let change = |config: Result<Option<Arc<CrlConfig>>, _>| {
        let mut config: CrlConfig = config.ok().flatten().as_deref().cloned().unwrap_or_default();
        edit(&mut config);
        Ok(Some(config))
    };
    let (home, name) = (&mount.namespace.home, record_name(mount));
    let write = app
        .operations
        .change_record::<CrlConfig>(caller, home, &name, &change, app.deadline());
    write.boxed().await?;
    app.cluster
        .read_barrier(app.deadline())
        .await
        .map_err(OperationError::from)?;
    Ok(())
}

fn record_name(mount: &LocatedMount) -> String {
    format!("{}/{RECORD_NAME}", mount.mount.accessor)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the CRL settings").await?;
    let config = load::<CrlConfig>(&call.app, &call.address.mounted).await?;
    Ok(envelope::ok(&call.caller, &config.view()))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let change = |config: Option<&CrlConfig>| {
        let mut config = config.cloned().unwrap_or_default();
        SETTINGS.update(&mut config, &fields)?;
        config.validate()?;
        Ok(config)
    };
    records::change(&call, RECORD_NAME, change).await?;
    let view = load_written::<CrlConfig>(&call).await?.view();
    let warnings = fields.warnings(&SETTINGS.fields());
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crl_is_renewed_well_before_its_expiry_whatever_the_grace_period_is() {
        for (expiry, grace, expected_s) in [
            ("72h", "12h", 43_200),
            ("1h", "12h", 1_800),
            ("1h", "0", 60),
            ("10s", "1s", 5),
        ] {
            let config = CrlConfig {
                expiry: expiry.to_owned(),
                auto_rebuild_grace_period: grace.to_owned(),
                ..CrlConfig::default()
            };
            assert_eq!(config.grace_s(), expected_s, "{expiry} {grace}");
        }
    }
}
