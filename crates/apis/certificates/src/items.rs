//! Items: an engine's other state that can be numerous or expire, such as ACME accounts and orders. They are decrypted and
//! changed without audit entries.

use crate::{
    CertificateStore, Result, Snapshot,
    layout::{Layout, halves, joined, kind, parse},
    snapshot::stop_if,
    store::Work,
};
use conclave_cluster::{
    command::LeaseView,
    model::{LeaseId, NameHmac},
};
use conclave_types::plaintext;
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

/// The content of one kind of item, stored as JSON. New fields must have defaults.
pub trait ItemContent: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The kind's number, from 16. It is stored, and must be unique in its engine.
    const KIND: u8;
    /// False for single-use credentials, which may have been used after the backup.
    const SURVIVES_RESTORE: bool = true;
}

/// Identifies an item of one kind in a mount.
#[derive(Clone, Copy)]
pub struct ItemKey<'a> {
    /// The items of a group are listed together. It can be empty.
    pub group: &'a str,
    pub name: &'a str,
}

/// An item, as of one revision.
#[derive(Clone)]
pub struct Item<T> {
    pub group: String,
    pub name: String,
    pub content: T,
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    pub(crate) lease: LeaseId,
    pub(crate) revision: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredItem<Text, T> {
    group: Text,
    name: Text,
    content: T,
}

impl<T> Item<T> {
    pub fn key(&self) -> ItemKey<'_> {
        ItemKey {
            group: &self.group,
            name: &self.name,
        }
    }
}

pub(crate) fn encode<T: ItemContent>(
    ItemKey { group, name }: ItemKey<'_>,
    content: &T,
) -> Zeroizing<Vec<u8>> {
    const { assert!(T::KIND >= kind::LIST_STATE, "this kind is reserved") };
    plaintext::json(&StoredItem { group, name, content })
}

pub(crate) fn item_handle(layout: &Layout, key: ItemKey<'_>) -> NameHmac {
    NameHmac(joined(
        group_prefix(layout, key.group),
        layout.digest("item", key.name),
    ))
}

fn group_prefix(layout: &Layout, group: &str) -> [u8; 8] {
    layout.digest("group", group)
}

impl Snapshot {
    pub fn item<T: ItemContent>(&self, key: ItemKey<'_>) -> Result<Option<Item<T>>> {
        let (store, handle) = (self.layout.store(T::KIND), item_handle(&self.layout, key));
        let record = self.view.lease_by_handle(store, handle, self.now_ms())?;
        let Some(record) = record.filter(|record| record.is_living) else {
            return Ok(None);
        };
        let item = self.decrypt_item::<T>(&record)?;
        Ok((item.group == key.group && item.name == key.name).then_some(item))
    }

    pub(crate) fn decrypt_item<T: ItemContent>(&self, record: &LeaseView) -> Result<Item<T>> {
        let stored_item: StoredItem<String, T> = parse(&self.layout.decrypt(record)?)?;
        Ok(Item {
            group: stored_item.group,
            name: stored_item.name,
            content: stored_item.content,
            created_ms: record.made_ms,
            expires_ms: record.ends_ms,
            lease: record.lease,
            revision: record.revision,
        })
    }
}

impl CertificateStore {
    /// Up to `limit` items of a kind, or of one group, that follow `after` in hash order, and whether more follow.
    pub fn items<'a, T: ItemContent>(
        &'a self,
        group: Option<&'a str>,
        after: Option<ItemKey<'a>>,
        limit: usize,
    ) -> BoxFuture<'a, Result<(Vec<Item<T>>, bool)>> {
        async move {
            let snapshot = self.snapshot().await?;
            let prefix = group.map(|group| group_prefix(&snapshot.layout, group));
            let after = after.map(|key| item_handle(&snapshot.layout, key));
            let after = after.filter(|after| prefix.is_none_or(|prefix| halves(after.0).0 == prefix));
            let read = move |snapshot: &Snapshot| {
                let (mut items, mut has_more) = (Vec::new(), false);
                let prefix = prefix.as_ref().map_or(&[][..], |prefix| &prefix[..]);
                snapshot.scan(
                    T::KIND,
                    prefix,
                    after.unwrap_or(NameHmac::NONE),
                    &mut |handle, lease| {
                        if Some(handle) != after
                            && let Some(record) = snapshot.record(T::KIND, lease)?
                        {
                            has_more = items.len() == limit;
                            if !has_more {
                                items.push(snapshot.decrypt_item::<T>(&record)?);
                            }
                        }
                        Ok(stop_if(has_more))
                    },
                )?;
                Ok((items, has_more))
            };
            self.read_blocking(Work::Page, &snapshot, read).await
        }
        .boxed()
    }

    /// Whether the mount has fewer than `limit` items of a kind. Call it once before each creation. Nodes that create items
    /// concurrently can exceed the limit slightly.
    pub fn has_capacity<T: ItemContent>(&self, limit: usize) -> BoxFuture<'_, Result<bool>> {
        self.reserve(T::KIND, 1, limit).boxed()
    }
}
