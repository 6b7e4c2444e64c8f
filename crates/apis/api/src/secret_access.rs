//! What the `access` report and the policy views need from Vault's API, on which the native API must not depend.

use super::{
    AppState,
    past::{PastConfiguration, PastReader},
};
use conclave_catalog::registry::Records;
use conclave_proto::{
    policy_check::{PolicyTextError, PolicyValidation},
    reports::{AccessRow, HolderKind, SecretPermission},
    views::PolicyDescription,
};
use conclave_service::{
    mounts::{LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::name::FullName;
use std::sync::Arc;

/// A secret that the report is about.
pub struct AccessTarget {
    pub name: FullName,
    /// Its full path, as users write it.
    pub path: String,
    /// `None` if its store is not mounted, so that no policy can reach it.
    pub mount: Option<Arc<LocatedMount>>,
    /// Whether it exists. Policies distinguish creating from updating.
    pub exists: bool,
}

/// One permission on one secret, and the rule that gives it.
#[derive(Clone)]
pub struct AllowedAccess {
    /// The secret's full path.
    pub path: String,
    pub permission: SecretPermission,
    /// An operation that uses a key without revealing it. If it is set, it is allowed instead of `permission`.
    pub key_use: Option<&'static str>,
    pub rule: String,
    /// What else the access depends on.
    pub conditions: Vec<String>,
}

/// Receives the rows of one holder. It is also called for holders without rows, so that it can report progress
/// and end the report.
pub type AccessVisitor<'a> = dyn FnMut(Vec<AccessRow>) -> Result<(), OperationError> + 'a;

/// Reads Vault policies, and finds out whom they give access to secrets.
pub trait PolicyAccess: Send + Sync {
    /// Visits every policy, role, group, entity and valid token. It blocks, so call it on a blocking thread of
    /// the runtime.
    fn visit_holders(
        &self,
        app: &AppState,
        targets: &[AccessTarget],
        visit: &mut AccessVisitor<'_>,
    ) -> Result<(), OperationError>;

    /// Like [`Self::visit_holders`] for KV secrets at the reader's time, without tokens. The targets have their mounts of that time.
    fn visit_past_holders(
        &self,
        _reader: &PastReader<'_>,
        _past: &mut PastConfiguration,
        _targets: &[AccessTarget],
        _visit: &mut AccessVisitor<'_>,
    ) -> Result<(), OperationError> {
        Err(OperationError::Invalid(
            "this server cannot evaluate past policies".to_owned(),
        ))
    }

    /// The names of the policies among a namespace's records, and of the built-in ones.
    fn policy_names(&self, app: &AppState, namespace: &Namespace, records: &Records) -> Vec<String>;

    /// Parses a policy without storing it.
    fn validate(&self, text: &str) -> PolicyValidation;

    /// The paths of a policy's rules. [`Self::warnings`] and [`Self::rules_outside`] need only the mounts that contain one.
    fn rule_paths(&self, _text: &str) -> Vec<String> {
        Vec::new()
    }

    /// The rules of a policy in `namespace` that have no effect on one of these mounts. `None` if that cannot be checked.
    fn warnings(
        &self,
        _text: &str,
        _namespace: &Namespace,
        _mounts: &[Arc<LocatedMount>],
    ) -> Option<Vec<PolicyTextError>> {
        None
    }

    /// The rules of a policy that name a mount other than these, whose paths are relative to the policy's namespace.
    fn rules_outside(&self, _text: &str, _mount_paths: Vec<String>) -> Vec<PolicyTextError> {
        Vec::new()
    }

    /// The policy with this name among a namespace's records, or the built-in one.
    fn policy(
        &self,
        app: &AppState,
        records: &Records,
        name: &str,
    ) -> Result<Option<PolicyDescription>, OperationError>;
}

/// Builds a holder's rows: one for each secret, rule and condition.
pub fn access_rows(
    kind: HolderKind,
    principal_name: &str,
    description: &str,
    accesses: Vec<AllowedAccess>,
) -> Vec<AccessRow> {
    // The uses of a key have rows of their own, with their operations.
    let mut rows: Vec<(AccessRow, Vec<&str>)> = Vec::new();
    for access in accesses {
        let condition = access.conditions.join("; ");
        let position = rows.iter().position(|(row, key_uses)| {
            (&row.path, &row.rule, &row.condition) == (&access.path, &access.rule, &condition)
                && key_uses.is_empty() == access.key_use.is_none()
        });
        let position = position.unwrap_or_else(|| {
            let mut row = AccessRow::default();
            (row.kind, row.who, row.description) = (kind, principal_name.to_owned(), description.to_owned());
            (row.path, row.rule, row.condition) = (access.path, access.rule, condition);
            rows.push((row, Vec::new()));
            rows.len() - 1
        });
        let (row, key_uses) = &mut rows[position];
        match access.key_use {
            Some(operation) if !key_uses.contains(&operation) => key_uses.push(operation),
            None if !row.permissions.contains(&access.permission) => row.permissions.push(access.permission),
            _ => {}
        }
    }
    let rows = rows.into_iter().map(|(mut row, key_uses)| {
        if !key_uses.is_empty() {
            let separator = if row.condition.is_empty() { "" } else { "; " };
            row.condition = format!("operations: {}{separator}{}", key_uses.join(", "), row.condition);
        }
        row
    });
    rows.collect()
}

/// One row for each secret, which says why the access of `principal_name` cannot be known.
pub fn unknown_rows<'t>(
    targets: impl Iterator<Item = &'t AccessTarget>,
    principal_name: &str,
    reason: &str,
) -> Vec<AccessRow> {
    let rows = targets.map(|target| {
        let mut row = AccessRow::default();
        (row.kind, row.who, row.description) =
            (HolderKind::Unknown, principal_name.to_owned(), reason.to_owned());
        (row.path, row.permissions) = (target.path.clone(), SecretPermission::ALL.to_vec());
        row
    });
    rows.collect()
}

/// Adds a condition to each of these permissions.
pub fn with_condition(mut accesses: Vec<AllowedAccess>, condition: &str) -> Vec<AllowedAccess> {
    for access in &mut accesses {
        access.conditions.push(condition.to_owned());
    }
    accesses
}
