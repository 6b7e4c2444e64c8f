//! Adds a key's exports to its usage: an application that fetches a version needs it as much as one that decrypts with it.
//!
//! Exports are audited as `get`. Each request finds them by the key's index, because the follower would have to scan every
//! read of a secret.

use crate::{
    CallerUse, VersionUsage,
    key_usage::PAGES_MAX,
    uses::{PAGE_ENTRIES, caller_address, caller_name, first_entry_ms, start_of},
};
use conclave_audit::{AuditEntry, CommitmentCache};
use conclave_cluster::{
    model::{Action, NameKey, OutcomeKind},
    state::{AuditFilter, StateView},
};
use conclave_seal::Keyring;
use std::{collections::BTreeMap, io};

/// How the audit log describes the backup of a key. It copies every version, so it is no sign that one is needed.
pub const BACKUP_DESCRIPTION: &str = "key exported: plaintext backup";

/// Returns the time up to which exports may be missing; 0 if none is. Blocks.
pub(crate) fn add_exports(
    view: &StateView,
    keyring: &Keyring,
    name_key: NameKey,
    usages: &mut [VersionUsage],
) -> io::Result<u64> {
    let filter = AuditFilter {
        place: Some(name_key),
        actions: vec![Action::Get],
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    };
    let mut usages = BTreeMap::from_iter(usages.iter_mut().map(|usage| (Some(usage.version), usage)));
    let time_at = |key| first_entry_ms(view, key).map(|time_ms| time_ms.unwrap_or(view.time_ms()));
    let (mut from, mut missing_until_ms) = (None, 0);
    for _ in 0..PAGES_MAX {
        let mut page = view.audit(&filter, from, PAGE_ENTRIES, true)?;
        page.records
            .retain(|(_, record)| usages.contains_key(&record.version));
        for entry in AuditEntry::open_all(view, keyring, &CommitmentCache::default(), &page.records)? {
            let (Some(usage), Ok(Some(details))) = (usages.get_mut(&entry.version), &entry.plain) else {
                missing_until_ms = entry.time_ms.max(missing_until_ms);
                continue;
            };
            if details
                .detail
                .as_ref()
                .is_none_or(|detail| detail.as_str() != BACKUP_DESCRIPTION)
            {
                usage.add_caller(CallerUse {
                    caller: caller_name(details),
                    operation: "export".to_owned(),
                    address: caller_address(details),
                    time_ms: entry.time_ms,
                });
            }
        }
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    let unread_until = from.or(view.meta().audit.pruned_through.map(|_| start_of(0)));
    Ok(missing_until_ms.max(unread_until.map(time_at).transpose()?.unwrap_or(0)))
}
