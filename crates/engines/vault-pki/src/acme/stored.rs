//! The items that ACME stores in its mount.

use conclave_acme::{AccountKey, BindingKey, Order};
use conclave_certificates::{ItemContent, ItemKey};
use conclave_cluster::model::NameHmac;
use conclave_proto::identity::AuditIdentity;
use serde::{Deserialize, Serialize};

/// It is named by its ID. One without a binding expires unless it keeps ordering certificates, so that strangers cannot fill
/// the mount permanently.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Account {
    /// The only directory in which it exists, such as `roles/web/acme`.
    pub(super) directory: String,
    pub(super) key: AccountKey,
    pub(super) contacts: Vec<String>,
    pub(super) status: AccountStatus,
    pub(super) revoked_ms: Option<u64>,
    pub(super) binding: Option<Binding>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AccountStatus {
    Valid,
    /// By its client, permanently.
    Deactivated,
    /// By an operator, who can undo it.
    Revoked,
}

/// What an account retains of the binding key that it was created with.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Binding {
    pub(super) id: String,
    pub(super) created_ms: u64,
    pub(super) creator: Box<AuditIdentity>,
}

/// Finds an account by its key. It is named by [`KeyOwner::name`], and expires with the account.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyOwner {
    pub(super) account_id: String,
}

/// A binding key that no account has used yet. It is named by its ID.
#[derive(Serialize, Deserialize)]
pub(super) struct UnusedBinding {
    pub(super) directory: String,
    pub(super) key: BindingKey,
    pub(super) creator: Box<AuditIdentity>,
}

/// It is named by its ID, in the group of its account's ID. So no account can name another's order.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredOrder(pub(super) Order);

/// It is named by the nonce.
#[derive(Serialize, Deserialize)]
pub(super) struct SpentNonce {}

impl ItemContent for Account {
    const KIND: u8 = NameHmac::ACME_ACCOUNT_KIND;
}

impl ItemContent for KeyOwner {
    const KIND: u8 = NameHmac::ACME_KEY_INDEX_KIND;
}

impl ItemContent for UnusedBinding {
    const KIND: u8 = NameHmac::ACME_BINDING_KIND;
    const SURVIVES_RESTORE: bool = false;
}

impl ItemContent for StoredOrder {
    const KIND: u8 = 35;
}

impl ItemContent for SpentNonce {
    const KIND: u8 = 36;
}

impl KeyOwner {
    pub(super) fn name(directory: &str, key: &AccountKey) -> String {
        format!("{directory}/{}", key.thumbprint())
    }
}

/// The key of an item that is in no group.
pub(super) fn named(name: &str) -> ItemKey<'_> {
    ItemKey { group: "", name }
}

/// The ID of a new account, order or binding key.
pub(super) fn new_id() -> String {
    conclave_service::mounts::random_uuid()
}
