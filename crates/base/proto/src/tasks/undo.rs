//! The messages of `tasks/undo`, which reverses a change or returns objects to an earlier time.
//!
//! A dry run returns the plan. The same request with that `plan` executes it, and fails if the plan would now be another.

use super::effective::AccessChanges;
use crate::history::{ConfigurationFilter, ObjectDifference, SecretFilter};
use serde::{Deserialize, Serialize};

/// It needs either `change`, or `to_ms` with one of the filters. A filter also narrows a change.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UndoRequest {
    /// The ID of the change to reverse.
    pub change: Option<String>,
    /// Reverses everything at or after this date, in Unix milliseconds.
    pub to_ms: Option<u64>,
    pub secrets: Option<SecretFilter>,
    pub configuration: Option<ConfigurationFilter>,
    /// With `to_ms`, also deletes what did not exist then. Secrets are soft-deleted.
    pub delete_new: bool,
    /// Undoes the other objects although there are [`UndoReport::conflicts`].
    pub skip_changed: bool,
    pub dry_run: bool,
    /// The approved [`UndoReport::plan`], or an [`UndoReport::next`]. Only a dry run needs none.
    pub plan: Option<String>,
}

/// A plan, or what became of it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UndoReport {
    pub dry_run: bool,
    /// A digest of the steps.
    pub plan: String,
    /// One for each object. An object that is already as it was has none.
    pub steps: Vec<UndoStep>,
    /// The objects that changed since. Nothing is executed while there are any, except with `skip_changed`.
    pub conflicts: Vec<UndoObstacle>,
    /// What cannot be undone. The steps can be executed nevertheless.
    pub obstacles: Vec<UndoObstacle>,
    pub warnings: Vec<String>,
    /// Why none of the steps can be executed. Only a dry run has it; otherwise it is the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Who gains and who loses what. Only a dry run with steps for configuration has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_changes: Option<AccessChanges>,
    /// Whether configuration is among the obstacles because the caller presented no token.
    pub needs_token: bool,
    /// Set if the time for one request ran out. Repeat the request with this `plan` to execute the remaining steps.
    pub next: Option<String>,
    /// Whether all steps were executed and verified, and there is no obstacle.
    pub is_complete: bool,
}

/// What an undo does to one object.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UndoStep {
    /// The object as people name it, such as `prod/db` or `policy web`.
    pub subject: String,
    /// Such as `activate version 1`.
    pub action: String,
    /// For configuration: the object as it is, and as it will be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub difference: Option<ObjectDifference>,
    pub state: UndoStepState,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UndoStepState {
    /// It was not begun.
    #[default]
    Planned,
    Done,
    /// It may have been executed in part.
    Failed,
}

/// Why an object, or a part of it, stays as it is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UndoObstacle {
    pub subject: String,
    /// A clause for people, which names the command that helps if there is one.
    pub reason: String,
    /// The ID of the later change, if history has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
}

/// A rule of a policy, as a node parses it for an undo. It is never sent.
pub struct ParsedRule {
    pub path: String,
    /// Empty for a deny rule.
    pub capabilities: Vec<&'static str>,
    /// Whether it denies, or constrains parameters, wrapping or listings.
    pub is_restrictive: bool,
}

/// Parses a policy. `None` if its rules cannot be described this way.
pub type PolicyParser = fn(&str) -> Option<Vec<ParsedRule>>;
