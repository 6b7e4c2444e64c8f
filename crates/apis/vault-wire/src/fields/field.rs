//! The description of one request field: its name, its type, and what Conclave does with its value.
//!
//! A route lists its fields once. The router validates requests against that list, and `?help=1` and the
//! OpenAPI document are generated from it.

use super::{Fields, Kind, hints::FormHints};
use crate::errors::VaultError;

/// One field of a request.
#[derive(Clone, Copy)]
pub struct Field {
    pub name: &'static str,
    pub kind: Kind,
    /// What the field does, in a sentence. For a rejected field, why it is not supported.
    pub about: &'static str,
    pub class: Class,
    pub location: Location,
    pub warning: Option<Warning>,
    pub hints: FormHints,
}

/// Returns a warning if the request's value for the field deserves one.
pub(crate) type Warning = fn(&Fields, &Field) -> Option<String>;

/// What Conclave does with a field's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// The value has the documented effect.
    Enforced,
    /// The value changes no behaviour, and no value could restrict access.
    Informational,
    /// The value could restrict access and is not implemented, so only its default is accepted.
    Rejected {
        /// The values that are accepted besides the empty value of the field's type.
        accepted: &'static [&'static str],
    },
    /// Like `Rejected`, but the handler returns the error, usually for the whole request.
    RejectedByHandler,
}

/// Where a request carries a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Location {
    Body,
    /// The query string of a read or a list.
    Query,
}

/// An enforced body field. The methods of [`Field`] give it another class or location.
pub const fn field(name: &'static str, kind: Kind, description: &'static str) -> Field {
    Field {
        name,
        kind,
        about: description,
        class: Class::Enforced,
        location: Location::Body,
        warning: None,
        hints: FormHints::NONE,
    }
}

/// The query parameters by which Vault Enterprise reads a secret from a snapshot. Ignoring them would return
/// or overwrite the current value.
pub const SNAPSHOT_FIELDS: [Field; 2] = [
    field("read_snapshot_id", Kind::Text, "Snapshots cannot be loaded.")
        .rejected()
        .in_query(),
    field("recover_snapshot_id", Kind::Text, "Snapshots cannot be loaded.")
        .rejected()
        .in_query(),
];

impl Field {
    /// Marks a field that no caller expects to change behaviour: a label, or a copy of a path parameter.
    pub const fn informational(mut self) -> Self {
        self.class = Class::Informational;
        self
    }

    /// Marks an informational field that changes Vault's behaviour. Setting it returns a warning.
    pub const fn without_effect(self) -> Self {
        self.informational().with_warning(|fields, field| {
            let warning = format!("{} has no effect. {}", field.name, field.about);
            fields.is_set(field).then_some(warning)
        })
    }

    /// Marks a field that is accepted only with an empty value: `null`, `false`, `0`, `""`, `[]` or `{}`.
    pub const fn rejected(self) -> Self {
        self.rejected_unless(&[])
    }

    /// Like [`Self::rejected`], for a field whose default is not empty.
    pub const fn rejected_unless(mut self, accepted_values: &'static [&'static str]) -> Self {
        self.class = Class::Rejected {
            accepted: accepted_values,
        };
        self
    }

    /// Marks a field that the route's handler rejects with an error of its own.
    pub const fn rejected_by_handler(mut self) -> Self {
        self.class = Class::RejectedByHandler;
        self
    }

    /// Marks a query parameter of a read or a list.
    pub const fn in_query(mut self) -> Self {
        self.location = Location::Query;
        self
    }

    /// Adds a warning, which [`Fields::warnings`] returns.
    pub const fn with_warning(mut self, warning: Warning) -> Self {
        self.warning = Some(warning);
        self
    }

    /// The error for a rejected field that has a value.
    pub(super) fn unsupported(&self) -> VaultError {
        VaultError::field(self.name, format!("it is not supported. {}", self.about))
    }
}

impl Class {
    /// The name of the class in the help text and the OpenAPI document.
    pub fn name(self) -> &'static str {
        match self {
            Self::Enforced => "enforced",
            Self::Informational => "informational",
            Self::Rejected { .. } | Self::RejectedByHandler => "rejected",
        }
    }
}
