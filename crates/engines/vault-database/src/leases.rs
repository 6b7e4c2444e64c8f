//! Renews and drops the users of leases, for `conclave-effects`.

use crate::{
    connections::Connection,
    errors::{effect_failure, invalid_input},
    inventory::{RECONCILER, current_server},
    roles::Role,
    rotation::shares_host,
    scope::Scope,
};
use conclave_database_driver::{
    AccountMark, Creation, Extension, Failure as DriverFailure, Removal, RemovalOutcome, Target,
};
use conclave_effects::{
    Effect, EffectEngine, EffectScope, Failure, ServerRelation, Ttls, UndoOutcome, is_out_of_space,
};
use conclave_service::operations::OperationError;
use conclave_types::calendar;
use conclave_vault::{
    errors::{VaultError, invalid},
    key_errors::retry_on_change,
};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// A server that takes longer to fail does not respond, so a second login would only double the wait.
const LOCKOUT_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) static ENGINE: EffectEngine = EffectEngine {
    noun: "database user",
    undo,
    ttls,
    extend,
    reconciler: RECONCILER,
};

/// The copy of a role's statements that an effect stores. New fields must have defaults.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LeaseStatements {
    revocation: Vec<String>,
}

impl From<&Role> for LeaseStatements {
    fn from(role: &Role) -> Self {
        Self {
            revocation: role.revocation_statements.clone(),
        }
    }
}

/// Rounds a Unix time up to seconds.
pub(crate) fn seconds(time_ms: u64) -> i64 {
    i64::try_from(calendar::to_date_ms(time_ms).div_ceil(1_000)).unwrap_or(i64::MAX)
}

fn undo<'a>(scope: &'a EffectScope, effect: &'a Effect) -> BoxFuture<'a, Result<UndoOutcome, Failure>> {
    async move {
        let scope = Scope::from(scope);
        let mark = AccountMark::new(effect.mark.as_str()).map_err(invalid_input)?;
        let removal = Removal {
            name: &effect.name,
            creation: Creation::Unconfirmed(&mark),
            statements: &[],
            server_identity: None,
        };
        let (target, connection) = match open(scope, effect, "revoke").await {
            Err(error) if is_out_of_space(&error) => {
                // A quorum logged the use that opened the pool. The removal itself waits until it can be audited.
                let connection = Connection::find_by_reference(scope, &effect.connection).await?;
                if let Some(target) = connection.and_then(|connection| connection.pooled(scope)) {
                    target.disable(removal).await.map_err(effect_failure)?;
                }
                return Err(error.into());
            }
            result => result?,
        };
        // The role's current statements are preferred, so that a mistake in them can be corrected. A role that the
        // connection no longer allows must not run new ones there.
        let role = current_role(scope, effect).await?;
        let statements = match role.filter(|_| connection.allows_role(&effect.role)) {
            Some(role) if is_current(scope, &connection).await? => LeaseStatements::from(&*role),
            _ => LeaseStatements::deserialize(&effect.details)
                .map_err(|_| OperationError::Damaged("a lease's statements cannot be parsed".to_owned()))?,
        };
        let started_at = Instant::now();
        let attempt = async {
            let server = current_server(&*target, &connection).await?;
            let mut removal = removal;
            (removal.statements, removal.server_identity) =
                (&statements.revocation[..], server.id.as_deref());
            let relation = effect
                .server
                .as_ref()
                .map_or(ServerRelation::Same, |original| server.relation_to(original));
            // At any other server, an unmarked account with this name is not this lease's.
            if effect.is_created && relation == ServerRelation::Same {
                removal.creation = Creation::Confirmed(&mark);
            }
            let outcome = target.undo(removal).await.map_err(effect_failure)?;
            // A server that has its accounts in memory has no identity.
            if outcome != RemovalOutcome::Foreign
                && server.id.is_none()
                && may_be_saved(scope, &connection, effect).await
            {
                // The removal has succeeded even if the server cannot save.
                let _ = target.persist().await;
            }
            match (outcome, relation) {
                (_, ServerRelation::Other) => Err(other_server(effect)),
                (RemovalOutcome::Removed, _) | (RemovalOutcome::Absent, ServerRelation::Same) => {
                    Ok(UndoOutcome::Removed)
                }
                (RemovalOutcome::Disabled, _) => Ok(UndoOutcome::Disabled),
                (RemovalOutcome::Foreign, ServerRelation::Same) => Ok(UndoOutcome::Foreign),
                _ => Err(other_server(effect)),
            }
        };
        match attempt.await {
            Err(failure) if started_at.elapsed() < LOCKOUT_TIME_MAX => {
                Err(disable_despite_lockout(&*target, removal, failure).await)
            }
            result => result,
        }
    }
    .boxed()
}

/// Whether something other than its own connection may have saved a user, so that a restart would bring it back.
async fn may_be_saved(scope: Scope<'_>, connection: &Connection, effect: &Effect) -> bool {
    // The reconciliation removes an issued user that has returned as an unconfirmed one.
    if !effect.is_created && effect.expires_ms.is_some() {
        return true;
    }
    let connections = Connection::list(scope).await.unwrap_or_default();
    connections.iter().any(|other| {
        other.settings.id != connection.settings.id
            && other.settings.rotation.has_rotated()
            && shares_host(&other.settings, &connection.settings)
    })
}

/// Ends the access of a user that may keep the administrator out of its database. The server's identity is unknown, so
/// `removal` must be unconfirmed: only the mark then identifies the account.
async fn disable_despite_lockout(target: &dyn Target, removal: Removal<'_>, failure: Failure) -> Failure {
    if !matches!(failure, Failure::Unreachable(_) | Failure::OutcomeUnknown(_)) {
        return failure;
    }
    match (target.disable_from_outside(removal).await, failure) {
        // `Unreachable` would postpone the connection's other revocations.
        (Ok(Some(RemovalOutcome::Disabled)), Failure::Unreachable(cause)) => {
            Failure::Rejected(format!("its login is disabled, but {cause}"))
        }
        (Ok(Some(_)), Failure::Unreachable(cause)) => Failure::Rejected(cause),
        (_, failure) => failure,
    }
}

fn other_server(effect: &Effect) -> Failure {
    let hosts = effect
        .server
        .as_ref()
        .map(|server| format!(" at {}", server.hosts.join(", ")));
    Failure::Rejected(format!(
        "the connection no longer reaches the server{} that created the user; point it there again, or drop the user there and \
         revoke the lease by force",
        hosts.unwrap_or_default()
    ))
}

fn ttls<'a>(scope: &'a EffectScope, effect: &'a Effect) -> BoxFuture<'a, Result<Ttls, VaultError>> {
    async move { Ok(renewable_role(Scope::from(scope), effect).await?.ttls()) }.boxed()
}

fn extend<'a>(
    scope: &'a EffectScope,
    effect: &'a Effect,
    until_ms: u64,
) -> BoxFuture<'a, Result<(), Failure>> {
    async move {
        let scope = Scope::from(scope);
        let (target, connection) = open(scope, effect, "renew").await?;
        let role = renewable_role(scope, effect).await?;
        let extension = Extension {
            name: &effect.name,
            expires_at_s: seconds(until_ms),
            statements: &role.renew_statements,
        };
        let Some(original) = &effect.server else {
            return target.extend(extension).await.map_err(effect_failure);
        };
        let relation = current_server(&*target, &connection).await?.relation_to(original);
        if relation == ServerRelation::Other {
            return Err(other_server(effect));
        }
        match target.extend(extension).await {
            Err(DriverFailure::NoAccount) if relation.confirms_loss() => Err(Failure::AccountLost),
            Err(DriverFailure::NoAccount) => Err(other_server(effect)),
            result => result.map_err(effect_failure),
        }
    }
    .boxed()
}

async fn open(
    scope: Scope<'_>,
    effect: &Effect,
    operation: &'static str,
) -> Result<(Arc<dyn Target>, Connection), VaultError> {
    let attempt = || async {
        let connection = Connection::find_by_reference(scope, &effect.connection).await?;
        let connection = connection.ok_or_else(|| invalid("the user's connection is no longer stored"))?;
        Ok((connection.open(scope, operation).await?, connection))
    };
    retry_on_change(scope.app, attempt).await
}

/// Whether roles that name this connection are meant for it, and not for a later one with the same name.
async fn is_current(scope: Scope<'_>, connection: &Connection) -> Result<bool, VaultError> {
    Ok(!connection.is_retained() || Connection::find(scope, &connection.name).await?.is_none())
}

/// The effect's role, unless it is deleted or now names another connection.
async fn current_role(scope: Scope<'_>, effect: &Effect) -> Result<Option<Arc<Role>>, VaultError> {
    let role = Role::lookup(scope.app, scope.mount, &effect.role).await?.record;
    Ok(role.filter(|role| role.db_name == Connection::name_in(&effect.connection)))
}

/// The effect's role, if it could still issue this user.
async fn renewable_role(scope: Scope<'_>, effect: &Effect) -> Result<Arc<Role>, VaultError> {
    let name = &effect.role;
    let role = current_role(scope, effect).await?;
    let role = role.ok_or_else(|| {
        invalid(format!(
            "error during renew: could not find role with name {name:?} at this user's connection"
        ))
    })?;
    match Connection::find_by_reference(scope, &effect.connection).await? {
        Some(connection) if !connection.is_retained() && connection.allows_role(name) => Ok(role),
        _ => Err(invalid(format!(
            "error during renew: the connection {:?} is deleted or no longer allows the role {name:?}",
            role.db_name
        ))),
    }
}
