//! Renders audit entries and control messages as server-sent events that contain CloudEvents.

use crate::mounts::is_key_store;
use conclave_audit::vault_entries;
use conclave_audit::{AuditEntry, action_name};
use conclave_cluster::model::{Action, OutcomeKind, Version};
use conclave_proto::{
    events::{AuditEvent, ChangeEvent, ClosingEvent, ClosingReason, CloudEvent, PrunedEvent},
    identity::AuditIdentity,
};
use conclave_seal::Keyring;
use conclave_types::time::saturating_timestamp;
use jiff::Timestamp;
use serde::Serialize;
use std::{ops::RangeInclusive, time::Duration};

/// The reconnection delay that is suggested to clients.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The same while no stream can open. Standard clients do not back off.
const OUTAGE_RECONNECT_DELAY: Duration = Duration::from_secs(3);

/// The position of an audit entry.
#[derive(Clone, Copy)]
pub(super) struct EntryPosition<'l> {
    /// The audit log's name.
    pub(super) log: &'l str,
    /// Its leaf index in the Merkle tree.
    pub(super) leaf: u64,
    /// The ID of its events.
    pub(super) number: u64,
}

/// The `data` of an audit event.
#[derive(Serialize)]
struct AuditEventData<'e> {
    #[serde(flatten)]
    event: AuditEvent,
    #[serde(skip_serializing_if = "Option::is_none")]
    identity: Option<&'e AuditIdentity>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_internal: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<&'e str>,
}

/// The audit event for an entry.
pub(super) fn render_audit_event(
    EntryPosition { log, leaf, number }: EntryPosition<'_>,
    entry: &AuditEntry,
) -> String {
    let record = entry.into();
    let plain_record = entry.plain.as_ref().ok().and_then(Option::as_ref);
    let mut event = CloudEvent::new(
        number.to_string(),
        format!("{log}/audit"),
        format!("dev.conclave.audit.{}", action_name(entry.action)),
        saturating_timestamp(entry.date_ms()),
        AuditEventData {
            event: AuditEvent { leaf, record },
            identity: plain_record.and_then(|plain_record| plain_record.identity.as_deref()),
            is_internal: entry.is_internal(),
            summary: plain_record.and_then(|plain_record| plain_record.summary.as_deref()),
        },
    );
    event.subject = event.data.event.record.secret.clone();
    with_event_id(number, &event)
}

/// The audit event for an entry, in the format of Vault's audit devices.
pub(super) fn render_vault_audit_event(
    EntryPosition { log, number, .. }: EntryPosition<'_>,
    keyring: &Keyring,
    entry: &AuditEntry,
) -> String {
    let event = CloudEvent::new(
        number.to_string(),
        format!("{log}/audit"),
        format!("dev.conclave.audit.{}", action_name(entry.action)),
        saturating_timestamp(entry.date_ms()),
        vault_entries::lines_for_entry(keyring, entry),
    );
    with_event_id(number, &event)
}

/// The change event for an entry, if it changed a secret.
pub(super) fn render_change_event(
    EntryPosition { log, number, .. }: EntryPosition<'_>,
    entry: &AuditEntry,
) -> Option<String> {
    let became = change_type(entry.action).filter(|_| entry.outcome == OutcomeKind::Done)?;
    // Creating a secret without a version is audited as a write, but no value was stored.
    if matches!(entry.action, Action::Put | Action::CreateVersion) && entry.version.is_none() {
        return None;
    }
    let record = entry.plain.as_ref().ok()?.as_ref()?;
    // A client could not read what changed.
    if record
        .store_path()
        .is_some_and(|store| is_key_store(&store.store))
    {
        return None;
    }
    // Clients assume that a `version-created` version is active.
    let became = if record.leaves_inactive() { "put" } else { became };
    let secret = record.name.clone()?;
    let mut event = CloudEvent::new(
        number.to_string(),
        format!("{log}/events"),
        format!("dev.conclave.secret.{became}"),
        saturating_timestamp(entry.date_ms()),
        ChangeEvent {
            secret: secret.clone(),
            store: record.store_path().and_then(|store| store.store_field()),
            version: entry.version.map(Version::get),
        },
    );
    event.subject = Some(secret);
    Some(with_event_id(number, &event))
}

/// The change event type of an action, if it changes a secret.
fn change_type(action: Action) -> Option<&'static str> {
    match action {
        Action::Put => Some("put"),
        Action::CreateVersion => Some("version-created"),
        Action::Activate => Some("activated"),
        Action::DeleteVersion => Some("version-deleted"),
        Action::Delete => Some("deleted"),
        Action::Restore => Some("restored"),
        Action::Move => Some("moved"),
        Action::Get
        | Action::Info
        | Action::List
        | Action::Configure
        | Action::Reseal
        | Action::AuditRead
        | Action::Operate
        | Action::Login
        | Action::Prune
        | Action::Grant
        | Action::Redeem
        | Action::Renew
        | Action::Refill
        | Action::Revoke
        | Action::Use => None,
    }
}

/// The event that reports pruned entries.
pub(super) fn pruned_event(source: &str, numbers: RangeInclusive<u64>) -> String {
    let (first, last) = numbers.into_inner();
    let event = CloudEvent::new(
        format!("pruned-{first}-{last}"),
        source.to_owned(),
        PrunedEvent::KIND.to_owned(),
        Timestamp::now(),
        PrunedEvent { first, last },
    );
    with_event_id(last, &event)
}

/// The last event of a stream. It has no ID, so that the client resumes from its previous position.
pub(super) fn closing_event(source: &str, request_id: &str, reason: ClosingReason) -> String {
    let event = CloudEvent::new(
        format!("closing-{request_id}"),
        source.to_owned(),
        ClosingEvent::KIND.to_owned(),
        Timestamp::now(),
        ClosingEvent { reason },
    );
    format!("data: {}\n\n", json(&event))
}

/// The first message of a stream.
pub(super) fn opening_message(position: u64) -> String {
    format!("retry: {}\n{}", RECONNECT_DELAY.as_millis(), heartbeat(position))
}

/// The position as an event with data, because npm's `eventsource` ignores the ID of a heartbeat. The event has a name, so
/// that `onmessage` does not see it.
pub(super) fn position_event(source: &str, position: u64) -> String {
    let event = CloudEvent::new(
        format!("position-{position}"),
        source.to_owned(),
        "dev.conclave.stream.position".to_owned(),
        Timestamp::now(),
        serde_json::Map::new(),
    );
    format!("event: position\n{}", with_event_id(position, &event))
}

/// The whole response for a standard client whose stream cannot open now. It makes the client retry from `event_id`. The
/// source does not name the cluster, because the caller may be unauthenticated and the node sealed.
pub fn retry_message(event_id: &str, request_id: &str, reason: ClosingReason) -> String {
    let closing = closing_event("conclave", request_id, reason);
    format!(
        "retry: {}\nid: {event_id}\nevent: closing\n{closing}",
        OUTAGE_RECONNECT_DELAY.as_millis()
    )
}

/// A keep-alive with the current position, so that a client with few matching events does not resume far
/// back.
pub(super) fn heartbeat(position: u64) -> String {
    format!(": \nid: {position}\n\n")
}

fn with_event_id(number: u64, event: &impl Serialize) -> String {
    format!("id: {number}\ndata: {}\n\n", json(event))
}

/// Serializes an event on one line, as server-sent events require.
fn json(event: &impl Serialize) -> String {
    serde_json::to_string(event).expect("events always serialize to JSON")
}
