//! Request fields of version 2 that both its routes and its handlers use.

use conclave_vault::fields::{Field, Kind, field};

/// Some clients repeat the secret's name in the body.
pub(super) const PATH: Field = field("path", Kind::Any, "Ignored: the URL names the secret.").informational();

const VERSION: Field = field(
    "version",
    Kind::Integer,
    "The version that a read returns; 0 for the current one.",
)
.in_query();

pub(super) const SUBKEYS: [Field; 2] = [
    VERSION,
    field(
        "depth",
        Kind::Integer,
        "How many levels of fields are returned; 0 for all.",
    )
    .in_query(),
];

pub(super) const DATA: [Field; 4] = [
    PATH,
    VERSION,
    field(
        "data",
        Kind::Object,
        "The object that is written, or the patch to the current one.",
    ),
    field(
        "options",
        Kind::Object,
        "Optionally `cas`: the expected current version, or 0 if the secret must not exist.",
    ),
];

pub(super) const VERSIONS: [Field; 2] = [
    PATH,
    field("versions", Kind::Versions, "The numbers of the versions."),
];

pub(super) const EXCLUDE_DELETED: Field = field(
    "exclude_deleted",
    Kind::Flag,
    "Whether a list leaves out secrets whose current version is deleted.",
)
.in_query();
