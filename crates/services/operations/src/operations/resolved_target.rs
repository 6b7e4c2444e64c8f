//! The secret that a request's target resolved to.

use conclave_cluster::{
    command::{Precondition, SecretRef},
    model::{NameKey, SecretId, SecretRecord},
    state::StateView,
};
use conclave_types::name::FullName;
use std::{borrow::Cow, io};

/// A resolved target.
pub(super) struct ResolvedTarget<'a> {
    pub(super) name: Cow<'a, FullName>,
    /// Set if the request named the secret by ID.
    pub(super) secret_by_id: Option<SecretById>,
}

/// A secret that was looked up by ID.
#[derive(Clone, Copy)]
pub(super) struct SecretById {
    secret: SecretId,
    /// Its name key, or the one that it had when it was deleted.
    pub(super) name_key: NameKey,
    revision: u64,
    is_deleted: bool,
}

impl SecretById {
    /// How commands refer to it: by name key if it has one, so that their audit entries are indexed under it.
    pub(super) fn secret_ref(&self) -> SecretRef {
        match self.is_deleted {
            true => SecretRef::Id(self.secret),
            false => SecretRef::At(self.name_key),
        }
    }

    /// The precondition that it has not been renamed, deleted or restored since the lookup.
    pub(super) fn unchanged_precondition(&self) -> Precondition {
        let Self { secret, name_key, .. } = *self;
        match self.is_deleted {
            true => Precondition::Unchanged {
                secret,
                revision: self.revision,
            },
            false => Precondition::StillThere {
                place: name_key,
                secret: Some(secret),
            },
        }
    }

    /// Checks the same condition against local state.
    pub(super) fn is_unchanged(&self, view: &StateView) -> io::Result<bool> {
        let now = view
            .secret(&self.secret)?
            .and_then(|record| Self::new(self.secret, &record));
        Ok(now.is_some_and(|now| now.name_key == self.name_key && now.is_deleted == self.is_deleted))
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    pub(super) fn secret(&self) -> SecretId {
        self.secret
    }

    pub(super) fn new(secret: SecretId, record: &SecretRecord) -> Option<Self> {
        let deleted_from = record.deleted.map(|deletion| deletion.place);
        Some(Self {
            secret,
            name_key: record.place.or(deleted_from)?,
            revision: record.revision,
            is_deleted: record.place.is_none(),
        })
    }
}
