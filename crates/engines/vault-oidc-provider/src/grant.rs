//! The leases of authorization codes and access tokens. Each is a kind of its own, so no other route accepts them.
//!
//! Both are children of the token with which the user signed in. A code ends in the handle that its access token will have, so
//! that a second exchange finds that token without any state about used codes.

use crate::{client_secret::random_text, pkce::Challenge};
use conclave_cluster::model::LeaseId;
use conclave_service::{
    leases::{LeaseContent, LeaseIdentifiers, PathIndexed, Quota, Subgroup},
    mounts::Namespace,
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{Principal, PrincipalKind},
    plaintext,
};
use conclave_vault::call::Call;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};
use zeroize::Zeroizing;

pub(crate) const CODE_TTL_MS: u64 = 5 * 60 * 1000;
const CODE_PREFIX: &str = "oidc_code_";
const ACCESS_TOKEN_PREFIX: &str = "oidc_access_";
/// 190 bits. RFC 6749 recommends 160.
const RANDOM_CHARACTERS: usize = 32;

/// The most codes, and separately access tokens, of one entity. Signing in needs only the default policy, and every node
/// stores them.
const QUOTA: Quota = Quota {
    leases: 10_000,
    bytes: 16 << 20,
};

/// A user's sign-in to a client.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SignIn {
    pub(crate) provider: String,
    pub(crate) client_id: String,
    /// The client's and the user's names for the audit log, as of the sign-in.
    pub(crate) client_name: String,
    pub(crate) user_name: String,
    pub(crate) entity_id: String,
    pub(crate) entity_name: String,
    /// The user's token. `revoke-orphan` releases its children, so each use checks it again.
    pub(crate) user_token: LeaseId,
    /// The scopes in addition to `openid`.
    pub(crate) scopes: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AuthorizationCode {
    pub(crate) sign_in: SignIn,
    pub(crate) redirect_uri: String,
    pub(crate) nonce: Option<String>,
    pub(crate) challenge: Option<Challenge>,
    /// When the user logged in, if their token came from a login.
    pub(crate) auth_time_s: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AccessToken {
    pub(crate) sign_in: SignIn,
    /// The digest of the code that was exchanged for it.
    pub(crate) code_digest: String,
}

impl LeaseContent for AuthorizationCode {
    const KIND: &'static str = "oidc authorization code";
    const IS_INDEXED: bool = true;
}

impl LeaseContent for AccessToken {
    const KIND: &'static str = "oidc access token";
    const IS_INDEXED: bool = true;
}

/// They are indexed only to count those of one entity.
macro_rules! indexed_by_entity {
    ($($content:ty),*) => {$(
        impl PathIndexed for $content {
            const IS_SPLIT_BY_SEGMENT: bool = false;

            fn path(&self) -> &str {
                ""
            }

            fn stem(&self) -> &str {
                ""
            }
        }
    )*};
}
indexed_by_entity!(AuthorizationCode, AccessToken);

impl SignIn {
    /// The caller of the client's requests for this sign-in. The limits are shared only with the same user's, so that one
    /// user of a public client cannot exhaust them for all.
    pub(crate) fn client_caller(&self, anonymous_caller: &Caller, namespace: &Namespace) -> Caller {
        let principal =
            |name: String| Principal::new(PrincipalKind::Token, name).expect("names and IDs are printable");
        let mut caller = Caller {
            principal: principal(format!("oidc-client-{}", self.client_name)),
            account: Some(principal(format!(
                "oidc-client-{}/{}",
                self.client_id, self.entity_id
            ))),
            ..anonymous_caller.clone()
        };
        let identity = Arc::make_mut(caller.identity.get_or_insert_default());
        identity.method = Some("oidc-provider".to_owned());
        identity.auth_namespace = (!namespace.is_root()).then(|| namespace.path.as_str().to_owned());
        identity.user = Some(self.user_name.clone());
        identity.entity_id = Some(self.entity_id.clone());
        identity.entity_name = Some(self.entity_name.clone());
        caller
    }

    /// Names the sign-in in audit entries.
    pub(crate) fn describe(&self, credential: &str) -> String {
        format!(
            "{credential} of {} at oidc client {}",
            self.user_name, self.client_name
        )
    }

    fn subgroup(&self) -> Subgroup {
        Subgroup {
            group: self.entity_id.clone(),
            name: String::new(),
        }
    }

    /// Whether the entity may have another lease of this kind.
    pub(crate) async fn is_within_quota<T: PathIndexed>(
        &self,
        call: &Call<impl Sync>,
    ) -> Result<bool, OperationError> {
        let position = (call.namespace_path(), &self.subgroup());
        call.app
            .leases
            .is_within_quota::<T>(position, QUOTA, call.deadline())
            .await
    }

    /// Generates a code.
    pub(crate) fn code_identifiers(&self, call: &Call) -> Result<LeaseIdentifiers, OperationError> {
        let (leases, keyring) = (&call.app.leases, call.app.sealer.keyring()?);
        let position = (call.namespace_path(), &self.subgroup());
        let token_handle = leases.indexed_handle::<AccessToken>(&keyring, position)?;
        Ok(LeaseIdentifiers {
            bearer: Zeroizing::new([CODE_PREFIX, &random_text(RANDOM_CHARACTERS), &token_handle].concat()),
            handle: leases.indexed_handle::<AuthorizationCode>(&keyring, position)?,
        })
    }
}

/// The handle of the access token for a code.
pub(crate) fn access_token_handle(code: &str) -> &str {
    code.get(CODE_PREFIX.len() + RANDOM_CHARACTERS..)
        .unwrap_or_default()
}

/// Generates the access token for a valid code.
pub(crate) fn access_token_identifiers(code: &str) -> LeaseIdentifiers {
    LeaseIdentifiers {
        bearer: Zeroizing::new([ACCESS_TOKEN_PREFIX, &random_text(RANDOM_CHARACTERS)].concat()),
        handle: Zeroizing::new(access_token_handle(code).to_owned()),
    }
}

/// Deducts a granted lease from its entity's quota.
pub(crate) fn charge_quota<T: PathIndexed>(
    call: &Call<impl Sync>,
    identifiers: &LeaseIdentifiers,
    content: &T,
) {
    let bytes = plaintext::json(content).len();
    call.app.leases.charge_quota::<T>(&identifiers.handle, bytes);
}
