//! One stream's session: its opening message, events, heartbeats and closing reason.
//!
//! A chunk is built only when the client can take it. Before one is sent, the caller is authenticated and
//! authorized again, at most once a second. If its permissions come from replicated state, no entry written
//! after they changed is sent under the old ones. A change stream sleeps through the entries that can affect
//! neither its events nor that check. While only such entries and changes of secrets have passed, the last decision
//! on a token or key remains valid, and a shared read barrier and its preconditions confirm it.

use super::{
    Filter, OpenStream, Reader, Streams,
    batch::BatchEntry,
    event::{self, EntryPosition},
    interest::Interest,
    numbering::EventNumbering,
    reader::{NextEntries, Watcher},
};
use crate::{
    metric_definitions,
    mounts::Mounts,
    operations::{Caller, OperationError, StreamKind},
};
use bytes::Bytes;
use conclave_audit::log_name;
use conclave_cluster::node::Freshness;
use conclave_identity::{AuthenticatedCaller, CallerAuthError, ConnectionIdentity, PreconditionGranularity};
use conclave_proto::events::ClosingReason;
use conclave_seal::SealedReason;
use conclave_types::grants::{Grants, PrincipalKind};
use futures::stream::{self, BoxStream, StreamExt};
use metrics::Counter;
use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::stream::telling";

/// An open stream. Dropping it audits the closing.
pub struct StreamSession {
    streams: Arc<Streams>,
    connection: Arc<ConnectionIdentity>,
    /// The caller, with its permissions as of the last check.
    caller: Caller,
    /// Resolves the caller's `mount` rules. Without it they match nothing once the grants are read again.
    mounts: Option<Arc<Mounts>>,
    filter: Filter,
    /// The `source` attribute of its events.
    source: String,
    reader: Reader,
    numbering: EventNumbering,
    /// When to check whether `until_ms` has been reached, if the stream has an end time.
    asks_time: Option<Instant>,
    /// Whether the client needs position events, and whether it came with a position.
    sends_positions: bool,
    has_position: bool,
    phase: Phase,
    heartbeat_due: Instant,
    look_due: Instant,
    /// Whether entries may have passed since the last full check of the caller, so that one is needed at `look_due`.
    is_check_pending: bool,
    /// What it waits for, if that is known and still valid.
    interest: Option<Arc<Interest>>,
    open: OpenStream,
}

#[derive(PartialEq, Eq)]
enum Phase {
    Beginning,
    Going,
    Ended(ClosingReason),
}

/// The longest time without a message.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// How often the caller is checked again.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A decision is not reused this long before it expires, because clocks differ and a shared barrier has an age.
const EXPIRY_MARGIN_MS: u64 = 15_000;
const ONE_YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The timeout for writing an audit entry, and the delay before a retry.
const TIMEOUT: Duration = Duration::from_secs(10);

impl StreamSession {
    /// Creates a stream of the entries after `position`. Its opening must already be audited.
    pub fn new(
        streams: &Arc<Streams>,
        connection: Arc<ConnectionIdentity>,
        caller: Caller,
        filter: Filter,
        position: u64,
        open: OpenStream,
    ) -> Result<Self, OperationError> {
        let keyring = streams.sealer.keyring()?;
        let now = Instant::now();
        open.set_position(position);
        let batch_kind = match filter.name_patterns() {
            Some(_) => StreamKind::Changes,
            None => StreamKind::Audit,
        };
        Ok(Self {
            source: format!("{}/{}", log_name(&keyring), filter.streamed.as_str()),
            reader: streams.read_after(position, batch_kind),
            numbering: EventNumbering::from_state(&streams.source.view())?,
            asks_time: filter
                .until_ms
                .map(|until_ms| now + time_until(streams.source.view().calendar().now_ms(until_ms))),
            streams: streams.clone(),
            connection,
            caller,
            mounts: None,
            filter,
            sends_positions: false,
            has_position: false,
            phase: Phase::Beginning,
            heartbeat_due: streams.barrier.align(now + HEARTBEAT_INTERVAL),
            look_due: now + CHECK_INTERVAL,
            is_check_pending: true,
            interest: None,
            open,
        })
    }

    /// Makes the caller's `mount` rules follow their paths while the stream is open.
    pub fn with_mounts(mut self, mounts: Arc<Mounts>) -> Self {
        self.mounts = Some(mounts);
        self
    }

    /// Sets whether the client needs position events, because it may ignore heartbeats.
    pub fn with_position_events(mut self, sends_positions: bool, has_position: bool) -> Self {
        (self.sends_positions, self.has_position) = (sends_positions, has_position);
        self
    }

    /// The `source` attribute of its events.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The chunks of the response body.
    pub fn parts(self) -> BoxStream<'static, Bytes> {
        let parts = stream::unfold(self, |mut session| async move {
            let part = session.next_chunk().await?;
            Some((part, session))
        });
        parts.boxed()
    }

    async fn next_chunk(&mut self) -> Option<Bytes> {
        match self.phase {
            Phase::Beginning => {
                self.phase = Phase::Going;
                let position = self.last_event_id();
                let mut message = event::opening_message(position);
                if !self.has_position {
                    message += &self.position_event(position);
                }
                return Some(message.into());
            }
            Phase::Going => {}
            Phase::Ended(_) => return None,
        }
        loop {
            let streams = self.streams.clone();
            let next = tokio::select! {
                biased;
                () = streams.stop.cancelled() => Err(ClosingReason::Stopping),
                next = self.next_entries() => next.map_err(|error| closing_reason(&error)),
            };
            metric_definitions::count_stream_wakeup();
            self.open.set_position(self.reader.position());
            let now = Instant::now();
            let next = match next {
                Ok(next) => self.refresh_permissions(next.as_ref(), now).await.map(|()| next),
                Err(reason) => Err(reason),
            };
            let mut part = match next {
                Ok(Some(next)) => {
                    let deadline = Instant::now() + TIMEOUT;
                    match self.filter.refresh(next.entries(), deadline).await {
                        Ok(()) => self.chunk_for_caller(&next),
                        Err(error) => self.close(closing_reason(&error)).into(),
                    }
                }
                Ok(None) => Bytes::new(),
                Err(reason) => self.close(reason).into(),
            };
            if part.is_empty() {
                if now < self.heartbeat_due {
                    continue;
                }
                part = event::heartbeat(self.last_event_id()).into();
            }
            self.heartbeat_due = streams.barrier.align(Instant::now() + HEARTBEAT_INTERVAL);
            return Some(part);
        }
    }

    /// The next entries, or `None` if a heartbeat or another check is due.
    async fn next_entries(&mut self) -> Result<Option<NextEntries>, OperationError> {
        let due = self
            .asks_time
            .map_or(self.heartbeat_due, |check_due| check_due.min(self.heartbeat_due));
        if self.interest.is_none() {
            self.interest = self.current_interest();
        }
        let watcher = self.interest.as_ref().map(|interest| Watcher {
            interest,
            filter: &self.filter,
            open: &self.open,
        });
        let next = self.reader.next(due, watcher).await?;
        let (Some(until_ms), Some(check_due)) = (self.filter.until_ms, self.asks_time) else {
            return Ok(next);
        };
        if next.is_some() || Instant::now() < check_due {
            return Ok(next);
        }
        // State time advances only with a write. If it has passed the end time, this entry closes the stream.
        let deadline = Instant::now() + TIMEOUT;
        let state_time = Box::pin(self.streams.operations.record_time(
            &self.caller,
            self.filter.streamed,
            deadline,
        ));
        let remaining = match state_time.await {
            Ok(time_ms) => Duration::from_millis(until_ms.saturating_sub(time_ms)),
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "failed to check a stream's end time; will retry");
                TIMEOUT
            }
        };
        self.asks_time = Some(Instant::now() + remaining.clamp(CHECK_INTERVAL, ONE_YEAR));
        self.reader.force_state_read();
        self.reader.next(due, watcher).await
    }

    /// What the stream waits for. `None`: every entry.
    fn current_interest(&self) -> Option<Arc<Interest>> {
        let mut interest = Interest {
            patterns: self.filter.name_patterns()?,
            leases: Vec::new(),
            has_certificate: false,
            due_ms: self.filter.until_ms.unwrap_or(u64::MAX),
        };
        let view = self.streams.source.view();
        interest.add_leases(&view, &self.caller.basis.preconditions())?;
        let until_check = self.look_due.saturating_duration_since(Instant::now());
        let check_ms = view.time_ms().saturating_add(until_check.as_millis() as u64);
        let has_credential = self.caller.basis.grants_now().is_some();
        let valid_until_ms = match (self.caller.principal.kind(), &self.connection.certificate) {
            _ if self.is_check_pending => check_ms,
            (PrincipalKind::Token | PrincipalKind::Key, _) if has_credential => {
                self.caller.basis.expires_ms().unwrap_or(u64::MAX)
            }
            (
                PrincipalKind::Uri | PrincipalKind::Email | PrincipalKind::Dns | PrincipalKind::Cn,
                Some(certificate),
            ) => {
                interest.has_certificate = true;
                let not_after = certificate.not_after.duration_since(UNIX_EPOCH).ok()?;
                view.calendar().state_now_ms(not_after.as_millis() as u64)
            }
            // Others, such as tailnet callers, can lose access without an entry at any time.
            _ => check_ms,
        };
        interest.due_ms = interest.due_ms.min(valid_until_ms);
        Some(Arc::new(interest))
    }

    fn position_event(&self, position: u64) -> String {
        match self.sends_positions {
            true => event::position_event(&self.source, position),
            false => String::new(),
        }
    }

    /// The ID of the last entry that was sent or skipped.
    fn last_event_id(&self) -> u64 {
        self.numbering.event_id(self.reader.position())
    }

    /// The chunk for this caller. If it is one range with at least half of the batch, it shares the batch's
    /// buffer. Less is copied, so that a slow client does not keep the whole batch in memory.
    fn chunk_for_caller(&mut self, next: &NextEntries) -> Bytes {
        let ends_at = next
            .entries()
            .iter()
            .position(|record| self.filter.ends_before(record));
        let entry_count = ends_at.unwrap_or(next.entries().len());
        let (events, pieces) = if self.filter.is_for_vault {
            let Ok(events) = self.events_for_vault(next, entry_count) else {
                return self.close(ClosingReason::Sealed).into();
            };
            let full_range = 0..events.len();
            (events, vec![full_range])
        } else {
            let pieces = self.visible_ranges(&next.entries()[..entry_count]);
            (next.events(self.filter.streamed).clone(), pieces)
        };
        if let [piece] = &pieces[..]
            && next.pruned_count == 0
            && ends_at.is_none()
            && 2 * piece.len() >= events.len()
        {
            return events.slice(piece.clone());
        }
        let mut part = Vec::new();
        if next.pruned_count > 0 {
            let last = next.start_position();
            let [first, last] =
                [last + 1 - next.pruned_count, last].map(|records| self.numbering.event_id(records));
            part.extend(event::pruned_event(&self.source, first..=last).into_bytes());
        }
        for piece in pieces {
            part.extend_from_slice(&events[piece]);
        }
        if ends_at.is_some() {
            // A client that resumes from this ID is told that the stream is finished.
            let last = self
                .numbering
                .event_id(next.start_position() + entry_count as u64);
            part.extend(event::heartbeat(last).into_bytes());
            part.extend(self.position_event(last).into_bytes());
            part.extend(self.close(ClosingReason::Finished).into_bytes());
        }
        part.into()
    }

    /// The ranges of the shared events that this caller gets.
    fn visible_ranges(&self, records: &[BatchEntry]) -> Vec<Range<usize>> {
        let mut pieces = Vec::<Range<usize>>::new();
        for record in records {
            let Some(event) = self.filter.event(record, &self.caller.grants) else {
                continue;
            };
            match pieces.last_mut() {
                Some(piece) if piece.end == event.start => piece.end = event.end,
                _ => pieces.push(event),
            }
        }
        pieces
    }

    /// Renders the first `entry_count` entries in Vault's format. Few streams use it, so it is not shared.
    fn events_for_vault(&self, next: &NextEntries, entry_count: usize) -> Result<Bytes, SealedReason> {
        let keyring = self.streams.sealer.keyring()?;
        let (log, mut events) = (log_name(&keyring), String::new());
        for (record, leaf) in next.entries()[..entry_count].iter().zip(next.start_position()..) {
            if self.filter.matches(record) {
                let position = EntryPosition {
                    log: &log,
                    leaf,
                    number: self.numbering.event_id(leaf + 1),
                };
                events += &event::render_vault_audit_event(position, &keyring, &record.entry);
            }
        }
        Ok(events.into())
    }

    /// Brings the caller's permissions up to date before a batch is filtered.
    async fn refresh_permissions(
        &mut self,
        next: Option<&NextEntries>,
        now: Instant,
    ) -> Result<(), ClosingReason> {
        if self.is_decision_valid(next, now).await? {
            let grants = self.caller.basis.grants_now().ok_or(ClosingReason::Denied)?;
            self.adopt_grants(grants)?;
        } else {
            self.interest = None;
            // A token's policies name mounts by path, and its preconditions do not cover the mounts of every namespace.
            let has_changes =
                next.is_some_and(|next| next.entries().iter().any(|entry| entry.change_event.is_some()));
            let is_token = self.caller.principal.kind() == PrincipalKind::Token;
            if has_changes && is_token && self.filter.streamed == StreamKind::Changes {
                self.look_due = now;
            }
            // Boxed, so that a waiting stream does not hold the memory for it.
            Box::pin(self.recheck_caller()).await?;
            // Checking a certificate needs no quorum, but a heartbeat tells a watcher that it has missed nothing.
            let is_unconfirmed =
                self.filter.streamed == StreamKind::Changes && self.caller.basis.grants_now().is_none();
            if is_unconfirmed && next.is_none() && now >= self.heartbeat_due {
                self.confirm(self.heartbeat_due).await?;
            }
        }
        // For every batch: it may hold the first change in a new mount.
        let names_mounts = self.caller.grants.mount_paths().next().is_some();
        if let Some(mounts) = self.mounts.clone().filter(|_| names_mounts) {
            let grants = self.caller.grants.clone();
            let resolved_grants = Box::pin(mounts.resolve_grants(&grants, Instant::now() + TIMEOUT)).await;
            self.caller.grants = resolved_grants.map_err(|error| closing_reason(&error))?;
        }
        Ok(())
    }

    /// Whether the last decision on the caller's token or key still applies, to these entries or to a heartbeat.
    async fn is_decision_valid(
        &self,
        next: Option<&NextEntries>,
        now: Instant,
    ) -> Result<bool, ClosingReason> {
        let is_reusable = !self.is_check_pending
            && matches!(
                self.caller.principal.kind(),
                PrincipalKind::Token | PrincipalKind::Key
            )
            && self.caller.basis.grants_now().is_some()
            && self.streams.sealer.keyring().is_ok();
        let Some(interest) = self.interest.as_ref().filter(|_| is_reusable) else {
            return Ok(false);
        };
        let since = match next {
            Some(next) if !next.may_affect_caller(interest) => next.read_at(),
            None if now >= self.heartbeat_due => self.heartbeat_due,
            _ => return Ok(false),
        };
        let is_far = |now_ms: u64| now_ms.saturating_add(EXPIRY_MARGIN_MS) < interest.due_ms;
        // Policies expire by this node's clock or the state time, and leases by the leader's clock.
        let wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let local_ms = {
            let view = self.streams.source.view();
            view.calendar().state_now_ms(wall_ms).max(view.time_ms())
        };
        if !is_far(local_ms) {
            return Ok(false);
        }
        let freshness = self.confirm(since).await?;
        Ok(is_far(freshness.now_ms()) && self.streams.operations.is_still_authorized(&self.caller))
    }

    /// Waits for a read barrier that started at or after `since`.
    async fn confirm(&self, since: Instant) -> Result<Freshness, ClosingReason> {
        let barrier = self.streams.source.read_barrier(Instant::now() + CHECK_INTERVAL);
        let freshness = self.streams.barrier.confirm(since, barrier).await;
        freshness.ok_or(ClosingReason::Unavailable)
    }

    async fn recheck_caller(&mut self) -> Result<(), ClosingReason> {
        let now = Instant::now();
        self.is_check_pending =
            now < self.look_due && self.streams.operations.is_still_authorized(&self.caller);
        if self.is_check_pending {
            return Ok(());
        }
        self.look_due = now + CHECK_INTERVAL;
        if self.streams.sealer.keyring().is_err() {
            return Err(ClosingReason::Sealed);
        }
        let grants = match self.caller.basis.grants_now() {
            Some(before) => {
                // The check also derives a token's grants again.
                self.check_credential(now + CHECK_INTERVAL).await?;
                Ok(self.caller.basis.grants_now().unwrap_or(before))
            }
            // The connection does not identify a JWT caller. Its stream closes when the JWT expires.
            None if self.caller.principal.kind() == PrincipalKind::Jwt => Ok(self.caller.grants.clone()),
            None => self.reauthenticate(now + CHECK_INTERVAL).await,
        }?;
        self.adopt_grants(grants)
    }

    fn adopt_grants(&mut self, grants: Arc<Grants>) -> Result<(), ClosingReason> {
        if !self.filter.streamed.is_allowed(&grants) {
            return Err(ClosingReason::Denied);
        }
        self.caller.grants = grants;
        Ok(())
    }

    /// Checks that the caller's credential is still valid.
    async fn check_credential(&self, deadline: Instant) -> Result<(), ClosingReason> {
        match self
            .caller
            .basis
            .reauthorize(PreconditionGranularity::Records, deadline)
            .await
        {
            Ok(true) => Ok(()),
            Ok(false) => Err(ClosingReason::Denied),
            // The client can retry at a node that can check it.
            Err(_) => Err(ClosingReason::Unavailable),
        }
    }

    /// Authenticates the connection again and returns the caller's grants.
    async fn reauthenticate(&mut self, deadline: Instant) -> Result<Arc<Grants>, ClosingReason> {
        match self
            .streams
            .identifier
            .authenticate(&self.connection, deadline)
            .await
        {
            Ok(AuthenticatedCaller { identity, basis, .. })
                if identity.principal == self.caller.principal =>
            {
                self.caller.basis = basis;
                Ok(identity.grants)
            }
            Err(CallerAuthError::Unjudged(_)) => Err(ClosingReason::Unavailable),
            Ok(_) | Err(_) => Err(ClosingReason::Denied),
        }
    }

    fn close(&mut self, reason: ClosingReason) -> String {
        self.phase = Phase::Ended(reason);
        event::closing_event(&self.source, &self.caller.request_id, reason)
    }
}

impl Drop for StreamSession {
    fn drop(&mut self) {
        let reason = match self.phase {
            Phase::Ended(reason) => Some(reason),
            Phase::Beginning | Phase::Going => None,
        };
        closed_counter(reason).increment(1);
        let operations = &self.streams.operations;
        operations.record_stream_end(&self.caller, self.filter.streamed);
    }
}

/// Exports the counters from zero, so that the first closing for each reason shows as an increase.
pub(super) fn init_closed_counters() {
    for reason in [
        None,
        Some(ClosingReason::Stopping),
        Some(ClosingReason::Sealed),
        Some(ClosingReason::Unavailable),
        Some(ClosingReason::Denied),
        Some(ClosingReason::Finished),
    ] {
        closed_counter(reason).increment(0);
    }
}

/// The counter of streams that closed for this reason. `None`: the client disconnected or stopped reading.
fn closed_counter(reason: Option<ClosingReason>) -> Counter {
    metric_definitions::closed_streams_counter(match reason {
        None => "disconnected",
        Some(ClosingReason::Stopping) => "stopping",
        Some(ClosingReason::Sealed) => "sealed",
        Some(ClosingReason::Unavailable) => "unavailable",
        Some(ClosingReason::Denied) => "denied",
        Some(ClosingReason::Finished) => "finished",
    })
}

/// The time left until a moment in milliseconds since 1970.
fn time_until(time_ms: u64) -> Duration {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(time_ms));
    let remaining = time.and_then(|time| time.duration_since(SystemTime::now()).ok());
    // A distant time need not be exact.
    remaining.unwrap_or_default().min(ONE_YEAR)
}

/// The closing reason for a read error.
fn closing_reason(error: &OperationError) -> ClosingReason {
    match error {
        OperationError::Sealed { .. } => ClosingReason::Sealed,
        OperationError::Stopping => ClosingReason::Stopping,
        error => {
            tracing::warn!(target: LOG_TARGET, %error, "closing a stream because its audit entries cannot be read");
            ClosingReason::Unavailable
        }
    }
}
