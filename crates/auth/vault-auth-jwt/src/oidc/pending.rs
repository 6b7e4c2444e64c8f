//! The state of an OIDC login between `auth_url` and its completion.
//!
//! Anyone can call `auth_url`, and every lease costs audit entries. A pending login is therefore a lease only
//! while the budget for unauthenticated callers lasts. Otherwise it is encrypted into the `state` parameter, and
//! nothing is stored until the provider has identified the user.

use super::state::{LOGIN_TTL_MS, LoginState, PREFIX};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use conclave_api::AppState;
use conclave_cluster::{
    apply::CHECKED_RETENTION,
    model::{Action, Ciphertext, NameHmac},
};
use conclave_raft::{codec, identity::ClusterId};
use conclave_seal::Keyring;
use conclave_service::{
    leases::{Lease, LeaseContent, LeaseIdentifiers, LeaseSelector, NewLease},
    operations::{Caller, OperationError},
};
use conclave_types::{name::NamespacePath, plaintext};
use conclave_vault::address::MountAddress;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Begins a `state` that holds the encrypted login.
const ENCRYPTED_PREFIX: &str = "sts_";
/// Stands in for the lease ID in the ciphertext's associated data.
const NO_LEASE: [u8; 16] = [0; 16];
/// A lease is audited when it is granted and when it is revoked.
const AUDIT_ENTRIES_PER_LEASE: u32 = 2;

/// A login whose `state` is chosen, but which is not stored yet.
pub(super) struct NewLogin {
    pub(super) state: String,
    /// `None` if `state` holds the login.
    lease: Option<(LeaseIdentifiers, LoginState)>,
}

/// A login that can be completed.
pub(super) struct PendingLogin {
    pub(super) content: Arc<LoginState>,
    storage: Storage,
}

enum Storage {
    Lease(Lease<LoginState>),
    Encrypted { id: String },
}

/// The plaintext of an encrypted `state`.
#[derive(Serialize, Deserialize)]
struct EncryptedLogin {
    id: String,
    /// A restore gives the cluster a new ID, which revokes pending logins.
    cluster: Option<ClusterId>,
    expires_ms: u64,
    login: LoginState,
}

/// A lease that marks an encrypted `state` as used until that state has expired.
#[derive(Serialize, Deserialize)]
struct CompletedLogin {}

impl LeaseContent for CompletedLogin {
    const KIND: &'static str = "completed oidc login";
}

impl NewLogin {
    pub(super) async fn new(
        app: &AppState,
        address: &MountAddress,
        login: LoginState,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let names = LeaseIdentifiers::random(PREFIX);
        // Nodes of earlier versions cannot complete an encrypted login.
        if app.cluster.state_machine_version() < CHECKED_RETENTION
            || app.operations.take_anonymous_entries(AUDIT_ENTRIES_PER_LEASE)
        {
            return Ok(Self {
                state: names.bearer.to_string(),
                lease: Some((names, login)),
            });
        }
        let login = EncryptedLogin {
            id: names.handle.to_string(),
            cluster: app.cluster.cluster_id(),
            expires_ms: app.cluster.read_barrier(deadline).await?.now_ms() + LOGIN_TTL_MS,
            login,
        };
        let keyring = app.sealer.keyring()?;
        Ok(Self {
            state: login.encrypt(&keyring, address.namespace_path()),
            lease: None,
        })
    }

    /// Grants the lease, or counts the request in an aggregated audit entry.
    pub(super) async fn store(
        self,
        app: &AppState,
        caller: &Caller,
        address: &MountAddress,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let Some((names, login)) = self.lease else {
            let detail = format!("{}oidc/auth_url", address.mount_path());
            app.operations.count_anonymous(caller, Action::Login, &detail);
            return Ok(());
        };
        grant_lease(app, caller, address, names, login, deadline).await
    }
}

impl PendingLogin {
    /// Returns `None` if the login is unknown, has expired or was completed.
    pub(super) async fn find(
        app: &AppState,
        address: &MountAddress,
        state: &str,
        deadline: Instant,
    ) -> Result<Option<Self>, OperationError> {
        let (leases, home) = (&app.leases, address.namespace_path());
        if !state.starts_with(ENCRYPTED_PREFIX) {
            let lease =
                leases.find_now::<LoginState>(home, LeaseSelector::Bearer(state.as_bytes()), deadline);
            return Ok(lease.await?.map(|lease| Self {
                content: lease.content.clone(),
                storage: Storage::Lease(lease),
            }));
        }
        let barrier = app.cluster.read_barrier(deadline).await?;
        // Another node may have encrypted it with a key that was only just added.
        let keyring = app.sealer.keyring_as_of(barrier.index, deadline).await?;
        let login = EncryptedLogin::decrypt(&keyring, home, state);
        let Some(EncryptedLogin { id, login, .. }) =
            login.filter(|login| login.is_valid(app.cluster.cluster_id(), barrier.now_ms()))
        else {
            return Ok(None);
        };
        let completion_marker = leases
            .find_now::<CompletedLogin>(home, LeaseSelector::Handle(&id), deadline)
            .await?;
        Ok(completion_marker.is_none().then(|| Self {
            content: Arc::new(login),
            storage: Storage::Encrypted { id },
        }))
    }

    /// Revokes the lease, if there is one, before the caller is authenticated. Returns false if it was gone.
    pub(super) async fn revoke_lease(
        &self,
        app: &AppState,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let Storage::Lease(lease) = &self.storage else {
            return Ok(true);
        };
        match app.leases.revoke(caller, lease, false, deadline).await {
            Err(OperationError::NotFound) => Ok(false),
            revoke_result => revoke_result.map(|()| true),
        }
    }

    /// Uses up an encrypted login after the caller is authenticated. Returns false if another request was first.
    pub(super) async fn mark_completed(
        &self,
        app: &AppState,
        caller: &Caller,
        address: &MountAddress,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let Storage::Encrypted { id } = &self.storage else {
            return Ok(true);
        };
        let names = LeaseIdentifiers {
            handle: Zeroizing::new(id.clone()),
            ..LeaseIdentifiers::random("")
        };
        match grant_lease(app, caller, address, names, CompletedLogin {}, deadline).await {
            Err(OperationError::AlreadyExists) => Ok(false),
            grant_result => grant_result.map(|()| true),
        }
    }
}

impl EncryptedLogin {
    fn encrypt(&self, keyring: &Keyring, home: &NamespacePath) -> String {
        let ciphertext = keyring.encrypt_lease(NO_LEASE, Self::domain(keyring, home), &plaintext::json(self));
        format!(
            "{ENCRYPTED_PREFIX}{}",
            URL_SAFE_NO_PAD.encode(codec::encode(&ciphertext))
        )
    }

    fn decrypt(keyring: &Keyring, home: &NamespacePath, state: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD
            .decode(state.strip_prefix(ENCRYPTED_PREFIX)?)
            .ok()?;
        let ciphertext: Ciphertext = codec::decode(&bytes).ok()?;
        let json = keyring.decrypt_lease(NO_LEASE, Self::domain(keyring, home), &ciphertext);
        serde_json::from_slice(&json.ok()?).ok()
    }

    fn is_valid(&self, cluster: Option<ClusterId>, now_ms: u64) -> bool {
        self.cluster == cluster && now_ms < self.expires_ms
    }

    /// Separates these ciphertexts from all leases, and from those of other namespaces.
    fn domain(keyring: &Keyring, home: &NamespacePath) -> NameHmac {
        keyring.lease_store("encrypted oidc login", home)
    }
}

async fn grant_lease<T: LeaseContent>(
    app: &AppState,
    caller: &Caller,
    address: &MountAddress,
    names: LeaseIdentifiers,
    content: T,
    deadline: Instant,
) -> Result<(), OperationError> {
    let new = NewLease {
        parent: address.mounted.mount.anchor,
        lifetime_ms: Some(LOGIN_TTL_MS),
        last_ms: Some(LOGIN_TTL_MS),
        uses: None,
        content,
    };
    let grant = app.leases.grant_as(
        caller,
        Action::Grant,
        address.namespace_path(),
        names,
        new,
        deadline,
    );
    grant.await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::{super::state::LoginFlow, *};

    const CLUSTER: Option<ClusterId> = Some(ClusterId([1; 16]));

    fn login() -> EncryptedLogin {
        EncryptedLogin {
            id: "id".to_owned(),
            cluster: CLUSTER,
            expires_ms: 1_000,
            login: LoginState {
                mount: "auth_jwt_1".to_owned(),
                role: "people".to_owned(),
                client_nonce: "nonce".to_owned(),
                way: LoginFlow::Device("code".to_owned()),
            },
        }
    }

    #[test]
    fn a_state_decrypts_only_unchanged_and_in_its_namespace() {
        let (keyring, root) = (Keyring::generate(), NamespacePath::root());
        let state = login().encrypt(&keyring, &root);
        let decrypted = EncryptedLogin::decrypt(&keyring, &root, &state).unwrap();
        assert_eq!(decrypted.login.role, "people");
        let other = NamespacePath::new("team").unwrap();
        assert!(EncryptedLogin::decrypt(&keyring, &other, &state).is_none());
        assert!(EncryptedLogin::decrypt(&Keyring::generate(), &root, &state).is_none());
        for at in 0..state.len() {
            let replacement = if state.as_bytes()[at] == b'A' { "B" } else { "A" };
            let mut changed = state.clone();
            changed.replace_range(at..=at, replacement);
            assert!(
                EncryptedLogin::decrypt(&keyring, &root, &changed).is_none(),
                "{at}"
            );
            assert!(
                EncryptedLogin::decrypt(&keyring, &root, &state[..at]).is_none(),
                "{at}"
            );
        }
    }

    #[test]
    fn a_state_expires_and_does_not_survive_a_restore() {
        assert!(login().is_valid(CLUSTER, 999));
        assert!(!login().is_valid(CLUSTER, 1_000));
        assert!(!login().is_valid(Some(ClusterId([2; 16])), 999));
    }
}
