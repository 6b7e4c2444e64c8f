//! The outcome of copying one secret.

use serde::Serialize;

/// The outcome for a secret or another imported object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "kebab-case")]
pub enum Outcome {
    /// The destination now matches the source.
    Copied,
    /// The destination already matched the source.
    Alike,
    /// The destination has a different object of this name, which is left unchanged.
    Differs(String),
    /// The source does not let the caller read it.
    Unreadable,
    /// The cluster rejected all or part of it.
    Refused(String),
    /// The import stopped before the copy was complete.
    Unfinished,
}

/// One object's line in the report.
#[derive(Serialize)]
pub struct ImportResult {
    pub name: String,
    /// The kind of object. `None` for a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<&'static str>,
    /// The versions that were copied.
    pub versions: Vec<u32>,
    /// The versions that were copied without a value, because it cannot be read at the source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only_numbers: Vec<u32>,
    /// The versions that became readable again, because they are at the source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restored: Vec<u32>,
    /// The versions that are destroyed at the source and that the destination had before, possibly with their values.
    #[serde(skip)]
    pub destroyed_at_source: Vec<u32>,
    /// Whether the destination had none of its versions.
    #[serde(skip)]
    pub is_new: bool,
    /// The version that an interrupted import may have left undeleted at the source.
    #[serde(skip)]
    pub left_undeleted: Option<u32>,
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl ImportResult {
    /// The outcome for an object other than a secret.
    pub fn other(kind: &'static str, name: impl Into<String>, outcome: Outcome) -> Self {
        Self {
            name: name.into(),
            kind: Some(kind),
            versions: Vec::new(),
            only_numbers: Vec::new(),
            restored: Vec::new(),
            destroyed_at_source: Vec::new(),
            is_new: false,
            left_undeleted: None,
            outcome,
        }
    }

    /// The outcome for a secret of which no version was copied.
    pub fn secret(name: impl Into<String>, outcome: Outcome) -> Self {
        Self {
            kind: None,
            ..Self::other("", name, outcome)
        }
    }
}
