//! The secret that a request's target resolved to.

use conclave_cluster::{
    command::{Expected, Precondition},
    model::{Place, SecretId, SecretRecord},
    state::StateView,
};
use conclave_types::name::FullName;
use std::{borrow::Cow, io};

/// A target as it was found.
pub(super) struct Aim<'a> {
    pub(super) name: Cow<'a, FullName>,
    /// Where it was asked for by id.
    pub(super) found: Option<Found>,
}

/// A secret that was found by its id.
#[derive(Clone, Copy)]
pub(super) struct Found {
    secret: SecretId,
    /// Where it lies, or lay when it was deleted.
    pub(super) place: Place,
    revision: u64,
    is_deleted: bool,
}

impl Found {
    /// How commands name it. By its place, if it has one: that their records show.
    pub(super) fn expected(&self) -> Expected {
        match self.is_deleted {
            true => Expected::Id(self.secret),
            false => Expected::At(self.place),
        }
    }

    /// That it is still where it was found.
    pub(super) fn is_still_there(&self) -> Precondition {
        let Self { secret, place, .. } = *self;
        match self.is_deleted {
            true => Precondition::Unchanged {
                secret,
                revision: self.revision,
            },
            false => Precondition::StillThere {
                place,
                secret: Some(secret),
            },
        }
    }

    /// The same, in a state that this node has applied.
    pub(super) fn stands(&self, view: &StateView) -> io::Result<bool> {
        let now = view
            .secret(&self.secret)?
            .and_then(|record| Self::new(self.secret, &record));
        Ok(now.is_some_and(|now| now.place == self.place && now.is_deleted == self.is_deleted))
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
            place: record.place.or(deleted_from)?,
            revision: record.revision,
            is_deleted: record.place.is_none(),
        })
    }
}
