//! The stored record of a static role, and the records that limit a mount's roles.

use super::{
    command::Command,
    progress::Progress,
    publication::{self, Publication},
    role_write::SETTINGS,
    timing::Timing,
    worker::stores_new_fields,
};
use crate::{scope::Scope, statements::hide_passwords};
use conclave_catalog::registry::{Draft, HistoryView, Record};
use conclave_cluster::{command::Precondition, model::SecretId};
use conclave_service::operations::{OperationError, Operations};
use conclave_types::{name::StorePath, plaintext};
use conclave_vault::{history, listing::LISTED_MAX};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The maximum number of static roles in a mount. Every node holds them in memory.
const ROLES_MAX: u32 = 10_000;

/// Implements [`Record`] for a JSON record in a mount's directory.
macro_rules! json_record {
    ($record:ty, $kind:literal $(, $view:item)?) => {
        impl Record for $record {
            const KIND: &'static str = $kind;
            const ARE_MANY: bool = true;

            $($view)?

            fn write(&self) -> Zeroizing<Vec<u8>> {
                plaintext::json(self)
            }

            fn read(bytes: &[u8]) -> Option<Self> {
                serde_json::from_slice(bytes).ok()
            }
        }
    };
}
pub(super) use json_record;

/// What a user configures. New fields must have defaults.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RoleSettings {
    /// The connection's name.
    pub db_name: String,
    pub username: String,
    /// Empty: the role has one account.
    pub alternate_username: String,
    pub timing: Timing,
    pub statements: Vec<String>,
    /// Empty: the connection's.
    pub password_policy: String,
    pub skips_first_rotation: bool,
    pub is_held: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StaticRole {
    /// The secret that has its passwords. It distinguishes the role from others that had its name.
    pub secret: SecretId,
    pub settings: RoleSettings,
    pub progress: Progress,
    /// The account of the active password. `None`: there is no password yet.
    pub active_username: Option<String>,
    /// How many passwords were staged, which identifies the last.
    pub staged_count: u64,
    /// Whether a user supplied the active password.
    pub is_imported: bool,
    /// Whether the database refused the active password directly after setting it, so that a login from here proves nothing.
    pub is_unverifiable: bool,
    /// Whether Conclave has ever logged in as one of its accounts. Stored from state machine version 15.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_logged_in: bool,
    pub publication: Option<Publication>,
}
json_record!(
    StaticRole,
    "database static role",
    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let mut fields = SETTINGS.writable(&self.settings);
        let destination = self.publication.as_ref().map_or("", Publication::written_path);
        fields.insert(publication::FIELD, destination.into());
        // Writing an earlier state of the role could rotate the account's password.
        fields.insert(history::WITHHELD_FIELDS, json!(["password"]));
        let view = history::named_view("role", "static-roles", name, fields)?;
        Some(hide_passwords(
            view,
            "rotation_statements",
            &self.settings.statements,
        ))
    }
);

impl StaticRole {
    pub(super) fn usernames(&self) -> impl Iterator<Item = &str> {
        let usernames = [&self.settings.username, &self.settings.alternate_username];
        usernames
            .into_iter()
            .map(String::as_str)
            .filter(|username| !username.is_empty())
    }

    /// The account whose password the next rotation sets: the one that is not active, if there are two.
    pub(super) fn next_username(&self) -> &str {
        let inactive = self
            .usernames()
            .find(|username| Some(*username) != self.active_username.as_deref());
        inactive.unwrap_or(&self.settings.username)
    }

    /// Whether an unfinished rotation may have changed the password of the account that is served.
    pub(super) fn is_replacing_active_password(&self) -> bool {
        self.progress.started_ms.is_some() && self.settings.alternate_username.is_empty()
    }

    /// Records that the active password has logged in.
    pub(super) fn note_login(&mut self, scope: Scope<'_>) {
        self.has_logged_in |= stores_new_fields(scope);
        self.is_unverifiable = false;
    }

    /// Why the record shows the active password to be unverified.
    pub(super) fn doubt(&self, scope: Scope<'_>) -> Option<&'static str> {
        self.active_username.as_ref()?;
        if self.settings.is_held {
            return Some("the role is held, so its password is not tested");
        }
        let is_unproven = self.is_unverifiable || !self.has_logged_in && stores_new_fields(scope);
        is_unproven.then_some("Conclave has not been able to log in with this password")
    }

    /// Whether a rotation is due or postponed. Only that rotation ends a failure then.
    pub(super) fn awaits_rotation(&self, now_ms: u64) -> bool {
        self.progress.required_ms.is_some() || self.due_ms(now_ms).is_some_and(|due_ms| due_ms <= now_ms)
    }

    /// When the next rotation is due. `None`: it is held.
    pub(super) fn due_ms(&self, now_ms: u64) -> Option<u64> {
        let due_ms = self.progress.due_ms(Some(&self.settings.timing), now_ms);
        due_ms.filter(|_| !self.settings.is_held)
    }
}

/// A name's role in this node's applied state.
pub(super) struct RoleLookup {
    pub role: Option<Arc<StaticRole>>,
    pub unchanged: Precondition,
}

/// Looks up a role. It audits nothing.
pub(super) async fn find(scope: Scope<'_>, name: &str) -> Result<RoleLookup, OperationError> {
    find_in(
        &scope.app.operations,
        &scope.mount.store(),
        name,
        scope.app.deadline(),
    )
    .await
}

pub(super) async fn find_in(
    operations: &Operations,
    store: &StorePath,
    name: &str,
    deadline: Instant,
) -> Result<RoleLookup, OperationError> {
    let lookup = operations
        .registry()
        .lookup(&store.namespace, &record_name(store, name), deadline)
        .await?;
    Ok(RoleLookup {
        role: lookup.record,
        unchanged: lookup.unchanged,
    })
}

/// All roles of a mount with their names, from this node's applied state.
pub(super) async fn list(
    operations: &Operations,
    store: &StorePath,
    deadline: Instant,
) -> Result<Vec<(String, Arc<StaticRole>)>, OperationError> {
    let pick = |name: &str, role| Some((name.split_once('/')?.1.to_owned(), role));
    let page = operations.registry().page(
        &store.namespace,
        store.store.as_str(),
        None,
        LISTED_MAX,
        pick,
        deadline,
    );
    Ok(page.await?.picked)
}

/// Adds the step that stores a role.
pub(super) fn store(command: &mut Command<'_>, name: &str, role: &StaticRole) -> Result<(), OperationError> {
    let store = command.store.clone();
    command.change_records(|draft| Ok(draft.put(&store.namespace, &record_name(&store, name), role)?))
}

/// Adds the steps that create, replace or delete a role for a request, and makes every node's job read the roles again.
pub(super) fn replace(
    command: &mut Command<'_>,
    name: &str,
    previous: Option<&StaticRole>,
    next: Option<&StaticRole>,
) -> Result<(), OperationError> {
    let store = command.store.clone();
    command.change_records(|draft| {
        let (home, count_name) = (&store.namespace, record_name(&store, COUNT_NAME));
        let count = draft
            .get::<RoleCount>(home, &count_name)?
            .map_or(0, |count| count.roles);
        let roles = (count + u32::from(next.is_some())).saturating_sub(u32::from(previous.is_some()));
        if roles > ROLES_MAX {
            return Err(OperationError::Invalid(format!(
                "the mount has reached its limit of {ROLES_MAX} static roles"
            )));
        }
        draft.put(home, &count_name, &RoleCount { roles })?;
        match next {
            Some(role) => draft.put(home, &record_name(&store, name), role)?,
            None => draft.delete::<StaticRole>(home, &record_name(&store, name))?,
        }
        for (role, other, is_added) in [(previous, next, false), (next, previous, true)] {
            let Some(role) = role else { continue };
            let is_shared =
                |username: &&str| other.is_some_and(|other| other.usernames().any(|own| own == *username));
            for username in role.usernames().filter(|username| !is_shared(username)) {
                let owner = is_added.then(|| AccountOwner {
                    role: name.to_owned(),
                    db_name: role.settings.db_name.clone(),
                });
                set_owner(draft, &store, username, name, owner)?;
            }
        }
        Ok(())
    })
}

/// The number of a mount's roles. Its revision changes with every request that changes one.
#[derive(Serialize, Deserialize)]
struct RoleCount {
    roles: u32,
}
json_record!(RoleCount, "database static role count");

const COUNT_NAME: &str = "all";

/// Identifies the last request that changed a role of the mount.
pub(super) async fn revision(scope: Scope<'_>) -> Result<Precondition, OperationError> {
    let (store, registry) = (scope.mount.store(), scope.app.operations.registry());
    let name = record_name(&store, COUNT_NAME);
    Ok(registry
        .lookup::<RoleCount>(&store.namespace, &name, scope.app.deadline())
        .await?
        .unchanged)
}

/// The roles that manage an account with one name, each at another database.
#[derive(Default, Serialize, Deserialize)]
struct AccountOwners {
    owners: Vec<AccountOwner>,
}
json_record!(AccountOwners, "database static account");

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AccountOwner {
    pub role: String,
    pub db_name: String,
}

/// The roles for an account name, and the precondition that they stay the same.
pub(super) async fn owners(
    scope: Scope<'_>,
    username: &str,
) -> Result<(Vec<AccountOwner>, Precondition), OperationError> {
    let (store, registry) = (scope.mount.store(), scope.app.operations.registry());
    let name = record_name(&store, username);
    let lookup = registry
        .lookup::<AccountOwners>(&store.namespace, &name, scope.app.deadline())
        .await?;
    Ok((
        lookup
            .record
            .map(|record| record.owners.clone())
            .unwrap_or_default(),
        lookup.unchanged,
    ))
}

fn set_owner(
    draft: &mut Draft<'_>,
    store: &StorePath,
    username: &str,
    role: &str,
    owner: Option<AccountOwner>,
) -> Result<(), OperationError> {
    let (home, name) = (&store.namespace, record_name(store, username));
    let stored_owners = draft.get::<AccountOwners>(home, &name)?.unwrap_or_default();
    let others = stored_owners.owners.iter().filter(|owner| owner.role != role);
    let owners: Vec<AccountOwner> = others.cloned().chain(owner).collect();
    match owners.is_empty() {
        true => draft.delete::<AccountOwners>(home, &name)?,
        false => draft.put(home, &name, &AccountOwners { owners })?,
    }
    Ok(())
}

/// A mount's store is named after its accessor, which is also the directory of its records.
fn record_name(store: &StorePath, name: &str) -> String {
    format!("{}/{name}", store.store.as_str())
}
