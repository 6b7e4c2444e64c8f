//! `conclave kubernetes roll-pods`: replaces the outdated pods of a StatefulSet without losing quorum.
//!
//! Kubernetes' own rolling update waits only for pods with a higher ordinal and ignores the PodDisruptionBudget, so it
//! stops a second node while one is down. The chart therefore uses `OnDelete`, and this controller evicts a pod only
//! while every other one is ready. The API server checks each eviction against the budget, which also covers a drain
//! or a second controller that acts at the same moment.

use super::api::{APPS, ApiClient, ApiOptions, CORE};
use crate::CliError;
use clap::Args;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{MissedTickBehavior, interval},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Replace a StatefulSet's outdated pods without losing quorum
///
/// Evicts one pod at a time, the leader last, and only while all other pods are ready. Runs until it is
/// stopped.
#[derive(Args, Debug)]
pub(super) struct RollPods {
    /// The StatefulSet of the nodes. Its update strategy must be OnDelete.
    #[arg(long, value_name = "NAME")]
    stateful_set: String,
    #[command(flatten)]
    api: ApiOptions,
}

impl RollPods {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let api = ApiClient::new(&self.api)?;
        let mut stop = signal(SignalKind::terminate())?;
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_message = String::new();
        loop {
            tokio::select! {
                _ = polls.tick() => {}
                _ = stop.recv() => return Ok(()),
            }
            let message = self
                .reconcile(&api)
                .await
                .unwrap_or_else(|error| format!("will retry: {error}"));
            if message != last_message {
                crate::output::print_stderr(&format!("conclave: {message}"));
                last_message = message;
            }
        }
    }

    /// Takes at most one step, and describes it.
    async fn reconcile(&self, api: &ApiClient) -> Result<String, String> {
        let path = format!("statefulsets/{}", self.stateful_set);
        let set: StatefulSet = api
            .get(APPS, &path)
            .await?
            .ok_or_else(|| format!("{path} does not exist"))?;
        if set.status.observed_generation < set.metadata.generation {
            return Ok(format!("waiting for Kubernetes to process the change to {path}"));
        }
        let mut pods = Vec::new();
        for ordinal in 0..set.spec.replicas {
            let name = format!("{}-{ordinal}", self.stateful_set);
            let pod: Option<Pod> = api.get(CORE, &format!("pods/{name}")).await?;
            pods.push(PodState::new(name, pod, &set.status.update_revision));
        }
        match next_step(&pods) {
            Step::Done => Ok("no pod is outdated".to_owned()),
            Step::Wait(names) => Ok(format!(
                "the rollout waits until these pods are ready: {}",
                names.join(", ")
            )),
            Step::Evict(PodState { name, uid, .. }) => {
                // The UID keeps a late request from evicting the pod's replacement.
                let eviction = json!({
                    "apiVersion": "policy/v1",
                    "kind": "Eviction",
                    "metadata": { "name": name },
                    "deleteOptions": { "preconditions": { "uid": uid } },
                });
                match api
                    .write(Method::POST, &format!("pods/{name}/eviction"), &eviction)
                    .await
                {
                    Ok(()) => Ok(format!("evicted the outdated pod {name}")),
                    Err(error) => Err(format!(
                        "cannot evict {name} (429 means that the disruption budget is used up): {error}"
                    )),
                }
            }
        }
    }
}

#[derive(PartialEq, Debug, Default)]
struct PodState {
    name: String,
    uid: String,
    is_ready: bool,
    is_outdated: bool,
    is_leader: bool,
}

#[derive(PartialEq, Debug)]
enum Step<'a> {
    Done,
    /// Wait for these pods to become ready.
    Wait(Vec<&'a str>),
    Evict(&'a PodState),
}

fn next_step(pods: &[PodState]) -> Step<'_> {
    let outdated_pods = pods.iter().rev().filter(|pod| pod.is_outdated);
    let Some(next) = outdated_pods.min_by_key(|pod| pod.is_leader) else {
        return Step::Done;
    };
    let not_ready: Vec<&PodState> = pods.iter().filter(|pod| !pod.is_ready).collect();
    match not_ready[..] {
        [] => Step::Evict(next),
        // The update may be what repairs it. With two, neither is evicted: a sealed node is not ready, but votes.
        [only] if only.is_outdated => Step::Evict(only),
        _ => Step::Wait(not_ready.iter().map(|pod| pod.name.as_str()).collect()),
    }
}

impl PodState {
    fn new(name: String, pod: Option<Pod>, update_revision: &str) -> Self {
        // A terminating pod keeps its Ready condition for a while.
        let Some(Pod { metadata, status }) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())
        else {
            return Self {
                name,
                ..Self::default()
            };
        };
        let label = |key: &str| metadata.labels.get(key).map(String::as_str);
        let is_ready = |condition: &Condition| condition.r#type == "Ready" && condition.status == "True";
        Self {
            name,
            is_ready: status.conditions.iter().any(is_ready),
            is_outdated: label("controller-revision-hash") != Some(update_revision),
            is_leader: label("conclave/role") == Some("leader"),
            uid: metadata.uid,
        }
    }
}

#[derive(Deserialize)]
struct StatefulSet {
    metadata: ObjectMeta,
    spec: StatefulSetSpec,
    #[serde(default)]
    status: StatefulSetStatus,
}

#[derive(Deserialize)]
struct StatefulSetSpec {
    replicas: u16,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct StatefulSetStatus {
    observed_generation: u64,
    update_revision: String,
}

#[derive(Deserialize)]
struct Pod {
    metadata: ObjectMeta,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ObjectMeta {
    uid: String,
    generation: u64,
    labels: BTreeMap<String, String>,
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct PodStatus {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One pod for each bit of the masks, with the leader at `leader`.
    fn pods(count: usize, ready: u32, outdated: u32, leader: usize) -> Vec<PodState> {
        let pod = |ordinal: usize| PodState {
            name: ordinal.to_string(),
            uid: String::new(),
            is_ready: ready >> ordinal & 1 == 1,
            is_outdated: outdated >> ordinal & 1 == 1,
            is_leader: ordinal == leader,
        };
        (0..count).map(pod).collect()
    }

    #[test]
    fn no_pod_is_evicted_while_another_is_not_ready() {
        for (ready, outdated) in (0..32).flat_map(|ready| (0..32).map(move |outdated| (ready, outdated))) {
            let pods = pods(5, ready, outdated, 1);
            match next_step(&pods) {
                Step::Done => assert_eq!(outdated, 0),
                Step::Wait(names) => assert!(!names.is_empty()),
                Step::Evict(evicted) => {
                    assert!(evicted.is_outdated);
                    assert!(pods.iter().all(|pod| pod.is_ready || pod == evicted), "{pods:?}");
                }
            }
        }
    }

    #[test]
    fn a_healthy_cluster_is_rolled_with_the_leader_last() {
        let mut pods = pods(3, 0b111, 0b111, 2);
        let mut order = Vec::new();
        while let Step::Evict(pod) = next_step(&pods) {
            let ordinal: usize = pod.name.parse().unwrap();
            pods[ordinal].is_outdated = false;
            order.push(ordinal);
        }
        assert_eq!((order, next_step(&pods)), (vec![1, 0, 2], Step::Done));
    }

    #[test]
    fn a_terminating_pod_is_not_ready() {
        let pod = json!({
            "metadata": { "uid": "1", "deletionTimestamp": "2026-01-01T00:00:00Z" },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        let state = PodState::new("0".to_owned(), serde_json::from_value(pod).unwrap(), "new");
        assert!(!state.is_ready && !state.is_outdated);
    }
}
