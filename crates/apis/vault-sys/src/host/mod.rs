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

use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Info, List};
use conclave_vault::{
    call::Call,
    envelope,
    errors::VaultError,
    routes::{Kind, RouteOptions, RouteSpec, field},
    tokens::MAX_TTL,
    version::VERSION,
};
use serde_json::json;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let versions = || {
        RouteSpec::new("The version that this node reports, and when the node started.")
            .list(List, list_versions)
    };
    vec![
        (
            "/sys/host-info",
            RouteSpec::new("The CPUs, memory, disks and operating system of this node's host.")
                .read(Info, host_info::show)
                .with_options(RouteOptions::REQUIRES_SUDO)
                .only_in_root(),
        ),
        (
            "/sys/metrics",
            RouteSpec::new(
                "This node's metrics, in JSON or, with format=prometheus, in the Prometheus text format.",
            )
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
            RouteSpec::new("The settings of Vault's server configuration that apply to Conclave.")
                .read(Info, show_configuration)
                .only_in_root(),
        ),
        (
            "/sys/internal/counters/tokens",
            RouteSpec::new("The number of valid tokens in this namespace and its descendants.")
                .read(Info, counters::tokens),
        ),
        (
            "/sys/internal/counters/entities",
            RouteSpec::new("The number of entities in this namespace and its descendants.")
                .read(Info, counters::entities),
        ),
        (
            "/sys/internal/counters/{counted}",
            RouteSpec::new("Not supported: see `sys/metrics` for request counts.")
                .read(Info, counters::unsupported_counter)
                .with_options(RouteOptions::UNAUDITED),
        ),
    ]
}

async fn show_configuration(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("the configuration").await?;
    let view = json!({
        "cluster_name": call.app.cluster_name,
        "default_lease_ttl": MAX_TTL.as_secs(),
        "max_lease_ttl": MAX_TTL.as_secs(),
        "disable_clustering": false,
        "enable_ui": false,
        "raw_storage_endpoint": false,
        "storage": { "type": "raft" },
    });
    Ok(envelope::ok(&call.caller, &view))
}

/// Lists only the running version, because no history is stored.
async fn list_versions(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("since when a node runs its version").await?;
    let version_info = json!({
        "timestamp_installed": host_info::process_start_time(),
        "build_date": "",
        "commit_date": "",
        "previous_version": null,
    });
    let versions = json!({ "keys": [VERSION], "key_info": { VERSION: version_info } });
    Ok(envelope::ok(&call.caller, &versions))
}
