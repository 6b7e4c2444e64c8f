//! Copies roles, users, certificates and token roles, once their permissions are known to be no wider.
//!
//! A new role is first staged: it is written bound to an address that no client has, and read back. It is activated
//! only if Conclave stored every field, because a field that it ignored may be a constraint.

use super::{
    aws_logins,
    change::{Applied, BATCH_OBJECTS, Change, Decision},
    namespace::NamespaceCopy,
};
use crate::{
    compare::{self, Finding, PermissionComparison, Verdict},
    report::Status,
    server::full_path,
    snapshot::{Fields, Gap, Object, role_policies},
};
use conclave_client::ClientError;
use conclave_types::{credential::PLACEHOLDER_PASSWORD_HASH, name::matches_glob};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An address that is reserved for documentation (RFC 5737).
const STAGING_ADDRESS: &str = "192.0.2.0";

impl<'a> NamespaceCopy<'a> {
    /// Returns a change for each role, and the comparison on which the decisions are based.
    pub(super) fn plan_roles(&mut self) -> (Vec<Change<'a>>, PermissionComparison) {
        let mut changes = Vec::new();
        for (path, mount) in self
            .source
            .auth_mounts
            .iter()
            .filter(|(path, _)| !self.is_left_out(path))
        {
            changes.extend(
                mount
                    .roles
                    .iter()
                    .map(|(name, role)| self.plan_role(path, name, role)),
            );
        }
        let planned_comparison = self.compare_planned(changes.iter());
        for change in &mut changes {
            let Object::Role { mount, name, .. } = &change.object else {
                continue;
            };
            let finding = planned_comparison.roles.get(&(mount.clone(), name.clone()));
            let is_wider = finding.is_some_and(|finding| finding.verdict == Verdict::Wider);
            if is_wider && self.admits_logins(mount, name) {
                change.notes.push(
                    "it allows more than at the source (see the comparison), and stays active in Conclave"
                        .to_owned(),
                );
            }
            if change.decision.writes()
                && let Some((status, reason)) = self.permission_obstacle(finding)
            {
                change.decision = Decision::Held(status, reason);
            }
        }
        (changes, planned_comparison)
    }

    /// Why a role with this finding is not written.
    pub(super) fn permission_obstacle(&self, finding: Option<&Finding>) -> Option<(Status, String)> {
        let is_unreadable = |gap: &Gap| matches!(gap, Gap::Policies | Gap::Policy(_));
        Some(match finding.map(|finding| (finding.verdict, &finding.detail)) {
            Some((verdict, _)) if verdict.is_safe() => return None,
            Some((Verdict::Wider, detail)) => (Status::Blocked, format!("it would allow more: {detail}")),
            Some((_, detail)) if self.source.gaps.iter().any(is_unreadable) => {
                (Status::Unreadable, detail.clone())
            }
            Some((_, detail)) => (Status::Blocked, detail.clone()),
            None => (
                Status::Blocked,
                "its permissions could not be compared".to_owned(),
            ),
        })
    }

    pub(super) async fn copy_roles(&mut self, mut changes: Vec<Change<'a>>) -> Result<(), ClientError> {
        let staged_count = changes.iter().filter(|change| self.needs_staging(change)).count();
        self.start_step("copying", "roles and users", changes.len() + staged_count);
        while !changes.is_empty() {
            let rest = changes.split_off(changes.len().min(BATCH_OBJECTS));
            self.write_roles(std::mem::replace(&mut changes, rest)).await?;
        }
        Ok(())
    }

    fn plan_role(&self, mount: &str, name: &str, role: &Fields) -> Change<'a> {
        let object = self.role_object(mount, name);
        // The run that staged it was killed before it recorded that.
        let is_unfinished =
            self.is_staged(&object) && self.record(&object).is_some_and(|record| record.is_created);
        let mut change = self.plan(object, role.clone(), is_unfinished);
        if self.source.auth_mounts[mount].engine == "aws" {
            let destination_role = change.object.get(&self.destination);
            aws_logins::adjust_role(&mut change, destination_role.as_ref());
        }
        let mut policies = role_policies(role);
        let globs = role.get("allowed_policies_glob").and_then(Value::as_array);
        for glob in globs.into_iter().flatten().filter_map(Value::as_str) {
            policies.extend(
                self.source
                    .policies
                    .keys()
                    .filter(|name| matches_glob(glob, name))
                    .cloned(),
            );
        }
        if matches!(change.decision, Decision::Held(..) | Decision::Kept) {
            return change;
        }
        let obstacle = self.policy_obstacle(&policies);
        if let Some((status, reason)) = obstacle.or_else(|| self.login_blocks.of_role(mount, name, role)) {
            if change.object.get(&self.destination).is_some() {
                change.notes.push("Conclave's was left as it is".to_owned());
            }
            change.decision = Decision::Held(status, reason);
        }
        change
    }

    /// Compares the permissions as they would be after these changes.
    pub(super) fn compare_planned<'c>(
        &mut self,
        changes: impl Iterator<Item = &'c Change<'c>>,
    ) -> PermissionComparison {
        self.start_step("comparing", "permissions", 0);
        let mut previous_fields = Vec::new();
        for change in changes.filter(|change| change.decision.writes()) {
            previous_fields.push((&change.object, change.object.get(&self.destination)));
            change
                .object
                .set(&mut self.destination, Some(change.source_fields.clone()));
        }
        let comparison = compare::permissions(&self.source, &self.destination);
        for (object, fields) in previous_fields {
            object.set(&mut self.destination, fields);
        }
        comparison
    }

    /// Compares the permissions that Conclave has now. Roles that were held back keep their finding from
    /// `planned_comparison`.
    pub(super) fn compare_permissions(
        &mut self,
        planned_comparison: PermissionComparison,
    ) -> PermissionComparison {
        self.start_step("comparing", "permissions", 0);
        let mut comparison = compare::permissions(&self.source, &self.destination);
        for ((mount, name), finding) in planned_comparison.roles {
            if self.failed_objects.contains_key(&self.role_object(&mount, &name)) {
                comparison.roles.entry((mount, name)).or_insert(finding);
            }
        }
        for (path, mount) in self
            .source
            .auth_mounts
            .iter()
            .filter(|(_, mount)| mount.role_directory().is_some())
        {
            let destination_roles = self
                .destination
                .auth_mounts
                .get(path)
                .into_iter()
                .flat_map(|mount| mount.roles.keys());
            let is_own = |name: &&String| {
                let object = self.role_object(path, name);
                !mount.roles.contains_key(*name)
                    && self.record(&object).is_none()
                    && self.is_gone_at_source(&object)
            };
            let count = destination_roles.filter(is_own).count();
            if count > 0 {
                let path = full_path(&self.source.path, &format!("auth/{path}"));
                self.report.note(format!(
                    "{path} has roles or users that only Conclave has ({count}). They were not compared."
                ));
            }
        }
        comparison
    }

    async fn write_roles(&mut self, changes: Vec<Change<'a>>) -> Result<(), ClientError> {
        let (new, mut ready): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| self.needs_staging(change));
        let first_new = ready.len();
        let staged_changes: Vec<Change<'a>> = new.iter().map(staged_copy).collect();
        for (outcome, mut change) in self.apply(&staged_changes).await?.into_iter().zip(new) {
            if matches!(outcome.status, Status::Created | Status::Updated) {
                change.decision = Decision::Update;
                ready.push(change);
            } else {
                self.finish_role(outcome);
            }
        }
        for (position, mut outcome) in self.apply(&ready).await?.into_iter().enumerate() {
            match outcome.status {
                Status::Updated if position >= first_new => outcome.status = Status::Created,
                Status::Differs => drop(self.apply(&[staged_copy(&ready[position])]).await?),
                _ => {}
            }
            self.finish_role(outcome);
        }
        Ok(())
    }

    pub(super) fn finish_role(&mut self, mut outcome: Applied) {
        if self.is_staged(&outcome.object) {
            outcome.detail += &staged_note();
            outcome.detail = outcome.detail.trim_start_matches("; ").to_owned();
        }
        self.finish(outcome);
    }

    pub(super) fn needs_staging(&self, change: &Change<'a>) -> bool {
        matches!(change.decision, Decision::Create | Decision::Replace)
            || change.decision == Decision::Update && self.is_staged(&change.object)
    }

    pub(super) fn is_staged(&self, role: &Object) -> bool {
        role.get(&self.destination)
            .as_ref()
            .is_some_and(has_staging_address)
    }
}

pub(super) fn has_staging_address(role: &Fields) -> bool {
    role.get("token_bound_cidrs") == Some(&json!([STAGING_ADDRESS]))
}

/// What the report adds for a role that stays staged.
pub(super) fn staged_note() -> String {
    format!("; it is bound to {STAGING_ADDRESS}, so no one can log in")
}

/// The same fields, for a role through which no one can log in.
pub(super) fn staged_fields(role: &Fields) -> Fields {
    let mut fields = role.clone();
    fields.insert("token_bound_cidrs".to_owned(), json!([STAGING_ADDRESS]));
    // AppRole checks only this list at a login. An AWS role has a `role_id` too.
    if fields.contains_key("role_id") && !fields.contains_key("auth_type") {
        fields.insert(
            "secret_id_bound_cidrs".to_owned(),
            json!([format!("{STAGING_ADDRESS}/32")]),
        );
    }
    fields
}

pub(super) fn staged_copy<'a>(change: &Change<'a>) -> Change<'a> {
    let mut extra = Fields::new();
    let is_user = matches!(&change.object, Object::Role { directory, .. } if directory == "users");
    if is_user && change.decision == Decision::Create {
        extra.insert("password_hash".to_owned(), PLACEHOLDER_PASSWORD_HASH.into());
    }
    Change {
        object: change.object.clone(),
        source_fields: staged_fields(&change.source_fields),
        decision: change.decision.clone(),
        extra,
        credentials: BTreeMap::new(),
        notes: Vec::new(),
        logins_digest: None,
    }
}
