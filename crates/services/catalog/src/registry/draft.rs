//! Optimistic transactions on registry records. A draft becomes one atomic command.

use super::{
    CorruptRecordError, HistoryView, Record, RecordChange, Records, Registry, RegistryError,
    record::DecryptedRecord,
    stored::{self, Layout, StoredRecord},
};
use conclave_cluster::{
    apply,
    command::{Create, Operation, Precondition, SecretRef},
    model::{Action, Ciphertext, NameHmac, NameKey, SecretId, SecretSettings},
    state::StateView,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{audit_details, name::NamespacePath, random::random_bytes};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

/// Pending changes to records, on top of the state at one Raft index. Everything that the draft read becomes
/// a precondition of the command. If any of it has changed by then, the command fails and the change is
/// drafted again.
pub struct Draft<'a> {
    registry: &'a Registry,
    view: &'a StateView,
    keyring: &'a Arc<Keyring>,
    targets: BTreeMap<(NameHmac, NameHmac), Target>,
    read: BTreeMap<NamespacePath, Arc<Records>>,
    others: Vec<DraftStep>,
}

/// One step of a command.
pub struct DraftStep {
    /// The action to audit.
    pub action: Action,
    /// The `detail` of the audit entry.
    pub what: String,
    /// The operation to apply.
    pub operation: Operation,
    /// The conditions that must hold before the step.
    pub preconditions: Vec<Precondition>,
}

/// The steps that a draft compiles to.
#[derive(Default)]
pub struct Plan {
    pub steps: Vec<DraftStep>,
    /// What the steps change for history, by their position.
    pub changes: BTreeMap<usize, RecordChange>,
    /// The namespaces that gain in-memory records.
    pub grows: BTreeSet<NamespacePath>,
    /// A namespace whose records the command depends on as a whole and also changes. Two such commands conflict.
    pub exclusive_in: Option<NamespacePath>,
}

/// A record that the draft has read or changed.
struct Target {
    name_key: NameKey,
    namespace: NamespacePath,
    audit_detail: String,
    are_many: bool,
    stored_record: Option<StoredRecord>,
    next: PendingChange,
    view_of: fn(&DecryptedRecord) -> Result<Option<HistoryView>, CorruptRecordError>,
    built_in_view: fn(&DecryptedRecord) -> Option<HistoryView>,
    member_name: fn(&Draft<'_>, &NamespacePath, &str, &str) -> Option<String>,
    /// See [`Draft::summarize`].
    summary: Option<String>,
    /// For a marker: the built-in record whose deletion it records.
    deleted_built_in: Option<(NameKey, HistoryView)>,
}

enum PendingChange {
    Same,
    Record(Arc<DecryptedRecord>),
    Nothing,
}

/// The audit `detail` of a deletion by [`Draft::sweep`].
const SWEEP_DETAIL: &str = "a record of what is no longer there";
const SWEEP_BATCH: usize = 256;
/// The maximum number of steps. One is reserved for the guard that spends a use of the caller's token.
const STEPS_MAX: usize = apply::STEPS_MAX - 1;
/// The maximum number of read preconditions that a draft adds to one step. It leaves room for the caller's
/// authorization preconditions, which go on the first step.
const PRECONDITIONS_PER_STEP: usize = 16;

impl<'a> Draft<'a> {
    pub(super) fn new(registry: &'a Registry, view: &'a StateView, keyring: &'a Arc<Keyring>) -> Self {
        Self {
            registry,
            view,
            keyring,
            targets: BTreeMap::new(),
            read: BTreeMap::new(),
            others: Vec::new(),
        }
    }

    /// Returns a record, including this draft's changes to it.
    pub fn get<R: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
    ) -> Result<Option<Arc<R>>, RegistryError> {
        let target = self.target::<R>(namespace, name)?;
        Ok(match &target.next {
            PendingChange::Same => target
                .stored_record
                .as_ref()
                .map(StoredRecord::record)
                .transpose()?,
            PendingChange::Record(record) => Some(record.as_record()?),
            PendingChange::Nothing => None,
        })
    }

    /// Returns a record as it was before this draft, or else as this draft creates it. The command does not depend on it.
    pub fn peek<R: Record>(&self, namespace: &NamespacePath, name: &str) -> Option<Arc<R>> {
        let layout = Layout::of::<R>(self.keyring, namespace);
        let name_key = layout.name_key(R::KIND, name);
        if let Some(stored_record) = StoredRecord::find(self.view, layout, name_key, |_| None).ok()? {
            return stored_record.record().ok();
        }
        match &self.targets.get(&(name_key.store, name_key.name))?.next {
            PendingChange::Record(record) => record.as_record().ok(),
            PendingChange::Same | PendingChange::Nothing => None,
        }
    }

    /// Returns all in-memory records of a namespace, without this draft's changes.
    pub fn records(&mut self, namespace: &NamespacePath) -> Result<Arc<Records>, RegistryError> {
        if let Some(read) = self.read.get(namespace) {
            return Ok(read.clone());
        }
        let records = self.registry.records_in(self.view, self.keyring, namespace)?;
        self.read.insert(namespace.clone(), records.clone());
        Ok(records)
    }

    /// The version that decides which fields a record may have.
    pub fn state_machine_version(&self) -> u32 {
        self.registry.cluster.state_machine_version()
    }

    /// Creates or replaces a record.
    pub fn put<R: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
        record: &R,
    ) -> Result<(), RegistryError> {
        let next = DecryptedRecord::decode(DecryptedRecord::encode(name, record))
            .expect("the record was just serialized");
        self.target::<R>(namespace, name)?.next = PendingChange::Record(Arc::new(next));
        Ok(())
    }

    /// Deletes a record, which need not exist.
    pub fn delete<R: Record>(&mut self, namespace: &NamespacePath, name: &str) -> Result<(), RegistryError> {
        self.target::<R>(namespace, name)?.next = PendingChange::Nothing;
        Ok(())
    }

    /// Deletes a `record` that is built in, and stores a `marker` of that under the same name.
    pub fn delete_built_in<R: Record, M: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
        record: &R,
        marker: &M,
    ) -> Result<(), RegistryError> {
        self.delete::<R>(namespace, name)?;
        self.put(namespace, name, marker)?;
        let target = self.target::<R>(namespace, name)?;
        // A record that was never stored has no step, so the marker's carries its history.
        let deleted_built_in = match target.stored_record {
            None => record.history_view(name).map(|view| (target.name_key, view)),
            Some(_) => None,
        };
        self.target::<M>(namespace, name)?.deleted_built_in = deleted_built_in;
        Ok(())
    }

    /// Stores a record that is built in, and deletes the marker of [`Self::delete_built_in`].
    pub fn put_built_in<R: Record, M: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
        record: &R,
    ) -> Result<(), RegistryError> {
        if self.target::<M>(namespace, name)?.stored_record.is_some() {
            self.target::<R>(namespace, name)?.built_in_view = |_| None;
        }
        self.delete::<M>(namespace, name)?;
        self.put(namespace, name, record)
    }

    /// Describes a record's change for history and the audit log, if "created" or "deleted" would mislead.
    pub fn summarize<R: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
        summary: String,
    ) -> Result<(), RegistryError> {
        self.target::<R>(namespace, name)?.summary = Some(summary);
        Ok(())
    }

    /// Deletes one batch of records, starting after the cursor `after`, and returns the next cursor. `folder`
    /// selects a folder of on-demand records, and `None` the namespace's in-memory records. Use this only for
    /// records that nothing looks up any more.
    pub fn sweep(
        &mut self,
        namespace: &NamespacePath,
        folder: Option<&str>,
        after: Option<NameHmac>,
    ) -> Result<Option<NameHmac>, RegistryError> {
        let layout = Layout {
            keyring: self.keyring,
            namespace,
            are_many: folder.is_some(),
        };
        let store = layout.store(folder.unwrap_or_default());
        let rows = self
            .view
            .list_name_keys_after(SYSTEM_NAMESPACE, store, &[], after, SWEEP_BATCH)?;
        let after = rows.last().map(|(name, _)| *name);
        for (name, _) in rows.into_iter().filter(|(_, row)| row.secret.is_some()) {
            let name_key = NameKey {
                namespace: SYSTEM_NAMESPACE,
                store,
                name,
            };
            self.others.push(DraftStep {
                action: Action::Delete,
                what: SWEEP_DETAIL.to_owned(),
                operation: Operation::Delete {
                    at: SecretRef::At(name_key),
                    recoverable_ms: None,
                },
                preconditions: Vec::new(),
            });
        }
        Ok(after)
    }

    /// Adds another step to the command, such as granting or revoking a lease.
    pub fn add_step(&mut self, step: DraftStep) {
        self.others.push(step);
    }

    /// Whether a record was encrypted with a key that this node has not loaded.
    pub fn lacks_keys(&self) -> bool {
        let mut stored_records = self
            .targets
            .values()
            .filter_map(|target| target.stored_record.as_ref());
        stored_records.any(StoredRecord::lacks_keys) || self.read.values().any(|records| records.lacks_keys())
    }

    /// Compiles the draft to steps. There are none if there is nothing to do.
    pub fn plan(self) -> Result<Plan, RegistryError> {
        let mut plan = Plan::default();
        let (mut read_preconditions, mut counters, mut noop_delete) = (Vec::new(), BTreeSet::new(), None);
        read_preconditions.extend(self.read.values().map(|records| records.unchanged()));
        let changes: Vec<_> = self
            .targets
            .values()
            .map(|target| self.change_of(target))
            .collect();
        for (target, change) in self.targets.into_values().zip(changes) {
            let precondition = stored::unchanged(target.name_key, target.stored_record.as_ref());
            let (action, operation) = match &target.next {
                PendingChange::Same => {
                    read_preconditions.push(precondition);
                    continue;
                }
                PendingChange::Record(record) => {
                    if target.stored_record.is_none() && !target.are_many {
                        plan.grows.insert(target.namespace);
                    }
                    let operation = stored::put_operation(
                        self.keyring,
                        target.name_key,
                        target.stored_record.as_ref(),
                        record,
                    );
                    (Action::Put, operation)
                }
                PendingChange::Nothing => {
                    let secret_ref = SecretRef::At(target.name_key);
                    let recoverable_ms = None;
                    (
                        Action::Delete,
                        Operation::Delete {
                            at: secret_ref,
                            recoverable_ms,
                        },
                    )
                }
            };
            let exists = target.stored_record.is_some();
            let step = DraftStep {
                action,
                what: target.audit_detail,
                operation,
                preconditions: vec![precondition],
            };
            if matches!(target.next, PendingChange::Nothing) && !exists {
                noop_delete.get_or_insert(step);
                continue;
            }
            if !target.are_many {
                counters.insert(target.name_key.store);
            }
            plan.changes
                .extend(change.map(|change| (plan.steps.len(), change)));
            plan.steps.push(step);
        }
        let is_changed =
            |namespace: &&NamespacePath| counters.contains(&self.keyring.record_store(namespace));
        plan.exclusive_in = self.read.keys().find(is_changed).cloned();
        for store in counters {
            plan.steps
                .push(increment_step(self.view, stored::counter(store))?);
        }
        plan.steps.extend(self.others);
        if plan.steps.is_empty() {
            // Audit the attempt to delete a record that does not exist.
            plan.steps.extend(noop_delete);
        }
        let capacity = plan.steps.len() * PRECONDITIONS_PER_STEP;
        if plan.steps.len() > STEPS_MAX || !plan.steps.is_empty() && read_preconditions.len() > capacity {
            return Err(RegistryError::TooMany);
        }
        for (step, preconditions) in plan
            .steps
            .iter_mut()
            .zip(read_preconditions.chunks(PRECONDITIONS_PER_STEP))
        {
            step.preconditions.extend_from_slice(preconditions);
        }
        Ok(plan)
    }

    /// `None` if history does not see the target change.
    fn change_of(&self, target: &Target) -> Option<RecordChange> {
        if let Some((name_key, view)) = &target.deleted_built_in {
            let change = RecordChange::new(
                &target.namespace,
                *name_key,
                Some(Some(view.clone())),
                None,
                &|_, _| None,
            )?;
            let summary = self
                .targets
                .get(&(name_key.store, name_key.name))?
                .summary
                .clone();
            return Some(RecordChange { summary, ..change });
        }
        let after = match &target.next {
            PendingChange::Same => return None,
            PendingChange::Record(record) => (target.view_of)(record).ok()?,
            PendingChange::Nothing => None,
        };
        let before = match target.stored_record.as_ref().map(|record| &record.content) {
            None => Some(match &target.next {
                PendingChange::Record(record) => (target.built_in_view)(record),
                PendingChange::Same | PendingChange::Nothing => None,
            }),
            Some(content) => content
                .as_ref()
                .ok()
                .and_then(|record| (target.view_of)(record).ok()),
        };
        let member_name = |field: &str, id: &str| (target.member_name)(self, &target.namespace, field, id);
        let change = RecordChange::new(&target.namespace, target.name_key, before, after, &member_name)?;
        let summary = target.summary.clone();
        Some(RecordChange { summary, ..change })
    }

    fn target<R: Record>(&mut self, namespace: &NamespacePath, name: &str) -> io::Result<&mut Target> {
        let layout = Layout::of::<R>(self.keyring, namespace);
        let name_key = layout.name_key(R::KIND, name);
        let key = (name_key.store, name_key.name);
        if !self.targets.contains_key(&key) {
            let stored_record = StoredRecord::find(self.view, layout, name_key, |_| None)?;
            let target = Target {
                name_key,
                namespace: namespace.clone(),
                audit_detail: audit_description::<R>(namespace, name),
                are_many: R::ARE_MANY,
                stored_record,
                next: PendingChange::Same,
                view_of: |record| Ok(record.as_record::<R>()?.history_view(&record.name)),
                built_in_view: |record| record.as_record::<R>().ok()?.built_in_view(&record.name),
                member_name: R::member_name,
                summary: None,
                deleted_built_in: None,
            };
            self.targets.insert(key, target);
        }
        Ok(self.targets.get_mut(&key).expect("the target was just inserted"))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `add_step`")]
    pub fn also(&mut self, step: DraftStep) {
        self.add_step(step)
    }
}

/// Describes a record for the audit log.
pub fn audit_description<R: Record>(namespace: &NamespacePath, name: &str) -> String {
    let name = R::audit_name(name);
    if *namespace == NamespacePath::root() {
        format!("{} {name}", R::KIND)
    } else {
        format!("{} {name} in {}", R::KIND, namespace.as_str())
    }
}

/// Builds the step that increments a namespace's change counter. Every change to an in-memory record needs
/// one.
fn increment_step(view: &StateView, counter: NameKey) -> io::Result<DraftStep> {
    let operation = match view.secret_at(&counter)? {
        Some(counter) => Operation::Configure {
            at: SecretRef::Id(counter),
            metadata: None,
            settings: None,
        },
        None => Operation::Create {
            place: counter,
            secret: SecretId(random_bytes()),
            create: Create {
                name: Ciphertext::nothing(),
                metadata: None,
                settings: SecretSettings::default(),
            },
        },
    };
    Ok(DraftStep {
        action: Action::Configure,
        what: audit_details::PERMISSION_COUNTER.to_owned(),
        operation,
        preconditions: Vec::new(),
    })
}
