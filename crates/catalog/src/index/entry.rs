//! A secret, as the index has it: little, for there may be millions.

use super::HeldVersions;
use crate::metadata::Removal;
use conclave_cluster::model::{SecretId, SecretSettings};
use conclave_types::name::{SecretName, StorePath};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A secret that has a name. It never changes but for what is remembered of its versions.
pub struct Entry {
    /// Its id.
    pub secret: SecretId,
    /// Where it lies, or lay before it was deleted.
    pub store: Arc<StorePath>,
    /// Its name there.
    pub name: SecretName,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// Nothing is said of most.
    said: Option<Box<Said>>,
    /// Most are never listed.
    seen: Mutex<Option<Box<Seen>>>,
}

/// What is said of a secret, as far as listings show it or look for it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Said {
    /// In words.
    pub description: Box<str>,
    /// By which it is found.
    pub tags: Box<[Box<str>]>,
    /// What kind of secret a dialect takes it for.
    pub kind: Box<str>,
    /// The products that own it in Scaleway's API.
    pub used_by: Box<[Box<str>]>,
    /// State time in milliseconds when a caller last changed this, or its name; 0: never.
    pub changed_ms: u64,
    /// Whether it is protected, and how its versions end by themselves; nothing else.
    pub settings: SecretSettings,
    /// Set while it is deleted recoverably.
    pub deletion: Option<Removal>,
}

/// What was read of a secret's versions.
#[derive(Clone, Default)]
pub struct Seen {
    /// Which there are.
    pub versions: HeldVersions,
    /// How many are not destroyed.
    pub count: u32,
    /// State time in milliseconds from which it has to be read again, also if nobody writes the secret.
    pub until_ms: u64,
    /// How many entries of the log were in the state that it was read from.
    pub entries: u64,
}

#[cfg(test)]
thread_local! {
    /// How often a test looked at what an entry says: what listings cost.
    pub static LOOKS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl Entry {
    /// One of whose versions nothing was read yet.
    pub fn new(secret: SecretId, store: Arc<StorePath>, name: SecretName, made_ms: u64, said: Said) -> Self {
        Self {
            secret,
            store,
            name,
            made_ms,
            said: (said != Said::default()).then(|| said.into()),
            seen: Mutex::default(),
        }
    }

    /// Whether another says the same of the same secret.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.secret == other.secret
            && self.name == other.name
            && self.store == other.store
            && self.made_ms == other.made_ms
            && self.said == other.said
    }

    /// What is said of it, unless that is nothing.
    pub fn said(&self) -> Option<&Said> {
        #[cfg(test)]
        LOOKS.set(LOOKS.get() + 1);
        self.said.as_deref()
    }

    /// Its deletion, while that can be undone.
    pub fn deletion(&self) -> Option<Removal> {
        self.said()?.deletion
    }

    /// State time in milliseconds when a caller last changed anything but its versions.
    pub fn updated_ms(&self) -> u64 {
        let said = self.said();
        let deleted_ms = said.and_then(|said| Some(said.deletion?.since_ms));
        deleted_ms.unwrap_or_else(|| said.map_or(0, |said| said.changed_ms).max(self.made_ms))
    }

    /// The folder that it lies in, which is empty or ends in `/`, and its name there.
    pub fn path(&self) -> (&str, &str) {
        #[cfg(test)]
        LOOKS.set(LOOKS.get() + 1);
        let name = self.name.as_str();
        let slash = name.bytes().rposition(|byte| byte == b'/');
        name.split_at(slash.map_or(0, |slash| slash + 1))
    }

    /// What was last read of its versions, if anything was.
    pub fn seen(&self) -> Option<Seen> {
        self.lock().as_deref().cloned()
    }

    /// Notes what was read of its versions, unless something newer is noted.
    pub fn note(&self, seen: &Seen) {
        let mut noted = self.lock();
        if noted.as_ref().is_none_or(|noted| noted.entries <= seen.entries) {
            *noted = Some(seen.clone().into());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<Seen>>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Said {
    /// Whether versions end by themselves, unless they say otherwise.
    pub fn is_ephemeral(&self) -> bool {
        self.settings.default_lifetime_ms.is_some() || self.settings.default_disclosures.is_some()
    }
}
