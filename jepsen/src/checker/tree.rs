//! Checks that all nodes have the same audit Merkle tree. Each checkpoint must continue the previous one by
//! an RFC 9162 consistency proof, whichever nodes served them, and every node must serve one at the end. A
//! node builds the proof from its own tree, so this shows that the nodes' roots agree.
//!
//! Checkpoints are parsed and proofs are verified without Conclave's own code.

use super::{Check, Finding};
use crate::history::{Call, NodeResponse, Operation};
use std::collections::BTreeSet;
use tlog_tiles::{Hash, TreeProof, check_tree};

/// A checkpoint that a client received.
#[derive(Clone, Copy)]
struct ReceivedCheckpoint {
    size: u64,
    root: Hash,
    /// The index of the node that served it.
    node: usize,
    operation: usize,
}

/// Checks the checkpoints in the order in which they were taken.
pub fn check(history: &[Operation]) -> Check {
    let mut findings = Vec::new();
    let mut checkpoints: Vec<ReceivedCheckpoint> = Vec::new();
    for operation in history {
        let (Call::Checkpoint { previous_size }, Some(response)) = (&operation.call, operation.response())
        else {
            continue;
        };
        let previous = checkpoints.last().copied();
        let wrong = match parse_checkpoint(operation, response) {
            Some((next, proof)) => {
                checkpoints.push(next);
                previous.and_then(|previous| find_inconsistency(&previous, *previous_size, &next, &proof))
            }
            None => Some(format!("expected a checkpoint, got {response:?}")),
        };
        findings.extend(wrong.map(|text| {
            Finding {
                secret: None,
                operations: previous
                    .iter()
                    .map(|previous| previous.operation)
                    .chain([operation.id])
                    .collect(),
                text,
            }
        }));
    }
    let nodes: BTreeSet<usize> = history.iter().map(|operation| operation.node).collect();
    let last: BTreeSet<usize> = checkpoints
        .iter()
        .rev()
        .take(nodes.len())
        .map(|checkpoint| checkpoint.node)
        .collect();
    if !checkpoints.is_empty() && last != nodes {
        let missing: Vec<usize> = nodes.difference(&last).map(|node| node + 1).collect();
        findings.push(Finding {
            secret: None,
            operations: Vec::new(),
            text: format!("at the end nodes {missing:?} signed no checkpoint"),
        });
    }
    let figures = vec![
        ("checkpoints", checkpoints.len().into()),
        (
            "records",
            checkpoints.last().map(|checkpoints| checkpoints.size).into(),
        ),
    ];
    Check::of("tree", findings, figures)
}

/// Parses the size and root of a signed checkpoint, and its consistency proof.
fn parse_checkpoint(
    operation: &Operation,
    response: &NodeResponse,
) -> Option<(ReceivedCheckpoint, TreeProof)> {
    let NodeResponse::Checkpoint {
        note,
        consistency_proof,
        ..
    } = response
    else {
        return None;
    };
    let mut lines = note.lines().skip(1);
    let checkpoint = ReceivedCheckpoint {
        size: lines.next()?.parse().ok()?,
        root: Hash::parse_hash(lines.next()?).ok()?,
        node: operation.node,
        operation: operation.id,
    };
    let proof = consistency_proof.iter().map(|hash| Hash::parse_hash(hash).ok());
    Some((checkpoint, proof.collect::<Option<_>>()?))
}

/// Returns a description unless the proof shows that the earlier tree is a prefix of the later one.
fn find_inconsistency(
    earlier: &ReceivedCheckpoint,
    asked_size: Option<u64>,
    later: &ReceivedCheckpoint,
    proof: &TreeProof,
) -> Option<String> {
    let continues = asked_size == Some(earlier.size)
        && check_tree(proof, later.size, later.root, earlier.size, earlier.root).is_ok();
    (!continues).then(|| {
        format!(
            "node {}'s tree of {} records does not begin with node {}'s of {}",
            later.node + 1,
            later.size,
            earlier.node + 1,
            earlier.size
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{Verdict, test_history::completed_operation};
    use tlog_tiles::{node_hash, record_hash};

    /// Builds an operation that returns a checkpoint.
    fn checkpoint(id: usize, previous_size: Option<u64>, size: u64, root: Hash, proof: &[Hash]) -> Operation {
        let response = NodeResponse::Checkpoint {
            note: format!("conclave/1\n{size}\n{root}\nentry 7\n\n— conclave/1 AAAA\n"),
            size,
            consistency_proof: proof.iter().map(Hash::to_string).collect(),
        };
        Operation {
            node: id % 2,
            ..completed_operation(id, Call::Checkpoint { previous_size }, 0, 1, response)
        }
    }

    fn findings(history: &[Operation]) -> Vec<String> {
        let check = check(history);
        assert_eq!(check.verdict == Verdict::Valid, check.findings.is_empty());
        check.findings.into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn a_tree_that_grows_is_accepted_and_a_fork_is_caught() {
        let [a, b, c, forged] = ["a", "b", "c", "forged"].map(|record| record_hash(record.as_bytes()));
        let two = node_hash(a, b);
        let three = node_hash(two, c);
        let first = checkpoint(0, None, 1, a, &[]);
        let grown = [
            first.clone(),
            checkpoint(1, Some(1), 2, two, &[b]),
            checkpoint(2, Some(2), 3, three, &[c]),
        ];
        assert_eq!(findings(&grown), Vec::<String>::new());

        // The second node has a different second entry, and its tree still continues the first checkpoint.
        let other = node_hash(a, forged);
        let fork = checkpoint(1, Some(1), 2, other, &[forged]);
        let forked = [first, fork, grown[2].clone()];
        assert_eq!(
            findings(&forked),
            ["node 1's tree of 3 records does not begin with node 2's of 2"]
        );
        // A tree that shrank is caught too, as is one without a proof.
        let shrunk = [grown[1].clone(), checkpoint(2, Some(2), 1, a, &[])];
        assert_eq!(findings(&shrunk).len(), 1);
        let unproven = [grown[0].clone(), checkpoint(1, None, 2, two, &[])];
        assert_eq!(findings(&unproven).len(), 1);
    }

    #[test]
    fn each_node_has_to_sign_at_the_end() {
        let operation = checkpoint(0, None, 1, record_hash(b"a"), &[]);
        assert_eq!(findings(std::slice::from_ref(&operation)), Vec::<String>::new());
        let elsewhere = Operation {
            node: 1,
            ..completed_operation(1, Call::Get, 0, 1, NodeResponse::NotFound)
        };
        assert_eq!(
            findings(&[operation, elsewhere]),
            ["at the end nodes [2] signed no checkpoint"]
        );
    }
}
