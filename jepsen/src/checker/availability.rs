//! Measures how long requests stalled during each fault. This checker only reports figures and never fails.
//! Its clients wait 400 ms before they try the next node, so a stall can be overstated by that much.

use super::Check;
use crate::{
    history::{NodeResponse, Operation},
    nemesis::InjectedFault,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Finds the longest time without a successful write, and without an unchanged poll, from the start of each
/// fault until shortly after its end. Reports the median and the maximum per kind of fault.
pub fn check(history: &[Operation], faults: &[InjectedFault], end_ns: u64) -> Check {
    let mut writes: Vec<u64> = Vec::new();
    let mut polls: Vec<u64> = Vec::new();
    for operation in history.iter().filter(|operation| operation.workload == PROBE) {
        match (operation.completed_ns, operation.response()) {
            (Some(at_ns), Some(NodeResponse::NotModified)) => polls.push(at_ns),
            (Some(at_ns), Some(_)) if operation.call.is_write() => writes.push(at_ns),
            _ => {}
        }
    }
    writes.sort_unstable();
    polls.sort_unstable();
    let mut gaps: BTreeMap<&str, (Vec<u64>, Vec<u64>)> = BTreeMap::new();
    for fault in faults {
        let from_ns = fault.began_ns;
        let until_ns = fault
            .ended_ns
            .unwrap_or(end_ns)
            .saturating_add(SETTLING_NS)
            .min(end_ns);
        let (of_writes, of_polls) = gaps.entry(&fault.fault).or_default();
        of_writes.push(longest_gap_ms(&writes, from_ns, until_ns));
        of_polls.push(longest_gap_ms(&polls, from_ns, until_ns));
    }
    let figures: Vec<(&str, Value)> = gaps
        .into_iter()
        .map(|(fault, (writes, polls))| {
            let figures = json!({
                "strikes": writes.len(),
                "writes-median-ms": median(writes.clone()),
                "writes-longest-ms": writes.iter().max(),
                "polls-median-ms": median(polls.clone()),
                "polls-longest-ms": polls.iter().max(),
            });
            (fault, figures)
        })
        .collect();
    Check::of("availability", Vec::new(), figures)
}

/// The name of [`crate::workload::Workload::Probe`], whose clients have a short timeout.
const PROBE: &str = "probe";
/// How long the measurement continues after a fault ends.
const SETTLING_NS: u64 = 1_500_000_000;

fn longest_gap_ms(times: &[u64], from_ns: u64, until_ns: u64) -> u64 {
    let first = times.partition_point(|at| *at <= from_ns);
    let last = times.partition_point(|at| *at <= until_ns);
    let within = &times[first..last.max(first)];
    let mut before = from_ns;
    let mut longest = 0;
    for at in within.iter().copied().chain([until_ns]) {
        longest = longest.max(at.saturating_sub(before));
        before = at;
    }
    longest / 1_000_000
}

fn median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::test_history::{completed_operation, put, version};

    #[test]
    fn the_longest_pause_within_a_fault_is_found() {
        let times = [1, 2, 3, 9, 10, 30];
        let history: Vec<Operation> = times
            .iter()
            .enumerate()
            .map(|(id, at)| completed_operation(id, put(7), at * 1_000 - 1, at * 1_000, version(1)))
            .map(|operation| Operation {
                workload: PROBE.to_owned(),
                ..operation
            })
            .collect();
        let fault = InjectedFault {
            fault: "kill-leader".to_owned(),
            nodes: vec![0],
            leader: Some(0),
            began_ns: 2_500_000_000,
            ended_ns: Some(8_800_000_000),
            notes: Vec::new(),
        };
        let figures = check(&history, &[fault], 40_000_000_000).figures;
        assert_eq!(figures["kill-leader"]["writes-longest-ms"], 6_000);
        assert_eq!(figures["kill-leader"]["polls-longest-ms"], 7_800);
    }
}
