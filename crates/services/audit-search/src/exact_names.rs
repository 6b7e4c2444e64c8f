//! Looks up the secrets that a selector names exactly.
//!
//! A name key depends on the mount, so that stored data does not show which mounts share a name. A name without its mount
//! therefore takes one lookup in each. All further work concerns only the names that were ever used.

use crate::{scan::LogSnapshot, selector::Selector};
use conclave_cluster::model::{NameKey, SecretId};
use conclave_types::name::FullName;
use std::{collections::HashSet, io};

pub(crate) struct ExactNames {
    /// `None` if no mount is selected.
    pub(crate) first: Option<FullName>,
    /// Those of all the names, because an archive can have entries that a restored state lacks.
    pub(crate) keys: HashSet<NameKey>,
    pub(crate) used: Vec<UsedName>,
}

/// A name that has had a secret or an audit entry.
pub(crate) struct UsedName {
    pub(crate) name: FullName,
    pub(crate) key: NameKey,
    /// The secret that has it now.
    pub(crate) secret: Option<SecretId>,
}

impl ExactNames {
    /// `None` if the selector names no secret exactly.
    pub(crate) fn look_up(log: &LogSnapshot, selector: &Selector) -> io::Result<Option<Self>> {
        let Some(names) = selector.exact_secrets() else {
            return Ok(None);
        };
        let (first, mut keys, mut used) = (names.first().cloned(), HashSet::new(), Vec::new());
        for name in names {
            let key = log.keyring.name_key(&name);
            if keys.insert(key)
                && let Some(row) = log.view.name_key_secrets(&key)?
            {
                let secret = row.secret;
                used.push(UsedName { name, key, secret });
            }
        }
        Ok(Some(Self { first, keys, used }))
    }
}
