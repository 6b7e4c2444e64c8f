//! Lists effects for reports. Nothing here is audited or authorized: the route that returns the result does that.

use crate::{
    Effect, EffectEnd, job,
    snapshot::{Snapshot, first_handle_at},
};
use conclave_api::AppState;
use conclave_cluster::model::{LeaseId, NameHmac};
use conclave_service::{
    mounts::{LocatedMount, Mount},
    operations::{Caller, OperationError, Operations},
};
use conclave_types::name::NamespacePath;
use futures::{FutureExt, future::BoxFuture};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// How long after its lease's end a clean-up is overdue.
const OVERDUE_MS: u64 = 60_000;
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects among a mount's effects. The default selects all.
#[derive(Clone, Default)]
pub struct EffectFilter {
    /// See [`Effect::connection`].
    pub connection: Option<String>,
    pub role: Option<String>,
}

impl EffectFilter {
    fn matches(&self, effect: &Effect) -> bool {
        self.connection
            .as_ref()
            .is_none_or(|connection| *connection == effect.connection)
            && self.role.as_ref().is_none_or(|role| *role == effect.role)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectState {
    /// A request is creating the account.
    Creating,
    /// Its lease is valid.
    Active,
    /// Its lease has ended, and the account is about to be removed.
    Ending,
    /// The last attempt to remove it failed.
    Failing,
}

/// An effect and its current state.
pub struct ListedEffect {
    pub effect: Effect,
    pub state: EffectState,
    /// When and why its lease ended, even if the effect does not have that yet.
    pub end: Option<EffectEnd>,
    /// The state time of this state.
    pub seen_ms: u64,
}

impl ListedEffect {
    /// Whether its lease ended a minute ago or more.
    pub fn is_overdue(&self) -> bool {
        self.end
            .is_some_and(|end| end.time_ms + OVERDUE_MS <= self.seen_ms)
    }
}

/// The position at which a listing continues.
#[derive(Clone, Copy)]
pub struct EffectCursor(NameHmac);

pub struct EffectPage {
    /// Oldest first.
    pub effects: Vec<ListedEffect>,
    /// `None` on the last page.
    pub next: Option<EffectCursor>,
}

/// At most `limit` of a mount's effects, after a read barrier.
pub async fn list(
    app: &AppState,
    located_mount: &LocatedMount,
    filter: &EffectFilter,
    from: Option<EffectCursor>,
    limit: usize,
) -> Result<EffectPage, OperationError> {
    let (accessor, filter) = (located_mount.mount.accessor.clone(), filter.clone());
    let start = from.map_or(first_handle_at(0), |cursor| cursor.0);
    let read_page = move |snapshot: &Snapshot| {
        let range = (start, limit.saturating_add(1));
        let selection = snapshot.select(Some(&accessor), range, &|effect| filter.matches(effect))?;
        let next = selection.get(limit).map(|(handle, _)| EffectCursor(*handle));
        let mut effects = Vec::new();
        for (_, id) in selection.into_iter().take(limit) {
            effects.extend(describe(snapshot, id)?);
        }
        Ok(EffectPage { effects, next })
    };
    Snapshot::current(app).await?.scan(read_page).await
}

/// The number of a mount's effects in any state, after a read barrier. It decrypts only a few of them.
pub async fn count(
    app: &AppState,
    located_mount: &LocatedMount,
    filter: &EffectFilter,
) -> Result<usize, OperationError> {
    count_in(
        &Snapshot::current(app).await?,
        &located_mount.mount,
        filter.clone(),
    )
    .await
}

async fn count_in(snapshot: &Snapshot, mount: &Mount, filter: EffectFilter) -> Result<usize, OperationError> {
    let accessor = mount.accessor.clone();
    let count = move |snapshot: &Snapshot| {
        let range = (first_handle_at(0), usize::MAX);
        Ok(snapshot
            .select(Some(&accessor), range, &|effect| filter.matches(effect))?
            .len())
    };
    snapshot.scan(count).await
}

/// The `EngineType::clean_up` of an engine with effects. It fails while the mount has any, which keeps its connections stored.
pub fn check_none_remain<'a>(
    operations: &'a Operations,
    _caller: &'a Caller,
    _namespace: &'a NamespacePath,
    mount: &'a Mount,
) -> BoxFuture<'a, Result<(), OperationError>> {
    async move {
        let ((cluster, sealer), deadline) =
            (operations.cluster_and_sealer(), Instant::now() + CLEAN_UP_TIMEOUT);
        cluster.read_barrier(deadline).await?;
        let snapshot = Snapshot::new(cluster.view(), sealer, deadline).await?;
        match count_in(&snapshot, mount, EffectFilter::default()).await? {
            0 => Ok(()),
            count => Err(OperationError::PreconditionFailed(format!(
                "a removed mount has accounts that are not yet removed: {count}"
            ))),
        }
    }
    .boxed()
}

/// The effects of all mounts whose leases have ended and whose accounts may still exist, from this node's applied state.
pub async fn due_effects(app: &AppState) -> Result<Vec<ListedEffect>, OperationError> {
    let (candidates, mut snapshot) = (job::due_ids(app).await?, Snapshot::applied(app).await?);
    if let Some((now_ms, _)) = &candidates {
        snapshot.now_ms = snapshot.now_ms.max(*now_ms);
    }
    let read = move |snapshot: &Snapshot| {
        let ids = match candidates {
            Some((_, ids)) => ids,
            None => {
                let all = snapshot.select(None, (first_handle_at(0), usize::MAX), &|_| true)?;
                all.into_iter().map(|(_, id)| id).collect()
            }
        };
        let mut effects = Vec::new();
        for id in ids {
            effects.extend(
                describe(snapshot, id)?.filter(|listed| listed.end.is_some() && !listed.effect.is_undone),
            );
        }
        Ok(effects)
    };
    snapshot.scan(read).await
}

/// The effects of all mounts that these tokens obtained and whose accounts may exist, after a read barrier.
pub async fn obtained_by(app: &AppState, tokens: BTreeSet<LeaseId>) -> Result<Vec<Effect>, OperationError> {
    let snapshot = Snapshot::current(app).await?;
    let ids = job::dependent_ids(app, &snapshot, tokens.iter().copied().collect()).await?;
    let read = move |snapshot: &Snapshot| {
        let is_wanted =
            |effect: &Effect| !effect.is_undone && effect.token.is_some_and(|id| tokens.contains(&id));
        let mut effects = Vec::new();
        for id in ids {
            effects.extend(
                describe(snapshot, id)?
                    .map(|listed| listed.effect)
                    .filter(is_wanted),
            );
        }
        Ok(effects)
    };
    snapshot.scan(read).await
}

fn describe(snapshot: &Snapshot, id: LeaseId) -> Result<Option<ListedEffect>, OperationError> {
    let Some(mut effect) = snapshot.effect(id)?.map(|stored| stored.effect) else {
        return Ok(None);
    };
    let end = snapshot.end_of(&effect)?;
    let state = match end {
        None if effect.expires_ms.is_none() => EffectState::Creating,
        None => EffectState::Active,
        Some(_) if effect.last_error.is_some() => EffectState::Failing,
        Some(_) => EffectState::Ending,
    };
    if state == EffectState::Active {
        effect.expires_ms = snapshot
            .view
            .lease_record(effect.credential)?
            .and_then(|record| record.ends_ms);
    }
    Ok(Some(ListedEffect {
        effect,
        state,
        end,
        seen_ms: snapshot.now_ms,
    }))
}
