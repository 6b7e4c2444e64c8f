//! Finds the mounts in which some entities have certificates or ACME credentials, from one state and without a request to each.

use crate::{
    CertificateStore, ItemContent, Result, Snapshot,
    index_key::{IndexKey, KeyFilter},
    layout::kind,
    snapshot::stop_if,
    store::Work,
};
use conclave_api::AppState;
use conclave_cluster::model::{LeaseId, NameHmac};
use conclave_proto::identity::AuditIdentity;
use conclave_service::mounts::LocatedMount;
use serde::{Deserialize, Serialize};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// A mount with more records of a kind is selected unchecked, because its own list checks them anyway.
const CHECKED_RECORDS_MAX: usize = 1_024;
/// So are the mounts that remain after this time.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// The part of an unused ACME binding key that the search reads.
#[derive(Serialize, Deserialize)]
struct BindingKey {
    creator: AuditIdentity,
}

/// The same for an ACME account.
#[derive(Serialize, Deserialize)]
struct Account {
    binding: Option<BindingKey>,
}

impl ItemContent for BindingKey {
    const KIND: u8 = NameHmac::ACME_BINDING_KIND;
}

impl ItemContent for Account {
    const KIND: u8 = NameHmac::ACME_ACCOUNT_KIND;
}

/// At least those of `mounts` that have an unexpired certificate which one of these entities requested, a binding key that
/// one created, or an account from such a key. It checks no permission.
pub async fn mounts_used_by(
    app: &Arc<AppState>,
    mut mounts: Vec<Arc<LocatedMount>>,
    entity_ids: Vec<String>,
) -> Result<Vec<Arc<LocatedMount>>> {
    let Some(mount) = mounts.first().filter(|_| !entity_ids.is_empty()) else {
        return Ok(Vec::new());
    };
    let store = CertificateStore::new(app, mount);
    let search = move |first: &Snapshot| {
        let start_time = Instant::now();
        mounts.retain(|mount| {
            let (view, keyring) = (first.view.clone(), first.layout.keyring.clone());
            let snapshot = Snapshot::new(view, keyring, &mount.store(), first.now_ms());
            // The mount's own lists report a record that cannot be read.
            start_time.elapsed() > SEARCH_TIME || snapshot.may_be_used_by(&entity_ids).unwrap_or(true)
        });
        Ok(mounts)
    };
    store
        .read_blocking(Work::WholeMount, &store.snapshot().await?, search)
        .await
}

impl Snapshot {
    fn may_be_used_by(&self, entity_ids: &[String]) -> Result<bool> {
        let is_theirs = |key: &BindingKey| {
            let mut creators = key.creator.chain().filter_map(|link| link.entity_id.as_ref());
            creators.any(|id| entity_ids.contains(id))
        };
        let has_binding = |account: &Account| account.binding.as_ref().is_some_and(is_theirs);
        Ok(self.may_have_certificate_of(entity_ids)?
            || self.may_have_item(is_theirs)?
            || self.may_have_item(has_binding)?)
    }

    fn may_have_certificate_of(&self, entity_ids: &[String]) -> Result<bool> {
        let requesters = Vec::from_iter(entity_ids.iter().map(|id| format!("entity:{id}")));
        let filters = Vec::from_iter(requesters.iter().map(|requester| {
            let mut filter = KeyFilter::default();
            filter.add_requester(&self.layout, requester);
            filter
        }));
        let start = IndexKey::first_at(self.date_ms()).handle();
        self.may_have(kind::CERTIFICATE, start, |handle, lease| {
            let may_match = filters.iter().any(|filter| filter.may_match(handle.into()));
            Ok(may_match
                && self
                    .certificate_by_id(lease)?
                    .is_some_and(|stored| requesters.iter().any(|key| stored.requester.has_key(key))))
        })
    }

    fn may_have_item<T: ItemContent>(&self, is_match: impl Fn(&T) -> bool) -> Result<bool> {
        self.may_have(T::KIND, NameHmac::NONE, |_, lease| {
            Ok(match self.record(T::KIND, lease)? {
                Some(record) => is_match(&self.decrypt_item(&record)?.content),
                None => false,
            })
        })
    }

    fn may_have(
        &self,
        kind: u8,
        start: NameHmac,
        is_match: impl Fn(NameHmac, LeaseId) -> Result<bool>,
    ) -> Result<bool> {
        let (mut count, mut is_selected) = (0, false);
        self.scan(kind, &[], start, &mut |handle, lease| {
            count += 1;
            is_selected = count > CHECKED_RECORDS_MAX || is_match(handle, lease)?;
            Ok(stop_if(is_selected))
        })?;
        Ok(is_selected)
    }
}
