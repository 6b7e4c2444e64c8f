//! What is stored of an OIDC login in progress, and the form of its `state` parameter.

use conclave_identity::jwt::OidcLoginAttempt;
use conclave_service::leases::LeaseContent;
use serde::{Deserialize, Serialize};

/// An OIDC login that was started and is not complete.
#[derive(Serialize, Deserialize)]
pub(super) struct LoginState {
    /// The accessor of its mount.
    pub(super) mount: String,
    pub(super) role: String,
    /// The nonce that the client must send again. May be empty.
    pub(super) client_nonce: String,
    pub(super) way: LoginFlow,
}

impl LeaseContent for LoginState {
    const KIND: &'static str = "oidc login";
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LoginFlow {
    Browser(OidcLoginAttempt),
    /// The provider's device code.
    Device(String),
}

/// The time that a user has to complete a login.
pub(super) const LOGIN_TTL_MS: u64 = 10 * 60 * 1000;

/// The prefix of a `state` that refers to a lease.
pub(super) const PREFIX: &str = "st_";

/// Separates a `state` from the namespace that is appended for the client.
pub(super) const NAMESPACE: &str = ",ns=";
