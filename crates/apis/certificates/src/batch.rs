//! Changes of a mount's records that apply atomically, and their proposal.
//!
//! A batch holds plaintext, and is encrypted for each attempt: an audit entry's details must never be proposed twice.

use crate::{
    CertificateStore, Item, ItemContent, ItemKey, Result,
    items::{self, item_handle},
    layout::{Layout, NewRecord},
};
use conclave_audit::{CertificateDetails, PlainRecord, Subject};
use conclave_cluster::{
    apply::PRECONDITIONS_MAX,
    command::{Command, Grant, MetadataRead, Operation, Outcome, Precondition, Step, StepRejection},
    model::{Action, LeaseId},
    node::CommandResponse,
};
use conclave_service::operations::{Caller, OperationError};
use conclave_types::random::random_bytes;
use futures::{FutureExt, future::BoxFuture};
use zeroize::Zeroizing;

const ITEM_BYTES_MAX: usize = 256 * 1024;

/// Changes that apply together or not at all.
#[derive(Default)]
pub struct Batch {
    changes: Vec<(Change, Option<AuditNote>)>,
    preconditions: Vec<Precondition>,
}

enum Change {
    Create {
        kind: u8,
        group: String,
        name: String,
        json: Zeroizing<Vec<u8>>,
        lifetime_ms: Option<u64>,
        survives_restore: bool,
    },
    Replace {
        kind: u8,
        lease: LeaseId,
        revision: u64,
        json: Zeroizing<Vec<u8>>,
    },
    /// An operation on a record. That the record is gone is a conflict.
    Record(Box<Operation>),
    /// An engine's operation on another lease.
    Lease(Box<Operation>),
}

/// What a step's audit entry says.
pub(crate) struct AuditNote {
    pub action: Action,
    pub detail: String,
    pub certificate: Option<Box<CertificateDetails>>,
}

/// Whether a command depends on the caller's authorization.
#[derive(Clone, Copy)]
pub(crate) enum Authorization {
    /// It does, and a denial is audited as this action.
    Checked(Action),
    /// It only completes what an authorized command began.
    Skipped,
}

/// The outcome of a command that has this crate's changes, followed by an engine's.
#[derive(PartialEq, Eq)]
pub(crate) enum Attempt {
    Applied,
    /// One of the former conflicted. This node has applied what it conflicted with.
    Conflict,
}

impl Batch {
    /// Creates an item. It conflicts if the key is taken.
    pub fn create<T: ItemContent>(&mut self, key: ItemKey<'_>, content: &T, lifetime_ms: Option<u64>) {
        let change = Change::Create {
            kind: T::KIND,
            group: key.group.to_owned(),
            name: key.name.to_owned(),
            json: items::encode(key, content),
            lifetime_ms,
            survives_restore: T::SURVIVES_RESTORE,
        };
        self.changes.push((change, None));
    }

    /// Replaces an item's content. It conflicts if the item has changed or is gone.
    pub fn replace<T: ItemContent>(&mut self, item: &Item<T>, content: &T) {
        let change = Change::Replace {
            kind: T::KIND,
            lease: item.lease,
            revision: item.revision,
            json: items::encode(item.key(), content),
        };
        self.changes.push((change, None));
    }

    /// Sets the lifetime, from now, of an item that was created with one. It conflicts if the item is gone.
    pub fn renew<T: ItemContent>(&mut self, item: &Item<T>, lifetime_ms: u64) {
        let lease = item.lease;
        self.add(Operation::Renew { lease, lifetime_ms }, None);
    }

    /// Deletes an item. It conflicts if the item has changed or is gone.
    pub fn delete<T: ItemContent>(&mut self, item: &Item<T>) {
        // Only a replacement checks the revision.
        self.replace(item, &item.content);
        self.add(removal(item.lease), None);
    }

    /// Makes the batch conflict if a registry record has changed.
    pub fn require(&mut self, precondition: Precondition) {
        self.preconditions.push(precondition);
    }

    /// Adds an audit entry that describes the batch. Changes of items have none of their own.
    pub fn audit(&mut self, detail: String) {
        self.push(Action::Operate, detail, Operation::Look(MetadataRead::Other));
    }

    /// Adds an audited operation on another lease.
    pub fn push(&mut self, action: Action, detail: String, operation: Operation) {
        let note = AuditNote {
            action,
            detail,
            certificate: None,
        };
        self.changes
            .push((Change::Lease(Box::new(operation)), Some(note)));
    }

    pub(crate) fn add(&mut self, operation: Operation, note: Option<AuditNote>) {
        self.changes.push((Change::Record(Box::new(operation)), note));
    }
}

impl Change {
    fn operation(&self, layout: &Layout) -> Result<Operation> {
        if let Self::Create { json, .. } | Self::Replace { json, .. } = self
            && json.len() > ITEM_BYTES_MAX
        {
            return Err(OperationError::TooLarge {
                size_bytes: json.len(),
                limit_bytes: ITEM_BYTES_MAX,
            });
        }
        Ok(match self {
            Self::Create {
                kind,
                group,
                name,
                json,
                lifetime_ms,
                survives_restore,
            } => {
                // The ID is random, because that of a deleted lease stays taken for a minute.
                let record = NewRecord {
                    kind: *kind,
                    lease: LeaseId::unaudited(random_bytes()),
                    handle: item_handle(layout, ItemKey { group, name }),
                    lifetime_ms: *lifetime_ms,
                };
                Operation::Grant(Grant {
                    // No lease with limited uses survives a restore (rule 16). This use is never spent.
                    uses: (!survives_restore).then_some(1),
                    ..layout.grant(&record, json)
                })
            }
            Self::Replace {
                kind,
                lease,
                revision,
                json,
            } => Operation::Refill {
                lease: *lease,
                content: layout.encrypt(*kind, *lease, json),
                at_revision: *revision,
            },
            Self::Record(operation) | Self::Lease(operation) => Operation::clone(operation),
        })
    }
}

pub(crate) fn removal(lease: LeaseId) -> Operation {
    let release = false;
    Operation::Revoke { lease, release }
}

impl CertificateStore {
    /// Applies a batch, if the caller's authorization still holds.
    ///
    /// # Errors
    /// `Changing` after a conflict, once this node has applied what changed.
    pub fn commit<'a>(&'a self, caller: &'a Caller, batch: Batch) -> BoxFuture<'a, Result<()>> {
        async move {
            let authorization = Authorization::Checked(Action::Put);
            match self
                .propose(caller, authorization, &batch, &Batch::default())
                .await?
            {
                Attempt::Applied => Ok(()),
                Attempt::Conflict => Err(OperationError::Changing),
            }
        }
        .boxed()
    }

    /// Proposes `own` and an engine's batch as one command. A conflict in the latter is `Changing`.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        authorization: Authorization,
        own: &Batch,
        engine_batch: &Batch,
    ) -> Result<Attempt> {
        let (app, deadline) = (&self.app, self.app.deadline());
        let steps = self.steps(caller, own, engine_batch)?;
        let response = match authorization {
            Authorization::Checked(action) => {
                let operations = &app.operations;
                operations
                    .propose_for_engine(caller, action, &self.path, steps, deadline)
                    .await?
            }
            Authorization::Skipped => {
                let guards = Vec::new();
                Some(app.cluster.propose(Command { guards, steps }, deadline).await?)
            }
        };
        let Some(CommandResponse {
            index,
            outcome: Outcome::Refused { step, refusal },
            ..
        }) = response
        else {
            return Ok(Attempt::Applied);
        };
        let step = usize::from(step);
        let rejected_change = own.changes.iter().chain(&engine_batch.changes).nth(step);
        let is_conflict = match refusal {
            StepRejection::Changed | StepRejection::AlreadyExists => true,
            StepRejection::NotFound | StepRejection::LeaseEnded { .. } => {
                !matches!(rejected_change, Some((Change::Lease(_), _)))
            }
            _ => false,
        };
        if !is_conflict {
            return Err(refusal.into());
        }
        if !app.cluster.wait_applied(index, deadline).await {
            return Err(OperationError::NoMajority);
        }
        match step < own.changes.len() {
            true => Ok(Attempt::Conflict),
            false => Err(OperationError::Changing),
        }
    }

    /// A step for each change, in order, followed by steps that only have preconditions.
    fn steps(&self, caller: &Caller, own: &Batch, engine_batch: &Batch) -> Result<Vec<Step>> {
        let layout = self.layout()?;
        let mut steps = Vec::with_capacity(own.changes.len() + engine_batch.changes.len());
        for (change, note) in own.changes.iter().chain(&engine_batch.changes) {
            let operation = change.operation(&layout)?;
            steps.push(match note {
                Some(note) => {
                    let mut details =
                        PlainRecord::new(caller, &self.app.node_name, Subject::Store(&self.path));
                    details.detail = Some(note.detail.as_str().into());
                    details.certificate.clone_from(&note.certificate);
                    details.step_for(&self.app.cluster, &layout.keyring, caller, note.action, operation)
                }
                None => unaudited_step(operation),
            });
        }
        let preconditions = [&own.preconditions[..], &engine_batch.preconditions[..]].concat();
        // The first step also gets the caller's preconditions.
        steps.extend(preconditions.chunks(PRECONDITIONS_MAX / 4).map(|chunk| Step {
            preconditions: chunk.to_vec(),
            ..unaudited_step(Operation::Tick)
        }));
        Ok(steps)
    }
}

pub(crate) fn unaudited_step(operation: Operation) -> Step {
    Step {
        preconditions: Vec::new(),
        operation,
        audit: None,
    }
}
