//! Reads how secrets are now. For many, it uses a listing, and describes only those about which that says too little.

use super::{CONCURRENCY, goal::Goal};
use crate::timeline::common_prefix;
use conclave_proto::{
    messages::ErrorCode,
    store::{DescribedState, ListSecrets, Location, SecretPage, SecretSummary, VersionStatus},
};
use conclave_tasks::{Api, TaskError, permissions::unless_denied};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// This many secrets are described without a listing.
const DESCRIBED_MAX: usize = 32;
const PAGES_MAX: usize = 20;

/// A secret's versions.
#[derive(Default)]
pub(super) struct Observation {
    pub(super) active: Option<u32>,
    /// The versions that can be read.
    pub(super) live: BTreeSet<u32>,
    /// The versions that can be undeleted. The time is the highest possible one if it is unknown.
    pub(super) deleted_at_ms: BTreeMap<u32, u64>,
    /// Whether it is protected, and has no disabled version.
    pub(super) must_keep_a_live_version: bool,
    pub(super) is_locked: bool,
}

/// The secrets among these that exist, by name.
pub(super) async fn observe(
    api: &Api,
    location: &Location,
    wanted: &[(&str, &Goal)],
) -> Result<BTreeMap<String, Observation>, TaskError> {
    let mut goals: BTreeMap<&str, Vec<&Goal>> = BTreeMap::new();
    for &(name, goal) in wanted {
        goals.entry(name).or_default().push(goal);
    }
    let mut observations = BTreeMap::new();
    if goals.len() > DESCRIBED_MAX
        && let Some(mut listing) = unless_denied(list(api, location, &goals).await)?.flatten()
    {
        goals.retain(|&name, goals| {
            let Some(secret) = listing.remove(name) else {
                return false;
            };
            let mut live = BTreeSet::from_iter(secret.versions);
            live.retain(|version| !secret.disabled_versions.contains(version));
            // A listing omits deleted versions, even the active one.
            let is_enough = |goal: &&Goal| {
                (!secret.is_protected || !goal.live.is_empty())
                    && goal.live.is_subset(&live)
                    && (secret.active.is_some() || (goal.active.is_none() && live.is_empty()))
            };
            if secret.is_metadata_hidden || !goals.iter().all(is_enough) {
                return true;
            }
            let observation = Observation {
                active: secret.active,
                live,
                is_locked: secret.is_locked,
                ..Observation::default()
            };
            observations.insert(secret.name, observation);
            false
        });
    }
    let mut requests = Vec::new();
    for name in goals.into_keys() {
        requests.push(describe(api, location, name));
    }
    let secrets: Vec<_> = stream::iter(requests)
        .buffered(CONCURRENCY)
        .boxed()
        .try_collect()
        .await?;
    for secret in secrets.into_iter().flatten() {
        let mut observation = Observation {
            active: secret.description.active,
            must_keep_a_live_version: secret.description.is_protected,
            is_locked: secret.is_locked,
            ..Observation::default()
        };
        for version in secret.description.versions {
            if version.state == VersionStatus::Enabled {
                observation.live.insert(version.version);
            } else if version.state == VersionStatus::Disabled {
                observation.must_keep_a_live_version = false;
            } else if version.state == VersionStatus::Deleted {
                // A version can have been deleted by its limits, which changes no time.
                let has_limits = version.expires_ms.is_some() || version.reads_left.is_some();
                let time_ms = if has_limits { u64::MAX } else { version.updated_ms };
                observation.deleted_at_ms.insert(version.version, time_ms);
            }
        }
        observations.insert(secret.description.name, observation);
    }
    Ok(observations)
}

pub(super) async fn describe(
    api: &Api,
    location: &Location,
    name: &str,
) -> Result<Option<DescribedState>, TaskError> {
    match api
        .native_post("store/info", &json!({ "location": location, "secret": name }))
        .await
    {
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        secret => secret.map(Some),
    }
}

/// The secrets with these names. `None` if the caller cannot list them all, or too many others are among them.
async fn list(
    api: &Api,
    location: &Location,
    goals: &BTreeMap<&str, Vec<&Goal>>,
) -> Result<Option<BTreeMap<String, SecretSummary>>, TaskError> {
    let [first, last] =
        [goals.keys().next(), goals.keys().next_back()].map(|name| name.copied().unwrap_or_default());
    let (mut request, mut secrets) = (ListSecrets::default(), BTreeMap::new());
    (request.location, request.with_protection) = (location.clone(), true);
    (request.prefix, request.limit) = (common_prefix(first, last), Some(ListSecrets::LIMIT_MAX));
    for _ in 0..PAGES_MAX {
        let page: SecretPage = api.native_post("store/list", &request).await?;
        if page.is_list_denied || !page.denied_directories.is_empty() {
            return Ok(None);
        }
        let is_past_last = page
            .secrets
            .last()
            .is_some_and(|secret| secret.name.as_str() >= last);
        let wanted = page
            .secrets
            .into_iter()
            .filter(|secret| goals.contains_key(secret.name.as_str()));
        secrets.extend(wanted.map(|secret| (secret.name.clone(), secret)));
        match page.next {
            Some(next) if !is_past_last => request.after = next,
            _ => return Ok(Some(secrets)),
        }
    }
    Ok(None)
}
