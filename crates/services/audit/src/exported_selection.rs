//! Checks that a file of bundles has every secret that its export selected, according to the receipts.

use super::{
    Checkpoint,
    verify::{Fault, Report},
};
use conclave_proto::bundle::SelectionMatch;
use std::collections::{BTreeMap, BTreeSet};

/// The bundles in a file whose receipts name the same selection.
#[derive(Debug)]
pub struct ExportedSelection {
    /// What the node logged about the selection.
    pub matched: SelectionMatch,
    /// The positions of the bundles in the file. Never empty.
    pub bundles: Vec<usize>,
    /// The number of different secrets in those bundles.
    pub found: u64,
    /// The time up to which entries were pruned, if that can have hidden a matching secret.
    pub pruned_until_ms: Option<u64>,
}

impl ExportedSelection {
    /// Groups the bundles of one file. Bundles with different action or outcome filters are in different
    /// groups, so that narrowing one bundle among many makes the selection incomplete.
    pub fn all_in(reports: &[Report]) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (position, report) in reports.iter().enumerate() {
            for receipt in &report.receipts {
                let key = (&receipt.selection, &report.actions, &report.outcome);
                groups.entry(key).or_default().push(position);
            }
        }
        let selections = groups.into_iter().map(|((selection, ..), bundles)| {
            let members = || bundles.iter().map(|position| &reports[*position]);
            let secrets: BTreeSet<_> = members().map(|report| (&report.store, &report.secret)).collect();
            let checkpoints = members().map(|report| &report.checkpoint);
            let pruned_until_ms = checkpoints
                .filter(|checkpoint| {
                    selection.scanned
                        && checkpoint.roots.gone_until_ms >= selection.since_ms.unwrap_or(0).max(1)
                })
                .map(Checkpoint::gone_until_date_ms)
                .max();
            Self {
                matched: selection.clone(),
                found: secrets.len() as u64,
                pruned_until_ms,
                bundles,
            }
        });
        selections.collect()
    }
}

/// Adds the faults of each selection to the report of its first bundle.
pub(super) fn add_selection_faults(reports: &mut [Report], allow_pruned: bool) {
    for export in ExportedSelection::all_in(reports) {
        let faults = &mut reports[export.bundles[0]].faults;
        let selection = export.matched.description;
        if export.found != export.matched.secrets {
            faults.push(Fault::SecretsMissing {
                selection: selection.clone(),
                matched: export.matched.secrets,
                found: export.found,
            });
        }
        if let Some(until_ms) = export.pruned_until_ms.filter(|_| !allow_pruned) {
            faults.push(Fault::SecretsPruned { selection, until_ms });
        }
    }
}
