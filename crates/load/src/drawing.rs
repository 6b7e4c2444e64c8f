//! Which secret an operation is about: one that is drawn, so that the nodes' caches hold no more of them than in real use.

use super::Driver;
use std::hash::{DefaultHasher, Hasher};

/// Numbers a driver's operations anew, so that each draws its secret: all are as likely, whatever was drawn before, in this
/// run or in an earlier one. By numbers that follow one another each run would begin with the same secrets, and a
/// million of them would never be in use.
pub struct Drawing<D> {
    driver: D,
    run: u64,
}

impl<D> Drawing<D> {
    /// `run` is the same for all drivers of a run, and another for the next.
    pub fn new(driver: D, run: u64) -> Self {
        Self { driver, run }
    }
}

impl<D: Driver> Driver for Drawing<D> {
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

    struct Noted(Secrets, Arc<Mutex<BTreeSet<usize>>>);

    impl Driver for Noted {
        async fn perform(&mut self, number: u64) -> Result<(), String> {
            self.1.lock().unwrap().insert(self.0.scattered(number));
            Ok(())
        }
    }

    #[tokio::test]
    async fn each_run_draws_anew() {
        let secrets = Secrets::new("bench/", 10_000, 256);
        let reached = Arc::new(Mutex::new(BTreeSet::new()));
        // Of evenly drawn ones a share of 1 - 1/e is new, then of what is left.
        for (number, expected) in [(1, 6_321), (2, 8_647), (3, 9_502)] {
            let driver = Noted(secrets.clone(), reached.clone());
            let drivers = vec![Drawing::new(driver, number)];
            run(Plan::of_operations(10_000), drivers, Progress::default()).await;
            let found = reached.lock().unwrap().len();
            assert!(found.abs_diff(expected) < 150, "{found} instead of {expected}");
        }
    }
}
