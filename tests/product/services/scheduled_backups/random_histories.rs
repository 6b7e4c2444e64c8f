//! Seeded random sequences of backups, clones, rollbacks, rehearsals and key rotations. After each step, the original's
//! newest backup exists, and `--latest` gives it or stops. The exception is a snapshot of the stopped original, which looks like a
//! restart until the original runs again: `--latest` then names that backup in a warning.

use super::{
    fill,
    lab::{Disk, Lab, exists},
};
use conclave_testkit::TestCluster;
use sha2::{Digest, Sha256};
use std::{mem, thread};
use tokio::runtime;

#[derive(Clone, Copy, Debug)]
enum Step {
    Backup,
    /// The volume of the running original is cloned.
    CloneVolume,
    /// The volume of the original is cloned, and the original stays stopped.
    CloneStoppedVolume,
    /// The files of the stopped original are copied.
    CopyFiles,
    /// A clone or a restored copy runs again.
    RunOther,
    Rollback,
    Rehearsal,
    RotateKeys,
    /// The operator deletes the other histories, and updates the keys.
    CleanUp,
}

const STEPS: [Step; 9] = [
    Step::Backup,
    Step::CloneVolume,
    Step::CloneStoppedVolume,
    Step::CopyFiles,
    Step::RunOther,
    Step::Rollback,
    Step::Rehearsal,
    Step::RotateKeys,
    Step::CleanUp,
];

struct Sequence {
    lab: Lab,
    original: Disk,
    others: Vec<Disk>,
    /// Audit keys that the operator has not saved.
    unsaved_keys: String,
    /// The original's newest backup when its stopped volume was cloned.
    newest_at_snapshot: Option<String>,
    random_state: [u8; 32],
}

impl Sequence {
    fn below(&mut self, end: usize) -> usize {
        self.random_state = Sha256::digest(self.random_state).into();
        usize::from(self.random_state[0]) % end
    }

    /// Runs a disk with a random number of writes, so that any history can have the highest index.
    async fn run_other(&mut self, mut disk: Disk) {
        let writes = 30 * self.below(2);
        self.lab
            .run_with(&mut disk, async |cluster| fill(cluster, writes, 1).await)
            .await;
        self.others.push(disk);
    }

    async fn run_original(&mut self) {
        let writes = 30 * self.below(2);
        self.lab
            .run_with(&mut self.original, async |cluster| fill(cluster, writes, 1).await)
            .await;
    }

    fn maybe_save(&mut self, keys: &str) {
        match self.below(2) {
            0 => self.lab.keys += keys,
            _ => self.unsaved_keys += keys,
        }
    }

    async fn apply(&mut self, step: Step) {
        match step {
            Step::RunOther if !self.others.is_empty() => {
                let position = self.below(self.others.len());
                let disk = self.others.remove(position);
                self.run_other(disk).await;
            }
            Step::Backup | Step::RunOther => self.run_original().await,
            Step::CloneVolume => {
                let clone = self.lab.snapshot(&self.original);
                self.run_original().await;
                self.run_other(clone).await;
            }
            Step::CloneStoppedVolume => {
                self.newest_at_snapshot = Some(self.original.newest());
                let clone = self.lab.snapshot(&self.original);
                self.run_other(clone).await;
            }
            Step::CopyFiles => {
                let copy = self.lab.copy(&self.original);
                self.run_other(copy).await;
            }
            Step::Rollback => {
                let snapshot = self.lab.snapshot(&self.original);
                self.run_original().await;
                let abandoned = mem::replace(&mut self.original, snapshot);
                self.run_original().await;
                assert!(exists(&abandoned.newest()));
            }
            Step::Rehearsal => {
                let (copy, keys) = self.lab.rehearse(&self.original.newest()).await;
                self.maybe_save(&keys);
                self.check(&[step]);
                self.run_original().await;
                self.run_other(copy).await;
            }
            Step::RotateKeys => {
                let rotate = async |cluster: &TestCluster| {
                    cluster.succeed(&["seal", "rotate", "--after-leak"]);
                    cluster.succeed(&["audit", "key"])
                };
                let keys = self.lab.run_with(&mut self.original, rotate).await;
                self.maybe_save(&keys);
            }
            Step::CleanUp => {
                self.others.clear();
                self.newest_at_snapshot = None;
                self.lab.remove_all_but(&self.original);
                self.lab.keys += &mem::take(&mut self.unsaved_keys);
            }
        }
    }

    fn check(&self, done: &[Step]) {
        let newest = self.original.newest();
        assert!(exists(&newest), "{done:?} deleted {newest}");
        let is_only_history = self
            .lab
            .backups()
            .iter()
            .all(|backup| self.original.backups.contains(backup));
        match self.lab.latest(&[]) {
            Ok(_) if self.newest_at_snapshot.as_ref() == Some(&newest) => {
                let warnings = self.lab.warnings_of_latest();
                assert!(warnings.contains(&newest), "{done:?}: {warnings}");
            }
            Ok(latest) => assert_eq!(latest, newest, "{done:?}"),
            Err(error) => assert!(
                !is_only_history || !self.unsaved_keys.is_empty(),
                "{done:?}: {error}"
            ),
        }
    }
}

/// Takes every kind of step in a random order, with more cleanups in between so that one fork does not hide the next.
async fn run_sequence(seed: u8) {
    let (lab, original) = Lab::start().await;
    let mut sequence = Sequence {
        lab,
        original,
        others: Vec::new(),
        unsaved_keys: String::new(),
        newest_at_snapshot: None,
        random_state: [seed; 32],
    };
    let (mut steps, mut done) = ([&STEPS[..], &[Step::CleanUp; 2]].concat(), Vec::new());
    while !steps.is_empty() {
        let step = steps.swap_remove(sequence.below(steps.len()));
        done.push(step);
        sequence.apply(step).await;
        sequence.check(&done);
    }
    sequence.apply(Step::CleanUp).await;
    sequence.check(&done);
}

#[test]
fn the_newest_backup_of_the_original_survives_and_latest_gives_it_or_stops() {
    // The nodes mostly wait for their next backup, so the sequences run concurrently. Each has a thread, because CLI calls block.
    thread::scope(|scope| {
        for seed in 1..=3 {
            scope.spawn(move || {
                let runtime = runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime").block_on(run_sequence(seed));
            });
        }
    });
}
