//! Revokes credentials on request, individually or by prefix. A request ends all its leases before it waits for any target.

use crate::{
    Credential, Effect, EffectEnd, EndReason, FoundCredential,
    commands::{ATTEMPTS_MAX, LeaseCommand, revocation, wait_applied},
    is_out_of_space, metric_definitions,
    pause::{self, PauseError},
    snapshot::{Layout, Snapshot, StoredEffect, first_handle_at},
    tombstone::Fate,
    undo::{self, CleanUp, Cleaner, REQUEST_PRIORITY_MS},
};
use conclave_cluster::model::{Action, LeaseId};
use conclave_service::{leases::Lease, operations::OperationError};
use conclave_types::name::{StoreName, StorePath};
use conclave_vault::{call::Call, errors::VaultError};
use futures::{StreamExt, TryFutureExt, TryStreamExt, future::try_join_all, stream};
use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, PoisonError},
};

/// The number of leases that are ended concurrently.
const LEASE_BATCH: usize = 128;
/// The number of accounts that a request removes concurrently.
const CONCURRENT_REMOVALS: usize = 8;

/// What a revocation does about the accounts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RevocationMode {
    /// It leaves them to the job.
    Queued,
    /// It removes them, and fails if it cannot. The job then keeps trying.
    Synchronous,
    /// It tries once, and forgets those that it cannot remove.
    Forced,
}

impl FoundCredential {
    /// Revokes the lease, and returns warnings. It can be repeated until the account is removed.
    pub async fn revoke(self, call: &Call, mode: RevocationMode) -> Result<Vec<String>, VaultError> {
        if let Some(effect) = self.effect() {
            return Revocation::new(call, mode).run(&[effect.id()]).await;
        }
        revoke_without_effects(call, self.lease.as_slice()).await?;
        Ok(irrevocable_warning(1))
    }
}

/// Revokes the credentials that paths in this directory of the request's namespace issued, and returns warnings. Those of a
/// moved mount are below both its paths. In the root namespace, those of a deleted namespace are below that namespace's path.
pub async fn revoke_prefix(
    call: &Call,
    directory: &str,
    mode: RevocationMode,
) -> Result<Vec<String>, VaultError> {
    let (app, home) = (&call.app, call.namespace_path().clone());
    let snapshot = Snapshot::current(app).await?;
    let mounts = app
        .mounts
        .by_accessor(&call.address.namespace, call.deadline())
        .await?;
    let prefix = directory.to_owned();
    let mut live_homes = None;
    if call.address.namespace.is_root() {
        let namespaces = app
            .mounts
            .namespaces(&call.address.namespace, call.deadline())
            .await?;
        live_homes = Some(
            namespaces
                .into_iter()
                .map(|namespace| namespace.home)
                .collect::<HashSet<_>>(),
        );
    }
    let is_match = move |effect: &Effect| {
        let is_below = |mount: &str, rest: &str| format!("{mount}{rest}/").starts_with(&prefix);
        if effect.origin.home != home {
            let is_deleted = live_homes
                .as_ref()
                .is_some_and(|homes| !homes.contains(&effect.origin.home));
            return is_deleted && is_below(&format!("{}/", effect.namespace().as_str()), effect.path());
        }
        let rest = effect.path().strip_prefix(&effect.origin.mount_path);
        let current_path = mounts.get(effect.accessor()).zip(rest);
        is_below("", effect.path()) || current_path.is_some_and(|(mount, rest)| is_below(&mount.path, rest))
    };
    let selection =
        snapshot.scan(move |snapshot| snapshot.select(None, (first_handle_at(0), usize::MAX), &is_match));
    let ids: Vec<LeaseId> = selection.await?.into_iter().map(|(_, id)| id).collect();
    drop(snapshot);
    // A target's failure is returned last, so that it leaves no lease valid.
    let result = Revocation::new(call, mode).run(&ids).await;
    let mut scan = app
        .leases
        .scan::<Credential>(call.namespace_path(), directory, call.deadline())
        .await?;
    let (mut batch, mut count) = (Vec::new(), 0);
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        if !lease.content.has_effect {
            count += 1;
            batch.push(lease);
        }
        if batch.len() == LEASE_BATCH {
            revoke_without_effects(call, &batch).await?;
            batch.clear();
        }
    }
    revoke_without_effects(call, &batch).await?;
    Ok([result?, irrevocable_warning(count)].concat())
}

fn irrevocable_warning(count: usize) -> Vec<String> {
    let warning = format!(
        "Leases were removed, but their credentials cannot be revoked and stay valid until they expire: {count}."
    );
    (count > 0).then_some(warning).into_iter().collect()
}

async fn revoke_without_effects(call: &Call, leases: &[Lease<Credential>]) -> Result<(), OperationError> {
    let layout = Layout::new(call.app.sealer.keyring()?);
    let mut commits = Vec::new();
    for lease in leases {
        let store = StorePath {
            namespace: call.namespace_path().clone(),
            store: StoreName::new(lease.content.accessor.as_str()).expect("accessors are valid store names"),
        };
        let mut command = LeaseCommand::new(&call.app, &call.caller, &layout, store);
        let detail = format!(
            "revoked the lease of {}, which stays valid until it expires",
            lease.content.account
        );
        command.push_audited(Action::Revoke, detail, revocation(lease.id));
        commits.push(command.commit(Action::Revoke));
    }
    try_join_all(commits).await.map(drop)
}

/// One request's revocation of leases that have effects.
struct Revocation {
    cleaner: Cleaner,
    mode: RevocationMode,
    /// The errors of the connections that are down, by mount and connection. They are not tried again.
    outages: Mutex<HashMap<(String, String), String>>,
}

impl Revocation {
    fn new(call: &Call, mode: RevocationMode) -> Self {
        Self {
            cleaner: Cleaner::for_request(call),
            mode,
            outages: Mutex::default(),
        }
    }

    async fn run(&self, ids: &[LeaseId]) -> Result<Vec<String>, VaultError> {
        let mut last_index = 0;
        for batch in ids.chunks(LEASE_BATCH) {
            let ends: Vec<_> = batch.iter().map(|id| self.end(*id)).collect();
            last_index = try_join_all(ends).await?.into_iter().fold(last_index, u64::max);
        }
        if self.mode == RevocationMode::Queued || ids.is_empty() {
            return Ok(Vec::new());
        }
        wait_applied(&self.cleaner.app, last_index).await?;
        let removals =
            stream::iter(ids.to_vec()).map(|id| self.remove(id).map_ok(move |error| Some((id, error?))));
        let results: Vec<_> = removals
            .buffer_unordered(CONCURRENT_REMOVALS)
            .try_collect()
            .await?;
        let mut errors: Vec<(LeaseId, String)> = results.into_iter().flatten().collect();
        if self.mode == RevocationMode::Synchronous && !errors.is_empty() {
            // The job joins a slow request, and may have removed an account at which the request failed.
            let snapshot = Snapshot::current(&self.cleaner.app).await?;
            errors.retain(|(id, _)| snapshot.is_valid(Some(*id)).unwrap_or(true));
        }
        let count = errors.len();
        match errors.into_iter().next().map(|(_, error)| error) {
            None => Ok(Vec::new()),
            Some(error) if self.mode == RevocationMode::Forced => Ok(vec![format!(
                "Leases were removed, but their accounts may still exist: {count}. The audit log names them. First error: {error}"
            )]),
            Some(error) => Err(VaultError::FailedDependency(format!(
                "{error}. The leases are revoked, and Conclave keeps trying to remove the accounts that remain: {count}"
            ))),
        }
    }

    /// Ends a lease with the caller's authorization. Returns the log index as of which it has ended, or 0.
    async fn end(&self, id: LeaseId) -> Result<u64, OperationError> {
        for _ in 0..ATTEMPTS_MAX {
            let mut snapshot = Snapshot::current(&self.cleaner.app).await?;
            let Some(mut stored) = snapshot.load_effect(&self.cleaner.app, id).await? else {
                return Ok(0);
            };
            let end = snapshot.end_of(&stored.effect)?;
            // An issue in progress is ordered after this request.
            if end.is_none() && stored.effect.expires_ms.is_none() {
                return Ok(0);
            }
            let end = end.unwrap_or(EffectEnd {
                reason: EndReason::Revoked,
                time_ms: snapshot.now_ms,
            });
            if self.mode != RevocationMode::Queued && !stored.effect.is_undone {
                stored.effect.not_before_ms = snapshot.now_ms + REQUEST_PRIORITY_MS;
            }
            // A lease that has expired only by this node's estimate is still revoked, so that no renewal revives it.
            let snapshot = Snapshot {
                now_ms: snapshot.view.time_ms(),
                ..snapshot
            };
            let (command, _) = self.cleaner.ending(&snapshot, stored.clone(), end)?;
            let mut result = command.commit(Action::Revoke).await;
            if matches!(result, Err(OperationError::NoSpace)) && stored.effect.expires_ms.is_some() {
                // Full disks accept only the credential's revocation, which is enough to make the effect due.
                let (mut command, _) = self.cleaner.ending(&snapshot, stored, end)?;
                command.steps.retain(|step| step.audit.is_some());
                if command.steps.is_empty() {
                    return Ok(0);
                }
                result = command.commit(Action::Revoke).await;
            }
            if let Some(applied) = result? {
                return Ok(applied.index);
            }
        }
        Err(OperationError::Changing)
    }

    /// Removes the account of a lease that has ended. Returns the reason if it may still exist.
    async fn remove(&self, id: LeaseId) -> Result<Option<String>, VaultError> {
        let Cleaner { app, caller, .. } = &self.cleaner;
        let mut snapshot = Snapshot::applied(app).await?;
        let Some(mut stored) = snapshot.load_effect(app, id).await? else {
            return Ok(None);
        };
        if stored.effect.expires_ms.is_some() {
            stored.effect.end = snapshot.end_of(&stored.effect).map_err(OperationError::from)?;
        }
        drop(snapshot);
        if stored.effect.end.is_none() {
            return Ok(None);
        }
        let effect = stored.effect.clone();
        let Some(error) = self.try_undo(stored).await? else {
            return Ok(None);
        };
        if self.mode == RevocationMode::Forced {
            let detail = format!(
                "gave up removing {} of {} by force, so it may still exist",
                effect.account(),
                effect.obtained_by
            );
            if undo::delete(app, caller, &effect, Some((detail, Fate::Abandoned))).await? {
                metric_definitions::count_forced();
            }
        }
        Ok(Some(format!("cannot remove {}: {error}", effect.account())))
    }

    async fn try_undo(&self, stored: StoredEffect) -> Result<Option<String>, VaultError> {
        match pause::check(&self.cleaner.app).await {
            Err(error @ PauseError::Paused(_)) => return Ok(Some(error.to_string())),
            result => result.map(drop)?,
        }
        let outages = || self.outages.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = (
            stored.effect.accessor().to_owned(),
            stored.effect.connection.clone(),
        );
        let outage = outages().get(&connection).cloned();
        if outage.is_some() {
            return Ok(outage);
        }
        let failure = match self.cleaner.undo(stored).await {
            Ok(CleanUp::Failed(failure)) => failure,
            Err(error) if is_out_of_space(&error) => error.into(),
            result => return result.map(|_| None),
        };
        if failure.affects_connection() {
            outages().insert(connection, failure.message());
        }
        Ok(Some(failure.message()))
    }
}
