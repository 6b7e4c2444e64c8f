//! Finds the configured grants that match nothing, for `conclave status`.

use super::Operator;
use crate::operations::OperationError;
use conclave_types::grants::{ConfiguredGrants, RuleScope};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The status must be available without a quorum too, so the search gives up early.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Further rules are only counted.
const LISTED_RULES_MAX: usize = 20;

impl Operator {
    /// A warning that names the rules which match no secret. `None` if there are none, or if this node cannot confirm it.
    pub async fn unmatched_grants_warning(&self, grants: &ConfiguredGrants) -> Option<String> {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let search = async {
            if self.unmatched_rules(grants, deadline).await.ok()?.is_empty() {
                return None;
            }
            // Another node may just have created the mount.
            self.cluster.read_barrier(deadline).await.ok()?;
            self.unmatched_rules(grants, deadline).await.ok()
        };
        let mut rules = timeout_at(deadline, search).await.ok()??;
        if rules.len() > LISTED_RULES_MAX {
            let others = rules.split_off(LISTED_RULES_MAX).len();
            rules.push(format!("and {others} more"));
        }
        (!rules.is_empty()).then(|| format!("grants that match nothing: {}", rules.join("; ")))
    }

    async fn unmatched_rules(
        &self,
        grants: &ConfiguredGrants,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let mut has_store = BTreeMap::<RuleScope, bool>::new();
        let mut descriptions = Vec::new();
        for (principal, grants) in grants.all() {
            let rules: Vec<_> = grants.secret_rules().collect();
            for (position, scope) in rules {
                let Some(scope) = scope else {
                    descriptions.push(format!("rule {position} of {principal} (no `secret` pattern)"));
                    continue;
                };
                if !has_store.contains_key(scope) {
                    let exists = self.mounts.has_store_for(scope, deadline).await?;
                    has_store.insert(scope.clone(), exists);
                }
                if !has_store[scope] {
                    descriptions.push(format!("rule {position} of {principal} (no {scope})"));
                }
            }
        }
        Ok(descriptions)
    }
}
