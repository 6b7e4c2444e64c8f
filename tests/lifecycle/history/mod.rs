//! The theme of history: for every earlier time, it says what the APIs returned then, or names a gap.

mod steps;
mod truth;

use crate::{
    conclave::{Conclave, items},
    theme::{PlannedStep, Step, StepReport, Theme, Verdicts, World},
    year::Year,
};
use serde_json::{Value, json};
use truth::{MARKER, Truth};

struct Site {
    conclave: Conclave,
    step_number: u64,
    /// What the APIs returned after each step, with a time between that step and the next.
    snapshots: Vec<(u64, Truth)>,
    /// What the last step has found out about an undo.
    undo_verdicts: Verdicts,
}

/// `None` if the binary has no history.
pub(crate) fn theme() -> Option<Theme> {
    Step::new("keep a history", 0, ())
        .requiring("history", "show")
        .card()?;
    Some(Theme {
        name: "history",
        length: 40,
        opening: &["put a secret", "write a policy"],
        steps: steps::STEPS.iter().filter_map(Step::card).collect(),
        checks: vec!["history", "undo"],
        start: |nodes| {
            let mut site = Site {
                conclave: Conclave::start(nodes, &[]),
                step_number: 0,
                snapshots: Vec::new(),
                undo_verdicts: Verdicts::default(),
            };
            truth::create_objects(&site.conclave);
            site.remember();
            Box::new(site)
        },
    })
}

impl World for Site {
    fn conclave(&self) -> &Conclave {
        &self.conclave
    }

    fn take(&mut self, mut planned: PlannedStep, is_checked: bool) -> Option<StepReport> {
        self.step_number = planned.number;
        let step = steps::STEPS.iter().find(|step| step.name == planned.name)?;
        (step.action)(self, &mut planned.dice)?;
        self.remember();
        let mut checks = vec![("undo", std::mem::take(&mut self.undo_verdicts))];
        checks.extend(is_checked.then(|| ("history", Verdicts::of(|verdicts| self.check(verdicts)))));
        Some(StepReport {
            is_success: true,
            checks,
        })
    }
}

impl Site {
    fn history(&self, query: Value) -> Value {
        let conclave = &self.conclave;
        conclave
            .request(&conclave.root_token, "/conclave/v1/history/list", query)
            .expect()
    }

    fn remember(&mut self) {
        let newest_ms = self.history(json!({"limit": 1}))["changes"][0]["time_ms"].as_u64();
        let time_ms = newest_ms.expect("a change") + 1;
        self.snapshots.push((time_ms, Truth::read(&self.conclave)));
    }

    fn check(&self, verdicts: &mut Verdicts) {
        let (mut events, mut after) = (Vec::new(), Value::Null);
        let gaps = loop {
            // Short pages, so that paging is checked too.
            let mut page = self.history(json!({"limit": 7, "after": after}));
            let text = page.to_string();
            verdicts.require(!text.contains(MARKER), "it has a secret", || text.clone());
            for change in items(&page["changes"]) {
                verdicts.require(change["author"].is_object(), "an author is missing", || {
                    change.to_string()
                });
                events.extend_from_slice(items(&change["events"]));
            }
            after = page["next"].take();
            if after.is_null() {
                break page["gaps"].take();
            }
        };
        events.reverse();
        events.sort_by_key(|event| event["time_ms"].as_u64());
        for (position, (time_ms, truth)) in self.snapshots.iter().enumerate() {
            let covers = |gap: &Value| {
                gap["from_ms"].as_u64() <= Some(*time_ms) && Some(*time_ms) <= gap["until_ms"].as_u64()
            };
            let is_past = position + 1 < self.snapshots.len();
            if is_past && items(&gaps).iter().any(covers) {
                continue;
            }
            let earlier_events = events
                .iter()
                .filter(|event| event["time_ms"].as_u64() < Some(*time_ms));
            let replayed = Truth::replay(earlier_events);
            verdicts.require(replayed == *truth, "it contradicts the APIs", || {
                format!("at {time_ms}, history: {replayed:?}; the APIs: {truth:?}")
            });
        }
    }
}

#[test]
fn history_and_undo_hold_across_leader_kills() {
    let theme = Box::leak(Box::new(theme().expect("the binary has a history")));
    let is_change = |step: &PlannedStep| !["kill the leader", "restore a backup"].contains(&step.name);
    let kill = theme.plan(1).find(|step| step.name == "kill the leader");
    let changes = theme.plan(1).filter(is_change).take(18).enumerate();
    let mut plan = changes
        .flat_map(|(position, step)| [Some(step), kill.filter(|_| position % 6 == 3)])
        .flatten();
    // Every tenth seed has three nodes.
    let year = Year::run(theme, 10, &mut plan, usize::MAX, 0);
    let failures = year
        .failures
        .iter()
        .map(|(kind, failure)| format!("{kind}: {}", failure.detail));
    assert_eq!(failures.collect::<Vec<_>>(), Vec::<String>::new());
    assert!(
        ["kill the leader", "history"]
            .iter()
            .all(|name| year.coverage.contains(name))
    );
}
