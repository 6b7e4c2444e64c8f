//! The error of a task.

use conclave_proto::{
    messages::{ErrorCode, ErrorDetail},
    tasks::{MissingPermission, Step, StepOutcome, TaskFailure, TaskReport},
};
use conclave_vault_client::Reason;

/// Why a task or one of its requests failed.
#[derive(Clone, Debug)]
pub struct TaskError {
    pub code: ErrorCode,
    pub reason: Reason,
    pub message: String,
    steps: Vec<Step>,
    missing: Vec<MissingPermission>,
}

impl TaskError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            reason: Reason::Other,
            message: message.into(),
            steps: Vec::new(),
            missing: Vec::new(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Conflict, message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::NotFound, message)
    }

    /// The denial of a task that has changed nothing.
    pub fn lacking(missing: Vec<MissingPermission>) -> Self {
        let describe = |permission: &MissingPermission| {
            format!("{} on {}", permission.capabilities.join(" and "), permission.path)
        };
        let list: Vec<String> = missing.iter().map(describe).collect();
        let message = format!(
            "access denied: nothing was changed, because your policies lack {}",
            list.join("; ")
        );
        Self {
            missing,
            ..Self::new(ErrorCode::Denied, message)
        }
    }

    /// Fails a finished removal if access remains. An error has no warnings, so its message includes them.
    pub(crate) fn unless_removed(remaining: &[String], report: &TaskReport) -> Result<(), Self> {
        if remaining.is_empty() {
            return Ok(());
        }
        let mut message = format!("the removal was applied, but {}", remaining.join("; and "));
        message.extend(report.warnings.iter().map(|warning| format!(". Also, {warning}")));
        let mut steps = report.steps.clone();
        steps.retain(|step| step.outcome != StepOutcome::Unchanged);
        Err(Self {
            steps,
            ..Self::conflict(message)
        })
    }

    pub(crate) fn with_reason(self, reason: Reason) -> Self {
        Self { reason, ..self }
    }

    pub fn is_denied(&self) -> bool {
        self.code == ErrorCode::Denied
    }

    /// Whether something that the task was to create exists by now, and the task has changed nothing.
    pub(crate) fn is_lost_race(&self) -> bool {
        self.reason == Reason::AlreadyInUse && self.steps.is_empty()
    }

    /// Adds the changes among `steps`, which were made before this error, and the advice to repeat the task.
    pub fn after(mut self, steps: &[Step]) -> Self {
        let changes = steps.iter().filter(|step| step.outcome != StepOutcome::Unchanged);
        self.steps = changes.cloned().collect();
        if self.steps.is_empty() {
            return self;
        }
        // These codes promise that nothing was changed, so clients would retry without showing the error.
        if matches!(
            self.code,
            ErrorCode::Unavailable | ErrorCode::Sealed | ErrorCode::RateLimited
        ) {
            self.code = ErrorCode::OutcomeUnknown;
        }
        let describe = |step: &Step| format!("{} {}", step.outcome.as_str(), step.path);
        let changes: Vec<String> = self.steps.iter().map(describe).collect();
        self.message = format!(
            "{}. Done before that: {}. Repeat the task to finish it",
            self.message.trim_end_matches('.'),
            changes.join(", ")
        );
        self
    }

    /// The body of the error response.
    pub fn into_failure(self) -> TaskFailure {
        TaskFailure {
            error: ErrorDetail {
                code: self.code,
                message: self.message,
            },
            steps: self.steps,
            missing: self.missing,
        }
    }
}
