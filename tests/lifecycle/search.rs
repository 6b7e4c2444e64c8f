//! Runs many years, shrinks each distinct failure, and reports the coverage.

use crate::{
    access, databases, history, imports, keys,
    theme::{PlannedStep, Theme},
    year::{Failure, Year},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ops::Range,
    sync::LazyLock,
    time::{Duration, Instant},
};

static THEMES: LazyLock<Vec<Theme>> = LazyLock::new(|| {
    let selection = env::var("LIFECYCLE_THEME").unwrap_or_default();
    let mut themes = vec![access::theme(), keys::theme(), databases::theme()];
    themes.extend(imports::theme());
    themes.extend(history::theme());
    themes.extend(history::upgrade::theme());
    themes.retain(|theme| theme.name.starts_with(&selection));
    assert!(!themes.is_empty(), "there is no theme {selection}");
    themes
});

#[derive(Default)]
pub(crate) struct Search {
    /// The shortest failure of each kind.
    failures: BTreeMap<String, Failure>,
    coverage: BTreeMap<(&'static str, &'static str), usize>,
}

impl Search {
    /// Runs these seeds, and then the following ones that fit in `duration`. Each year has this percentage of its steps.
    pub(crate) fn run(seeds: Range<u64>, percent: usize, duration: Duration) -> Self {
        let (mut search, start, mut longest) = (Self::default(), Instant::now(), Duration::ZERO);
        for seed in seeds.start.. {
            if seed >= seeds.end && start.elapsed() + longest >= duration {
                break;
            }
            let seed_start = Instant::now();
            for theme in THEMES.iter() {
                search.run_year(theme, seed, theme.length * percent / 100);
            }
            longest = longest.max(seed_start.elapsed());
        }
        search
    }

    fn run_year(&mut self, theme: &'static Theme, seed: u64, length: usize) {
        let start = Instant::now();
        let year = Year::run(theme, seed, &mut theme.plan(seed), length, 0);
        let (count, time) = (year.failures.len(), start.elapsed());
        println!("seed {seed}, {}: {count} failures in {time:.0?}", theme.name);
        for name in year.coverage {
            *self.coverage.entry((theme.name, name)).or_default() += 1;
        }
        for (kind, failure) in year.failures {
            println!(
                "  step {}: {kind}\n    {:.400}",
                failure.steps.len(),
                failure.detail.trim()
            );
            if self
                .failures
                .get(&kind)
                .is_none_or(|known| known.steps.len() > failure.steps.len())
            {
                self.failures.insert(kind, failure);
            }
        }
    }

    /// Prints the result, and fails on a failure or, if that is required, on incomplete coverage.
    pub(crate) fn conclude(self, shrink_time: Duration, requires_coverage: bool) {
        println!("\nHow often each step succeeded, and each check applied:");
        let mut unused: Vec<&str> = Vec::new();
        for theme in THEMES.iter() {
            for name in theme.steps.iter().map(|(name, _)| name).chain(&theme.checks) {
                let count = self.coverage.get(&(theme.name, name)).copied().unwrap_or(0);
                println!("{count:6} {}: {name}", theme.name);
                unused.extend((count == 0).then_some(*name));
            }
        }
        let selection = env::var("LIFECYCLE_SHRINK_ONLY").unwrap_or_default();
        for (kind, failure) in &self.failures {
            let time = if kind.contains(&selection) {
                shrink_time
            } else {
                Duration::ZERO
            };
            let Failure {
                theme,
                seed,
                detail,
                steps,
                transcript,
            } = shrink(kind, failure.clone(), Instant::now() + time);
            println!(
                "\nFAILED {kind}\n  {detail}\n  {} steps of `make lifecycle SEED={seed} LIFECYCLE_THEME={}`:",
                steps.len(),
                theme.name
            );
            println!("    {}", transcript.join("\n    "));
        }
        assert!(
            self.failures.is_empty(),
            "distinct failures: {:#?}",
            self.failures.keys()
        );
        assert!(
            !requires_coverage || unused.is_empty(),
            "never succeeded or applied: {unused:?}"
        );
    }
}

/// Drops ever smaller groups of steps while the last step still fails in the same way: first by kind, because most kinds
/// do not matter to a failure, and then individually.
fn shrink(kind: &str, mut failure: Failure, deadline: Instant) -> Failure {
    type Key = fn(&PlannedStep) -> (u64, &'static str);
    let keys: [Key; 2] = [
        |planned| (planned.weight, planned.name),
        |planned| (planned.number, ""),
    ];
    for key in keys {
        let groups: BTreeSet<_> = failure.steps.iter().rev().skip(1).map(key).collect();
        let groups = Vec::from_iter(groups);
        let mut pending: Vec<_> = groups.chunks(groups.len().div_ceil(3).max(1)).rev().collect();
        while let Some(dropped) = pending.pop().filter(|_| Instant::now() < deadline) {
            let (last, earlier) = failure.steps.split_last().expect("a step");
            let kept: Vec<_> = earlier
                .iter()
                .filter(|planned| !dropped.contains(&key(planned)))
                .collect();
            let plan: Vec<_> = kept.iter().copied().chain([last]).copied().collect();
            match Year::run(
                failure.theme,
                failure.seed,
                &mut plan.into_iter(),
                usize::MAX,
                kept.len(),
            )
            .failures
            .remove(kind)
            {
                Some(shorter) => failure = shorter,
                None if dropped.len() > 1 => pending.extend(dropped.chunks(dropped.len().div_ceil(2))),
                None => {}
            }
        }
    }
    failure
}
