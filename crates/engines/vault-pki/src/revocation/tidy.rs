//! Vault's routes for tidying. Expired records are removed automatically, so these only satisfy scripts and Terraform.

use super::{
    audit_lookup,
    config::{self, RECORD_NAME},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action;
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    history,
    logins::records,
    policies::expiry_clock_ms,
    routes::RouteSpec,
    times::{format_duration, format_time},
};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

const ABOUT: &str = "Expired certificates, revocations and ACME records are removed automatically.";
const EXPIRED_ISSUERS: &str = "tidy_expired_issuers";
const REVOKED_CERTS: &str = "tidy_revoked_certs";
/// The former name of [`REVOKED_CERTS`].
const REVOCATION_LIST: &str = "tidy_revocation_list";
/// The only duration that Vault returns as text.
const PAUSE: &str = "pause_duration";

/// The flags, and the durations with their defaults in seconds, of both `tidy` and `config/auto-tidy`.
const FLAGS: [&str; 10] = [
    "tidy_acme",
    "tidy_cert_metadata",
    "tidy_cert_store",
    "tidy_cmpv2_nonce_store",
    "tidy_cross_cluster_revoked_certs",
    EXPIRED_ISSUERS,
    "tidy_move_legacy_ca_bundle",
    "tidy_revocation_queue",
    "tidy_revoked_cert_issuer_associations",
    REVOKED_CERTS,
];
const DURATIONS: [(&str, u64); 4] = [
    ("acme_account_safety_buffer", 2_592_000),
    ("issuer_safety_buffer", 31_536_000),
    ("revocation_queue_safety_buffer", 172_800),
    ("safety_buffer", 259_200),
];
/// Those that only `config/auto-tidy` has.
const AUTO_FLAGS: [&str; 3] = [
    "enabled",
    "maintain_stored_certificate_counts",
    "publish_stored_certificate_count_metrics",
];
const AUTO_DURATIONS: [(&str, u64); 3] = [
    ("interval_duration", 43_200),
    ("max_startup_backoff_duration", 900),
    ("min_startup_backoff_duration", 300),
];
/// The numbers of removed records in `tidy-status`.
const COUNTS: [&str; 10] = [
    "acme_account_deleted_count",
    "acme_account_revoked_count",
    "acme_orders_deleted_count",
    "cert_metadata_deleted_count",
    "cert_store_deleted_count",
    "cmpv2_nonce_deleted_count",
    "cross_revoked_cert_deleted_count",
    "missing_issuer_cert_count",
    "revocation_queue_deleted_count",
    "revoked_cert_deleted_count",
];
/// What `tidy-status` does not know.
const UNKNOWNS: [&str; 5] = [
    "current_cert_store_count",
    "current_revoked_cert_count",
    "error",
    "last_auto_tidy_finished",
    "total_acme_account_count",
];

/// The settings of `config/auto-tidy` that were written, as a read returns them.
#[derive(Clone, Default, Serialize, Deserialize)]
struct AutoTidy(Map<String, Value>);

impl Record for AutoTidy {
    const KIND: &'static str = "pki auto-tidy config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let mut view = history::settings_view("config/auto-tidy", name, [])?;
        view.fields = self.view();
        Some(view)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl AutoTidy {
    fn update(&mut self, fields: &Fields) -> Result<(), VaultError> {
        for Field { name, kind, .. } in auto_fields().into_iter().filter(|field| fields.has(field.name)) {
            let value = match kind {
                Kind::Flag => json!(fields.flag(name)?),
                _ if name == PAUSE => json!(format_duration(fields.lifetime(name)?)),
                _ => json!(fields.lifetime(name)?.as_secs()),
            };
            let name = if name == REVOCATION_LIST {
                REVOKED_CERTS
            } else {
                name
            };
            self.0.insert(name.to_owned(), value);
        }
        Ok(())
    }

    fn view(&self) -> Map<String, Value> {
        let mut view = defaults(
            &[&FLAGS[..], &AUTO_FLAGS].concat(),
            &[&DURATIONS[..], &AUTO_DURATIONS].concat(),
        );
        view.extend(self.0.clone());
        view
    }
}

fn defaults(flags: &[&str], durations: &[(&str, u64)]) -> Map<String, Value> {
    let flags = flags.iter().map(|name| (*name, json!(false)));
    let durations = durations.iter().map(|(name, seconds)| (*name, json!(seconds)));
    let values = flags.chain(durations).chain([(PAUSE, json!("0s"))]);
    values.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn informational_fields(flags: &[&'static str], durations: &[(&'static str, u64)]) -> Vec<Field> {
    let flags = flags.iter().map(|name| match *name {
        EXPIRED_ISSUERS => {
            field(name, Kind::Flag, "An expired issuer stays until you delete it.").without_effect()
        }
        _ => field(name, Kind::Flag, ABOUT).informational(),
    });
    let durations = durations
        .iter()
        .map(|(name, _)| field(name, Kind::Duration, ABOUT).informational());
    flags.chain(durations).collect()
}

fn tidy_fields() -> Vec<Field> {
    let mut fields = informational_fields(&[REVOCATION_LIST], &[(PAUSE, 0)]);
    fields.extend(informational_fields(&FLAGS, &DURATIONS));
    fields
}

fn auto_fields() -> Vec<Field> {
    [tidy_fields(), informational_fields(&AUTO_FLAGS, &AUTO_DURATIONS)].concat()
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let tidy_route = RouteSpec::new("Does nothing, because expired records are removed automatically.")
        .write(Action::Info, tidy)
        .fields(&tidy_fields());
    let cancel_route =
        RouteSpec::new("Does nothing, because no tidying ever runs.").write(Action::Info, cancel);
    let status_route =
        RouteSpec::new("Always reports that tidying has finished.").read(Action::Info, read_status);
    let config_route = RouteSpec::new("The settings of Vault's automatic tidying, which are only read back.")
        .read(Action::Info, read_config)
        .write(Action::Put, write_config)
        .fields(&auto_fields());
    vec![
        ("/pki/tidy", tidy_route),
        ("/pki/tidy-cancel", cancel_route),
        ("/pki/tidy-status", status_route),
        ("/pki/config/auto-tidy", config_route),
    ]
}

async fn tidy(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the records to tidy").await?;
    let mut warnings = vec![format!("There is nothing to tidy. {ABOUT}")];
    warnings.extend(Fields::read(&body)?.warnings(&tidy_fields()));
    Ok(envelope::no_content(&call.caller, &warnings).with_status(StatusCode::ACCEPTED))
}

async fn cancel(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the state of tidying").await?;
    let warning = "Tidy operation cannot be cancelled as none is currently running.".to_owned();
    Ok(envelope::no_content(&call.caller, &[warning]))
}

async fn read_status(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the state of tidying").await?;
    let mut status = defaults(&FLAGS, &DURATIONS);
    status.extend(COUNTS.map(|name| (name.to_owned(), json!(0))));
    status.extend(UNKNOWNS.map(|name| (name.to_owned(), Value::Null)));
    // Records expire continuously, and `vault pki health-check` reports a missing or old time as critical.
    let now = format_time(expiry_clock_ms(&call.app));
    status.extend(["time_started", "time_finished"].map(|name| (name.to_owned(), json!(now))));
    status.extend([
        ("state".to_owned(), json!("Finished")),
        ("message".to_owned(), json!(ABOUT)),
    ]);
    Ok(envelope::ok(&call.caller, &status))
}

async fn read_config(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the settings of tidying").await?;
    let settings = config::load::<AutoTidy>(&call.app, &call.address.mounted).await?;
    Ok(envelope::ok(&call.caller, &settings.view()))
}

async fn write_config(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let change = |settings: Option<&AutoTidy>| {
        let mut settings = settings.cloned().unwrap_or_default();
        settings.update(&fields)?;
        Ok(settings)
    };
    records::change(&call, RECORD_NAME, change).await?;
    let view = config::load_written::<AutoTidy>(&call).await?.view();
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &view,
        &fields.warnings(&auto_fields()),
    ))
}
