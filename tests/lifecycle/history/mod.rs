//! The theme of history: for every earlier time, it says what the APIs returned then, or names a gap.

mod rollback;
mod steps;
mod truth;
pub(crate) mod upgrade;

use crate::{
    conclave::{Conclave, items, text},
    theme::{PlannedStep, Step, StepReport, Theme, Verdicts, World},
    year::Year,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use truth::{MARKER, Origin, Truth};

/// After a step, the access at every this many earlier times is checked, starting with another each time.
const ACCESS_STRIDE: usize = 4;

struct Site {
    conclave: Conclave,
    step_number: u64,
    /// The nodes that still run 0.4. There is no history while one does.
    old_nodes: Vec<usize>,
    origin: Origin,
    /// What the APIs returned after each step, with a time between that step and the next.
    snapshots: Vec<(u64, Truth)>,
    /// The access report at each of those times.
    access_snapshots: Vec<BTreeSet<String>>,
    /// What the last step has found out about an undo or a rollback.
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
        checks: vec!["history", "past access", "undo"],
        start: |nodes| Box::new(Site::new(Conclave::start(nodes, &[]), Vec::new())),
    })
}

impl World for Site {
    fn conclave(&self) -> &Conclave {
        &self.conclave
    }

    fn take(&mut self, mut planned: PlannedStep, is_checked: bool) -> Option<StepReport> {
        self.step_number = planned.number;
        // Shrinking can drop the upgrade of a node.
        let ordinary_steps = steps::STEPS.iter().filter(|_| self.has_history());
        let step = ordinary_steps
            .chain(upgrade::STEPS)
            .find(|step| step.name == planned.name)?;
        let is_success = (step.action)(self, &mut planned.dice).is_some();
        if !is_success && self.undo_verdicts.failures.is_empty() {
            return None;
        }
        self.remember();
        let is_checked = is_checked && self.has_history();
        let mut checks = vec![("undo", std::mem::take(&mut self.undo_verdicts))];
        checks.extend(is_checked.then(|| ("history", Verdicts::of(|verdicts| self.check(verdicts)))));
        checks.extend(is_checked.then(|| {
            (
                "past access",
                Verdicts::of(|verdicts| self.check_access(verdicts)),
            )
        }));
        Some(StepReport { is_success, checks })
    }
}

impl Site {
    fn new(conclave: Conclave, old_nodes: Vec<usize>) -> Self {
        truth::create_objects(&conclave);
        let mut site = Self {
            conclave,
            step_number: 0,
            old_nodes,
            origin: Origin::default(),
            snapshots: Vec::new(),
            access_snapshots: Vec::new(),
            undo_verdicts: Verdicts::default(),
        };
        site.remember();
        site
    }

    fn has_history(&self) -> bool {
        self.old_nodes.is_empty()
    }

    fn history(&self, query: Value) -> Value {
        let conclave = &self.conclave;
        conclave
            .request(&conclave.root_token, "/conclave/v1/history/list", query)
            .expect()
    }

    fn remember(&mut self) {
        let time_ms = if self.has_history() {
            let newest_ms = self.history(json!({"limit": 1}))["changes"][0]["time_ms"].as_u64();
            self.origin.time_ms.max(newest_ms.unwrap_or(0) + 1)
        } else {
            upgrade::next_time_ms(&self.conclave)
        };
        self.snapshots.push((time_ms, Truth::read(&self.conclave)));
        self.access_snapshots.push(self.access(None).0);
    }

    /// The access report's rows for the holders that history records, and its warnings.
    fn access(&self, time_ms: Option<u64>) -> (BTreeSet<String>, Vec<Value>) {
        let selection = json!({"selection": {"secret": "app/*", "until_ms": time_ms}});
        let conclave = &self.conclave;
        let response = conclave.request(&conclave.root_token, "/conclave/v1/reports/access", selection);
        let lines: Vec<Value> = response.text.lines().flat_map(serde_json::from_str).collect();
        let summary = lines
            .last()
            .map(|line| &line["summary"])
            .filter(|summary| summary.is_object());
        let mut warnings = items(&summary.unwrap_or_else(|| panic!("{}", response.text))["notices"]).to_vec();
        warnings.retain(|notice| text(notice).starts_with("WARNING: INCOMPLETE"));
        let is_compared = |row: &&Value| match text(&row["kind"]) {
            "policy" | "role" | "group" | "entity" => true,
            "" | "unknown" => false,
            // A past report must not have today's tokens or grants.
            _ => time_ms.is_some(),
        };
        let rows = lines.iter().map(|line| &line["row"]).filter(is_compared);
        (rows.map(Value::to_string).collect(), warnings)
    }

    fn check_access(&self, verdicts: &mut Verdicts) {
        let gaps = self.history(json!({"limit": 1}))["gaps"].take();
        let snapshots = self.snapshots.iter().zip(&self.access_snapshots);
        for ((time_ms, _), truth) in snapshots
            .skip(self.step_number as usize % ACCESS_STRIDE)
            .step_by(ACCESS_STRIDE)
        {
            let (rows, warnings) = self.access(Some(*time_ms));
            let holds = match items(&gaps).iter().any(|gap| covers(gap, *time_ms)) {
                true if !warnings.is_empty() => rows.is_empty(),
                _ => rows == *truth && warnings.is_empty(),
            };
            verdicts.require(holds, "it contradicts the report of that time", || {
                format!("at {time_ms}: {rows:?} with {warnings:?}; then: {truth:?}")
            });
        }
    }

    fn check(&self, verdicts: &mut Verdicts) {
        let (mut events, mut after) = (Vec::new(), Value::Null);
        let gaps = loop {
            // Short pages, so that paging is checked too.
            let mut page = self.history(json!({"limit": 7, "after": after}));
            let json = page.to_string();
            verdicts.require(!json.contains(MARKER), "it has a secret", || json.clone());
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
        for gap in items(&gaps).iter().filter(|gap| gap["cause"] == "upgrade") {
            // A new cluster has such a gap if it wrote an audit entry before its version was raised.
            let holds = self.origin.time_ms == 0 || !covers(gap, self.origin.time_ms);
            verdicts.require(holds, "its gap outlasts the upgrade", || {
                format!("{gap}; upgraded at {}", self.origin.time_ms)
            });
        }
        events.reverse();
        events.sort_by_key(|event| event["time_ms"].as_u64());
        for (position, (time_ms, truth)) in self.snapshots.iter().enumerate() {
            let is_past = position + 1 < self.snapshots.len();
            if is_past && items(&gaps).iter().any(|gap| covers(gap, *time_ms)) {
                continue;
            }
            let earlier_events = events
                .iter()
                .filter(|event| event["time_ms"].as_u64() < Some(*time_ms));
            let replayed = Truth::replay(&self.origin, earlier_events);
            verdicts.require(replayed == *truth, "it contradicts the APIs", || {
                format!("at {time_ms}, history: {replayed:?}; the APIs: {truth:?}")
            });
        }
    }
}

fn covers(gap: &Value, time_ms: u64) -> bool {
    gap["from_ms"].as_u64() <= Some(time_ms) && Some(time_ms) <= gap["until_ms"].as_u64()
}

/// Runs a short year, in which the `accidents` happen in turn after every sixth change.
fn assert_holds_across(accidents: &[&'static str], seed: u64) {
    let theme = Box::leak(Box::new(theme().expect("the binary has a history")));
    let is_change = |step: &PlannedStep| !["kill the leader", "restore a backup"].contains(&step.name);
    let find = |name: &&str| theme.plan(1).find(|step| step.name == *name);
    let changes = theme.plan(1).filter(is_change).take(18).enumerate();
    let mut plan = changes
        .flat_map(|(position, step)| {
            let accident = (position % 6 == 3).then(|| &accidents[position / 6 % accidents.len()]);
            [Some(step), accident.and_then(find)]
        })
        .flatten();
    let year = Year::run(theme, seed, &mut plan, usize::MAX, 0);
    let failures = year
        .failures
        .iter()
        .map(|(kind, failure)| format!("{kind}: {}", failure.detail));
    assert_eq!(failures.collect::<Vec<_>>(), Vec::<String>::new());
    for name in accidents.iter().chain(&["history", "past access"]) {
        assert!(year.coverage.contains(name), "{name}");
    }
}

#[test]
fn history_and_undo_hold_across_leader_kills() {
    // Every tenth seed has three nodes.
    assert_holds_across(&["kill the leader"], 10);
}

#[test]
fn history_and_undo_hold_across_a_key_rotation_and_a_restore() {
    assert_holds_across(&["rotate the encryption keys", "restore a backup"], 1);
}
