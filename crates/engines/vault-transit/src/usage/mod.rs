//! Which versions of a key are in use, and by whom.
//!
//! | module | purpose |
//! |---|---|
//! | `route` | `keys/NAME/usage` |
//! | `warnings` | the warnings of a change that retires versions |
//!
//! A version is unused only if that is certain. If uses may be missing, its state is unknown.

mod route;
mod warnings;

pub(crate) use route::routes;
pub(crate) use warnings::{removal_warnings, settings_warnings};

use crate::{key::TransitKey, versions};
use conclave_cluster::model::Version;
use conclave_key_monitor::{VersionUsage, key_usage};
use conclave_service::operations::OperationError;
use conclave_vault::{call::Call, errors::VaultError, times::format_time};
use conclave_vault_policy::{Operation, Parameters, Request};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The usage of some of a key's versions.
struct UsageReport {
    versions: Vec<VersionReport>,
    /// A version is in use if it was used within this many days.
    in_use_days: u32,
    /// The start of that period.
    in_use_since_ms: u64,
}

/// The usage of one version, and how much of it is known.
struct VersionReport {
    usage: VersionUsage,
    created_ms: u64,
    stored_ms: u64,
    /// The latest reason why uses may be missing. `None` if all are known.
    gap: Option<Gap>,
    has_all_encryptions: bool,
}

/// A period in which uses may be missing, by its cause and its end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    Imported(u64),
    Restored(u64),
    Unrecorded(u64),
    Exports(u64),
    /// The latest uses are missing.
    Behind,
}

impl UsageReport {
    /// Includes every use that any node had begun before the call.
    async fn read(call: &Call, key: &TransitKey, versions: Vec<Version>) -> Result<Self, VaultError> {
        let tracker = call.app.operations.usage().ok_or(OperationError::Stopping)?;
        let in_use_days = tracker.settings().unused_after_days;
        let key_versions = versions::metadata(call, key, &versions).await?;
        let key_usage = key_usage(&call.app, &key.stored, versions, key.settings.exportable).await?;
        let mut reports = Vec::with_capacity(key_versions.len());
        for (key_version, usage) in key_versions.iter().zip(key_usage.versions) {
            let (stored_ms, restore_info) = (key_version.stored_ms, key.settings.restore_info);
            let is_imported = key.settings.imported
                || usage.version.get() <= key.settings.last_imported_version
                || restore_info.is_some_and(|transfer| usage.version.get() <= transfer.version);
            let gaps = [
                is_imported.then_some(Gap::Imported(stored_ms)),
                Some(Gap::Restored(key_usage.restored_ms)),
                Some(Gap::Unrecorded(key_usage.pruned_until_ms.max(usage.corrupt_ms))),
                Some(Gap::Exports(key_usage.exports_missing_until_ms)),
                (!key_usage.is_current).then_some(Gap::Behind),
            ];
            let gaps = gaps
                .into_iter()
                .flatten()
                .filter(|gap| gap.until_ms() >= stored_ms);
            reports.push(VersionReport {
                usage,
                created_ms: key_version.created_ms,
                stored_ms,
                has_all_encryptions: gaps.clone().all(|gap| matches!(gap, Gap::Exports(_))),
                gap: gaps.max_by_key(|gap| gap.until_ms()),
            });
        }
        Ok(Self {
            versions: reports,
            in_use_days,
            in_use_since_ms: key_usage.now_ms.saturating_sub(u64::from(in_use_days) * DAY_MS),
        })
    }
}

impl VersionReport {
    fn last_used_ms(&self) -> Option<u64> {
        self.usage.callers.first().map(|caller_use| caller_use.time_ms)
    }

    /// The gap that may hide a use since this time.
    fn gap_since(&self, since_ms: u64) -> Option<Gap> {
        self.gap.filter(|gap| gap.until_ms() >= since_ms)
    }
}

impl Gap {
    fn until_ms(self) -> u64 {
        match self {
            Self::Imported(until_ms)
            | Self::Restored(until_ms)
            | Self::Unrecorded(until_ms)
            | Self::Exports(until_ms) => until_ms,
            Self::Behind => u64::MAX,
        }
    }

    /// Says which uses are unknown, and why.
    fn describe(self) -> String {
        let cause = match self {
            Self::Imported(_) => "the key was imported",
            Self::Restored(_) => "the cluster was restored or recovered",
            Self::Unrecorded(_) => "their records were pruned early, or are corrupt",
            Self::Exports(_) => {
                "the key is exportable, and older audit entries are pruned or too many to search"
            }
            Self::Behind => {
                return "the latest uses are unknown, because the background task key-usage is behind"
                    .to_owned();
            }
        };
        format!(
            "uses before {} may be missing, because {cause}",
            format_time(self.until_ms())
        )
    }
}

/// Whether the token may learn who uses a key. Policies that were written for Vault give applications `read` on `keys/*`, so
/// a wildcard is enough only for a token that may also configure the key.
fn may_see_callers(call: &Call, key: &TransitKey) -> bool {
    let Some(acl) = call.bearer.acl() else {
        return true;
    };
    let namespace = &call.address.namespace.path;
    let key_path = format!("{}keys/{}", call.address.mounted.path, key.name());
    let request = Request {
        namespace,
        path: &format!("{key_path}/usage"),
        operation: Operation::Read,
        parameters: Parameters::None,
        wrap_for: None,
    };
    let pattern = acl.deciding_pattern(namespace, request.path);
    acl.decide(&request).is_some()
        && (pattern.is_some_and(|pattern| pattern.ends_with("/usage"))
            || acl.may_allow(namespace, &format!("{key_path}/config"), Operation::Update))
}
