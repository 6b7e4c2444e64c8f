//! What is stored of an OIDC login in progress, and the form of its `state` parameter.

use conclave_identity::jwt::Attempt;
use conclave_service::leases::Kept;
use serde::{Deserialize, Serialize};

/// A login that was begun, and not finished yet.
#[derive(Serialize, Deserialize)]
pub(super) struct Begun {
    /// The accessor of its mount.
    pub(super) mount: String,
    pub(super) role: String,
    /// What has to be said again; perhaps nothing.
    pub(super) client_nonce: String,
    pub(super) way: Way,
}

impl Kept for Begun {
    const KIND: &'static str = "oidc login";
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Way {
    Browser(Attempt),
    /// By which the issuer knows the device.
    Device(String),
}

/// How long somebody has for it, in milliseconds.
pub(super) const TIME_MS: u64 = 10 * 60 * 1000;

/// What a state begins with.
pub(super) const PREFIX: &str = "st_";

/// What may follow it, for programs that have to know the namespace again.
pub(super) const NAMESPACE: &str = ",ns=";
