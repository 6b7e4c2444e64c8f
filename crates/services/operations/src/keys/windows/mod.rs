//! Uses of keys that share audit entries (rule 17).
//!
//! Invariant: no key is used before a quorum has logged that this caller uses this version, for this operation, from this
//! address. That entry opens a *window* at this node. Later calls in the window take a read barrier, check their
//! authorization and the key's revision, and are only counted. The entry that opens the next window has their count. If
//! no call follows, `counts` logs it in the background. [`KeyWindows`] has the windows and the counts.

mod counts;

use super::{
    command::VERSIONS_PER_COMMAND_MAX,
    record::Key,
    uses::{disclosure, open_versions, use_step},
    version::KeyMaterial,
};
use crate::operations::{Call, Caller, OperationError, Operations, unexpected_response};
use conclave_audit::{
    KeyUseDetails, Subject,
    key_windows::{KeyRevision, KeyUser, KeyWindows, ParsedKey, UseCount, VersionUse, WindowRequest},
    window_table::{Moment, WindowCaller},
};
use conclave_cluster::{command::Precondition, model::Action, node::Freshness, state::StateView};
use futures::{FutureExt, future::BoxFuture};
use std::{io, sync::Arc};
use tokio::time::{Instant, timeout_at};

type ParseFn<'a> = dyn Fn(KeyMaterial) -> Result<ParsedKey, OperationError> + Send + Sync + 'a;

/// The counts that a proposed command has. Unless it is known to have committed, they return to the table, also if the
/// request is cancelled.
struct ProposedCounts<'a> {
    windows: &'a KeyWindows,
    counts: Vec<Option<UseCount>>,
}

impl Operations {
    /// Like [`Self::use_key`], but calls that repeat a recently logged use are only counted. `parse` runs once per window,
    /// and its result must wipe itself when it is dropped. No version may appear twice with the same operation.
    ///
    /// Without any use, it only checks that the caller is authorized and the key is unchanged.
    ///
    /// # Errors
    /// `Changing` if the key has changed since it was found. Nothing is counted then.
    pub async fn use_key_in_window<K: Send + Sync + 'static>(
        &self,
        caller: &Caller,
        key: &Key,
        uses: &[VersionUse],
        parse: impl Fn(KeyMaterial) -> Result<K, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<Vec<Arc<K>>, OperationError> {
        let parse = |material: KeyMaterial| parse(material).map(|key| Arc::new(key) as ParsedKey);
        let parsed_keys = self.parsed_keys(caller, key, uses, &parse, deadline).await?;
        let downcast = |parsed_key: ParsedKey| {
            let message = "an engine parsed one key as two types";
            parsed_key
                .downcast::<K>()
                .map_err(|_| OperationError::Damaged(message.to_owned()))
        };
        parsed_keys.into_iter().map(downcast).collect()
    }

    fn parsed_keys<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        uses: &'a [VersionUse],
        parse: &'a ParseFn<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<ParsedKey>, OperationError>> {
        async move {
            let may_share_entries =
                WindowCaller::may_share_entries(caller) && uses.len() <= VERSIONS_PER_COMMAND_MAX;
            if uses.is_empty() || may_share_entries {
                let subject = Subject::Secret(&key.secret_name);
                let call = self
                    .begin_key_call(caller, Action::Use, subject, deadline)
                    .await?;
                if let Some(parsed_keys) = self.use_in_window(&call, key, uses, parse).await? {
                    return Ok(parsed_keys);
                }
            }
            let materials = self.use_key(caller, key, uses, deadline).await?;
            materials.into_iter().map(parse).collect()
        }
        .boxed()
    }

    /// Counts the request in its windows, or opens them. `None` if this node has too many windows.
    async fn use_in_window(
        &self,
        call: &Call<'_>,
        key: &Key,
        uses: &[VersionUse],
        parse: &ParseFn<'_>,
    ) -> Result<Option<Vec<ParsedKey>>, OperationError> {
        let Precondition::Unchanged { secret, revision } = key.unchanged else {
            return Err(unexpected_response());
        };
        let request = WindowRequest {
            user: Arc::new(key_user(call.caller, key)),
            caller: call.caller,
            secret_name: &key.secret_name,
            revision: KeyRevision {
                record: secret,
                number: revision,
            },
            uses,
        };
        let freshness = confirm_authorization(call).await?;
        if !is_current(request.revision, &self.cluster.view())? {
            return Err(OperationError::Changing);
        }
        let now = || Moment {
            instant: Instant::now(),
            state_ms: freshness.now_ms(),
        };
        if let Some(parsed_keys) = self.key_windows.count(&request, now()) {
            return Ok(Some(parsed_keys));
        }
        let Some(gate) = self.key_windows.gate(&request) else {
            return Ok(None);
        };
        let guard = timeout_at(call.deadline, gate.lock()).await;
        let _guard = guard.map_err(|_| OperationError::NoMajority)?;
        // A concurrent request may have opened the windows while this one waited.
        if let Some(parsed_keys) = self.key_windows.count(&request, now()) {
            return Ok(Some(parsed_keys));
        }
        // Boxed to keep the future of the other calls small.
        let opening = self.open_windows(call, key, &request, parse, now()).boxed();
        opening.await.map(Some)
    }

    /// Opens a window for each of the request's uses, also where one is open, so that the request is either logged or counted
    /// as a whole. The windows start before their entries are committed, so no use is later than their length after those.
    async fn open_windows(
        &self,
        call: &Call<'_>,
        key: &Key,
        request: &WindowRequest<'_>,
        parse: &ParseFn<'_>,
        start: Moment,
    ) -> Result<Vec<ParsedKey>, OperationError> {
        let mut proposed = ProposedCounts {
            windows: &self.key_windows,
            counts: self.key_windows.end_for(request, start.instant),
        };
        let mut steps = Vec::with_capacity(request.uses.len());
        for (version_use, count) in request.uses.iter().zip(&proposed.counts) {
            let (earlier_calls, earlier_items) =
                count.as_ref().map_or((0, 0), |count| (count.calls, count.items));
            let key_use = KeyUseDetails {
                counts_earlier_calls: earlier_calls > 0,
                items: earlier_items.saturating_add(version_use.items),
                opens_window: true,
                operation: version_use.operation.to_owned(),
            };
            let operation = disclosure(call, key, version_use.version);
            steps.push(use_step(
                call,
                key_use,
                earlier_calls.saturating_add(1),
                operation,
            ));
        }
        let materials = open_versions(call, key, steps).await?;
        proposed.counts.clear();
        let parsed_keys: Vec<ParsedKey> = materials.into_iter().map(parse).collect::<Result<_, _>>()?;
        self.key_windows.open(request, &parsed_keys, start);
        Ok(parsed_keys)
    }
}

impl Drop for ProposedCounts<'_> {
    fn drop(&mut self) {
        self.windows.put_back(self.counts.drain(..).flatten());
    }
}

fn key_user(caller: &Caller, key: &Key) -> KeyUser {
    #[cfg(feature = "planted-faults")]
    if conclave_raft::planted::is_planted("shared-key-windows") {
        return KeyUser::of(&Caller::node_itself("any", "any"), key.record.secret);
    }
    KeyUser::of(caller, key.record.secret)
}

/// Takes a read barrier, and checks the caller's token, permissions and mount after it.
async fn confirm_authorization(call: &Call<'_>) -> Result<Freshness, OperationError> {
    #[cfg(feature = "planted-faults")]
    if conclave_raft::planted::is_planted("unconfirmed-key-uses") {
        let freshness = call.operations.cluster.poll_barrier(call.deadline).await?;
        if call.preconditions_hold(&call.operations.cluster.view(), freshness.now_ms())? {
            return Ok(freshness);
        }
    }
    call.read_barrier().await
}

fn is_current(revision: KeyRevision, view: &StateView) -> io::Result<bool> {
    let record = view.secret(&revision.record)?;
    Ok(record.is_some_and(|record| record.revision == revision.number))
}
