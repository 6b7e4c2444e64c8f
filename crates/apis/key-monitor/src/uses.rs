//! Reads the successful uses of keys from the audit log.

use conclave_audit::{AuditEntry, CommitmentCache, PlainRecord, redact_tokens};
use conclave_cluster::{
    model::{Action, AuditKey, AuditRecord, NameKey, OutcomeKind, SecretId, Version},
    state::{AuditFilter, StateView},
};
use conclave_proto::identity::AuditIdentity;
use conclave_seal::Keyring;
use std::{collections::BTreeMap, io, net::SocketAddr};

/// Identifies a key version.
pub(crate) type VersionId = (SecretId, Version);

/// One audit entry about a use.
pub(crate) struct KeyUse {
    pub entry: AuditKey,
    pub operation: String,
    pub items: u32,
    pub caller: String,
    pub address: String,
    /// The time of its request. `None` if it only counts earlier calls, because it is then logged later than they were made.
    pub request_ms: Option<u64>,
}

/// Consecutive uses.
pub(crate) struct UsePage {
    /// Each version's uses, oldest first.
    pub uses: BTreeMap<VersionId, Vec<KeyUse>>,
    /// Where the next page starts.
    pub next: AuditKey,
    /// Whether it reaches the end of the log.
    pub is_last: bool,
    /// Uses up to this time may be missing, because their entries are pruned or unreadable. 0 if there are none.
    pub missing_until_ms: u64,
}

pub(crate) const PAGE_ENTRIES: usize = 4096;
const CALLER_CHARS_MAX: usize = 200;
/// A whole accessor would let a reader who may use accessors look the token up, or revoke it.
const ACCESSOR_CHARS: usize = 8;
/// How the principals start of a token without a display name, and of the one that stands in for an administrator's certificate
/// during one CLI command.
const NAMELESS_TOKENS: [&str; 2] = ["token:token/", "token:temporary-root/"];

/// The first position of the audit entries of a Raft entry.
pub(crate) fn start_of(index: u64) -> AuditKey {
    AuditKey {
        index,
        position: 0,
        step: 0,
    }
}

/// The time of the first audit entry from `from` on, if there is one. Blocks.
pub(crate) fn first_entry_ms(view: &StateView, from: AuditKey) -> io::Result<Option<u64>> {
    let page = view.audit(&AuditFilter::default(), Some(from), 1, false)?;
    Ok(page.records.first().map(|(_, record)| record.time_ms))
}

/// Reads uses from `from` on: of all keys, or of the one whose secret has `name_key`. Blocks.
pub(crate) fn read_page(
    view: &StateView,
    keyring: &Keyring,
    name_key: Option<NameKey>,
    from: AuditKey,
) -> io::Result<UsePage> {
    let filter = AuditFilter {
        place: name_key,
        actions: vec![Action::Use],
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    };
    let audit_page = view.audit(&filter, Some(from), PAGE_ENTRIES, false)?;
    let end = start_of(view.applied_index().unwrap_or(0) + 1);
    let mut page = UsePage {
        uses: BTreeMap::new(),
        next: audit_page.next.unwrap_or(end),
        is_last: audit_page.next.is_none(),
        missing_until_ms: 0,
    };
    let pruned_through = view.meta().audit.pruned_through;
    if pruned_through.is_some_and(|last| last.index >= from.index) {
        page.missing_until_ms = first_entry_ms(view, from)?.unwrap_or(view.time_ms());
    }
    let entries = AuditEntry::open_all(view, keyring, &CommitmentCache::default(), &audit_page.records)?;
    for (entry, (_, record)) in entries.iter().zip(&audit_page.records) {
        let Some(id) = secret_of(view, record)?.zip(record.version) else {
            continue;
        };
        match KeyUse::of(entry) {
            Some(key_use) => page.uses.entry(id).or_default().push(key_use),
            None => page.missing_until_ms = page.missing_until_ms.max(entry.time_ms),
        }
    }
    Ok(page)
}

/// The secret of an entry's key, unless that is destroyed. A count that was logged after its key was deleted has only the name
/// key, which no other secret ever has.
fn secret_of(view: &StateView, record: &AuditRecord) -> io::Result<Option<SecretId>> {
    let (None, Some(name_key)) = (record.secret, &record.place) else {
        return Ok(record.secret);
    };
    let Some(secrets) = view.name_key_secrets(name_key)? else {
        return Ok(None);
    };
    let deleted_secret = secrets.tombstones.iter().find_map(|tombstone| tombstone.secret);
    Ok(secrets.secret.or(deleted_secret))
}

impl KeyUse {
    fn of(entry: &AuditEntry) -> Option<Self> {
        let (key_use, details) = (entry.key_use()?, entry.plain.as_ref().ok()?.as_ref()?);
        Some(Self {
            entry: entry.key,
            operation: key_use.operation.clone(),
            items: key_use.items,
            caller: caller_name(details),
            address: caller_address(details),
            request_ms: (key_use.opens_window || !key_use.counts_earlier_calls).then_some(entry.time_ms),
        })
    }
}

/// The caller's address, without its port.
pub(crate) fn caller_address(details: &PlainRecord) -> String {
    let address = details.remote.parse::<SocketAddr>();
    address.map_or_else(|_| details.remote.clone(), |address| address.ip().to_string())
}

/// The user, role, device or key behind a credential or its creators, or otherwise the nearest principal with a name.
/// Short-lived child tokens would each be a caller, and displace the applications.
pub(crate) fn caller_name(details: &PlainRecord) -> String {
    let (own_principal, identity) = (details.principal.as_str(), details.identity.as_deref());
    let chain = || identity.into_iter().flat_map(AuditIdentity::chain);
    let has_name = |principal: &&str| !NAMELESS_TOKENS.iter().any(|start| principal.starts_with(start));
    let unlabelled = chain().take_while(|link| link.label().is_none());
    let mut principals = unlabelled.map(|link| link.principal.as_deref().unwrap_or(own_principal));
    let name = match (principals.find(has_name), chain().find_map(AuditIdentity::label)) {
        (None, Some(label)) => label,
        (Some(principal), Some(label)) => {
            format!("{} via {label}", shortened(principal, 0).trim_end_matches('/'))
        }
        (principal, None) => shortened(principal.unwrap_or(own_principal), ACCESSOR_CHARS).to_owned(),
    };
    redact_tokens(&name).chars().take(CALLER_CHARS_MAX).collect()
}

/// A principal with only the start of a token's accessor.
fn shortened(principal: &str, accessor_chars: usize) -> &str {
    let accessor = AuditIdentity::accessor_of(principal).unwrap_or_default();
    let hidden_part = accessor.get(accessor_chars..).unwrap_or_default();
    &principal[..principal.len() - hidden_part.len()]
}
