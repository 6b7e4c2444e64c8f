//! What became of the database and AWS connections that the identity used or wrote.

use super::keys;
use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit_search::{LogSnapshot, Selector};
use conclave_cluster::model::{Action, SecretId};
use conclave_proto::reconciliation::{AccountNames, Reconciliation, ReconciliationState};
use std::collections::{BTreeMap, BTreeSet};

/// How the descriptions of the accounts start that exist at a target.
const ACCOUNT_NOUNS: [&str; 2] = ["database user ", "IAM user "];

/// Applies the results of reconciliation to the identity's accounts.
#[derive(Default)]
pub(super) struct ConnectionChecks {
    /// By the connections' paths.
    results: BTreeMap<String, Reconciliation>,
    /// The paths of the connections that the identity used, by the paths of their mounts. An account's entry names no connection.
    used: BTreeMap<String, BTreeSet<String>>,
    /// The mounts from which it obtained accounts.
    mounts: BTreeSet<String>,
}

impl ConnectionChecks {
    pub(super) fn add_use(&mut self, mount: String, key_name: &str) {
        if key_name.starts_with("config/") {
            let path = format!("{mount}{key_name}");
            self.used.entry(mount).or_default().insert(path);
        }
    }

    /// `read_results` is called for the first account.
    pub(super) fn add_account(
        &mut self,
        mount: Option<String>,
        description: &str,
        read_results: impl FnOnce() -> Vec<Reconciliation>,
    ) {
        let Some(mount) = account_name(description).and(mount) else {
            return;
        };
        if self.mounts.is_empty() {
            self.results = read_results()
                .into_iter()
                .map(|result| (result.path(), result))
                .collect();
        }
        self.mounts.insert(mount);
    }

    /// Why an account may be usable although its removal was confirmed.
    pub(super) fn doubt(&self, mount: &str, description: &str, now_ms: u64) -> Option<String> {
        use ReconciliationState::{Off, Pending};
        let name = account_name(description)?;
        let explain = |doubt: &str, result: &Reconciliation| {
            format!(
                "{doubt} ({}, {}); `conclave doctor` names the remedy",
                result.path(),
                result.age(now_ms)
            )
        };
        let has_name = |accounts: &AccountNames| accounts.names.iter().any(|other| other == name);
        let is_cut = |accounts: &AccountNames| accounts.count > accounts.names.len() as u64;
        // Another mount can reach the same server.
        for result in self.results.values().filter(|result| result.state != Off) {
            if has_name(&result.leftovers) || has_name(&result.other_accounts) {
                return Some(explain("it still exists, without a lease", result));
            }
        }
        self.paths(mount).into_iter().find_map(|path| {
            let result = self.results.get(path)?;
            let doubt = match result.state {
                Off => return None,
                _ if is_cut(&result.leftovers) || (result.lacks_marks && is_cut(&result.other_accounts)) => {
                    "it may be among the accounts without a lease".to_owned()
                }
                _ if !result.session_gaps.is_empty() => {
                    "it was dropped, but may still have a session on a replica".to_owned()
                }
                // Before the first check, the confirmed removal is the newest fact.
                Pending if result.checked_ms.is_none() => return None,
                _ => format!(
                    "it was dropped, but {}, so a return would go unnoticed",
                    result.unknown_reason()?
                ),
            };
            Some(explain(&doubt, result))
        })
    }

    /// A sentence for each connection from which the identity may have obtained an account.
    pub(super) fn sentences(&self, now_ms: u64) -> Vec<String> {
        let paths = self.mounts.iter().flat_map(|mount| match self.paths(mount) {
            paths if paths.is_empty() => vec![mount],
            paths => paths,
        });
        let describe = |path: &String| match self.results.get(path) {
            Some(result) => format!("{path}: {}.", result.summary(now_ms)),
            None => format!("{path}: unknown, because it is deleted or has no result."),
        };
        paths.map(describe).collect()
    }

    /// The connections of a mount that the identity used, or all if the report's filters hide the uses.
    fn paths(&self, mount: &str) -> Vec<&String> {
        match self.used.get(mount) {
            Some(paths) => paths.iter().collect(),
            None => self
                .results
                .keys()
                .filter(|path| path.starts_with(mount))
                .collect(),
        }
    }
}

fn account_name(description: &str) -> Option<&str> {
    ACCOUNT_NOUNS
        .iter()
        .find_map(|noun| description.strip_prefix(noun))
}

/// The connections whose credentials the cluster has replaced since any caller last wrote them. `requests` selects the successful
/// requests of all callers.
pub(super) fn find_rotated(
    log: &LogSnapshot,
    requests: &Selector,
    output: &mut ReportOutput,
) -> Result<BTreeSet<SecretId>, ReportError> {
    let changes = requests.with_actions(&[Action::Put, Action::Configure, Action::DeleteVersion]);
    let (mut activated, mut rotated) = (BTreeSet::new(), BTreeSet::new());
    scan_log(log, &changes, output, 1000..1000, &mut |hit, details, _| {
        let Some(secret) = hit.secret else {
            return Ok(());
        };
        match details.detail.as_deref() {
            Some(keys::PASSWORD_ROTATED) => rotated.extend([secret]),
            Some(keys::AWS_KEY_ACTIVATED) => activated.extend([secret]),
            // The previous key works until it is deleted.
            Some("unused AWS key deleted") => rotated.extend(activated.take(&secret)),
            // This includes the return to a previous password.
            detail if keys::reveals_key(hit.entry.action, detail) => {
                activated.remove(&secret);
                rotated.remove(&secret);
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(rotated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_connections_that_were_used_cast_doubt_on_a_dropped_account() {
        let doubt = |used: &str, change: fn(&mut Reconciliation)| {
            let mut results = ["shop", "blog"].map(|name| Reconciliation {
                namespace: "team".to_owned(),
                mount: "db/".to_owned(),
                connection: name.to_owned(),
                state: ReconciliationState::Checked,
                checked_ms: Some(0),
                ..Reconciliation::default()
            });
            change(&mut results[0]);
            let mut checks = ConnectionChecks::default();
            checks.add_account(Some("team/db/".to_owned()), "database user v-ada", || {
                results.into()
            });
            checks.add_use("team/db/".to_owned(), used);
            checks.doubt("team/db/", "database user v-ada", 90_000)
        };
        assert_eq!(
            doubt("config/shop", |result| result.leftovers.add("v-adam")),
            None
        );
        assert!(doubt("config/blog", |result| result.leftovers.add("v-ada")).is_some());
        let changes: [fn(&mut Reconciliation); 4] = [
            |result| result.state = ReconciliationState::Failed,
            |result| result.state = ReconciliationState::TooOld,
            |result| result.leftovers.count = 101,
            |result| result.session_gaps.push(String::new()),
        ];
        for change in changes {
            let text = doubt("config/shop", change).unwrap();
            assert!(text.contains("team/db/config/shop, checked 1m 30s ago"), "{text}");
            assert!(doubt("", change).is_some());
            assert_eq!(doubt("config/blog", change), None);
        }
    }
}
