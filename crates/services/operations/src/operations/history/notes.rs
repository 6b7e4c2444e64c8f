//! Turns a draft's plan into audited steps, with the history of the configuration that they change.

use super::summary::summarize;
use crate::operations::{Caller, OperationError, Operations};
use conclave_audit::{
    NewRecord, PlainRecord, Subject,
    history_note::{NoteContent, ObjectChange, keyed_tag},
    redact_tokens,
};
use conclave_catalog::registry::{HistoryView, Plan, RecordChange};
use conclave_cluster::{
    apply::{CLUSTER_SETTINGS, HISTORY_NOTE_BYTES_MAX},
    command::{Operation, Step},
    model::{Action, HistoryTag},
};
use conclave_proto::history::{ChangeOptions, MemberDifference, ObjectDifference};
use conclave_seal::Keyring;
use conclave_types::{name::StorePath, plaintext};
use serde_json::{Map, json};

/// The contents that one command adds to history. The rest of a note is names and paths, which have far lower limits.
const CONTENT_BYTES_MAX: usize = HISTORY_NOTE_BYTES_MAX * 3 / 4;

impl Operations {
    /// The steps of a plan, audited for `caller`. Fails if the caller requires another state of an object that they change.
    pub fn steps_of_plan(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        plan: Plan,
    ) -> Result<Vec<Step>, OperationError> {
        let Plan {
            steps, mut changes, ..
        } = plan;
        let mut remaining_bytes = CONTENT_BYTES_MAX;
        let steps = steps.into_iter().enumerate().map(|(position, draft_step)| {
            let record = PlainRecord::new(caller, &self.node_name, Subject::Other(&draft_step.what));
            let (action, operation) = (draft_step.action, draft_step.operation);
            let object =
                self.describe_change(caller, keyring, changes.remove(&position), &mut remaining_bytes)?;
            let mut step = self.step_with_note(caller, keyring, record, (action, operation), object);
            step.preconditions = draft_step.preconditions;
            Ok(step)
        });
        steps.collect()
    }

    /// Like [`Self::steps_of_plan`], for a step that changes a store's settings, which are outside the registry.
    pub(in crate::operations) fn store_settings_step(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        store: &StorePath,
        operation: Operation,
        change: Option<RecordChange>,
    ) -> Result<Step, OperationError> {
        let record = PlainRecord::new(caller, &self.node_name, Subject::Store(store));
        let mut remaining_bytes = CONTENT_BYTES_MAX;
        let object = self.describe_change(caller, keyring, change, &mut remaining_bytes)?;
        Ok(self.step_with_note(caller, keyring, record, (Action::Configure, operation), object))
    }

    /// Checks the state that the caller requires. `None` if there is nothing to record.
    fn describe_change(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        change: Option<RecordChange>,
        remaining_bytes: &mut usize,
    ) -> Result<Option<(HistoryTag, ObjectChange)>, OperationError> {
        let Some(change) = change else { return Ok(None) };
        check_state(keyring, &change, caller)?;
        if self.cluster.state_machine_version() < CLUSTER_SETTINGS {
            return Ok(None);
        }
        let tag = change.object;
        Ok(describe(keyring, change, remaining_bytes).map(|object| (tag, object)))
    }

    fn step_with_note(
        &self,
        caller: &Caller,
        keyring: &Keyring,
        mut record: NewRecord<'_>,
        (action, operation): (Action, Operation),
        object: Option<(HistoryTag, ObjectChange)>,
    ) -> Step {
        record.summary = object.as_ref().map(|(_, object)| object.summary.clone().into());
        let mut step = record.step_for(&self.cluster, keyring, caller, action, operation);
        if let Some(stub) = step.audit.as_mut().filter(|_| object.is_some()) {
            NoteContent::attach(stub, keyring, caller, object);
        }
        step
    }
}

/// The step has a precondition on the record that `change` starts from, so this check holds when it is applied.
fn check_state(keyring: &Keyring, change: &RecordChange, caller: &Caller) -> Result<(), OperationError> {
    let options = caller.change.as_ref();
    let Some(required_state) = options.and_then(|options| options.if_state.as_deref()) else {
        return Ok(());
    };
    let (state, object_digits) = (
        state_of(keyring, change, change.before.as_ref()),
        ChangeOptions::STATE_DIGITS / 2,
    );
    let is_the_object = required_state.get(..object_digits) == state.get(..object_digits);
    if is_the_object && (change.was_corrupt || state != required_state) {
        let message =
            "the object is no longer in the state that X-Conclave-If-State names; nothing was changed";
        return Err(OperationError::Invalid(message.to_owned()));
    }
    Ok(())
}

/// The object's ID, and a keyed digest of a view. It leaves out the secrets, like all of history.
fn state_of(keyring: &Keyring, change: &RecordChange, view: Option<&HistoryView>) -> String {
    let contents = json!(view.map(|view| (&view.path, &view.fields, &view.members)));
    let digest = keyed_tag(keyring, "history state", &contents.to_string());
    hex::encode([change.object.0, digest.0].concat())
}

/// Leaves out contents that exceed `remaining_bytes`, so that history never makes a command too large.
fn describe(keyring: &Keyring, change: RecordChange, remaining_bytes: &mut usize) -> Option<ObjectChange> {
    let state = state_of(keyring, &change, change.after.as_ref());
    let view = change.after.as_ref().or(change.before.as_ref())?;
    let fields = |view: &Option<HistoryView>| view.as_ref().map(|view| view.fields.clone());
    let members = change.members.into_iter().map(|(field, members)| {
        let (added, removed) = (members.added, members.removed);
        (field.to_owned(), MemberDifference { added, removed })
    });
    let mut difference = ObjectDifference {
        before: fields(&change.before).or(change.was_corrupt.then(Map::new)),
        after: fields(&change.after),
        members: members.collect(),
        secret_fields: change.secret_fields.into_iter().map(str::to_owned).collect(),
        is_incomplete: change.was_corrupt,
    };
    let summary = match &change.summary {
        Some(summary) => redact_tokens(summary).into_owned(),
        None => summarize(&difference),
    };
    match remaining_bytes.checked_sub(plaintext::json(&difference).len()) {
        Some(bytes) => *remaining_bytes = bytes,
        None => {
            difference
                .before
                .iter_mut()
                .chain(&mut difference.after)
                .for_each(Map::clear);
            difference.members.clear();
            difference.is_incomplete = true;
        }
    }
    Some(ObjectChange {
        namespace: change.namespace.as_str().to_owned(),
        kind: view.kind.to_owned(),
        name: view.name.clone(),
        shown_name: view.shown_name.clone(),
        mount_accessor: view.mount_accessor.clone(),
        path: view.path.clone(),
        state,
        summary,
        difference,
    })
}
