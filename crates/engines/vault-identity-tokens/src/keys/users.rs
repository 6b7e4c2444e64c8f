//! The roles and OIDC clients that sign with a key.
//!
//! The command that writes a role or client also updates this record, on the condition that the key is unchanged. The
//! command that deletes the key or shortens its verification TTL has the condition that this record is unchanged. So of two
//! that conflict, one is rejected, whichever nodes they come from.

use super::settings::KeySettings;
use conclave_api::AppState;
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::command::Precondition;
use conclave_service::{keys::KeyRecord, mounts::LocatedMount, operations::OperationError};
use conclave_vault::errors::{VaultError, invalid};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum size of the record. It has room for 8,000 names of 20 bytes.
const USERS_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of names in an error message.
const NAMED_MAX: usize = 20;

/// A role or client, by its name.
#[derive(Clone, Copy)]
pub enum KeyUser<'a> {
    Role(&'a str),
    Client(&'a str),
}

/// The users of one key, each with the TTL of its tokens in milliseconds. The record has the key's name.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeyUsers {
    pub(crate) roles: BTreeMap<String, u64>,
    pub(crate) clients: BTreeMap<String, u64>,
}

json_record!(KeyUsers, "users of identity key", are_many: false);

impl KeyUsers {
    /// Reads them from this node's applied state, with the precondition that they are unchanged.
    pub(crate) async fn load(
        app: &AppState,
        mount: &LocatedMount,
        key_name: &str,
    ) -> Result<(Arc<Self>, Precondition), OperationError> {
        let lookup = app
            .operations
            .registry()
            .lookup(&mount.namespace.home, key_name, app.deadline())
            .await?;
        Ok((lookup.record.unwrap_or_default(), lookup.unchanged))
    }

    pub(super) fn check_none(&self, key_name: &str) -> Result<(), VaultError> {
        match self.name_some(|_| true) {
            Some(users) => Err(invalid(format!(
                "unable to delete key {key_name:?} because it is currently referenced by these {users}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn check_ttls(&self, key_name: &str, verification_ttl_ms: u64) -> Result<(), VaultError> {
        match self.name_some(|ttl_ms| ttl_ms > verification_ttl_ms) {
            Some(users) => Err(invalid(format!(
                "unable to update key {key_name:?} because tokens are valid for longer than {} seconds with these {users}",
                verification_ttl_ms / 1_000
            ))),
            None => Ok(()),
        }
    }

    /// Names the roles whose TTL matches, or else the clients: `roles: a, b`.
    fn name_some(&self, is_match: impl Fn(u64) -> bool) -> Option<String> {
        [("roles", &self.roles), ("clients", &self.clients)]
            .into_iter()
            .find_map(|(kind, users)| {
                let mut names = users
                    .iter()
                    .filter(|(_, ttl_ms)| is_match(**ttl_ms))
                    .map(|(name, _)| name.as_str());
                let first_names: Vec<&str> = names.by_ref().take(NAMED_MAX).collect();
                let rest = names.next().map_or("", |_| " and others");
                (!first_names.is_empty()).then(|| format!("{kind}: {}{rest}", first_names.join(", ")))
            })
    }
}

/// Records which key a role or client signs with. Call it in the draft that writes or deletes that.
///
/// `previous_key` is the key that it named before. `next` is the key that it names now, with the TTL of its tokens in
/// milliseconds. Fails if that key does not exist, or stops verifying before such a token expires.
pub fn set_user(
    draft: &mut Draft<'_>,
    mount: &LocatedMount,
    user: KeyUser<'_>,
    previous_key: Option<&str>,
    next: Option<(&str, u64)>,
) -> Result<(), OperationError> {
    if let Some(key_name) = previous_key.filter(|name| next.is_none_or(|(next_key, _)| next_key != *name)) {
        set_ttl(draft, mount, key_name, user, None)?;
    }
    let Some((key_name, ttl_ms)) = next else {
        return Ok(());
    };
    let record_name = format!("{}/{key_name}", mount.mount.accessor);
    let key_record = draft.get::<KeyRecord>(&mount.namespace.home, &record_name)?;
    let reason = match (
        key_record
            .map(|record| record.settings::<KeySettings>())
            .transpose()?,
        user,
    ) {
        (Some(settings), _) if ttl_ms <= settings.verification_ttl_ms => {
            return set_ttl(draft, mount, key_name, user, Some(ttl_ms));
        }
        (None, KeyUser::Role(_)) => format!("cannot find key {key_name:?}"),
        (None, KeyUser::Client(_)) => format!("key {key_name:?} does not exist"),
        (Some(_), KeyUser::Role(_)) => {
            "a role's token ttl cannot be longer than the verification_ttl of the key it references"
                .to_owned()
        }
        (Some(_), KeyUser::Client(_)) => {
            "a client's id_token_ttl cannot be greater than the verification_ttl of the key it references"
                .to_owned()
        }
    };
    Err(OperationError::Invalid(reason))
}

fn set_ttl(
    draft: &mut Draft<'_>,
    mount: &LocatedMount,
    key_name: &str,
    user: KeyUser<'_>,
    ttl_ms: Option<u64>,
) -> Result<(), OperationError> {
    let home = &mount.namespace.home;
    let mut users = Arc::unwrap_or_clone(draft.get::<KeyUsers>(home, key_name)?.unwrap_or_default());
    let (ttls, name) = match user {
        KeyUser::Role(name) => (&mut users.roles, name),
        KeyUser::Client(name) => (&mut users.clients, name),
    };
    let previous_ttl_ms = match ttl_ms {
        Some(ttl_ms) => ttls.insert(name.to_owned(), ttl_ms),
        None => ttls.remove(name),
    };
    if previous_ttl_ms == ttl_ms {
        Ok(())
    } else if users == KeyUsers::default() {
        Ok(draft.delete::<KeyUsers>(home, key_name)?)
    } else if previous_ttl_ms.is_none() && users.write().len() > USERS_BYTES_MAX {
        Err(OperationError::Invalid(format!(
            "the key {key_name:?} has reached its limit of roles and clients; use another key"
        )))
    } else {
        Ok(draft.put(home, key_name, &users)?)
    }
}

/// The keys that verify identity tokens, from this node's applied state. As in Vault, a key without roles is not among them.
pub(crate) async fn names_used_by_roles(
    app: &AppState,
    mount: &LocatedMount,
) -> Result<BTreeSet<String>, OperationError> {
    let records = app
        .operations
        .registry()
        .records(&mount.namespace.home, app.deadline())
        .await?;
    let mut key_names = BTreeSet::new();
    for key_name in records.names::<KeyUsers>() {
        if records
            .get::<KeyUsers>(&key_name)?
            .is_some_and(|users| !users.roles.is_empty())
        {
            key_names.insert(key_name);
        }
    }
    Ok(key_names)
}
