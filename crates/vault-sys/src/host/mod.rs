//! The routes that describe a node: its host, metrics, configuration, version and counters.
//!
//! | module | purpose |
//! |---|---|
//! | `host_info` | CPUs, memory and disks |
//! | `metrics` | metrics as Prometheus text or JSON |
//! | `counters` | the number of tokens and entities |

mod counters;
mod host_info;
mod metrics;

use conclave_api::Answer;
use conclave_cluster::model::Action::{Info, List};
use conclave_vault::{
    call::Call,
    envelope,
    errors::Refusal,
    routes::{At, Kind, RouteOptions, field},
    tokens::MAX_TTL,
    version::VERSION,
};
use serde_json::json;

pub(super) fn routes() -> Vec<(&'static str, At)> {
    let versions = || At::new("Since when this node runs its version.").list(List, list_versions);
    vec![
        (
            "/sys/host-info",
            At::new("The machine that this node runs on.")
                .read(Info, host_info::show)
                .with_options(RouteOptions::REQUIRES_SUDO)
                .only_in_root(),
        ),
        (
            "/sys/metrics",
            At::new("This node's metrics; with format=prometheus as Prometheus reads them.")
                .read(Info, metrics::show)
                .fields(&[field(
                    "format",
                    Kind::Text,
                    "`prometheus` selects the text format. The default is JSON.",
                )
                .in_query()])
                .only_in_root(),
        ),
        ("/sys/version-history", versions()),
        ("/sys/version-history/", versions()),
        (
            "/sys/config/state/sanitized",
            At::new("What Vault's clients know of a configuration, where that means something here.")
                .read(Info, show_configuration)
                .only_in_root(),
        ),
        (
            "/sys/internal/counters/tokens",
            At::new("How many tokens live in this namespace and below.").read(Info, counters::tokens),
        ),
        (
            "/sys/internal/counters/entities",
            At::new("How many entities there are in this namespace and below.")
                .read(Info, counters::entities),
        ),
        (
            "/sys/internal/counters/{counted}",
            At::new("Nothing: metrics say how many requests there are.")
                .read(Info, counters::nothing_else)
                .with_options(RouteOptions::UNAUDITED),
        ),
    ]
}

async fn show_configuration(call: Call) -> Result<Answer, Refusal> {
    call.audit_lookup("the configuration").await?;
    let shown = json!({
        "cluster_name": call.edge.cluster_name,
        "default_lease_ttl": MAX_TTL.as_secs(),
        "max_lease_ttl": MAX_TTL.as_secs(),
        "disable_clustering": false,
        "enable_ui": false,
        "raw_storage_endpoint": false,
        "storage": { "type": "raft" },
    });
    Ok(envelope::answer(&call.caller, &shown))
}

/// Lists only the running version, because no history is stored.
async fn list_versions(call: Call) -> Result<Answer, Refusal> {
    call.audit_lookup("since when a node runs its version").await?;
    let about = json!({
        "timestamp_installed": host_info::running_since(),
        "build_date": "",
        "commit_date": "",
        "previous_version": null,
    });
    let versions = json!({ "keys": [VERSION], "key_info": { VERSION: about } });
    Ok(envelope::answer(&call.caller, &versions))
}
