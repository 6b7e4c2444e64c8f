//! The slots, each member's results and the warnings that follow from them.

use super::{CheckOutcome, Slot, SlotCheck, SlotList, check::now_ms, keys::KEY_TIMEOUT, reports};
use crate::{SealError, SealedReason, Sealer, SlotKind, stored_keyring::KeyringSlot};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

/// How long members have to respond to a request for a check.
const RESPONSE_TIMEOUT: Duration = KEY_TIMEOUT.saturating_add(Duration::from_secs(3));
/// The same after a change, whose response must not wait long for a sealed member.
const CHANGE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that the leader has not heard from for this long is not waited for.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The cluster's slots, and what each member reports about them.
#[derive(Clone, Debug, Default)]
pub struct SlotOverview {
    /// Empty if the cluster has no keyring.
    pub slots: Vec<Slot>,
    /// In the order of their names.
    pub members: Vec<MemberChecks>,
    /// The members whose report is missing or too old, so that they may be sealed.
    pub unreported: Vec<String>,
    /// Whether a threshold of the current unseal keys was ever entered. `None` if there are none, or it is unknown.
    pub were_unseal_keys_entered: Option<bool>,
}

/// One member's latest check.
#[derive(Clone, Debug)]
pub struct MemberChecks {
    pub name: String,
    /// In milliseconds since 1970. `None` if the member has reported nothing.
    pub checked_ms: Option<u64>,
    pub checks: Vec<SlotCheck>,
}

impl MemberChecks {
    pub(super) fn opens(&self, slot: &Slot) -> bool {
        self.checks.iter().any(|check| check.opens(slot))
    }

    /// Whether the member has reported that its configuration lacks this slot's key.
    fn lacks_key(&self, slot: &Slot) -> bool {
        self.checks
            .contains(&SlotCheck::of(slot, CheckOutcome::NotConfigured))
    }

    fn has_reported_since(&self, time_ms: u64) -> bool {
        self.checked_ms.is_some_and(|checked_ms| checked_ms >= time_ms)
    }
}

impl SlotOverview {
    /// What an operator should fix.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let [only] = self.slots.as_slice()
            && !matches!(only.kind, SlotKind::File | SlotKind::Shares)
        {
            warnings.push(format!(
                "{} is the only seal slot: if its key is lost, so are the cluster and its backups. Create recovery keys with \
                 `conclave seal create shares`",
                only.name
            ));
        }
        if self.were_unseal_keys_entered == Some(false) {
            let kind = if self.slots.len() > 1 {
                "recovery"
            } else {
                "unseal"
            };
            warnings.push(format!(
                "there is no record that the current {kind} keys were ever entered in this cluster, so they may be lost. Their \
                 holders run `conclave seal test --unseal-keys`"
            ));
        }
        warnings.extend(self.unreported.iter().map(|name| {
            format!("{name} has not reported a recent check of its seal, so it may be sealed or down. Run `conclave seal status` with its address")
        }));
        let automatic = || self.slots.iter().filter(|slot| slot.is_automatic());
        for slot in automatic() {
            if !self.members.is_empty() && self.members.iter().all(|member| member.lacks_key(slot)) {
                warnings.push(format!(
                    "no member has the key of the seal slot {name}, but that key ({}) still opens the cluster and its new backups. \
                     Configure it, or run `conclave seal delete {name}`",
                    slot.key_id,
                    name = slot.name
                ));
            }
        }
        let mut unused_keys: BTreeSet<&String> = BTreeSet::new();
        for member in &self.members {
            let name = &member.name;
            for SlotCheck { slot, outcome, .. } in &member.checks {
                match outcome {
                    CheckOutcome::Failed(reason) => {
                        warnings.push(format!("{name} cannot open the seal slot {slot}: {reason}"));
                    }
                    CheckOutcome::NotAdded(_) => unused_keys.extend([slot]),
                    CheckOutcome::Usable | CheckOutcome::NotConfigured => {}
                }
            }
            // A check from before a slot was added says nothing about that slot.
            if automatic().next().is_some() && automatic().all(|slot| member.lacks_key(slot)) {
                warnings.push(format!(
                    "{name} has the key of no seal slot in its configuration, and will not unseal automatically"
                ));
            }
        }
        warnings.extend(unused_keys.into_iter().map(|slot| {
            format!(
                "the seal key {slot} is configured, but has no slot. Run `conclave seal create {slot}`, or remove it from the \
                 configuration"
            )
        }));
        warnings
    }
}

impl Sealer {
    /// Returns the slots and the latest results from this node's state. A sealed node knows only its own results.
    pub fn slot_overview(&self) -> Result<SlotOverview, SealedReason> {
        let mut overview = self.reported_since(0)?;
        if let Some(state) = &self.slot_state
            && let Some(local_member) = overview
                .members
                .iter_mut()
                .find(|member| member.name == state.node_name)
        {
            let latest = state.latest().clone();
            (local_member.checked_ms, local_member.checks) = (latest.checked_ms, latest.checks);
        }
        // Results from before the last change of the slots would mislead.
        let slots = &overview.slots;
        let is_current = |check: &SlotCheck| match slots.iter().find(|slot| slot.name == check.slot) {
            Some(slot) => slot.key_id == check.key_id,
            None => matches!(check.outcome, CheckOutcome::NotAdded(_)),
        };
        for member in &mut overview.members {
            member.checks.retain(is_current);
        }
        overview.unreported = self.overdue_members(&overview.members);
        Ok(overview)
    }

    /// The warnings about keys that still work, such as a token that will expire, of this node and of each member that has
    /// results in `overview`. The last one names the members whose transit tokens are unknown.
    pub fn key_warnings(&self, overview: &SlotOverview) -> Vec<String> {
        let mut warnings = self.own_key_warnings();
        let (Some(state), Ok(keyring), Some(cluster_id)) =
            (&self.slot_state, self.keyring(), self.cluster.cluster_id())
        else {
            return warnings;
        };
        let (view, cluster_id) = (self.cluster.view(), cluster_id.to_string());
        let mut unchecked_names = Vec::new();
        for member in &overview.members {
            if member.name == state.node_name || member.checked_ms.is_none() {
                continue;
            }
            let report = reports::read(&view, &keyring, &cluster_id, &member.name);
            match report.ok().flatten().and_then(|report| report.key_warnings) {
                Some(member_warnings) => warnings.extend(member_warnings),
                None => unchecked_names.push(member.name.as_str()),
            }
        }
        if !unchecked_names.is_empty() && overview.slots.iter().any(|slot| slot.kind == SlotKind::Transit) {
            warnings.push(format!(
                "it is unknown whether a transit token of {} will expire; once every member is upgraded, `conclave seal test` \
                 checks that",
                unchecked_names.join(", ")
            ));
        }
        warnings
    }

    /// The other members that should have reported by now. A sealed node cannot read their reports, and names none.
    fn overdue_members(&self, members: &[MemberChecks]) -> Vec<String> {
        let Some(state) = self.slot_state.as_ref().filter(|_| self.keyring().is_ok()) else {
            return Vec::new();
        };
        let age_max_ms = u64::try_from(state.report_age_max.as_millis()).unwrap_or(u64::MAX);
        let since_ms = now_ms().saturating_sub(age_max_ms);
        let is_overdue = |member: &&MemberChecks| {
            member.name != state.node_name
                && !member.has_reported_since(since_ms)
                && self.must_report(&member.name)
        };
        members
            .iter()
            .filter(is_overdue)
            .map(|member| member.name.clone())
            .collect()
    }

    /// Has every member check its slots now. A member that does not respond has no results.
    pub async fn test_slots(&self, deadline: Instant) -> Result<SlotOverview, SealError> {
        self.test_slots_within(RESPONSE_TIMEOUT, deadline).await
    }

    /// Returns the overview after a change of the slots, with new results from the members that respond quickly.
    pub async fn slot_overview_after_change(&self, deadline: Instant) -> SlotOverview {
        // The change is stored, so a failure here must not fail it.
        let overview = self.test_slots_within(CHANGE_RESPONSE_TIMEOUT, deadline).await;
        overview.unwrap_or_else(|_| self.slot_overview().unwrap_or_default())
    }

    async fn test_slots_within(
        &self,
        timeout: Duration,
        deadline: Instant,
    ) -> Result<SlotOverview, SealError> {
        self.require_slot_support()?;
        let index = reports::request(self, deadline).await?;
        self.cluster.wait_applied(index, deadline).await;
        let start = Instant::now();
        let mut silent = None;
        loop {
            let overview = self.reported_since(index)?;
            let is_settled = |member: &MemberChecks| {
                let is_silent = |silent: &BTreeSet<String>| silent.contains(&member.name);
                member.checked_ms.is_some() || silent.as_ref().is_some_and(is_silent)
            };
            if overview.members.iter().all(is_settled) || start.elapsed() >= timeout {
                return Ok(overview);
            }
            if silent.is_none() && start.elapsed() >= SILENCE_MAX + POLL_INTERVAL * 10 {
                silent = Some(self.silent_members().await);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The kind of slot that unseals this node without an operator, or that will once the cluster is initialized. An external
    /// key takes precedence over a key file.
    pub fn automatic_seal_kind(&self) -> Option<SlotKind> {
        if self.source.is_held_by_people() {
            return None;
        }
        let slots = self.loaded_keyring().map(|loaded_keyring| loaded_keyring.slots());
        let kinds: Vec<SlotKind> = match slots.ok().or_else(|| self.stored_slots().ok().flatten()) {
            Some(slots) => slots.automatic().map(|slot| slot.kind).collect(),
            None => self.source.slots().iter().map(|key| key.kind).collect(),
        };
        kinds.into_iter().min_by_key(|kind| *kind == SlotKind::File)
    }

    fn stored_slots(&self) -> Result<Option<SlotList>, SealedReason> {
        Ok(match self.look_up_keyring()?.found {
            KeyringSlot::Keyring(stored_keyring) => Some(stored_keyring.slots()),
            KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => None,
        })
    }

    /// The overview with the reports of checks that began at `index` or later.
    fn reported_since(&self, index: u64) -> Result<SlotOverview, SealedReason> {
        let (view, keyring) = (self.cluster.view(), self.keyring().ok());
        let raft = self.cluster.current_status().raft;
        let cluster_id = raft.cluster_id.map(|id| id.to_string()).unwrap_or_default();
        let names: BTreeSet<&String> = raft.members.values().map(|member| &member.record.name).collect();
        let members = names.into_iter().map(|name| {
            let report = keyring
                .as_ref()
                .and_then(|keyring| reports::read(&view, keyring, &cluster_id, name).ok().flatten())
                .filter(|report| report.index >= index);
            MemberChecks {
                name: name.clone(),
                checked_ms: report.as_ref().map(|report| report.checked_ms),
                checks: report.map(|report| report.checks).unwrap_or_default(),
            }
        });
        let members: Vec<MemberChecks> = members.collect();
        let silent_members = members.iter().filter(|member| member.checked_ms.is_none());
        let silent_members = silent_members.map(|member| member.name.clone()).collect();
        let slots = self.stored_slots()?;
        Ok(SlotOverview {
            slots: slots.iter().flat_map(SlotList::iter).cloned().collect(),
            members,
            unreported: silent_members,
            were_unseal_keys_entered: self.were_unseal_keys_entered(),
        })
    }

    async fn silent_members(&self) -> BTreeSet<String> {
        let statuses = self.cluster.member_status(Instant::now() + SILENCE_MAX).await;
        let raft = self.cluster.current_status().raft;
        let mut silent = BTreeSet::new();
        for status in statuses.unwrap_or_default() {
            let silence = status.last_acknowledged_ms.map(Duration::from_millis);
            if Some(status.raft_id) != raft.leader && silence.is_none_or(|silence| silence >= SILENCE_MAX) {
                silent.extend(
                    raft.members
                        .get(&status.raft_id)
                        .map(|member| member.record.name.clone()),
                );
            }
        }
        silent
    }
}
