//! Classifies the leases of an offline state as credentials or internal leases.
//!
//! A lease's store is a keyed hash of its kind and namespace, so with the keyring each kind is known exactly.
//! Without it, only the expiry and the use count are visible.

use conclave_cluster::{
    command::LeaseView,
    model::{self, LeaseId, LeaseRecord},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_service::{
    leases::{AccessToken, Anchor, ApiKey, ExpiredKeyMarker, KeyPermissions, LeaseContent, Token},
    mounts::stored_namespaces,
};
use conclave_types::audit_details;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use std::{
    collections::{HashMap, hash_map::Entry},
    io,
};

/// The lifetime of a pending OIDC login, which identifies one where there is no keyring.
const PENDING_LOGIN_MS: u64 = 10 * 60 * 1000;

/// The `LeaseContent::KIND` of cubbyhole entries, whose store depends on their token instead of a namespace.
const CUBBYHOLE_ENTRY: &str = "cubbyhole entry";

/// The last byte of an engine record's store is its kind. This one is the duty to remove an external account.
const EXTERNAL_EFFECT_KIND: u8 = 0;

/// The `LeaseContent::KIND` of each lease that has one store per namespace. These strings are stored, so they never change.
const KINDS: [(&str, LeaseKind); 19] = [
    (Token::KIND, LeaseKind::VaultToken),
    ("wrapped answer", LeaseKind::WrappingToken),
    ("oidc login", LeaseKind::PendingLogin),
    ("oidc authorization code", LeaseKind::PendingLogin),
    ("oidc access token", LeaseKind::OauthToken),
    ("console session", LeaseKind::ConsoleSession),
    (ApiKey::KIND, LeaseKind::ApiKey),
    (AccessToken::KIND, LeaseKind::OauthToken),
    (audit_details::DEVICE_LEASE, LeaseKind::EphemeralDevice),
    (Anchor::KIND, LeaseKind::Internal),
    (ExpiredKeyMarker::KIND, LeaseKind::Internal),
    (audit_details::KEY_TRACE, LeaseKind::Internal),
    (audit_details::DEVICE_NAME_INDEX, LeaseKind::Internal),
    ("certificate of device", LeaseKind::Internal),
    ("engine lease", LeaseKind::Internal),
    ("dynamic credential", LeaseKind::DynamicCredential),
    ("renewal secret", LeaseKind::Internal),
    ("failed login", LeaseKind::Internal),
    ("completed oidc login", LeaseKind::Internal),
];

/// What a lease is, in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LeaseKind {
    VaultToken,
    SecretId,
    WrappingToken,
    ScalewayKey,
    TailscaleApiKey,
    TailscaleAuthKey,
    OauthClient,
    /// One of the four above, before its content is read.
    ApiKey,
    OauthToken,
    EphemeralDevice,
    AcmeAccount,
    /// The lease of a database or AWS credential. The duty to remove its account is internal, and always kept.
    DynamicCredential,
    /// In no known store. It is treated as a credential.
    Unidentified,
    /// The three classes that can be told apart without the keyring.
    WithoutExpiry,
    WithExpiry,
    Counted,
    PendingLogin,
    ConsoleSession,
    /// A certificate, a revocation or other state of a secrets engine. Its store shows that without the keyring.
    EngineRecord,
    /// Not a credential: the parent of a mount's tokens, a device's name, a cubbyhole entry.
    Internal,
}

impl LeaseKind {
    /// Its name in JSON, and its label in a table.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::VaultToken => ("vault_token", "Vault tokens"),
            Self::SecretId => ("secret_id", "AppRole secret-ids"),
            Self::WrappingToken => ("wrapping_token", "wrapping tokens"),
            Self::ScalewayKey => ("scaleway_key", "Scaleway API keys"),
            Self::TailscaleApiKey => ("tailscale_api_key", "Tailscale API keys"),
            Self::TailscaleAuthKey => ("tailscale_auth_key", "Tailscale auth keys"),
            Self::OauthClient => ("oauth_client", "OAuth clients"),
            Self::ApiKey => ("api_key", "other API keys"),
            Self::OauthToken => ("oauth_token", "OAuth access tokens"),
            Self::EphemeralDevice => ("ephemeral_device", "ephemeral devices"),
            Self::AcmeAccount => ("acme_account", "ACME accounts"),
            Self::DynamicCredential => ("dynamic_credential", "database and AWS credentials"),
            Self::Unidentified => ("unidentified", "unidentified leases"),
            Self::WithoutExpiry => (
                "without_expiry",
                "tokens, keys and internal leases without an expiry",
            ),
            Self::WithExpiry => ("with_expiry", "tokens, keys and internal leases with an expiry"),
            Self::Counted => ("counted", "single-use and counted credentials"),
            Self::PendingLogin => ("pending_login", "pending OIDC logins"),
            Self::ConsoleSession => ("console_session", "console sessions"),
            Self::EngineRecord => ("engine_record", "records of secrets engines"),
            Self::Internal => ("internal", "internal leases"),
        }
    }
}

/// The kind of each store. `None` without the keyring.
pub(super) struct LeaseKinds(Option<HashMap<model::NameHmac, LeaseKind>>);

impl LeaseKinds {
    pub(super) fn read(view: &StateView, keyring: Option<&Keyring>) -> io::Result<Self> {
        let Some(keyring) = keyring else {
            return Ok(Self(None));
        };
        let mut stores = HashMap::new();
        for namespace in stored_namespaces(view, keyring)? {
            stores.extend(KINDS.map(|(name, kind)| (keyring.lease_store(name, &namespace.home), kind)));
        }
        let mut after = None;
        loop {
            let leases = view.leases_where(after, 1024, &|lease| !lease.store.holds_engine_records())?;
            let Some(last) = leases.last() else {
                return Ok(Self(Some(stores)));
            };
            after = Some(last.lease);
            for lease in &leases {
                if let Entry::Vacant(unknown) = stores.entry(lease.store) {
                    unknown.insert(kind_of_own_store(keyring, lease));
                }
            }
        }
    }

    pub(super) fn classify(&self, lease: &LeaseRecord) -> LeaseKind {
        if lease.store.holds_engine_records() {
            return match lease.store.0[15] {
                EXTERNAL_EFFECT_KIND => LeaseKind::Internal,
                model::NameHmac::ACME_ACCOUNT_KIND => LeaseKind::AcmeAccount,
                _ => LeaseKind::EngineRecord,
            };
        }
        if let Some(stores) = &self.0 {
            return stores
                .get(&lease.store)
                .copied()
                .unwrap_or(LeaseKind::Unidentified);
        }
        let login_ends_ms = Some(lease.made_ms.saturating_add(PENDING_LOGIN_MS));
        if lease.uses_left.is_some() {
            LeaseKind::Counted
        } else if lease.ends_ms.is_none() {
            LeaseKind::WithoutExpiry
        } else if lease.ends_ms == login_ends_ms && lease.last_ms == login_ends_ms {
            // A token with exactly this TTL and maximum TTL looks the same. Revoking it is the safe error.
            LeaseKind::PendingLogin
        } else {
            LeaseKind::WithExpiry
        }
    }
}

/// Each token has a store for its cubbyhole, and each AppRole role has one for its secret-ids.
fn kind_of_own_store(keyring: &Keyring, lease: &LeaseView) -> LeaseKind {
    /// A stored field that only secret-ids have.
    #[derive(Deserialize)]
    struct SecretId {
        #[serde(rename = "tokens_bound_to")]
        _token_cidrs: IgnoredAny,
    }
    let cubbyhole = lease
        .parent
        .map(|token| keyring.lease_store_within(CUBBYHOLE_ENTRY, token.0));
    // Unaudited leases, such as those of the usage table, are never credentials.
    if cubbyhole == Some(lease.store) || lease.lease.is_unaudited() {
        LeaseKind::Internal
    } else if content_of::<SecretId>(keyring, lease).is_some() {
        LeaseKind::SecretId
    } else {
        LeaseKind::Unidentified
    }
}

fn content_of<T: DeserializeOwned>(keyring: &Keyring, lease: &LeaseView) -> Option<T> {
    #[derive(Deserialize)]
    struct StoredLease<T> {
        content: T,
    }
    let json = keyring
        .decrypt_lease(lease.lease.0, lease.store, &lease.content)
        .ok()?;
    let stored_lease: StoredLease<T> = serde_json::from_slice(&json).ok()?;
    Some(stored_lease.content)
}

/// Decrypts an API key to find which API it is for.
pub(super) fn kind_of_api_key(view: &StateView, keyring: &Keyring, id: LeaseId) -> io::Result<LeaseKind> {
    let key = view
        .lease(id, 0)?
        .and_then(|lease| content_of::<ApiKey>(keyring, &lease));
    Ok(match key.map(|key| key.allows) {
        Some(KeyPermissions::Project(_)) => LeaseKind::ScalewayKey,
        Some(KeyPermissions::Tailnet(_)) => LeaseKind::TailscaleApiKey,
        Some(KeyPermissions::Machines(_)) => LeaseKind::TailscaleAuthKey,
        Some(KeyPermissions::Client(_)) => LeaseKind::OauthClient,
        None => LeaseKind::ApiKey,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::LeaseState;
    use std::{fs, path::Path};

    /// An internal kind that is missing from the table would be revoked as a credential.
    #[test]
    fn every_kind_of_lease_in_the_source_is_classified() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let mut directories = vec![crates.to_owned()];
        let mut count = 0;
        while let Some(directory) = directories.pop() {
            for path in fs::read_dir(directory)
                .unwrap()
                .map(|entry| entry.unwrap().path())
            {
                if path.is_dir() {
                    directories.push(path);
                    continue;
                }
                // Implementations in test modules are indented.
                let source = fs::read_to_string(&path).unwrap_or_default();
                for implementation in source.split("\nimpl LeaseContent for ").skip(1) {
                    let (_, rest) = implementation.split_once("str = ").unwrap();
                    let (kind, _) = rest.split_once(';').unwrap();
                    let is_known = if kind.starts_with('"') {
                        let kind = kind.trim_matches('"');
                        [CUBBYHOLE_ENTRY, "secret-id"].contains(&kind)
                            || KINDS.iter().any(|(name, _)| *name == kind)
                    } else {
                        // The table names the same constant.
                        include_str!("lease_kinds.rs").contains(&format!("({kind}, LeaseKind::"))
                    };
                    assert!(is_known, "{}: {kind}", path.display());
                    count += 1;
                }
            }
        }
        assert!(count >= KINDS.len(), "{count}");
    }

    #[test]
    fn without_the_keyring_leases_are_classified_by_expiry_and_uses() {
        let kind = |ends_ms, last_ms, uses_left| {
            LeaseKinds(None).classify(&LeaseRecord {
                store: model::NameHmac::NONE,
                handle: model::NameHmac::NONE,
                parent: None,
                depth: 0,
                made_ms: 5,
                sealed_at_index: 1,
                ends_ms,
                last_ms,
                uses_left,
                has_below: false,
                state: LeaseState::Living,
                revision: 1,
            })
        };
        let login = Some(5 + PENDING_LOGIN_MS);
        assert_eq!(kind(None, None, None), LeaseKind::WithoutExpiry);
        assert_eq!(kind(None, None, Some(3)), LeaseKind::Counted);
        assert_eq!(kind(login, None, None), LeaseKind::WithExpiry);
        assert_eq!(kind(login, login, None), LeaseKind::PendingLogin);
    }
}
