//! Decides what it can about an entry from its keyed hashes, so that a scan without a fitting index decrypts few entries.

use crate::{
    caller::{IdentityFilter, PrincipalFilter},
    exact_names::ExactNames,
    gaps::may_be_aggregated,
    location_index::store_key,
    mounts::namespace_path,
    selector::{KeyMatch, Selector},
};
use conclave_audit::AuditEntry;
use conclave_cluster::model::{Action, AuditRecord, NameHmac, NameKey, OutcomeKind};
use conclave_proto::identity::AuditIdentity;
use conclave_seal::Keyring;
use conclave_types::name::StorePath;
use std::{collections::HashSet, sync::OnceLock};

/// A selector's filters as keyed hashes, and the hashes that one scan has found not to match.
pub(crate) struct Prefilter<'a> {
    selector: &'a Selector,
    keyring: &'a Keyring,
    /// The selected names, if the secret is named exactly.
    pub(crate) names: Option<ExactNames>,
    /// The selected principals, if they are named exactly.
    pub(crate) principals: Option<HashSet<NameHmac>>,
    /// The principal that the identity filter names.
    pub(crate) identity_principal: Option<NameHmac>,
    /// A search by name seldom needs these.
    stores: OnceLock<StoreHashes>,
    other_names: HashSet<NameKey>,
    other_principals: HashSet<NameHmac>,
}

/// The selected stores as keyed hashes. Their number does not depend on the mounts that are not selected.
enum StoreHashes {
    /// The namespace and store hashes of the selected mounts.
    Only(HashSet<(NameHmac, NameHmac)>),
    /// The hashes of the namespaces that are not selected.
    Outside(HashSet<NameHmac>),
}

/// The maximum number of names, and of principals, that a scan remembers as not matching.
const REMEMBERED_MAX: usize = 200_000;

impl<'a> Prefilter<'a> {
    pub(crate) fn new(selector: &'a Selector, keyring: &'a Keyring, names: Option<ExactNames>) -> Self {
        Self {
            selector,
            keyring,
            names,
            principals: match &selector.principal {
                Some(PrincipalFilter::OneOf(principals)) => Some(
                    principals
                        .values()
                        .map(|principal| keyring.principal(principal))
                        .collect(),
                ),
                Some(PrincipalFilter::Pattern(_)) | None => None,
            },
            identity_principal: match &selector.identity {
                Some(IdentityFilter::Indexed { principal, .. }) => {
                    principal.as_ref().map(|principal| keyring.principal(principal))
                }
                _ => None,
            },
            stores: OnceLock::new(),
            other_names: HashSet::new(),
            other_principals: HashSet::new(),
        }
    }

    /// Whether an entry can match, judging by its unencrypted part.
    pub(crate) fn may_match(&self, record: &AuditRecord) -> bool {
        // A move has the key of the old name, and also matches by the new one.
        let is_move = record.action == Action::Move && record.outcome == OutcomeKind::Done;
        let key_match = self.key_match(record);
        let is_elsewhere = |key: NameKey| !key_match.location && self.is_in_other_store(key);
        let is_other_name = |key: NameKey| !is_move && self.other_names.contains(&key);
        // Any caller may have created the selected token.
        let may_create_token = matches!(record.action, Action::Grant | Action::Login);
        self.selector
            .matches_plaintext(record.time_ms, record.action, record.outcome)
            && (self.names.is_none() || key_match.location || is_move || may_be_aggregated(record))
            && (self.principals.is_none() || key_match.principal)
            && !store_key(record).is_some_and(is_elsewhere)
            && !record.place.is_some_and(is_other_name)
            && (may_create_token || !self.other_principals.contains(&record.principal))
    }

    /// Whether a decrypted entry matches. If not, remembers why, as far as that applies to other entries.
    pub(crate) fn matches(&mut self, record: &AuditRecord, entry: &AuditEntry) -> bool {
        let key_match = self.key_match(record);
        if self.selector.matches_given(entry, key_match)
            || entry
                .under_new_name()
                .is_some_and(|entry| self.selector.matches_given(&entry, key_match))
        {
            return true;
        }
        // Forged details must not hide the other entries of a secret or caller.
        let (Ok(Some(details)), None) = (&entry.plain, &entry.doubt) else {
            return false;
        };
        if self.other_names.len() < REMEMBERED_MAX
            && let Some(name) = details
                .full_name()
                .filter(|name| !self.selector.matches_secret(name))
        {
            self.other_names.insert(self.keyring.name_key(&name));
        }
        let principal = self.selector.principal.as_ref();
        let is_other_token = matches!(
            &self.selector.identity,
            Some(IdentityFilter::Accessor(accessor)) if AuditIdentity::accessor_of(&details.principal) != Some(accessor.as_str())
        );
        if self.other_principals.len() < REMEMBERED_MAX
            && (is_other_token || principal.is_some_and(|filter| !filter.matches(&details.principal)))
            && let Ok(principal) = details.principal.parse()
        {
            self.other_principals.insert(self.keyring.principal(&principal));
        }
        false
    }

    /// Whether an entry matches all other filters, and stands for requests that may have been about the selected location.
    pub(crate) fn may_hide_match(&self, record: &AuditRecord, entry: &AuditEntry) -> bool {
        self.selector.location.may_be_hidden_in(entry) && {
            let key_match = KeyMatch {
                location: true,
                ..self.key_match(record)
            };
            self.selector.matches_given(entry, key_match)
        }
    }

    /// Whether the namespace with this hash can be one of those that are selected as a whole.
    pub(crate) fn may_select_namespace(&self, namespace: NameHmac) -> bool {
        let stores = self.stores.get_or_init(|| self.hash_stores());
        matches!(stores, StoreHashes::Outside(namespaces) if !namespaces.contains(&namespace))
    }

    fn is_in_other_store(&self, key: NameKey) -> bool {
        match self.stores.get_or_init(|| self.hash_stores()) {
            StoreHashes::Only(stores) => !stores.contains(&(key.namespace, key.store)),
            StoreHashes::Outside(namespaces) => namespaces.contains(&key.namespace),
        }
    }

    fn hash_stores(&self) -> StoreHashes {
        let Some(stores) = self.selector.stores() else {
            return StoreHashes::Outside(HashSet::new());
        };
        let namespaces = &self.selector.location.namespaces;
        if namespaces.is_empty() {
            let keys = stores.iter().map(|store| self.keyring.store_name_key(store));
            return StoreHashes::Only(keys.map(|key| (key.namespace, key.store)).collect());
        }
        let homes = self.selector.mounts.homes().iter();
        let other_homes = homes.filter(|home| !namespaces.contains(namespace_path(home)));
        let hashes = other_homes.map(|home| {
            let any_store = StorePath {
                namespace: home.clone(),
                store: StorePath::setec().store,
            };
            self.keyring.store_name_key(&any_store).namespace
        });
        StoreHashes::Outside(hashes.collect())
    }

    fn key_match(&self, record: &AuditRecord) -> KeyMatch {
        let names = self.names.as_ref().zip(record.place);
        KeyMatch {
            location: names.is_some_and(|(names, key)| names.keys.contains(&key)),
            principal: self
                .principals
                .as_ref()
                .is_some_and(|principals| principals.contains(&record.principal)),
            identity: self.identity_principal == Some(record.principal),
        }
    }
}
