//! Lists a mount's certificates in the order of their expiry. A page scans the index for a limited time, and decrypts only the
//! records whose keys may match.

use crate::{
    CertificateStore, InventoryPage, InventoryQuery, Result, Revocation, Snapshot, StoredCertificate,
    audit_details::expiry, index_key::IndexKey, inventory_query::StateFilter, layout::kind, rfc3339,
    snapshot::stop_if, store::Work,
};
use conclave_cluster::model::{LeaseId, NameHmac};
use conclave_proto::certificates::InventoryEntry;
use conclave_service::operations::{Caller, OperationError};
use futures::{FutureExt, future::BoxFuture};
use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

const PAGE_TIME: Duration = Duration::from_millis(40);
/// A page looks at this many keys however long that takes, so the pages of a small mount do not depend on the node's load.
const PAGE_KEYS_MIN: usize = 1024;
const LISTED_NAMES_MAX: usize = 100;

/// What is stored about a serial number. It has at least one of the two.
struct Row {
    stored: Option<StoredCertificate>,
    revocation: Option<Revocation>,
}

impl CertificateStore {
    /// Audits a listing, and returns one page.
    pub fn inventory<'a>(
        &'a self,
        caller: &'a Caller,
        query: InventoryQuery,
    ) -> BoxFuture<'a, Result<InventoryPage>> {
        async move {
            let (operations, deadline) = (&self.app.operations, self.app.deadline());
            operations.audit_key_listing(caller, &self.path, deadline).await?;
            // This node has applied that entry, so its state and time are current.
            let snapshot = self.local_snapshot(0).await?;
            let work = match query.without_successor {
                true => Work::WholeMount,
                false => Work::Page,
            };
            self.read_blocking(work, &snapshot, move |snapshot| snapshot.inventory(&query))
                .await
        }
        .boxed()
    }

    /// Up to `limit` serial numbers of stored certificates that follow `after` in the order of expiry, and whether more follow.
    pub fn serials<'a>(
        &'a self,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<String>, bool)>> {
        async move {
            let snapshot = self.snapshot().await?;
            let unknown = || {
                OperationError::Invalid("after must be the serial number of a stored certificate".to_owned())
            };
            let after = match after {
                Some(serial) => Some(
                    snapshot
                        .certificate(serial)?
                        .ok_or_else(unknown)?
                        .index_key
                        .handle(),
                ),
                None => None,
            };
            let read = move |snapshot: &Snapshot| {
                let (mut serials, mut has_more) = (Vec::new(), false);
                snapshot.scan(
                    kind::CERTIFICATE,
                    &[],
                    after.unwrap_or(NameHmac::NONE),
                    &mut |handle, lease| {
                        if Some(handle) != after
                            && let Some(stored) = snapshot.certificate_by_id(lease)?
                        {
                            has_more = serials.len() == limit;
                            if !has_more {
                                serials.push(stored.certificate.serial);
                            }
                        }
                        Ok(stop_if(has_more))
                    },
                )?;
                Ok((serials, has_more))
            };
            self.read_blocking(Work::WholeMount, &snapshot, read).await
        }
        .boxed()
    }
}

impl Snapshot {
    fn inventory(&self, query: &InventoryQuery) -> Result<InventoryPage> {
        let (expiries_ms, filter) = (query.expiries_ms(self.now_ms()), query.key_filter(&self.layout));
        let first = IndexKey::first_at(*expiries_ms.start()).max(query.cursor);
        let last = IndexKey::last_at(*expiries_ms.end());
        let successors = match query.without_successor {
            true => Some(self.successors(first, &|key| key <= last && filter.may_match(key))?),
            false => None,
        };
        // A page that has scanned the whole mount is not worth ending early.
        let page_time = PAGE_TIME * if query.without_successor { 25 } else { 1 };
        let scanned_kind = match query.state {
            StateFilter::Revoked => kind::REVOCATION,
            _ => kind::CERTIFICATE,
        };
        let (mut page, mut key_count, start_time) = (InventoryPage::default(), 0, Instant::now());
        self.scan(scanned_kind, &[], first.handle(), &mut |handle, lease| {
            let key = IndexKey::from(handle);
            if key > last {
                return Ok(ControlFlow::Break(()));
            }
            key_count += 1;
            let mut is_next = key_count > PAGE_KEYS_MIN && start_time.elapsed() > page_time;
            if !is_next
                && filter.may_match(key)
                && successors
                    .as_ref()
                    .is_none_or(|successors| successors.is_last(key, lease))
                && let Some(row) = self.row(scanned_kind, lease, query)?
                && expiries_ms.contains(&row.not_after_ms())
            {
                is_next = page.certificates.len() == query.limit;
                if !is_next {
                    page.certificates.push(row.into_entry(self.now_ms()));
                }
            }
            page.next_cursor = is_next.then(|| handle.to_string());
            Ok(stop_if(is_next))
        })?;
        Ok(page)
    }

    /// The row of a certificate or a revocation, if it matches the filters other than those on expiry and successors.
    fn row(&self, record_kind: u8, lease: LeaseId, query: &InventoryQuery) -> Result<Option<Row>> {
        if record_kind == kind::REVOCATION {
            let Some((revocation, _)) = self.revocation_by_id(lease)? else {
                return Ok(None);
            };
            let stored = self.certificate(&revocation.serial)?;
            let stored = stored.filter(|stored| stored.certificate.list == revocation.list);
            let revocation = Some(revocation);
            return Ok(query
                .matches(stored.as_ref())
                .then_some(Row { stored, revocation }));
        }
        let stored = self.certificate_by_id(lease)?;
        let Some(stored) = stored.filter(|stored| query.matches(Some(stored))) else {
            return Ok(None);
        };
        let revocation = self.revocation(&stored.certificate.list, &stored.certificate.serial)?;
        let is_match =
            revocation.is_none() || !matches!(query.state, StateFilter::Valid | StateFilter::Expired);
        let stored = Some(stored);
        Ok(is_match.then_some(Row { stored, revocation }))
    }
}

impl Row {
    fn not_after_ms(&self) -> u64 {
        match (&self.stored, &self.revocation) {
            (Some(stored), _) => stored.certificate.not_after_ms,
            (None, revocation) => revocation
                .as_ref()
                .map_or(0, |revocation| revocation.not_after_ms),
        }
    }

    fn into_entry(self, now_ms: u64) -> InventoryEntry {
        let state = match &self.revocation {
            Some(_) => "revoked",
            None if self.not_after_ms() < now_ms => "expired",
            None => "valid",
        };
        let mut entry = InventoryEntry {
            state: state.to_owned(),
            not_after: expiry(self.not_after_ms()).map(rfc3339),
            ..InventoryEntry::default()
        };
        if let Some(revocation) = self.revocation {
            entry.revocation_time = Some(rfc3339(revocation.revoked_ms));
            (entry.serial_number, entry.issuer_id) = (revocation.serial, revocation.issuer);
        }
        let Some(stored) = self.stored else {
            return entry;
        };
        let (certificate, requester) = (stored.certificate, stored.requester);
        InventoryEntry {
            serial_number: certificate.serial,
            kind: Some(certificate.kind.name().to_owned()),
            subject: certificate.subject,
            name_count: certificate.names.len() as u64,
            names: certificate.names.into_iter().take(LISTED_NAMES_MAX).collect(),
            role: certificate.role,
            issuer_id: certificate.issuer,
            stored: true,
            not_before: Some(rfc3339(certificate.not_before_ms)),
            issue_time: Some(rfc3339(stored.stored_ms)),
            requester: Some(requester.name),
            credential: Some(requester.credential),
            entity_id: requester.entity_id,
            auth_mount: requester.auth_mount,
            ..entry
        }
    }
}
