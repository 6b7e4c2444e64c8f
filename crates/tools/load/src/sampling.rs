//! Picks each operation's secret at random, so that the nodes' cache hit rates are realistic.

use super::Driver;
use std::hash::{DefaultHasher, Hasher};

/// Wraps a driver and hashes its operation numbers, so that every secret is equally likely, independently of
/// earlier operations and runs. With consecutive numbers, each run would start with the same secrets and
/// never reach most of a large set.
pub struct RandomSampler<D> {
    driver: D,
    run: u64,
}

impl<D> RandomSampler<D> {
    /// `run` is the seed. All drivers of a run share it, and each run has a different one.
    pub fn new(driver: D, run: u64) -> Self {
        Self { driver, run }
    }
}

impl<D: Driver> Driver for RandomSampler<D> {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.run);
        hasher.write_u64(number);
        self.driver.perform(hasher.finish()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Plan, Progress, Secrets, run};
    use std::{
        collections::BTreeSet,
        sync::{Arc, Mutex},
    };

    struct RecordingDriver(Secrets, Arc<Mutex<BTreeSet<usize>>>);

    impl Driver for RecordingDriver {
        async fn perform(&mut self, number: u64) -> Result<(), String> {
            self.1.lock().unwrap().insert(self.0.scattered(number));
            Ok(())
        }
    }

    mod slow {
        use super::*;

        #[tokio::test]
        async fn each_run_samples_independently() {
            let secrets = Secrets::new("bench/", 10_000, 256);
            let reached = Arc::new(Mutex::new(BTreeSet::new()));
            // With uniform sampling, each run reaches 1 - 1/e of the secrets that were not reached before.
            for (number, expected) in [(1, 6_321), (2, 8_647), (3, 9_502)] {
                let driver = RecordingDriver(secrets.clone(), reached.clone());
                let drivers = vec![RandomSampler::new(driver, number)];
                run(Plan::of_operations(10_000), drivers, Progress::default()).await;
                let count = reached.lock().unwrap().len();
                assert!(count.abs_diff(expected) < 150, "{count} instead of {expected}");
            }
        }
    }
}
