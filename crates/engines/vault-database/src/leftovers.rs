//! Reports and drops *leftovers*: accounts that are named like a connection's users, but have no lease.
//!
//! They arise when the cluster is restored or a lease is revoked by force. Vault or another cluster may own such an account, so
//! none is dropped unless an operator names it. A request for a bulk removal is limited to Conclave's own.

use crate::{connections::Connection, inventory, leases::ENGINE, names, scope::Scope, usernames};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_database_driver::{Creation, ListedAccount, Removal, RemovalOutcome, Target};
use conclave_effects::{EffectScope, pause, reconcile, reports};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    key_errors::retry_on_change,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use serde_json::{Value, json};
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

const DROPS_MAX: usize = 100;
/// How many databases a report queries concurrently.
const CONCURRENT_CHECKS: usize = 16;
const USERNAMES: &str = "usernames";
const ONLY_OWN: &str = "only_own";
const DROP_FIELDS: [Field; 2] = [
    field(
        USERNAMES,
        Kind::Texts,
        "The leftovers to drop, by their exact names.",
    )
    .required(),
    field(
        ONLY_OWN,
        Kind::Flag,
        "Drop nothing unless Conclave is known to have created all of them.",
    ),
];

/// The accounts of one database that are named like its connection's users.
struct Candidates {
    target: Arc<dyn Target>,
    prefix: String,
    accounts: Vec<ListedAccount>,
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = |description| RouteSpec::new(description).with_options(RouteOptions::REQUIRES_SUDO);
    let all = route("The accounts that are named like the mount's users, but have no lease.");
    let one = route("The accounts that are named like a connection's users, but have no lease.");
    let removal = route("Drops the named accounts, if they are leftovers.").fields(&DROP_FIELDS);
    vec![
        ("/database/reports/leftovers", all.read(Action::Info, report_all)),
        (
            "/database/reports/leftovers/{name}",
            one.read(Action::Info, report_one),
        ),
        (
            "/database/drop-leftovers/{name}",
            removal.write(Action::Operate, drop_leftovers),
        ),
    ]
}

async fn report_all(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("leftovers of all database connections").await?;
    let connections = Connection::list(Scope::from(&call)).await?;
    report(
        &call,
        connections
            .into_iter()
            .map(|connection| connection.name)
            .collect(),
    )
    .await
}

async fn report_one(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = names::from_path(&name)?;
    call.audit_lookup(&format!("leftovers of database connection {name}"))
        .await?;
    Connection::find(Scope::from(&call), name)
        .await?
        .ok_or(VaultError::Nothing)?;
    report(&call, vec![name.to_owned()]).await
}

async fn report(call: &Call, names: Vec<String>) -> Result<ApiResponse, VaultError> {
    let scope = Scope::from(call);
    // An account's effect is committed before the account exists, so the accounts are listed first.
    let listings: Vec<_> = names.iter().map(|name| Candidates::find(scope, name)).collect();
    let listings: Vec<_> = stream::iter(listings).buffered(CONCURRENT_CHECKS).collect().await;
    let managed_names = managed_names(call).await?;
    let entries = names.iter().zip(listings);
    let entries: Vec<_> = entries
        .map(|(name, listing)| report_entry(call, name, listing, &managed_names).boxed())
        .collect();
    let entries: Vec<Value> = stream::iter(entries)
        .buffered(CONCURRENT_CHECKS)
        .try_collect()
        .await?;
    // The CLI of release 0.4 does not show that field.
    let has_others = entries.iter().any(|entry| entry["other_users"].get(0).is_some());
    let warning = "other_users lists accounts that are named like this mount's users, but are not known to be Conclave's. They are dropped only by name.";
    let warnings = Vec::from_iter(has_others.then(|| warning.to_owned()));
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &json!({ "connections": entries }),
        &warnings,
    ))
}

async fn report_entry(
    call: &Call,
    name: &str,
    listing: Result<Candidates, VaultError>,
    managed_names: &HashSet<String>,
) -> Result<Value, VaultError> {
    let check = async {
        let candidates = listing?;
        let leftovers = candidates.leftovers(managed_names).await?;
        let own_names = own_names(call, &leftovers).await?;
        let leftovers = leftovers.iter().map(|account| {
            let is_own = own_names.contains(&account.name);
            json!({"username": account.name, "marked": account.mark.is_marked(), "own": is_own})
        });
        Ok((
            candidates.prefix,
            leftovers.partition::<Vec<_>, _>(|row| row["own"] == true),
        ))
    };
    match check.await {
        Ok((prefix, (leftovers, others))) => Ok(json!({
            "connection": name, "status": "checked", "error": null, "prefix": prefix, "leftovers": leftovers,
            "other_users": others,
        })),
        Err(error @ (VaultError::FailedDependency(_) | VaultError::Field { .. })) => Ok(json!({
            "connection": name, "status": "unknown", "error": error.message(), "prefix": null, "leftovers": null,
            "other_users": null,
        })),
        Err(error) => Err(error),
    }
}

async fn drop_leftovers(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields, scope) = (names::from_path(&name)?, Fields::read(&body)?, Scope::from(&call));
    let usernames = BTreeSet::from_iter(fields.strings(USERNAMES)?.unwrap_or_default());
    if !(1..=DROPS_MAX).contains(&usernames.len()) {
        return Err(VaultError::field(
            USERNAMES,
            format!("it must name 1 to {DROPS_MAX} accounts"),
        ));
    }
    call.audit_lookup(&format!("leftovers of database connection {name}"))
        .await?;
    pause::check(&call.app).await?;
    let candidates = Candidates::find(scope, name).await?;
    candidates.check_leftovers(&usernames, &managed_names(&call).await?)?;
    if fields.flag(ONLY_OWN)?.unwrap_or(false) {
        let mut accounts = candidates.accounts.clone();
        accounts.retain(|account| usernames.contains(&account.name));
        let own_names = own_names(&call, &accounts).await?;
        if let Some(account) = accounts.iter().find(|account| !own_names.contains(&account.name)) {
            return Err(invalid(format!(
                "Conclave is not known to have created {:?}; nothing was dropped",
                account.name
            )));
        }
    }

    let (mut dropped, mut absent) = (Vec::new(), Vec::new());
    for username in &usernames {
        // A lease may be granted for a name that was free, so only an account that was listed is dropped.
        let is_listed = candidates
            .accounts
            .iter()
            .any(|account| account.name == *username);
        if !is_listed {
            absent.push(username);
            continue;
        }
        pause::check(&call.app).await?;
        reports::audit_leftover(&call, username).await?;
        let removal = Removal {
            name: username,
            creation: Creation::Unknown,
            statements: &[],
            server_identity: None,
        };
        match candidates.target.undo(removal).await {
            Ok(RemovalOutcome::Absent) => absent.push(username),
            Ok(_) => dropped.push(username),
            Err(failure) => {
                let mut message = format!(
                    "cannot drop {username:?}: {failure}; if another connection to this server created it, drop it through that one"
                );
                if !dropped.is_empty() {
                    message = format!("{message}; dropped before it: {dropped:?}");
                }
                return Err(VaultError::FailedDependency(message));
            }
        }
    }
    reconcile::refresh(&call, name).await;
    let data = json!({"dropped": dropped, "absent": absent});
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &data,
        &fields.warnings(&DROP_FIELDS),
    ))
}

impl Candidates {
    fn find<'a>(scope: Scope<'a>, name: &'a str) -> BoxFuture<'a, Result<Self, VaultError>> {
        let attempt = move || async move {
            let connection = Connection::require(scope, name).await?;
            let prefix = usernames::prefix(&connection.username_template()?)?;
            if prefix.is_empty() {
                let reason =
                    "its names have no fixed prefix, so its users cannot be told from other accounts";
                return Err(VaultError::field("username_template", reason));
            }
            let target = connection.open(scope, "find-leftovers").await?;
            let accounts = list_accounts(&*target, &prefix).await?;
            Ok(Self {
                target,
                prefix,
                accounts,
            })
        };
        retry_on_change(scope.app, attempt).boxed()
    }

    async fn leftovers(&self, managed_names: &HashSet<String>) -> Result<Vec<ListedAccount>, VaultError> {
        let names = self.accounts.iter().map(|account| &account.name);
        let unmanaged: HashSet<&String> = names.filter(|name| !managed_names.contains(*name)).collect();
        if unmanaged.is_empty() {
            return Ok(Vec::new());
        }
        // A user whose lease ended after the first listing has no effect either, but is gone.
        let mut accounts = list_accounts(&*self.target, &self.prefix).await?;
        accounts.retain(|account| unmanaged.contains(&account.name));
        Ok(accounts)
    }

    fn check_leftovers(
        &self,
        usernames: &BTreeSet<String>,
        managed_names: &HashSet<String>,
    ) -> Result<(), VaultError> {
        for username in usernames {
            let reason = if managed_names.contains(username) {
                "it belongs to a lease, a static role or a connection".to_owned()
            } else if !username.starts_with(&self.prefix) {
                format!("its name does not start with {:?}", self.prefix)
            } else {
                continue;
            };
            return Err(invalid(format!(
                "{username:?} is not a leftover: {reason}; nothing was dropped"
            )));
        }
        Ok(())
    }
}

async fn list_accounts(target: &dyn Target, prefix: &str) -> Result<Vec<ListedAccount>, VaultError> {
    let accounts = target.accounts(prefix).await.map(|listing| listing.accounts);
    accounts.map_err(|failure| VaultError::FailedDependency(failure.to_string()))
}

/// Whether an account is known to be a dynamic user that still has its lease.
pub(crate) async fn is_leased(call: &Call, target: &dyn Target, username: &str) -> Result<bool, VaultError> {
    let accounts = list_accounts(target, username).await.unwrap_or_default();
    let is_marked = accounts
        .iter()
        .any(|account| account.name == username && account.mark.is_marked() == Some(true));
    Ok(is_marked && managed_names(call).await?.contains(username))
}

async fn managed_names(call: &Call) -> Result<HashSet<String>, VaultError> {
    reconcile::managed_names(&EffectScope::from(call), &ENGINE)
        .boxed()
        .await
}

async fn own_names(call: &Call, accounts: &[ListedAccount]) -> Result<HashSet<String>, VaultError> {
    let marks = accounts
        .iter()
        .map(|account| (account.name.clone(), inventory::mark(&account.mark)))
        .collect();
    reconcile::own_names(&EffectScope::from(call), marks).await
}
