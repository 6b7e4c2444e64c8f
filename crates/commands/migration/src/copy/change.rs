//! Decides whether an object is written, writes it, reads it back and records the result.
//!
//! The decision compares three states: the source's, Conclave's, and the digest of what an import last left in Conclave.

use super::{
    fields::{self, differences, digest, digest_of},
    identifiers,
    ledger::Record,
    namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    report::Status,
    server::{encode_path, full_path, warnings_of},
    snapshot::{Fields, Mount, Object},
};
use conclave_client::ClientError;
use conclave_migration_snapshot::rejections;
use conclave_vault_client::Phrase;
use futures::{StreamExt, stream};
use serde::Serialize;
use std::collections::BTreeMap;

/// The plan for one object.
pub(super) struct Change<'a> {
    pub(super) object: Object,
    /// Its fields at the source, with Conclave's accessors.
    pub(super) source_fields: Fields,
    pub(super) decision: Decision,
    /// More fields for the request, which a read does not return.
    pub(super) extra: Fields,
    /// The names and values of credentials for the request.
    pub(super) credentials: BTreeMap<&'static str, &'a str>,
    /// Phrases for the report.
    pub(super) notes: Vec<String>,
    /// The next [`Record::logins_digest`].
    pub(super) logins_digest: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Create,
    Update,
    /// Delete it and create it again.
    Replace,
    /// Enable it in place of the unused default mount. That one is never pruned.
    Adopt,
    Unchanged,
    /// It differs, and the operator chose Conclave's.
    Kept,
    /// It is not written, for this reason.
    Held(Status, String),
}

/// The result for one object.
pub(super) struct Applied {
    pub(super) object: Object,
    pub(super) status: Status,
    pub(super) detail: String,
}

enum Written {
    Skipped,
    Rejected(String),
    Stored {
        fields: Option<Fields>,
        warnings: Vec<String>,
    },
}

/// The warning with which Conclave stores a role or mount that asks for batch tokens. A dry run predicts it.
const BATCH_WARNING: &str = "batch tokens are not supported: service tokens are issued instead, which cannot be renewed or create tokens";

/// The ledger is saved before and after this many objects.
pub(super) const BATCH_OBJECTS: usize = 200;

impl Applied {
    pub(super) fn has_failed(&self) -> bool {
        use Status::{Blocked, Conflict, Differs, Rejected, Unreadable};
        matches!(self.status, Conflict | Blocked | Rejected | Unreadable | Differs)
    }
}

impl Decision {
    pub(super) fn writes(&self) -> bool {
        matches!(self, Self::Create | Self::Update | Self::Replace | Self::Adopt)
    }
}

impl<'a> NamespaceCopy<'a> {
    /// Plans an object. `is_default` says that Conclave's has values that no one chose.
    pub(super) fn plan(&self, object: Object, source_fields: Fields, is_default: bool) -> Change<'a> {
        let destination_fields = object.get(&self.destination);
        let record = self.record(&object).cloned().unwrap_or_default();
        let mut decision = decide(
            &object,
            &source_fields,
            destination_fields.as_ref(),
            &record,
            is_default,
        );
        let is_open = matches!(decision, Decision::Held(..) | Decision::Kept);
        decision = match is_open.then(|| self.choice(&object)).flatten() {
            Some(Choice::Overwrite) if destination_fields.is_none() => Decision::Create,
            Some(Choice::Overwrite) => Decision::Update,
            Some(Choice::Keep) => Decision::Kept,
            None => decision,
        };
        let unsupported_fields = fields::unsupported(&source_fields).join(", ");
        if decision.writes() && !unsupported_fields.is_empty() {
            decision = Decision::Held(
                Status::Rejected,
                format!("Conclave does not support its {unsupported_fields}"),
            );
        }
        Change {
            object,
            source_fields,
            decision,
            extra: Fields::new(),
            credentials: BTreeMap::new(),
            notes: Vec::new(),
            logins_digest: None,
        }
    }

    /// Plans an object that exists without being written, unless both servers have its `defaults`.
    pub(super) fn plan_built_in(
        &self,
        object: Object,
        source_fields: Fields,
        defaults: &Fields,
    ) -> Option<Change<'a>> {
        let has_defaults = |fields: &Fields| differences(&object, defaults, fields).is_empty();
        let is_unwritten = self.record(&object).is_none()
            && object
                .get(&self.destination)
                .is_none_or(|fields| has_defaults(&fields));
        if is_unwritten && has_defaults(&source_fields) {
            return None;
        }
        let mut change = self.plan(object, source_fields, is_unwritten);
        // A dry run cannot read it in a new mount or namespace, and must report the same.
        if is_unwritten && change.decision == Decision::Update {
            change.decision = Decision::Create;
        }
        Some(change)
    }

    /// Whether an object in Conclave is as an import left it.
    pub(super) fn is_as_imported(&self, object: &Object) -> bool {
        let imported_digest = self.record(object).and_then(|record| record.digest.as_ref());
        let destination_fields = object.get(&self.destination);
        destination_fields
            .is_some_and(|destination_fields| imported_digest == Some(&digest(object, &destination_fields)))
    }

    /// Applies the changes, and adds them to the report.
    pub(super) async fn apply_and_report(&mut self, changes: Vec<Change<'_>>) -> Result<(), ClientError> {
        for batch in changes.chunks(BATCH_OBJECTS) {
            for outcome in self.apply(batch).await? {
                self.finish(outcome);
            }
        }
        Ok(())
    }

    /// Applies a batch of changes. Afterwards the snapshot of the destination has what was read back, or in a dry run
    /// what would have been written.
    pub(super) async fn apply(&mut self, changes: &[Change<'_>]) -> Result<Vec<Applied>, ClientError> {
        self.run.progress.check()?;
        let mut former_records = BTreeMap::new();
        for Change { object, decision, .. } in changes {
            if matches!(decision, Decision::Create | Decision::Replace) {
                former_records.insert(object, self.record(object).cloned());
                self.forget_contents(object);
                self.update_record(object, |record| {
                    *record = Record {
                        is_created: true,
                        ..Record::default()
                    };
                });
            }
        }
        self.ledger.save().await?;
        // Every other kind changes the namespace's permissions, and such writes conflict with each other.
        let is_independent = |change: &Change<'_>| {
            matches!(change.object, Object::Entity(_) | Object::Role { .. }) || change.object.is_mapping()
        };
        let concurrency = if changes.iter().all(is_independent) {
            self.run.options.concurrency
        } else {
            1
        };
        let mut results = Vec::new();
        {
            let mut writes = stream::iter(changes)
                .map(|change| self.write(change))
                .buffered(concurrency);
            while let Some(write_result) = writes.next().await {
                results.push(write_result?);
                self.run.progress.tick();
            }
        }
        let mut outcomes = Vec::new();
        for (change, write_result) in changes.iter().zip(results) {
            if let (Written::Rejected(_), Some(previous_record)) =
                (&write_result, former_records.remove(&change.object))
            {
                let key = self.key(&change.object);
                self.ledger.set(key, previous_record);
            }
            outcomes.push(self.conclude(change, write_result));
        }
        self.ledger.save().await?;
        Ok(outcomes)
    }

    /// What a new mount or namespace held before was deleted with it, and is copied again.
    fn forget_contents(&mut self, object: &Object) {
        let prefix = match object {
            Object::Namespace(path) | Object::SecretMount(path) => format!("{path}/"),
            Object::AuthMount(path) => format!("auth/{path}/"),
            _ => return,
        };
        self.ledger.forget_below(&full_path(&self.source.path, &prefix));
    }

    async fn write(&self, change: &Change<'_>) -> Result<Written, ClientError> {
        #[derive(Serialize)]
        struct Body<'b> {
            #[serde(flatten)]
            fields: Fields,
            #[serde(flatten)]
            credentials: &'b BTreeMap<&'static str, &'b str>,
        }
        let (object, server) = (&change.object, &self.destination_server);
        if !change.decision.writes() {
            return Ok(Written::Skipped);
        }
        if self.run.options.is_dry_run {
            if let Some(reason) = rejections::predict(&self.source, object, &change.source_fields) {
                return Ok(Written::Rejected(reason));
            }
            return Ok(Written::Stored {
                fields: Some(change.source_fields.clone()),
                warnings: Vec::from_iter(
                    fields::asks_for_batch_tokens(&change.source_fields).then(|| BATCH_WARNING.to_owned()),
                ),
            });
        }
        let destination_fields = object
            .get(&self.destination)
            .filter(|_| change.decision == Decision::Update);
        let (path, mut fields) = fields::request(object, &change.source_fields, destination_fields.as_ref());
        fields.extend(change.extra.clone());
        let mut body = Body {
            fields,
            credentials: &change.credentials,
        };
        let Some(path) = encode_path(&path) else {
            return Ok(Written::Rejected(
                "its name is not valid in a Vault path".to_owned(),
            ));
        };
        if change.decision == Decision::Replace {
            server.delete(&path).await?;
        }
        let mut response = server.write(&path, &body).await;
        if identifiers::retries_without(&response, &mut body.fields) {
            response = server.write(&path, &body).await;
        }
        let warnings = match response {
            Ok(response) => warnings_of(&response),
            Err(ClientError::Invalid(reason) | ClientError::NotFound(reason)) => {
                return Ok(Written::Rejected(reason));
            }
            Err(error) => return Err(error),
        };
        let fields = object.read(server, &self.destination).await?;
        Ok(Written::Stored { fields, warnings })
    }

    fn conclude(&mut self, change: &Change<'_>, write_result: Written) -> Applied {
        let (object, mut notes) = (&change.object, change.notes.clone());
        let (status, reason) = match (write_result, &change.decision) {
            (Written::Rejected(reason), Decision::Create) if self.is_optional_mount(object) => {
                (Status::NotCopied, Some(reason))
            }
            (Written::Rejected(reason), Decision::Adopt) => (
                Status::Conflict,
                Some(format!("{reason}; --overwrite disables Conclave's mount")),
            ),
            (Written::Rejected(reason), _) => (Status::Rejected, Some(reason)),
            (Written::Stored { fields, warnings }, decision) => {
                // An unknown field that has a value is among the differences.
                notes.extend(
                    warnings
                        .into_iter()
                        .filter(|warning| !Phrase::UnknownParametersWarning.is_in(warning)),
                );
                let lost_fields = differences(
                    object,
                    &change.source_fields,
                    fields.as_ref().unwrap_or(&Fields::new()),
                );
                object.set(&mut self.destination, fields);
                self.record_match(change);
                match decision {
                    _ if !lost_fields.is_empty() => {
                        let reason =
                            format!("Conclave does not store the source's {}", lost_fields.join(", "));
                        (Status::Differs, Some(reason))
                    }
                    Decision::Update => (Status::Updated, None),
                    _ => (Status::Created, None),
                }
            }
            (Written::Skipped, Decision::Held(status, reason)) => (*status, Some(reason.clone())),
            (Written::Skipped, Decision::Kept) => {
                let kept_digest = digest_of_both(
                    object,
                    &change.source_fields,
                    object.get(&self.destination).as_ref(),
                );
                self.update_record(object, |record| record.kept = Some(kept_digest));
                (Status::Kept, None)
            }
            (Written::Skipped, _) => {
                self.record_match(change);
                (Status::Unchanged, None)
            }
        };
        Applied {
            object: object.clone(),
            status,
            detail: Vec::from_iter(reason.into_iter().chain(notes)).join("; "),
        }
    }

    /// Whether the run succeeds without this mount. Older nodes reject these types.
    fn is_optional_mount(&self, object: &Object) -> bool {
        match object {
            Object::SecretMount(path) => self.source.secret_mounts.get(path).is_some_and(|mount| {
                mount.is_dynamic() || (mount.has_keys() && !self.run.options.requires_keys())
            }),
            Object::AuthMount(path) => self
                .source
                .auth_mounts
                .get(path)
                .is_some_and(Mount::is_recent_method),
            _ => false,
        }
    }

    /// Records Conclave's current state of an object as the one that an import left.
    fn record_match(&mut self, change: &Change<'_>) {
        let object = &change.object;
        let digest = object
            .get(&self.destination)
            .map(|destination_fields| digest(object, &destination_fields));
        let source_accessor = match object {
            Object::SecretMount(path) => self
                .source
                .secret_mounts
                .get(path)
                .filter(|mount| mount.is_kv())
                .map(|mount| mount.accessor.clone()),
            _ => None,
        };
        self.record_update_time(object);
        self.update_record(object, |record| {
            record.logins_digest = change.logins_digest.clone().or(record.logins_digest.take());
            record.digest = digest;
            record.set_source_accessor(source_accessor);
            (record.kept, record.pruned) = (None, None);
        });
    }
}

/// The decision without the operator's choices of this run.
fn decide(
    object: &Object,
    source_fields: &Fields,
    destination_fields: Option<&Fields>,
    record: &Record,
    is_default: bool,
) -> Decision {
    let conflict = |reason: String| match record.kept
        == Some(digest_of_both(object, source_fields, destination_fields))
    {
        true => Decision::Kept,
        false => Decision::Held(
            Status::Conflict,
            format!("{reason}; choose with --overwrite or --keep"),
        ),
    };
    let Some(destination_fields) = destination_fields else {
        return match record.digest {
            Some(_) => conflict("it was deleted in Conclave".to_owned()),
            None => Decision::Create,
        };
    };
    let different = match object {
        Object::Policy(_) => differences(object, source_fields, destination_fields)
            .join(", ")
            .replace("policy", "text"),
        _ => differences(object, source_fields, destination_fields).join(", "),
    };
    match &record.digest {
        _ if different.is_empty() => Decision::Unchanged,
        Some(imported_digest) if *imported_digest == digest(object, destination_fields) => Decision::Update,
        Some(_) => conflict(format!("it was changed in Conclave, and differs in {different}")),
        None if is_default && record.kept.is_none() => Decision::Update,
        None => conflict(format!("Conclave has its own, which differs in {different}")),
    }
}

/// A choice to keep Conclave's object holds until either side changes.
pub(super) fn digest_of_both(
    object: &Object,
    source_fields: &Fields,
    destination_fields: Option<&Fields>,
) -> String {
    digest_of(&(
        digest(object, source_fields),
        destination_fields.map(|destination_fields| digest(object, destination_fields)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::to_fields;
    use serde_json::json;

    #[test]
    fn only_what_an_import_left_is_overwritten() {
        let object = Object::Quota("logins".to_owned());
        let rate = |rate: u32| to_fields(&json!({ "rate": rate }));
        let imported = |at: u32| Record {
            digest: Some(digest(&object, &rate(at))),
            ..Record::default()
        };
        let kept_record = Record {
            kept: Some(digest_of_both(&object, &rate(2), Some(&rate(3)))),
            ..imported(1)
        };
        let (unknown, conflict) = (Record::default(), None);
        for (present, record, is_default, expected) in [
            (None, &unknown, false, Some(Decision::Create)),
            (Some(2), &unknown, false, Some(Decision::Unchanged)),
            (Some(1), &unknown, false, conflict.clone()),
            (Some(1), &unknown, true, Some(Decision::Update)),
            (Some(1), &imported(1), false, Some(Decision::Update)),
            (Some(3), &imported(1), true, conflict.clone()),
            (None, &imported(1), false, conflict.clone()),
            (Some(3), &kept_record, false, Some(Decision::Kept)),
            (Some(4), &kept_record, false, conflict.clone()),
        ] {
            let decision = decide(&object, &rate(2), present.map(rate).as_ref(), record, is_default);
            let decision =
                Some(decision).filter(|decision| !matches!(decision, Decision::Held(Status::Conflict, _)));
            assert_eq!(decision, expected, "{present:?} {record:?}");
        }
    }
}
