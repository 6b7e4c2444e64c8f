//! What is to become of records in one command: all of it, or nothing.

use super::{
    Record, Records, Registry, RegistryError,
    record::Opened,
    stored::{self, Layout, Stored},
};
use conclave_cluster::{
    apply,
    command::{Create, Expected, Operation, Precondition},
    model::{Action, Place, Sealed, SecretId, SecretSettings, Token},
    state::StateView,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{name::NamespacePath, random::random_bytes};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

/// Records as they are at one index, and what is to become of them. What was looked at in it has to be the same still when
/// the command is done; else whoever drafted it is asked again.
pub struct Draft<'a> {
    registry: &'a Registry,
    view: &'a StateView,
    keyring: &'a Arc<Keyring>,
    targets: BTreeMap<(Token, Token), Target>,
    read: BTreeMap<NamespacePath, Arc<Records>>,
    others: Vec<Planned>,
}

/// One step of a command.
pub struct Planned {
    /// As what the audit knows it.
    pub action: Action,
    /// What its record says beside that.
    pub what: String,
    /// What is done.
    pub operation: Operation,
    /// What has to hold before.
    pub preconditions: Vec<Precondition>,
}

/// All that a draft comes to.
#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Planned>,
    /// Where records are made that every node holds in memory.
    pub grows: BTreeSet<NamespacePath>,
    /// A namespace whose records the command depends on as a whole and also changes. Two such commands conflict.
    pub exclusive_in: Option<NamespacePath>,
}

/// Where a record is or is to be.
struct Target {
    place: Place,
    namespace: NamespacePath,
    what: String,
    are_many: bool,
    stored: Option<Stored>,
    next: Next,
}

enum Next {
    Same,
    Record(Arc<Opened>),
    Nothing,
}

/// What the record of a counting step says: those of the others said which changes it were.
const COUNTED: &str = "a change of rights was counted";
/// What the records say of what is swept.
const SWEPT: &str = "a record of what is no longer there";
const SWEPT_AT_ONCE: usize = 256;
/// The most steps: the guard that spends a use of its caller's token comes to them.
const STEPS_MAX: usize = apply::STEPS_MAX - 1;
/// The most preconditions that a draft adds to one step: those by which its caller was judged come to the first.
const LOOKED_AT_A_STEP: usize = 16;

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

    /// A record, as it is or was drafted before.
    pub fn get<R: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
    ) -> Result<Option<Arc<R>>, RegistryError> {
        let target = self.target::<R>(namespace, name)?;
        Ok(match &target.next {
            Next::Same => target.stored.as_ref().map(Stored::record).transpose()?,
            Next::Record(opened) => Some(opened.as_record()?),
            Next::Nothing => None,
        })
    }

    /// All records of a namespace that decide every call, without what was drafted.
    pub fn records(&mut self, namespace: &NamespacePath) -> Result<Arc<Records>, RegistryError> {
        if let Some(read) = self.read.get(namespace) {
            return Ok(read.clone());
        }
        let records = self.registry.records_in(self.view, self.keyring, namespace)?;
        self.read.insert(namespace.clone(), records.clone());
        Ok(records)
    }

    /// Makes or replaces a record.
    pub fn put<R: Record>(
        &mut self,
        namespace: &NamespacePath,
        name: &str,
        record: &R,
    ) -> Result<(), RegistryError> {
        let next = Opened::read(Opened::write(name, record)).expect("it was just written");
        self.target::<R>(namespace, name)?.next = Next::Record(Arc::new(next));
        Ok(())
    }

    /// Takes a record away. There need not be one.
    pub fn delete<R: Record>(&mut self, namespace: &NamespacePath, name: &str) -> Result<(), RegistryError> {
        self.target::<R>(namespace, name)?.next = Next::Nothing;
        Ok(())
    }

    /// Takes away some of what lies in a folder of which there are many, or (`None`) of what decides every call of a
    /// namespace: those after `after`. Answers after what to go on. Only for what nobody looks for any more.
    pub fn sweep(
        &mut self,
        namespace: &NamespacePath,
        folder: Option<&str>,
        after: Option<Token>,
    ) -> Result<Option<Token>, RegistryError> {
        let layout = Layout {
            keyring: self.keyring,
            namespace,
            are_many: folder.is_some(),
        };
        let store = layout.store(folder.unwrap_or_default());
        let places = self
            .view
            .places_after(SYSTEM_NAMESPACE, store, &[], after, SWEPT_AT_ONCE)?;
        let after = places.last().map(|(name, _)| *name);
        for (name, _) in places.into_iter().filter(|(_, place)| place.secret.is_some()) {
            let place = Place {
                namespace: SYSTEM_NAMESPACE,
                store,
                name,
            };
            self.others.push(Planned {
                action: Action::Delete,
                what: SWEPT.to_owned(),
                operation: Operation::Delete {
                    at: Expected::At(place),
                    recoverable_ms: None,
                },
                preconditions: Vec::new(),
            });
        }
        Ok(after)
    }

    /// Has something else done with it: a lease granted, or revoked.
    pub fn also(&mut self, step: Planned) {
        self.others.push(step);
    }

    /// Whether something was sealed with keys that are not known here.
    pub fn lacks_keys(&self) -> bool {
        let mut stored = self.targets.values().filter_map(|target| target.stored.as_ref());
        stored.any(Stored::lacks_keys) || self.read.values().any(|records| records.lack_keys())
    }

    /// The steps that do it. None: there is nothing to do.
    pub fn plan(self) -> Result<Plan, RegistryError> {
        let mut plan = Plan::default();
        let (mut looked_at, mut counters, mut in_vain) = (Vec::new(), BTreeSet::new(), None);
        looked_at.extend(self.read.values().map(|records| records.unchanged()));
        for target in self.targets.into_values() {
            let unchanged = stored::unchanged(target.place, target.stored.as_ref());
            let (action, operation) = match &target.next {
                Next::Same => {
                    looked_at.push(unchanged);
                    continue;
                }
                Next::Record(record) => {
                    if target.stored.is_none() && !target.are_many {
                        plan.grows.insert(target.namespace);
                    }
                    let operation =
                        stored::putting(self.keyring, target.place, target.stored.as_ref(), record);
                    (Action::Put, operation)
                }
                Next::Nothing => {
                    let at = Expected::At(target.place);
                    let recoverable_ms = None;
                    (Action::Delete, Operation::Delete { at, recoverable_ms })
                }
            };
            let is_there = target.stored.is_some();
            let step = Planned {
                action,
                what: target.what,
                operation,
                preconditions: vec![unchanged],
            };
            if matches!(target.next, Next::Nothing) && !is_there {
                in_vain.get_or_insert(step);
                continue;
            }
            if !target.are_many {
                counters.insert(target.place.store);
            }
            plan.steps.push(step);
        }
        let is_changed =
            |namespace: &&NamespacePath| counters.contains(&self.keyring.record_store(namespace));
        plan.exclusive_in = self.read.keys().find(is_changed).cloned();
        for store in counters {
            plan.steps.push(counting(self.view, stored::counter(store))?);
        }
        plan.steps.extend(self.others);
        if plan.steps.is_empty() {
            // That somebody tried is recorded.
            plan.steps.extend(in_vain);
        }
        let room = plan.steps.len() * LOOKED_AT_A_STEP;
        if plan.steps.len() > STEPS_MAX || !plan.steps.is_empty() && looked_at.len() > room {
            return Err(RegistryError::TooMany);
        }
        for (step, looked_at) in plan.steps.iter_mut().zip(looked_at.chunks(LOOKED_AT_A_STEP)) {
            step.preconditions.extend_from_slice(looked_at);
        }
        Ok(plan)
    }

    fn target<R: Record>(&mut self, namespace: &NamespacePath, name: &str) -> io::Result<&mut Target> {
        let layout = Layout::of::<R>(self.keyring, namespace);
        let place = layout.place(R::KIND, name);
        let key = (place.store, place.name);
        if !self.targets.contains_key(&key) {
            let stored = Stored::find(self.view, layout, place, |_| None)?;
            let target = Target {
                place,
                namespace: namespace.clone(),
                what: told::<R>(namespace, name),
                are_many: R::ARE_MANY,
                stored,
                next: Next::Same,
            };
            self.targets.insert(key, target);
        }
        Ok(self.targets.get_mut(&key).expect("it was just put there"))
    }
}

/// As audit records call a record.
pub fn told<R: Record>(namespace: &NamespacePath, name: &str) -> String {
    let name = R::audit_name(name);
    if *namespace == NamespacePath::root() {
        format!("{} {name}", R::KIND)
    } else {
        format!("{} {name} in {}", R::KIND, namespace.as_str())
    }
}

/// Goes with every change of what decides each call.
fn counting(view: &StateView, counter: Place) -> io::Result<Planned> {
    let operation = match stored::lying_at(view, &counter)? {
        Some(counter) => Operation::Configure {
            at: Expected::Id(counter),
            metadata: None,
            settings: None,
        },
        None => Operation::Create {
            place: counter,
            secret: SecretId(random_bytes()),
            create: Create {
                name: Sealed::nothing(),
                metadata: None,
                settings: SecretSettings::default(),
            },
        },
    };
    Ok(Planned {
        action: Action::Configure,
        what: COUNTED.to_owned(),
        operation,
        preconditions: Vec::new(),
    })
}
