//! `conclave doctor --recovery`: tries what a restart or a restore would need. Only a key that has opened something passes.

use super::{
    facts::{ClusterFacts, NodeFacts},
    report::{Check, Finding, Report},
};
use crate::{
    output::Format,
    progress::Progress,
    seal::{KEY_TIMEOUT, test_unseal_keys},
};
use conclave_client::{Client, ClientError};
use conclave_proto::{
    doctor::{BackupSlot, BackupTest},
    seal_slots::{MemberSlots, SealSlots, SlotDescription, SlotState},
};
use conclave_types::time::format_time_ms;
use std::{path::Path, time::Duration};

/// The slowest rate at which a node is expected to read a backup.
const READ_BYTES_PER_S_MIN: u64 = 256 << 10;
const NEXT_BACKUP: &str =
    "Wait for the next scheduled backup, and run this again. Until then, keep the earlier keys.";

/// The cluster's slots, and the results of trying them just now.
struct SealTest {
    seal: SealSlots,
    /// Whether the entered unseal keys have decrypted the keyring.
    are_keys_proven: bool,
}

/// Returns the slots as they are after the test, which may have resolved warnings.
pub(super) async fn check(
    facts: &ClusterFacts,
    key_file: Option<&Path>,
    format: Format,
    report: &mut Report,
) -> Option<SealSlots> {
    let Some(node) = facts.unsealed().next() else {
        report.add(fail("no unsealed node responded", "Unseal a node first."));
        return None;
    };
    let seal = match test_slots(node, format).await {
        Ok(seal) => seal,
        Err(error) => {
            report.add(fail(
                format!("the seal slots could not be tested: {error}"),
                "Correct the problems above.",
            ));
            return None;
        }
    };
    let node = node.client.with_timeout(node.client.timeout() + KEY_TIMEOUT);
    let (finding, are_keys_proven) = check_unseal_keys(&node, &seal, key_file).await;
    let test = SealTest {
        seal,
        are_keys_proven,
    };
    for member in &test.seal.members {
        report.add(test.check_member(member).about("members"));
    }
    report.add(finding.about("unseal-keys"));
    let _progress = Progress::start(format, "reading the newest backup".into());
    for finding in check_backup(facts, &test).await {
        report.add(finding.about("backup"));
    }
    node.seal_slots().await.ok()
}

fn ok(message: impl Into<String>) -> Finding {
    Finding::ok(Check::Recovery, message)
}

fn fail(message: impl Into<String>, advice: &str) -> Finding {
    Finding::fail(Check::Recovery, message, advice)
}

/// Also returns whether the keys have decrypted the keyring.
async fn check_unseal_keys(node: &Client, seal: &SealSlots, key_file: Option<&Path>) -> (Finding, bool) {
    if key_file.is_none() && seal.slots.iter().all(|slot| slot.threshold.is_none()) {
        let message = "there are no recovery keys, so recovery depends on the other slots' keys";
        return (
            Finding::warn(
                Check::Recovery,
                message,
                "Create them with `conclave seal create shares`.",
            ),
            false,
        );
    }
    let finding = match test_unseal_keys(node, key_file).await {
        Ok(None) => return (ok("they are the current ones, and decrypt the keyring"), true),
        Ok(Some(pending)) => fail(
            format!("only {} of {} were entered", pending.progress, pending.threshold),
            "Pass them with --unseal-keys. Within an hour, each holder can also run this command with their own key.",
        ),
        Err(error) => fail(
            format!("their test failed: {error}"),
            "Check for keys of another cluster or from before a rekey. A restore brings back the keys that its backup had.",
        ),
    };
    (finding, false)
}

pub(super) async fn test_slots(node: &NodeFacts, format: Format) -> Result<SealSlots, ClientError> {
    let _progress = Progress::start(format, "checking the seal slots on every member".into());
    let client = node.client.with_timeout(node.client.timeout() + KEY_TIMEOUT);
    client.test_seal_slots().await
}

async fn check_backup(facts: &ClusterFacts, test: &SealTest) -> Vec<Finding> {
    const ADVICE: &str =
        "Check the directory or bucket, and the nodes' credentials for it. Then wait for the next backup.";
    let Some(node) = backup_reader(facts) else {
        return vec![fail(
            "no unsealed node reports a backup schedule",
            "Set backup.to and backup.every on every voter.",
        )];
    };
    let name = &node.status.node_name;
    let BackupTest {
        backup, error, slots, ..
    } = match read_backup(node).await {
        Ok(response) => response,
        Err(error) => {
            return vec![fail(
                format!("{name} could not test it: {error}"),
                "Correct this, and run the command again.",
            )];
        }
    };
    let Some(backup) = backup else {
        return vec![fail("there is no verified backup", ADVICE)];
    };
    let subject = format!("{} of {}", backup.location, format_time_ms(backup.time_ms));
    if let Some(error) = error {
        let advice = "After a leak rotation, take a backup now with `conclave backup`, and run this again after the next \
                      scheduled one. Otherwise check the directory or bucket, and the nodes' credentials for it.";
        return vec![fail(format!("{subject}, on {name}: {error}"), advice)];
    }
    let mut findings = vec![ok(format!("{name} read and verified {subject}"))];
    if facts
        .nodes
        .iter()
        .any(|node| node.backups.other_history.is_some())
    {
        findings.push(fail(
            "it may not be the newest: its directory also has backups of another history",
            "See ConclaveBackupsDiverged on the page Troubleshooting in the manual.",
        ));
    }
    if node.backups.overdue {
        findings.push(fail("it is too old: backups are overdue", ADVICE));
    }
    findings.extend(
        test.seal
            .slots
            .iter()
            .map(|slot| test.check_backup_slot(slot, &slots, name)),
    );
    for BackupSlot { slot, .. } in &slots {
        if !test.seal.slots.iter().any(|current| current.name == slot.name) {
            let message = format!(
                "it still has the removed slot {}, which a restore would bring back",
                slot.name
            );
            findings.push(Finding::warn(Check::Recovery, message, NEXT_BACKUP));
        }
    }
    findings
}

pub(super) async fn read_backup(node: &NodeFacts) -> Result<BackupTest, ClientError> {
    let bytes = node
        .backups
        .last_success
        .as_ref()
        .map_or(0, |backup| backup.bytes);
    let timeout = node.client.timeout() + KEY_TIMEOUT + Duration::from_secs(bytes / READ_BYTES_PER_S_MIN);
    node.client.with_timeout(timeout).test_backup().await
}

/// The node that took the newest backup if possible, because a directory may not be shared.
pub(super) fn backup_reader(facts: &ClusterFacts) -> Option<&NodeFacts> {
    let successes = facts
        .nodes
        .iter()
        .filter_map(|node| node.backups.last_success.as_ref());
    let writer = successes
        .max_by_key(|backup| backup.entry)
        .map(|backup| &backup.node);
    let candidates = facts.unsealed().filter(|node| node.backups.schedule.is_some());
    candidates.min_by_key(|node| Some(&node.status.node_name) != writer)
}

impl SealTest {
    /// Whether no slot unseals automatically. Otherwise the shares are called recovery keys.
    fn has_only_shares(&self) -> bool {
        self.seal.slots.iter().all(|slot| slot.threshold.is_some())
    }

    fn check_member(&self, member: &MemberSlots) -> Finding {
        const ADVICE: &str = "Correct the key or the access to it, or add a slot for a key that this member has. Do not restart it.";
        let name = &member.name;
        if member.checked_ms.is_none() {
            return fail(
                format!("{name} did not respond, or is sealed"),
                "Start or unseal it.",
            );
        }
        let checks_in_state =
            |state: SlotState| member.checks.iter().filter(move |check| check.state == state);
        let failures: Vec<String> = checks_in_state(SlotState::Failed)
            .map(|check| {
                format!(
                    "{}: {}",
                    check.slot,
                    check.error.as_deref().unwrap_or("no reason was given")
                )
            })
            .collect();
        let usable_slots: Vec<&str> = checks_in_state(SlotState::Usable)
            .map(|check| check.slot.as_str())
            .collect();
        if !failures.is_empty() {
            fail(format!("{name} cannot open {}", failures.join("; ")), ADVICE)
        } else if !usable_slots.is_empty() {
            ok(format!("{name} opens {}", usable_slots.join(", ")))
        } else if !self.has_only_shares() {
            fail(format!("{name} has the key of no seal slot"), ADVICE)
        } else if self.are_keys_proven {
            ok(format!("{name} opens with the unseal keys"))
        } else {
            fail(
                format!("{name} needs the unseal keys, which were not proven"),
                "Enter a threshold of the current ones.",
            )
        }
    }

    /// Whether the backup, whose slots `reader` has tried, opens with one of the cluster's slots.
    fn check_backup_slot(&self, current: &SlotDescription, slots: &[BackupSlot], reader: &str) -> Finding {
        let name = &current.name;
        let Some(backup_slot) = slots.iter().find(|backup_slot| backup_slot.slot.name == *name) else {
            return fail(
                format!("it does not have the slot {name}, which was added later"),
                NEXT_BACKUP,
            );
        };
        if backup_slot.slot.key_id != current.key_id {
            let message = format!(
                "its slot {name} needs the earlier key {}, not {}",
                backup_slot.slot.key_id, current.key_id
            );
            return fail(message, NEXT_BACKUP);
        }
        if let Some(error) = &backup_slot.error {
            return fail(
                format!("its slot {name} does not open on {reader}: {error}"),
                "Correct the key or the access to it.",
            );
        }
        if backup_slot.state == SlotState::Usable {
            return ok(format!("its slot {name} opens on {reader}"));
        }
        if !backup_slot.current {
            return fail(
                format!("its slot {name} has changed since, and {reader} has no key to try it"),
                NEXT_BACKUP,
            );
        }
        let kind = if self.has_only_shares() {
            "unseal"
        } else {
            "recovery"
        };
        // The slot is identical to the cluster's, so the results for that one apply.
        match (current.threshold, self.opener(name)) {
            (Some(_), _) if self.are_keys_proven => ok(format!("its slot {name} opens with the {kind} keys")),
            (Some(_), _) => fail(
                format!("its slot {name} needs the {kind} keys, which were not proven"),
                "Enter a threshold of the current ones.",
            ),
            (None, Some(member)) => ok(format!("its slot {name} opens on {member}")),
            (None, None) => fail(
                format!("no member opens its slot {name}"),
                "Configure that key on a member, or remove the slot.",
            ),
        }
    }

    /// A member that has just opened this slot.
    fn opener(&self, slot_name: &str) -> Option<&str> {
        let can_open = |member: &&MemberSlots| {
            (member.checks.iter()).any(|check| check.slot == slot_name && check.state == SlotState::Usable)
        };
        self.seal
            .members
            .iter()
            .find(can_open)
            .map(|member| member.name.as_str())
    }
}
