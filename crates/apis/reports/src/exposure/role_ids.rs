//! Decides whether a role ID that an identity read is a credential by itself.
//!
//! It is not if its role requires a secret ID. The audit log has no settings, so that is inferred: the role issued or
//! accepted a secret ID, and no login since the read lacked one. In any other case the report has a gap.

use super::{
    Exposure,
    credential_entries::{recorded_secret_id, request_path},
    descendants::SEARCH_PROGRESS,
};
use crate::{ReportError, ReportOutput, log_scan::scan_log_until};
use conclave_audit::PlainRecord;
use conclave_audit_search::{FoundEntry, ScanOptions};
use conclave_cluster::model::Action;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// Each role takes one scan.
const ROLES_MAX: usize = 100;
/// The maximum number of logins that one report examines.
const LOGINS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct RoleIds {
    /// By the accessor of the role's mount, and its name.
    reads: BTreeMap<(String, String), RoleIdRead>,
    /// The `role-id` paths of the roles for which it created a secret ID.
    issuing_paths: BTreeSet<String>,
}

struct RoleIdRead {
    path: String,
    first_ms: u64,
}

impl RoleIds {
    /// Notes the read of a role ID. Returns false if it cannot be assessed.
    pub(super) fn add_read(&mut self, hit: &FoundEntry, details: &PlainRecord) -> bool {
        let record = details
            .detail
            .as_deref()
            .and_then(|detail| detail.strip_prefix("approle role "));
        let role = record.and_then(|record| record.split_once('/'));
        let Some(((accessor, name), path)) = role.zip(request_path(details)) else {
            return false;
        };
        let key = (accessor.to_owned(), name.to_owned());
        if self.reads.len() >= ROLES_MAX && !self.reads.contains_key(&key) {
            return false;
        }
        let time_ms = hit.entry.time_ms;
        let read = self.reads.entry(key).or_insert(RoleIdRead {
            path,
            first_ms: time_ms,
        });
        read.first_ms = read.first_ms.min(time_ms);
        true
    }

    /// Notes the creation of a secret ID, which a role allows only if it requires one.
    pub(super) fn add_secret_id(&mut self, details: &PlainRecord) {
        let path = request_path(details).unwrap_or_default();
        if let Some(role_path) = path.strip_suffix("/secret-id")
            && self.issuing_paths.len() < ROLES_MAX
        {
            self.issuing_paths.insert(format!("{role_path}/role-id"));
        }
    }

    /// The paths of the role IDs that may be enough for a login.
    pub(super) fn find_sufficient(
        self,
        exposure: &Exposure,
        output: &mut ReportOutput,
    ) -> Result<Vec<String>, ReportError> {
        let (mut paths, mut login_count) = (Vec::new(), 0);
        for ((accessor, name), read) in self.reads {
            let selector = exposure
                .history
                .with_index_keys(Some(vec![format!("role:{name}")]));
            let mut requires_secret_id = self.issuing_paths.contains(&read.path);
            let options = ScanOptions {
                newest_first: true,
                ..ScanOptions::default()
            };
            let coverage = scan_log_until(
                &exposure.snapshot,
                &selector.with_actions(&[Action::Login]),
                options,
                output,
                SEARCH_PROGRESS,
                &mut |hit, details, _| {
                    login_count += 1;
                    let is_of_role = details.identity.as_deref().is_some_and(|identity| {
                        identity.auth_accessor.as_ref() == Some(&accessor)
                            && identity.role.as_ref() == Some(&name)
                    });
                    if login_count > LOGINS_MAX {
                        requires_secret_id = false;
                        return Ok(ControlFlow::Break(()));
                    }
                    if is_of_role {
                        requires_secret_id = recorded_secret_id(details).is_some();
                        if !requires_secret_id || hit.entry.time_ms < read.first_ms {
                            return Ok(ControlFlow::Break(()));
                        }
                    }
                    Ok(ControlFlow::Continue(()))
                },
            )?;
            if !requires_secret_id || coverage.has_gaps() {
                paths.push(read.path);
            }
        }
        Ok(paths)
    }
}
