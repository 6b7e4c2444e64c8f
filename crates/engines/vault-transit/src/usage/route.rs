//! `keys/NAME/usage`: who last used each version, how much it has encrypted, and whether a backup has it.

use super::{Gap, UsageReport, VersionReport, may_see_callers};
use crate::{
    errors::retry_on_change,
    key::{self, TransitKey},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::{Action, Version};
use conclave_key_monitor::{CallerUse, ENCRYPTIONS_LIMIT, ENCRYPTIONS_WARNING};
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;
use conclave_vault::{
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Kind, field},
    query,
    routes::RouteSpec,
    times::format_time,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const VERSION: Field = field("version", Kind::Integer, "Selects one version.").in_query();
/// The versions of a response share this many callers, but each has at least one.
const CALLERS_MAX: usize = 10_000;
const GAP_NOTICES_MAX: usize = 5;
/// Replaces a caller and its address for a token that may not see them.
const HIDDEN: &str = "hidden";

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("Who last used each version of a key, and how many items it has encrypted.")
        .read(Action::Info, read)
        .fields(&[VERSION]);
    vec![("/transit/keys/{name}/usage", route)]
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let name = key::name_from_path(&call)?;
    let version = query::parameter(call.query(), VERSION.name).map(|text| {
        let version = text.parse().ok().and_then(Version::new);
        version.ok_or_else(|| VaultError::field(VERSION.name, "it must be the number of a version"))
    });
    let version = version.transpose()?;
    retry_on_change(&call.app, || try_read(&call, &name, version)).await
}

async fn try_read(call: &Call, name: &FullName, version: Option<Version>) -> Result<ApiResponse, VaultError> {
    let key = TransitKey::read(call, name).await?.ok_or(VaultError::Nothing)?;
    let versions: Vec<Version> = match version {
        Some(version) if !key.stored.record.has_version(version) => return Err(VaultError::Nothing),
        Some(version) => vec![version],
        None => key.stored.record.versions().rev().collect(),
    };
    let report = UsageReport::read(call, &key, versions).await?;
    let backed_up_until_ms = call.app.backups.backed_up_until_ms();
    let renderer = Renderer {
        in_use_since_ms: report.in_use_since_ms,
        backed_up_until_ms: backed_up_until_ms.ok_or(OperationError::Changing)?,
        names_callers: may_see_callers(call, &key),
        has_nonces: key.key_type().is_aead(),
        callers_max: (CALLERS_MAX / report.versions.len().max(1)).max(1),
    };
    let versions: Vec<Value> = report
        .versions
        .iter()
        .map(|version| renderer.version(version))
        .collect();
    let data = json!({
        "name": key.name(),
        "in_use_days": report.in_use_days,
        "encryption_limit": ENCRYPTIONS_LIMIT,
        "encryption_warning": ENCRYPTIONS_WARNING,
        "notices": renderer.notices(&report, call.app.backups.has_schedule()),
        "versions": versions,
    });
    Ok(envelope::ok(&call.caller, &data))
}

/// What the versions of a response have in common.
struct Renderer {
    in_use_since_ms: u64,
    backed_up_until_ms: u64,
    names_callers: bool,
    has_nonces: bool,
    callers_max: usize,
}

impl Renderer {
    fn version(&self, report: &VersionReport) -> Value {
        let usage = &report.usage;
        let state = match report.gap_since(self.in_use_since_ms) {
            _ if report.last_used_ms() >= Some(self.in_use_since_ms) => "in_use",
            Some(_) => "unknown",
            None => "unused",
        };
        let known_since_ms = match report.gap {
            Some(Gap::Behind) => None,
            Some(gap) => Some(gap.until_ms()),
            None => Some(report.created_ms),
        };
        // Without the callers, only the last use of each operation is left.
        let mut operations = BTreeSet::new();
        let mut caller_uses: Vec<&CallerUse> = usage.callers.iter().collect();
        caller_uses
            .retain(|caller_use| self.names_callers || operations.insert(caller_use.operation.clone()));
        let listed_uses = caller_uses.iter().take(self.callers_max);
        let callers: Vec<Value> = listed_uses.map(|caller_use| self.caller(caller_use)).collect();
        json!({
            "version": usage.version.get(),
            "creation_time": format_time(report.created_ms),
            "state": state,
            "last_used_time": report.last_used_ms().map(format_time),
            "known_since": known_since_ms.map(format_time),
            "encryptions": self.has_nonces.then(|| usage.encryptions()),
            "encryptions_complete": report.has_all_encryptions,
            "backed_up": report.stored_ms < self.backed_up_until_ms,
            "callers_complete": !usage.has_dropped_callers && callers.len() == caller_uses.len(),
            "callers": callers,
        })
    }

    fn notices(&self, report: &UsageReport, has_backup_schedule: bool) -> Vec<String> {
        let gaps: BTreeSet<Gap> = report.versions.iter().filter_map(|version| version.gap).collect();
        let latest_gaps = gaps.into_iter().rev().take(GAP_NOTICES_MAX);
        let mut notices: Vec<String> = latest_gaps.map(Gap::describe).collect();
        if report
            .versions
            .iter()
            .any(|version| version.last_used_ms().is_some())
        {
            notices.push(
                "repeated calls are logged together, so counts and times can be a minute behind".to_owned(),
            );
        }
        if !self.names_callers {
            notices.push(
                "callers are hidden; the token needs a rule that ends in /usage, or update on the key's config".to_owned(),
            );
        }
        if self.backed_up_until_ms == 0 && !has_backup_schedule {
            notices.push("no backups are scheduled, and downloaded ones are not tracked".to_owned());
        }
        notices
    }

    fn caller(&self, caller_use: &CallerUse) -> Value {
        let mut view = json!({
            "caller": HIDDEN,
            "operation": caller_use.operation,
            "address": HIDDEN,
            "time": format_time(caller_use.time_ms),
        });
        if self.names_callers {
            view["caller"] = json!(caller_use.caller);
            view["address"] = json!(caller_use.address);
        }
        view
    }
}
