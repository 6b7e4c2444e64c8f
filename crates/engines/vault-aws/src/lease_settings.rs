//! `config/lease`: the TTLs of IAM users.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action::{Info, Put};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind,
        codec::{Codec, Millis},
        field,
    },
    history,
    logins::records,
    routes::RouteSpec,
    times::format_duration,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};
use zeroize::Zeroizing;

const RECORD_NAME: &str = "lease";
const FIELDS: [Field; 2] = [
    field(
        "lease",
        Kind::Duration,
        "The TTL of an IAM user's lease. 0 means the mount's.",
    ),
    field(
        "lease_max",
        Kind::Duration,
        "The maximum TTL of an IAM user's lease. 0 means the mount's.",
    ),
];

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LeaseSettings {
    ttl_ms: u64,
    max_ttl_ms: u64,
}

impl Record for LeaseSettings {
    const KIND: &'static str = "aws lease settings";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view("config/lease", name, self.render())
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl LeaseSettings {
    fn render(self) -> BTreeMap<&'static str, Value> {
        let ttls = [("lease", self.ttl()), ("lease_max", self.max_ttl())];
        ttls.map(|(name, ttl)| (name, format_duration(ttl).into())).into()
    }

    /// Reads them from this node's applied state.
    pub(crate) async fn load(app: &AppState, mount: &LocatedMount) -> Result<Self, OperationError> {
        let name = format!("{}/{RECORD_NAME}", mount.mount.accessor);
        let lookup = app
            .operations
            .registry()
            .lookup::<Self>(&mount.namespace.home, &name, app.deadline())
            .await?;
        Ok(lookup.record.as_deref().copied().unwrap_or_default())
    }

    pub(crate) fn ttl(self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    pub(crate) fn max_ttl(self) -> Duration {
        Duration::from_millis(self.max_ttl_ms)
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("The TTLs of IAM users.")
        .read(Info, read)
        .write(Put, write)
        .fields(&FIELDS);
    vec![("/aws/config/lease", route)]
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let settings = records::audited_read::<LeaseSettings>(&call, RECORD_NAME).await?;
    Ok(envelope::ok(&call.caller, &settings.render()))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let require = |name| {
        Millis::parse(&fields, name)?.ok_or_else(|| invalid(format!("'{name}' is a required parameter")))
    };
    let settings = LeaseSettings {
        ttl_ms: require("lease")?,
        max_ttl_ms: require("lease_max")?,
    };
    records::change(&call, RECORD_NAME, |_| Ok(settings)).await?;
    Ok(envelope::no_content(&call.caller, &fields.warnings(&FIELDS)))
}
