//! The `store/` routes, which reach the secrets of any KV mount in any namespace.
//!
//! | module | purpose |
//! |---|---|
//! | `mount` | resolving a request's location, and authorizing the caller in it |
//! | `read` | listings, metadata and values |
//! | `search` | the fuzzy search of all mounts |
//! | `searched_mounts` | the mounts that it and the overview visit |
//! | `overview` | the secrets that are due or were written last, in all mounts |
//! | `write` | new versions, and the active version |
//! | `delete` | deleting, undeleting and destroying |
//! | `rename` | moving a secret to another name |
//! | `metadata` | editing metadata |
//! | `recover` | bringing a version back from a backup |
//! | `browse` | one level of a directory, and the caller's permissions on a secret |

pub(super) mod browse;
pub(super) mod delete;
pub(super) mod metadata;
pub(super) mod mount;
pub(super) mod overview;
pub(super) mod read;
pub(super) mod recover;
pub(super) mod rename;
pub(super) mod search;
mod searched_mounts;
pub(super) mod write;

use crate::{audit::invalid_field, call::Json, errors::NativeError};
use conclave_cluster::model::Version;
use conclave_proto::store::{ListSecrets, VersionsChanged};
use conclave_types::name::SecretName;

fn parse_version(field: &str, number: u32) -> Result<Version, NativeError> {
    Version::new(number).ok_or_else(|| invalid_field(field, "must be greater than 0"))
}

/// The number of entries in a page of a listing.
fn parse_page_limit(limit: Option<usize>) -> Result<usize, NativeError> {
    let limit = limit.unwrap_or(ListSecrets::LIMIT_DEFAULT);
    if !(1..=ListSecrets::LIMIT_MAX).contains(&limit) {
        let reason = format!("must be 1 to {}", ListSecrets::LIMIT_MAX);
        return Err(invalid_field("limit", &reason));
    }
    Ok(limit)
}

/// Checks a prefix, cursor or other part of a secret's name, which may be empty.
fn check_name_part(field: &str, text: &str) -> Result<(), NativeError> {
    if !text.is_empty() {
        SecretName::new(text).map_err(|error| invalid_field(field, &error.to_string()))?;
    }
    Ok(())
}

fn versions_changed(versions: impl IntoIterator<Item = Version>) -> Json<VersionsChanged> {
    let mut response = VersionsChanged::default();
    response.versions = versions.into_iter().map(Version::get).collect();
    Json(response)
}
