//! The handler for the console's start page: the secrets that are due or were written last, in all KV mounts.

use super::searched_mounts::{Purpose, full_path, searchable_mounts};
use crate::{
    call::{Call, Json},
    errors::NativeError,
    mount_filter::accessor_of,
};
use conclave_proto::{
    overview::{DueSecrets, Overview, OverviewSecret},
    reports::StaleFinding,
};
use conclave_types::calendar;
use conclave_usage::Finding;
use std::{cmp::Reverse, collections::HashMap};

/// The length of each list in the response.
const LISTED_SECRETS_MAX: usize = 20;

pub(crate) async fn overview(call: Call) -> Result<Json<Overview>, NativeError> {
    // The names of an empty mount's former secrets would count against the limit of an exhaustive overview.
    let (caller, mounts) = searchable_mounts(&call, Purpose::Overview).await?;
    let (mut stores, mut by_accessor) = (Vec::new(), HashMap::with_capacity(mounts.len()));
    for mount in &mounts {
        stores.push(mount.store());
        by_accessor.insert((&mount.namespace.home, mount.mount.accessor.as_str()), mount);
    }
    let app = &call.app;
    let watched = app.operations.overview(&caller, stores, app.deadline()).await?;

    let mut overview = Overview::default();
    overview.as_of_ms = calendar::to_date_ms(watched.chosen_ms);
    (overview.is_complete, overview.is_exhaustive) = (watched.is_complete, watched.is_exhaustive);
    for secret in &watched.secrets {
        let store = secret.name.store_path();
        let Some(mount) = by_accessor.get(&(&store.namespace, accessor_of(&store))) else {
            continue;
        };
        let prefix = full_path(mount);
        let entry = |finding, event: Option<(u32, u64)>| {
            let mut entry = OverviewSecret::default();
            entry.path = format!("{prefix}{}", secret.name.name.as_str());
            entry.finding = finding;
            (entry.version, entry.time_ms) = event.unzip();
            entry.time_ms = entry.time_ms.map(calendar::to_date_ms);
            entry
        };
        let mut expiries = Vec::new();
        for finding in &secret.findings {
            let (list, finding, event) = match *finding {
                Finding::RotationOverdue { version, due_ms } => (
                    &mut overview.overdue,
                    StaleFinding::RotationOverdue,
                    Some((version, due_ms)),
                ),
                Finding::InvalidRotateEvery => {
                    (&mut overview.overdue, StaleFinding::InvalidRotateEvery, None)
                }
                Finding::RotationUnknown => (
                    &mut overview.rotation_unknown,
                    StaleFinding::RotationUnknown,
                    None,
                ),
                Finding::Expiring { version, expires_ms } => {
                    expiries.push((version, expires_ms));
                    continue;
                }
                Finding::Unused | Finding::Unknown => continue,
            };
            list.secrets.push(entry(Some(finding), event));
        }
        if let Some(first) = expiries.into_iter().min_by_key(|(_, expires_ms)| *expires_ms) {
            let expiring = entry(Some(StaleFinding::Expiring), Some(first));
            overview.expiring.secrets.push(expiring);
        }
        if secret.newest.is_some() {
            overview.recent.push(entry(None, secret.newest));
        }
    }
    keep_most_urgent(&mut overview.overdue);
    keep_most_urgent(&mut overview.rotation_unknown);
    keep_most_urgent(&mut overview.expiring);
    overview.recent.sort_by_key(|secret| Reverse(secret.time_ms));
    overview.recent.truncate(LISTED_SECRETS_MAX);
    Ok(Json(overview))
}

fn keep_most_urgent(due: &mut DueSecrets) {
    due.count = due.secrets.len();
    due.secrets
        .sort_by(|a, b| (a.time_ms, &a.path).cmp(&(b.time_ms, &b.path)));
    due.secrets.truncate(LISTED_SECRETS_MAX);
}
