//! The stored list of a mount's issuers, and the public key of each CA that its KRL may name.

use crate::format::SshPublicKey;
use conclave_api::AppState;
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::command::Precondition;
use conclave_service::{keys::Key, mounts::LocatedMount, operations::OperationError};
use conclave_types::{
    name::{FullName, SecretName, Uuid},
    plaintext,
};
use conclave_vault::{
    call::Call,
    errors::{VaultError, not_ready},
    logins::{into_operation_error, names::is_valid_name},
    times::format_time,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

/// The reference to the default issuer.
pub(crate) const DEFAULT: &str = "default";
const NAME_BYTES_MAX: usize = 128;
const REVOKED_MAX: usize = 512;

/// A mount's issuers, in the order of their creation.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Issuers {
    pub(crate) all: Vec<Issuer>,
    pub(super) default_id: Option<String>,
    /// When the mount got its first issuer, which may be deleted by now.
    pub(crate) first_created_ms: Option<u64>,
    /// The IDs of the CAs whose keys are on the KRL, and since when. They are deleted, unless a restore brought them back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) revoked: BTreeMap<String, u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Issuer {
    pub(crate) id: String,
    /// Empty if it has none.
    pub(super) name: String,
    /// As it was imported, because Terraform compares the text.
    pub(super) public_key: String,
    pub(crate) created_ms: u64,
    /// Whether its key was imported, and neither its last KRL nor a confirmation has followed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_krl: bool,
    /// Its ID at the server from which it moved, which finds it too. `id` cannot be chosen, because it is derived from the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) source_id: Option<String>,
}

/// The public key of a present or former issuer. Hosts can trust a CA after its deletion, so its revocations stay in the KRL.
#[derive(Serialize, Deserialize)]
pub(crate) struct KnownCa {
    public_key: String,
}

impl Record for Issuers {
    const KIND: &'static str = "ssh issuers";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Record for KnownCa {
    const KIND: &'static str = "ssh CA public key";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Issuers {
    const RECORD_NAME: &str = "issuers";

    /// Reads the list from this node's applied state, with the precondition that it is unchanged.
    pub(crate) async fn load(
        app: &AppState,
        mount: &LocatedMount,
    ) -> Result<(Arc<Self>, Precondition), OperationError> {
        let (registry, name) = (app.operations.registry(), record_name(mount, Self::RECORD_NAME));
        let lookup = registry
            .lookup::<Self>(&mount.namespace.home, &name, app.deadline())
            .await?;
        Ok((lookup.record.unwrap_or_default(), lookup.unchanged))
    }

    pub(crate) async fn current(call: &Call) -> Result<Arc<Self>, OperationError> {
        call.app.cluster.read_barrier(call.deadline()).await?;
        Ok(Self::load(&call.app, &call.address.mounted).await?.0)
    }

    /// Audits the lookup, and reads the current list.
    pub(super) async fn audited_read(call: &Call) -> Result<Arc<Self>, OperationError> {
        call.audit_lookup(Self::KIND).await?;
        Ok(Self::load(&call.app, &call.address.mounted).await?.0)
    }

    /// Changes the list, and returns the new one. `change` runs again after a concurrent change.
    pub(crate) async fn change<T: Send>(
        call: &Call,
        change: impl Fn(&mut Self, &mut Draft<'_>) -> Result<T, VaultError> + Send + Sync,
    ) -> Result<(Self, T), VaultError> {
        let (home, name) = (
            call.namespace_path(),
            record_name(&call.address.mounted, Self::RECORD_NAME),
        );
        let edit = |draft: &mut Draft<'_>| {
            let mut issuers = draft
                .get::<Self>(home, &name)?
                .as_deref()
                .cloned()
                .unwrap_or_default();
            let output = change(&mut issuers, draft).map_err(into_operation_error)?;
            draft.put(home, &name, &issuers)?;
            Ok((issuers, output))
        };
        Ok(call.change(Self::KIND, edit).await?)
    }

    /// Finds an issuer by ID, by name or as `default`.
    pub(crate) fn find(&self, reference: &str) -> Option<&Issuer> {
        let reference = match reference {
            DEFAULT => self.default_id.as_deref()?,
            "" => return None,
            reference => reference,
        };
        self.all
            .iter()
            .find(|issuer| issuer.id == reference || issuer.name == reference)
            .or_else(|| {
                self.all
                    .iter()
                    .find(|issuer| issuer.source_id.as_deref() == Some(reference))
            })
    }

    /// Like [`Self::find`], with an error that says what to do.
    pub(crate) fn require(&self, reference: &str) -> Result<&Issuer, VaultError> {
        self.find(reference).ok_or_else(|| {
            let reason = match reference {
                DEFAULT if self.all.is_empty() => "keys haven't been configured yet".to_owned(),
                DEFAULT => "no default issuer is configured; select one with config/issuers".to_owned(),
                _ => format!("the mount has no issuer {reference:?}"),
            };
            not_ready(reason)
        })
    }

    /// Like [`Self::require`], for an issuer that is to sign.
    pub(crate) fn require_usable(&self, reference: &str) -> Result<&Issuer, VaultError> {
        let issuer = self.require(reference)?;
        if self.is_revoked(issuer) {
            let reason = format!(
                "the issuer {reference:?} is revoked; select another with `conclave ssh issuer use`, after `conclave ssh issuer create` if there is none"
            );
            return Err(OperationError::Invalid(reason).into());
        }
        Ok(issuer)
    }

    /// Puts a CA's key on the KRL. A deletion must never fail, so at the limit the one that was deleted first leaves it.
    pub(crate) fn revoke(&mut self, id: &str, now_ms: u64) {
        self.revoked.entry(id.to_owned()).or_insert(now_ms);
        let deleted = self.revoked.iter().filter(|(id, _)| self.find(id).is_none());
        let oldest = deleted
            .min_by_key(|(_, time_ms)| **time_ms)
            .map(|(id, _)| id.clone());
        if let Some(oldest) = oldest.filter(|_| self.revoked.len() > REVOKED_MAX) {
            self.revoked.remove(&oldest);
        }
    }

    pub(crate) fn is_revoked(&self, issuer: &Issuer) -> bool {
        self.revoked.contains_key(&issuer.id)
    }

    pub(crate) fn awaiting_krl(&self) -> impl Iterator<Item = &Issuer> {
        self.all
            .iter()
            .filter(|issuer| issuer.awaits_krl && !self.is_revoked(issuer))
    }

    /// What an operator still has to do about an issuer.
    pub(crate) fn warning(&self, issuer: &Issuer) -> Option<String> {
        let problem = match (self.is_revoked(issuer), issuer.awaits_krl) {
            (true, _) => {
                "was deleted after the backup, so it is revoked and signs nothing; select another, and destroy it"
            }
            (false, true) => "was imported, and still needs its KRL or a confirmation",
            (false, false) => return None,
        };
        Some(format!("the issuer {} {problem}", issuer.label()))
    }

    /// The references that find the issuer with this ID.
    pub(crate) fn references_to(&self, id: &str) -> Vec<String> {
        let name = self.find(id).map_or("", |issuer| &issuer.name);
        let finds_it = |reference: &&str| self.find(reference).is_some_and(|issuer| issuer.id == id);
        let source_id = self.find(id).and_then(|issuer| issuer.source_id.as_deref());
        [id, name, source_id.unwrap_or_default(), DEFAULT]
            .into_iter()
            .filter(finds_it)
            .map(str::to_owned)
            .collect()
    }

    /// Checks that the issuer with this ID can have a name. No name can be mistaken for another reference.
    pub(super) fn check_name(&self, id: &str, name: &str) -> Result<(), VaultError> {
        let reason = if name.is_empty() {
            return Ok(());
        } else if name.eq_ignore_ascii_case(DEFAULT) || Uuid::is_valid(name.as_bytes()) {
            "it cannot be `default` or a UUID"
        } else if !is_valid_name(name) || name.len() > NAME_BYTES_MAX {
            "it can have up to 128 letters, digits and underscores, with hyphens and dots between them"
        } else if self.find(name).is_some_and(|issuer| issuer.id != id) {
            "another issuer has this name"
        } else {
            return Ok(());
        };
        Err(VaultError::field("issuer_name", reason))
    }

    pub(super) fn set_source_id(&mut self, id: &str, source_id: &str) -> Result<(), VaultError> {
        if !Uuid::is_valid(source_id.as_bytes()) || self.find(source_id).is_some_and(|issuer| issuer.id != id)
        {
            return Err(VaultError::field(
                "source_id",
                "it must be a UUID that no other issuer has",
            ));
        }
        for issuer in self.all.iter_mut().filter(|issuer| issuer.id == id) {
            issuer.source_id = (source_id != id).then(|| source_id.to_owned());
        }
        Ok(())
    }

    /// An issuer as the API returns it.
    pub(super) fn view(&self, issuer: &Issuer) -> Result<Value, OperationError> {
        let mut view = json!({
            "issuer_id": issuer.id,
            "issuer_name": issuer.name,
            "public_key": issuer.public_key,
            "fingerprint": issuer.parsed_key()?.fingerprint(),
            "is_default": self.default_id.as_ref() == Some(&issuer.id),
            "revoked": self.is_revoked(issuer),
            "awaits_krl": issuer.awaits_krl,
            "creation_time": format_time(issuer.created_ms),
        });
        if let Some(source_id) = &issuer.source_id {
            view["source_id"] = json!(source_id);
        }
        Ok(view)
    }
}

impl Issuer {
    pub(crate) fn label(&self) -> &str {
        if self.name.is_empty() {
            &self.id
        } else {
            &self.name
        }
    }

    pub(crate) fn parsed_key(&self) -> Result<SshPublicKey, OperationError> {
        parse_stored(&self.public_key)
    }
}

impl KnownCa {
    /// The public key of the CA with this ID, from this node's applied state.
    pub(crate) async fn find(
        app: &AppState,
        mount: &LocatedMount,
        id: &str,
    ) -> Result<Option<SshPublicKey>, OperationError> {
        let (registry, name) = (app.operations.registry(), record_name(mount, id));
        let lookup = registry
            .lookup::<Self>(&mount.namespace.home, &name, app.deadline())
            .await?;
        lookup
            .record
            .map(|record| parse_stored(&record.public_key))
            .transpose()
    }

    pub(crate) fn put(
        draft: &mut Draft<'_>,
        mount: &LocatedMount,
        key: &SshPublicKey,
    ) -> Result<(), OperationError> {
        let record = Self {
            public_key: key.to_line(),
        };
        Ok(draft.put(&mount.namespace.home, &record_name(mount, &id_of(key)), &record)?)
    }
}

/// The ID of the issuer that has this key.
pub(crate) fn id_of(key: &SshPublicKey) -> String {
    let digest = key.digest();
    Uuid::of_random(*digest.first_chunk().expect("a digest has 32 bytes")).to_string()
}

/// Finds an issuer's key in this node's applied state.
pub(crate) async fn find_key(call: &Call, id: &str) -> Result<Option<Key>, OperationError> {
    call.app
        .operations
        .find_key(&key_name(call, id)?, call.deadline())
        .await
}

pub(super) fn key_name(call: &Call, id: &str) -> Result<FullName, OperationError> {
    let name = SecretName::copy_of(id).map_err(|_| corruption())?;
    Ok(call.address.store().secret(name))
}

fn record_name(mount: &LocatedMount, name: &str) -> String {
    format!("{}/{name}", mount.mount.accessor)
}

fn parse_stored(public_key: &str) -> Result<SshPublicKey, OperationError> {
    SshPublicKey::parse(public_key).map_err(|_| corruption())
}

fn corruption() -> OperationError {
    OperationError::Damaged("an SSH issuer cannot be parsed".to_owned())
}
