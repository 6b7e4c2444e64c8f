//! The background job that re-encrypts values, keys, names and metadata with the newest data key after a rotation.
//!
//! Each secret is rewritten on the precondition that its revision is unchanged. The remaining work follows
//! from the key terms stored next to the ciphertexts, so the job can be interrupted anywhere, and concurrent
//! runs only waste work. The leader and the node that was asked to rotate start immediately. Other nodes
//! start after a delay, in case both are sealed.
//!
//! Passes repeat until one finds nothing. A node that had not yet loaded the new keyring may still commit
//! data under the old term after that pass. So one more pass runs when no such write can be in flight (see
//! [`LATE_WRITE_WINDOW`]), and the job continues if it finds any. Audit entries are not re-encrypted.
//!
//! Authorization records are bound to the `sealed_revision` that their re-encryption creates. Their change
//! counters (`conclave_catalog::registry`) stay the same, because no permission changes.
//!
//! After a leak, values also get a digest under the new digest key, once the state machine version supports
//! that.

use super::{
    cipher::{Binding, Kind},
    keyring::{DecryptError, Keyring},
    reencrypt_leases,
    reencrypt_pass::{PAGE_SIZE, PassStats, check_unsealed, propose, rate_limit_delay, update_progress},
    sealer::Sealer,
    stored_keyring::{KEYRING_NAME_KEY, SYSTEM_NAMESPACE},
};
use conclave_cluster::{
    apply::{FETCH, STEPS_MAX, WINDOW_MS},
    command::{CiphertextPart, Operation, Outcome, Precondition, Step},
    model::{Ciphertext, NameHmac, SecretId, ValueDigest, Version},
    state::StateView,
};
use conclave_jobs::{JobRunner, JobSchedule, record_success};
use futures::stream;
use std::{io, sync::Weak, time::Duration};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::seal::reseal";

/// The interval also applies after a failed pass. The node that was asked to rotate skips the takeover delay.
const JOB: JobSchedule = JobSchedule {
    interval: Duration::from_secs(10),
    takeover_delay: Duration::from_secs(120),
};
/// The time after which a write under the old term is either committed or never will be. Apply rejects
/// proposals older than the retry window, and a node loads a new keyring within seconds of applying it.
const LATE_WRITE_WINDOW: Duration = Duration::from_millis(WINDOW_MS + 10_000);
/// The ciphertext budget of one command. A larger part gets a command of its own.
const COMMAND_BYTES: usize = 256 * 1024;
/// The maximum number of commands per secret and pass. The rest waits for the next pass.
const COMMANDS_PER_SECRET_MAX: usize = 64;
/// Re-encrypts whenever the keyring has a new term, until the sealer is dropped.
pub(crate) async fn run(sealer: Weak<Sealer>) {
    let Some(notice) = sealer.upgrade().map(|sealer| sealer.reencrypt_trigger.clone()) else {
        return;
    };
    let requests = stream::unfold(notice, |notice| async move {
        notice.notified().await;
        Some(((), notice))
    });
    let mut runner = JobRunner::new(sealer, JOB).triggered_by(requests);
    runner.run_next_in(Duration::ZERO);
    let mut is_requested = false;
    let mut schedule: Option<Schedule> = None;
    while let Some(run) = runner.next_run().await {
        is_requested |= run.was_triggered;
        let sealer = &run.owner;
        let Ok(keyring) = sealer.keyring() else { continue };
        let replaces_digests = sealer.cluster.state_machine_version() >= FETCH;
        let (newest, now) = (TargetKeys::of(&keyring, replaces_digests), Instant::now());
        let term = newest.term;
        // Before the first rotation nothing can be under an older term.
        if term == 1 {
            continue;
        }
        let schedule = match &mut schedule {
            Some(schedule) if schedule.newest == newest => schedule,
            other => {
                if other.as_ref().is_some_and(|before| before.newest.term == term) {
                    // The state machine version was raised, so digests can be replaced too.
                    update_progress(sealer, term, |progress| progress.finished = false);
                }
                other.insert(Schedule::new(newest, now))
            }
        };
        match schedule.due() {
            None => {
                is_requested = false;
                continue;
            }
            Some(_) if !(is_requested || run.is_due(schedule.noticed_at)) => continue,
            Some(due_at) if due_at > now => {
                runner.run_next_in(JOB.interval.min(due_at - now));
                continue;
            }
            Some(_) => {}
        }
        let stats = run_pass(sealer, &keyring, newest).await;
        match &stats {
            Ok(_) => record_success(),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "re-encryption was interrupted and will resume later")
            }
        }
        let was_finished = schedule.is_finished();
        schedule.record_pass(stats.ok(), Instant::now());
        let is_finished = schedule.is_finished();
        if is_finished != was_finished {
            update_progress(sealer, term, |progress| progress.finished = is_finished);
        }
        if is_finished && !was_finished {
            tracing::info!(target: LOG_TARGET, key_term = term, "all data is encrypted under the newest key term");
        }
        runner.run_next_in(Duration::ZERO);
    }
}

/// The keys that all data should end up using.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TargetKeys {
    /// The data key's term.
    term: u32,
    /// The digest key's number; `None` if digests are not replaced.
    digest_key: Option<u32>,
}

impl TargetKeys {
    fn of(keyring: &Keyring, replaces_digests: bool) -> Self {
        Self {
            term: keyring.key_term(),
            digest_key: replaces_digests.then(|| keyring.digest_key()),
        }
    }

    fn replaces(&self, digest: &ValueDigest) -> bool {
        self.digest_key.is_some_and(|key| digest.key < key)
    }
}

/// When the next pass is due for the newest keys.
struct Schedule {
    newest: TargetKeys,
    noticed_at: Instant,
    phase: Phase,
}

enum Phase {
    /// No pass has been clean yet.
    Working { from: Instant },
    /// A pass was clean. A final one is due when no write under an older term can be in flight.
    LastLook { due_at: Instant },
    /// The final pass was clean too.
    Done,
}

impl Schedule {
    fn new(newest: TargetKeys, now: Instant) -> Self {
        Self {
            newest,
            noticed_at: now,
            phase: Phase::Working { from: now },
        }
    }

    /// When the next pass is due; `None`: never.
    fn due(&self) -> Option<Instant> {
        match self.phase {
            Phase::Working { from: due_at } | Phase::LastLook { due_at } => Some(due_at),
            Phase::Done => None,
        }
    }

    fn is_finished(&self) -> bool {
        !matches!(self.phase, Phase::Working { .. })
    }

    /// Records the result of a pass that just ended; `None` if it was interrupted.
    fn record_pass(&mut self, stats: Option<PassStats>, now: Instant) {
        self.phase = match (stats, &self.phase) {
            (None, Phase::Working { .. }) => Phase::Working {
                from: now + JOB.interval,
            },
            (None, _) => Phase::LastLook {
                due_at: now + JOB.interval,
            },
            (
                Some(PassStats {
                    replaced_parts: 0,
                    pending_parts: 0,
                    ..
                }),
                Phase::Working { .. },
            ) => Phase::LastLook {
                due_at: now + LATE_WRITE_WINDOW,
            },
            (
                Some(PassStats {
                    replaced_parts: 0,
                    pending_parts: 0,
                    ..
                }),
                _,
            ) => Phase::Done,
            (Some(PassStats { pending_parts: 0, .. }), _) => Phase::Working { from: now },
            (Some(_), _) => Phase::Working {
                from: now + JOB.interval,
            },
        };
    }
}

/// Scans all secrets and leases once.
async fn run_pass(sealer: &Sealer, keyring: &Keyring, newest: TargetKeys) -> io::Result<PassStats> {
    let term = newest.term;
    update_progress(sealer, term, |progress| progress.secrets_seen = 0);
    let (mut after, mut stats) = (None, PassStats::default());
    loop {
        let page = sealer.cluster.view().secrets(after, PAGE_SIZE)?;
        let Some((last, _)) = page.last() else {
            reencrypt_leases::run_pass(sealer, keyring, term, &mut stats).await?;
            return Ok(stats);
        };
        after = Some(*last);
        for (secret, _) in &page {
            reencrypt_secret(sealer, keyring, newest, *secret, &mut stats).await?;
        }
        update_progress(sealer, term, |progress| {
            progress.secrets_seen += page.len() as u64
        });
        tokio::task::yield_now().await;
    }
}

/// A secret's revision, and its ciphertexts that use older keys.
struct OutdatedSecret {
    revision: u64,
    /// Set if the ciphertexts are bound to the secret's `sealed_revision`.
    sealed_revision: Option<u64>,
    parts: Vec<OutdatedPart>,
}

struct OutdatedPart {
    part: CiphertextPart,
    ciphertext: Ciphertext,
    /// Set if the part is a value.
    digest: Option<ValueDigest>,
}

async fn reencrypt_secret(
    sealer: &Sealer,
    keyring: &Keyring,
    newest: TargetKeys,
    secret: SecretId,
    stats: &mut PassStats,
) -> io::Result<()> {
    let mut unopenable = Vec::new();
    for _ in 0..COMMANDS_PER_SECRET_MAX {
        check_unsealed(sealer)?;
        let Some(outdated_secret) = outdated_parts(&sealer.cluster.view(), newest, secret)? else {
            return Ok(());
        };
        let OutdatedSecret {
            revision,
            sealed_revision,
            mut parts,
        } = outdated_secret;
        parts.retain(|outdated_part| !unopenable.contains(&outdated_part.part));
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for outdated_part in parts {
            let size_bytes = outdated_part.ciphertext.ciphertext.len();
            if steps.len() == STEPS_MAX || (bytes > 0 && bytes + size_bytes > COMMAND_BYTES) {
                break;
            }
            let operation = match reencrypt_part(keyring, newest, (secret, sealed_revision), &outdated_part) {
                Ok(operation) => operation,
                Err(error) => {
                    tracing::error!(target: LOG_TARGET, %secret, %error, "failed to re-encrypt a stored ciphertext");
                    unopenable.push(outdated_part.part);
                    stats.unopenable += 1;
                    continue;
                }
            };
            bytes += size_bytes;
            // Only the first step checks the revision, because the command applies atomically.
            let precondition = Precondition::AtRevision { secret, revision };
            steps.push(Step {
                preconditions: if steps.is_empty() {
                    vec![precondition]
                } else {
                    Vec::new()
                },
                operation,
                audit: None,
            });
        }
        if steps.is_empty() {
            return Ok(());
        }
        let count = steps.len() as u64;
        if let Outcome::Done(_) = propose(sealer, steps).await? {
            stats.replaced_parts += count;
            update_progress(sealer, keyring.key_term(), |progress| {
                progress.parts_resealed += count
            });
        }
        tokio::time::sleep(rate_limit_delay(bytes, sealer.reseal_bytes_per_s)).await;
    }
    stats.pending_parts += 1;
    Ok(())
}

/// Re-encrypts one part. A value's digest is verified first, so that a swapped ciphertext is not legitimized.
fn reencrypt_part(
    keyring: &Keyring,
    newest: TargetKeys,
    (secret, sealed_revision): (SecretId, Option<u64>),
    outdated_part: &OutdatedPart,
) -> Result<Operation, DecryptError> {
    let mut binding = Binding {
        secret,
        kind: kind(outdated_part.part),
        sealed_revision,
    };
    let plaintext = match keyring.decrypt(&binding, &outdated_part.ciphertext) {
        // Only the ciphertext tells whether a version is a value or key material. It keeps its kind.
        Err(DecryptError::CannotOpen(_)) if binding.kind == Kind::Value => {
            binding.kind = Kind::KeyMaterial;
            keyring.decrypt(&binding, &outdated_part.ciphertext)?
        }
        plaintext => plaintext?,
    };
    if let Some(digest) = &outdated_part.digest {
        keyring.check_digest(secret, &plaintext, digest)?;
    }
    let new_binding = Binding {
        sealed_revision: sealed_revision.map(|revision| revision + 1),
        ..binding
    };
    let replacement = keyring.encrypt(&new_binding, &plaintext);
    Ok(match (outdated_part.part, &outdated_part.digest) {
        (CiphertextPart::Value(version), Some(digest)) if newest.replaces(digest) => Operation::ResealValue {
            secret,
            version,
            replacement,
            digest: keyring.digest(secret, &plaintext),
        },
        (part, _) => Operation::Reseal {
            secret,
            part,
            replacement,
        },
    })
}

/// Returns the parts of a secret that use older keys, or `None` if there are none.
fn outdated_parts(
    view: &StateView,
    newest: TargetKeys,
    secret: SecretId,
) -> io::Result<Option<OutdatedSecret>> {
    let Some(secret_view) = view.secret_view(&secret)? else {
        return Ok(None);
    };
    let mut parts = Vec::new();
    let mut add_if_outdated = |part: CiphertextPart,
                               ciphertext: Option<Ciphertext>,
                               digest: Option<ValueDigest>| {
        let has_old_digest = digest.is_some_and(|digest| newest.replaces(&digest));
        let ciphertext = ciphertext.filter(|ciphertext| has_old_digest || ciphertext.key_term < newest.term);
        parts.extend(ciphertext.map(|ciphertext| OutdatedPart {
            part,
            ciphertext,
            digest,
        }));
    };
    let read_value = |number: Version| -> io::Result<_> {
        let digest = view.version(&secret, number)?.and_then(|version| version.digest);
        Ok((view.encrypted_value(&secret, number)?, digest))
    };
    if let Some(name_key) = secret_view
        .place
        .filter(|name_key| name_key.namespace == SYSTEM_NAMESPACE)
    {
        // In the system namespace only the value is encrypted, and often not even that. The keyring is
        // handled separately.
        if let Some(active) = secret_view.active.filter(|_| name_key != KEYRING_NAME_KEY) {
            let (value, digest) = read_value(active)?;
            add_if_outdated(
                CiphertextPart::Value(active),
                value.filter(|value| value.key_term != Ciphertext::nothing().key_term),
                digest,
            );
        }
        // Checkpoint signatures and slot reports, which share a store, are the only records here that are not
        // bound to a revision.
        let is_revision_bound = name_key.store != NameHmac::AUDIT_SIGNATURES;
        return Ok((!parts.is_empty()).then_some(OutdatedSecret {
            revision: secret_view.revision,
            sealed_revision: is_revision_bound.then_some(secret_view.sealed_revision),
            parts,
        }));
    }
    add_if_outdated(CiphertextPart::Name, Some(secret_view.name), None);
    add_if_outdated(CiphertextPart::Metadata, secret_view.metadata, None);
    for version in secret_view.versions {
        let number = version.version;
        add_if_outdated(CiphertextPart::VersionMetadata(number), version.metadata, None);
        let (value, digest) = read_value(number)?;
        add_if_outdated(CiphertextPart::Value(number), value, digest);
    }
    Ok((!parts.is_empty()).then_some(OutdatedSecret {
        revision: secret_view.revision,
        sealed_revision: None,
        parts,
    }))
}

fn kind(part: CiphertextPart) -> Kind {
    match part {
        CiphertextPart::Name => Kind::Name,
        CiphertextPart::Metadata => Kind::Metadata,
        CiphertextPart::Value(_) => Kind::Value,
        CiphertextPart::VersionMetadata(_) => Kind::VersionMetadata,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_types::plaintext::Plaintext;

    const NEWEST: TargetKeys = TargetKeys {
        term: 2,
        digest_key: None,
    };
    const CLEAN: PassStats = PassStats {
        replaced_parts: 0,
        pending_parts: 0,
        unopenable: 0,
    };

    #[test]
    fn one_clean_pass_finishes_without_waiting() {
        let began = Instant::now();
        let mut schedule = Schedule::new(NEWEST, began);
        assert_eq!(schedule.due(), Some(began));
        let replaced = PassStats {
            replaced_parts: 2,
            ..CLEAN
        };
        schedule.record_pass(Some(replaced), began);
        assert_eq!((schedule.due(), schedule.is_finished()), (Some(began), false));
        schedule.record_pass(Some(CLEAN), began);
        assert!(schedule.is_finished());
    }

    #[test]
    fn a_final_pass_catches_late_writes() {
        let mut now = Instant::now();
        let mut schedule = Schedule::new(NEWEST, now);
        schedule.record_pass(Some(CLEAN), now);
        assert_eq!(schedule.due(), Some(now + LATE_WRITE_WINDOW));
        assert!(LATE_WRITE_WINDOW > Duration::from_millis(WINDOW_MS));
        // An interruption delays the final pass but does not replace it.
        now += LATE_WRITE_WINDOW;
        schedule.record_pass(None, now);
        assert_eq!(schedule.due(), Some(now + JOB.interval));
        // A late write restarts the passes.
        now += JOB.interval;
        schedule.record_pass(
            Some(PassStats {
                replaced_parts: 1,
                ..CLEAN
            }),
            now,
        );
        assert_eq!((schedule.due(), schedule.is_finished()), (Some(now), false));
        schedule.record_pass(Some(CLEAN), now);
        assert_eq!(schedule.due(), Some(now + LATE_WRITE_WINDOW));
        schedule.record_pass(Some(CLEAN), now + LATE_WRITE_WINDOW);
        assert_eq!((schedule.due(), schedule.is_finished()), (None, true));
    }

    #[test]
    fn unreplaceable_parts_cause_no_busy_loop() {
        let now = Instant::now();
        let mut schedule = Schedule::new(NEWEST, now);
        schedule.record_pass(
            Some(PassStats {
                pending_parts: 1,
                ..CLEAN
            }),
            now,
        );
        assert_eq!(schedule.due(), Some(now + JOB.interval));
        schedule.record_pass(None, now + JOB.interval);
        assert_eq!(schedule.due(), Some(now + 2 * JOB.interval));
        let unopenable = PassStats {
            unopenable: 1,
            ..CLEAN
        };
        schedule.record_pass(Some(unopenable), now + 2 * JOB.interval);
        assert!(schedule.is_finished(), "no pass will ever open it");
    }

    #[test]
    fn a_swapped_value_is_not_reencrypted() {
        let (old, secret) = (Keyring::generate(), SecretId([1; 16]));
        let new = old.with_next_term();
        let (one, one_digest) = old.encrypt_value(secret, &Plaintext::new(b"one".to_vec()));
        let (_, two_digest) = old.encrypt_value(secret, &Plaintext::new(b"two".to_vec()));
        let outdated = |digest| OutdatedPart {
            part: CiphertextPart::Value(Version::FIRST),
            ciphertext: one.clone(),
            digest: Some(digest),
        };
        let reseal = |digest| reencrypt_part(&new, NEWEST, (secret, None), &outdated(digest));
        let Ok(Operation::Reseal {
            replacement: resealed,
            ..
        }) = reseal(one_digest)
        else {
            panic!("it has its digest")
        };
        assert_eq!(resealed.key_term, 2);
        assert!(new.decrypt_value(secret, &resealed, &one_digest).is_ok());
        assert_eq!(reseal(two_digest).err(), Some(DecryptError::WrongDigest));
    }

    #[test]
    fn key_material_is_reencrypted_and_never_becomes_a_value() {
        let (old, secret) = (Keyring::generate(), SecretId([1; 16]));
        let new = old.with_next_term();
        let material = Plaintext::new(b"key".to_vec());
        let (ciphertext, digest) = old.encrypt_key_material(secret, &material);
        assert!(old.decrypt_value(secret, &ciphertext, &digest).is_err());
        let outdated = OutdatedPart {
            part: CiphertextPart::Value(Version::FIRST),
            ciphertext,
            digest: Some(digest),
        };
        let operation = reencrypt_part(&new, NEWEST, (secret, None), &outdated);
        let Ok(Operation::Reseal { replacement, .. }) = operation else {
            panic!("key material is re-encrypted")
        };
        assert_eq!(replacement.key_term, 2);
        assert!(new.decrypt_key_material(secret, &replacement, &digest).unwrap() == material);
        assert!(new.decrypt_value(secret, &replacement, &digest).is_err());

        let (value, digest) = new.encrypt_value(secret, &material);
        assert!(new.decrypt_key_material(secret, &value, &digest).is_err());
    }

    #[test]
    fn authorization_records_are_bound_to_the_resulting_revision() {
        let (old, secret) = (Keyring::generate(), SecretId([1; 16]));
        let new = old.with_next_term();
        let (ciphertext, digest) = old.encrypt_record(secret, 7, b"policy");
        let outdated = OutdatedPart {
            part: CiphertextPart::Value(Version::FIRST),
            ciphertext,
            digest: Some(digest),
        };
        let reseal = |sealed_revision| reencrypt_part(&new, NEWEST, (secret, sealed_revision), &outdated);
        let Ok(Operation::Reseal { replacement, .. }) = reseal(Some(7)) else {
            panic!("it is the present one")
        };
        let opens_at = |revision| {
            new.decrypt_record(secret, revision, &replacement, &digest)
                .is_ok()
        };
        assert!(opens_at(8) && !opens_at(7) && !opens_at(9));
        // A replayed old record.
        assert!(reseal(Some(8)).is_err() && reseal(None).is_err());
    }

    #[test]
    fn a_leak_rotation_replaces_digests_once_the_state_machine_supports_it() {
        let (leaked, secret) = (Keyring::generate(), SecretId([1; 16]));
        let new = leaked.with_keys_replaced();
        let (ciphertext, digest) = leaked.encrypt_value(secret, &Plaintext::new(b"one".to_vec()));
        let outdated = OutdatedPart {
            part: CiphertextPart::Value(Version::FIRST),
            ciphertext,
            digest: Some(digest),
        };
        let resealed = |replaces_digests| {
            let newest = TargetKeys::of(&new, replaces_digests);
            assert_eq!(newest.replaces(&digest), replaces_digests);
            reencrypt_part(&new, newest, (secret, None), &outdated)
        };
        assert!(matches!(resealed(false), Ok(Operation::Reseal { .. })));
        let Ok(Operation::ResealValue {
            replacement,
            digest: after,
            ..
        }) = resealed(true)
        else {
            panic!("the digest is replaced")
        };
        assert!(after == new.digest(secret, b"one") && after.key != digest.key);
        assert!(new.decrypt_value(secret, &replacement, &after).is_ok());
        assert!(!TargetKeys::of(&new, true).replaces(&after));
    }
}
