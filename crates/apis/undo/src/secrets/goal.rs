//! How a secret was before the events to reverse, and the actions that lead there.

use super::observation::Observation;
use crate::timeline::Timeline;
use conclave_proto::history::{SecretAction, SecretEvent};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

const DESTROYED: &str = "it was destroyed; `conclave backup recover` brings it back from a backup";
const DESTROYED_VERSIONS: &str =
    "destroyed versions stay destroyed; `conclave backup recover` brings them back from a backup";
const SWITCHED_VERSIONS: &str = "only the Scaleway API enables and disables versions";
const METADATA: &str = "history does not keep its metadata; `conclave secret update` changes it";
const HIDDEN_NAME: &str = "you may not read the name that it had before a move";
const LOCKED: &str = "a static role publishes its password to it, so nothing else may change it";
const PROTECTED: &str =
    "it is protected from deletion; `conclave secret update --protected false` changes that";

/// How a secret was.
pub(super) struct Goal {
    pub(super) name: String,
    /// The version that readers got. `None` if they got none.
    pub(super) active: Option<u32>,
    /// The versions that were not deleted, as far as they matter.
    pub(super) live: BTreeSet<u32>,
    /// The versions that were deleted, or that did not exist and have only been staged.
    deleted: BTreeSet<u32>,
    /// What no action restores.
    pub(super) omissions: BTreeSet<&'static str>,
}

/// One request. `active` is the version that must be active when it is executed.
#[derive(Serialize)]
pub(super) enum Action {
    /// Cancels the deletion of the whole secret.
    Restore,
    Undelete {
        versions: Vec<u32>,
        active: Option<u32>,
    },
    Activate {
        version: u32,
        active: Option<u32>,
    },
    SoftDelete {
        versions: Vec<u32>,
        active: Option<u32>,
    },
    Move {
        to: String,
        active: Option<u32>,
    },
}

pub(super) enum Decision {
    /// Empty if the secret is as it was.
    Actions(Vec<Action>),
    Conflict,
    Impossible(String),
}

impl Goal {
    pub(super) fn of(timeline: &Timeline<SecretEvent>) -> Self {
        let first = &timeline.first().event;
        // By version: whether it was deleted. `None` for one that did not exist and has been in use, which stays.
        let mut versions: BTreeMap<u32, Option<bool>> = BTreeMap::new();
        let (mut added, mut omissions, mut was_scheduled) = (BTreeSet::new(), BTreeSet::new(), None);
        for event in timeline.selected() {
            let has_old_version = event.versions.iter().any(|version| !added.contains(version));
            match event.action {
                SecretAction::Put => {
                    added.extend(event.versions.iter().copied().max());
                    versions.extend(event.versions.iter().max().map(|&version| (version, Some(true))));
                }
                SecretAction::SoftDeleteVersions | SecretAction::UndeleteVersions => {
                    for &version in &event.versions {
                        versions
                            .entry(version)
                            .or_insert(Some(event.action == SecretAction::UndeleteVersions));
                    }
                }
                SecretAction::ScheduleDeletion | SecretAction::Restore => {
                    was_scheduled.get_or_insert(event.action == SecretAction::Restore);
                }
                SecretAction::DestroyVersions if has_old_version => omissions.extend([DESTROYED_VERSIONS]),
                SecretAction::EnableVersions | SecretAction::DisableVersions if has_old_version => {
                    omissions.extend([SWITCHED_VERSIONS]);
                }
                SecretAction::Configure if !first.is_new => omissions.extend([METADATA]),
                _ if is_move_from_hidden_name(event) && !first.is_new => omissions.extend([HIDDEN_NAME]),
                _ => {}
            }
            versions.extend(
                event
                    .active_after
                    .filter(|version| added.contains(version))
                    .map(|version| (version, None)),
            );
        }
        let with_state = |was_deleted| {
            let versions = versions.iter().filter(|(_, state)| **state == Some(was_deleted));
            BTreeSet::from_iter(versions.map(|(&version, _)| version))
        };
        let (mut live, deleted) = (with_state(false), with_state(true));
        let active = first
            .active_before
            .filter(|version| was_scheduled != Some(true) && !deleted.contains(version));
        live.extend(active);
        let name = match first.is_new {
            true => timeline.last_selected().name.clone(),
            false => first.previous_name.as_ref().unwrap_or(&first.name).clone(),
        };
        Self {
            name,
            active,
            live,
            deleted,
            omissions,
        }
    }

    /// Completes the goal with what only the stored versions tell, and compares it with the secret.
    pub(super) fn decide(
        &mut self,
        timeline: &Timeline<SecretEvent>,
        observations: &BTreeMap<String, Observation>,
    ) -> Decision {
        let latest = &timeline.latest().event;
        let is_scheduled = |events: &mut dyn DoubleEndedIterator<Item = &SecretEvent>| {
            let last = events.rev().find(|event| {
                matches!(
                    event.action,
                    SecretAction::ScheduleDeletion | SecretAction::Restore
                )
            });
            last.is_some_and(|event| event.action == SecretAction::ScheduleDeletion)
        };
        let is_destroyed = latest.action == SecretAction::Destroy;
        let is_gone = is_destroyed || is_scheduled(&mut timeline.0.iter().map(|entry| &entry.event));
        let (mut actions, restored);
        let secret = match observations.get(&latest.name) {
            _ if is_gone && (timeline.first().event.is_new || (self.active.is_none() && !is_destroyed)) => {
                return Decision::Actions(Vec::new());
            }
            _ if is_destroyed => return Decision::Impossible(DESTROYED.to_owned()),
            _ if is_gone && !is_scheduled(&mut timeline.selected()) => return Decision::Conflict,
            Some(_) if is_gone => {
                return Decision::Impossible(
                    "another secret has its name now; move or delete that one first".to_owned(),
                );
            }
            // Nothing describes a secret whose deletion is scheduled.
            None if is_gone => {
                actions = vec![Action::Restore];
                restored = Observation {
                    active: latest.active_after.or(latest.active_before),
                    live: self.live.clone(),
                    ..Observation::default()
                };
                &restored
            }
            None => return Decision::Conflict,
            Some(secret) => {
                actions = Vec::new();
                secret
            }
        };
        let is_hidden_by = |event: &SecretEvent, version: u32| {
            matches!(
                event.action,
                SecretAction::SoftDeleteVersions | SecretAction::DisableVersions
            ) && event.versions.contains(&version)
        };
        if let Some(version) = self.active
            && secret
                .deleted_at_ms
                .get(&version)
                .is_some_and(|&time_ms| time_ms <= timeline.first().time_ms)
            && !timeline.0.iter().any(|entry| is_hidden_by(&entry.event, version))
        {
            self.live.remove(&version);
            self.active = None;
        }
        let was_deleted_later = self.active.iter().chain(&secret.active).any(|&version| {
            !secret.live.contains(&version) && timeline.others().any(|event| is_hidden_by(event, version))
        });
        if let Some(version) = self.active.filter(|version| !secret.live.contains(version)) {
            let was_deleted_here = timeline.selected().any(|event| is_hidden_by(event, version));
            if !was_deleted_here && self.active == secret.active {
                // The events to reverse did not make it unreadable.
                self.live.remove(&version);
            } else if was_deleted_later && !was_deleted_here {
                return Decision::Conflict;
            } else if !(was_deleted_here && secret.deleted_at_ms.contains_key(&version)) {
                return Decision::Impossible(format!(
                    "version {version} is destroyed, expired or disabled; `conclave backup recover` brings it back from a backup"
                ));
            }
        }
        let is_lost =
            |version: &u32| !secret.live.contains(version) && !secret.deleted_at_ms.contains_key(version);
        if self.live.iter().any(is_lost) {
            self.live.retain(|version| !is_lost(version));
            self.omissions.insert(DESTROYED_VERSIONS);
        }
        actions.extend(self.actions(&latest.name, secret));
        if actions.is_empty() {
            return Decision::Actions(actions);
        }

        // Each part may be as the events left it, or as an interrupted undo did.
        let left = timeline.last_selected();
        // Undoing a write to a deleted secret leaves the new version active, but deleted. Readers again get nothing.
        let is_deleted_again = self.active.zip(secret.active).is_some_and(|(earlier, later)| {
            let adds_it =
                |event: &SecretEvent| event.action == SecretAction::Put && event.versions.contains(&later);
            left.active_after.is_none_or(|version| version == earlier)
                && timeline.selected().any(|event| is_hidden_by(event, earlier))
                && timeline.others().any(adds_it)
                && !secret.live.contains(&later)
        });
        let is_active_expected = is_gone
            || is_deleted_again
            || [left.active_after, timeline.first().event.active_before].contains(&secret.active);
        if !is_active_expected
            || ![&left.name, &self.name].contains(&&latest.name)
            || (self.name != latest.name && timeline.others().any(is_move_from_hidden_name))
            || (was_deleted_later && !is_deleted_again && self.active != secret.active)
            || timeline
                .interleaved()
                .any(|event| event.active_before != event.active_after)
        {
            return Decision::Conflict;
        }
        if self.name != latest.name && observations.contains_key(&self.name) {
            return Decision::Impossible(format!("another secret has the name {} now", self.name));
        }
        Decision::Actions(actions)
    }

    /// Why the secret would reject the actions of a decision.
    pub(super) fn rejection(&self, decision: &Decision, secret: &Observation) -> Option<String> {
        let Decision::Actions(actions) = decision else {
            return None;
        };
        let deletes_all = |action: &Action| matches!(action, Action::SoftDelete { versions, .. } if secret.live.iter().all(|version| versions.contains(version)));
        if secret.is_locked {
            Some(LOCKED.to_owned())
        } else {
            (secret.must_keep_a_live_version && self.live.is_empty() && actions.iter().any(deletes_all))
                .then(|| PROTECTED.to_owned())
        }
    }

    /// The actions that remain for a secret with this name. They are empty if it has reached the goal.
    pub(super) fn actions(&self, name: &str, secret: &Observation) -> Vec<Action> {
        let (mut actions, mut active) = (Vec::new(), secret.active);
        let versions = Vec::from_iter(&self.live - &secret.live);
        if !versions.is_empty() {
            actions.push(Action::Undelete { versions, active });
        }
        if let Some(version) = self.active.filter(|_| self.active != active) {
            actions.push(Action::Activate { version, active });
            active = self.active;
        }
        let mut deleted = self.deleted.clone();
        deleted.extend(active.filter(|_| self.active.is_none()));
        let versions = Vec::from_iter(&deleted & &secret.live);
        if !versions.is_empty() {
            actions.push(Action::SoftDelete { versions, active });
        }
        if name != self.name {
            actions.push(Action::Move {
                to: self.name.clone(),
                active,
            });
        }
        actions
    }
}

fn is_move_from_hidden_name(event: &SecretEvent) -> bool {
    event.action == SecretAction::Move && event.previous_name.is_none()
}

impl Action {
    /// Whether it soft-deletes exactly the active version, which has a permission of its own.
    pub(super) fn deletes_active_version(&self) -> bool {
        matches!(self, Self::SoftDelete { versions, active } if versions[..] == *active.as_slice())
    }

    pub(super) fn is_soft_deletion(&self) -> bool {
        matches!(self, Self::SoftDelete { .. })
    }

    pub(super) fn returns_a_value(&self) -> bool {
        matches!(
            self,
            Self::Restore | Self::Undelete { .. } | Self::Activate { .. }
        )
    }

    /// What `store/permissions` must list.
    pub(super) fn permissions(&self) -> &'static [&'static str] {
        match self {
            // A KV v1 mount lists nothing for it.
            Self::Restore => &[],
            Self::Undelete { .. } => &["undelete"],
            Self::Activate { .. } => &["activate"],
            Self::SoftDelete { .. } if self.deletes_active_version() => &["soft-delete-active"],
            Self::SoftDelete { .. } => &["soft-delete"],
            Self::Move { .. } => &["get", "delete"],
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |versions: &[u32]| {
            let numbers: Vec<String> = versions.iter().map(u32::to_string).collect();
            format!(
                "version{} {}",
                if versions.len() == 1 { "" } else { "s" },
                numbers.join(", ")
            )
        };
        match self {
            Self::Restore => f.write_str("restore it"),
            Self::Undelete { versions, .. } => write!(f, "restore {}", list(versions)),
            Self::Activate { version, .. } => write!(f, "activate version {version}"),
            Self::SoftDelete { versions, .. } => write!(f, "soft-delete {}", list(versions)),
            Self::Move { to, .. } => write!(f, "move it to {to}"),
        }
    }
}
