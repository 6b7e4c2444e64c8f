//! The types from other crates that appear in this crate's signatures and messages, so that a program needs no further
//! dependency to name them.

#[doc(inline)]
pub use conclave_audit_retention::AuditLimitAction;
#[doc(inline)]
pub use conclave_proto::{
    Approval, Permission,
    audit_entry::{AccessDecision, AuditedVaultRequest},
    bundle::{Hash, Opening, Preimage, ProvenRecord},
    identity::AuditIdentity,
    tailnet_permissions::{
        Access, AuthKeyCapabilities, InvalidScopeError, Scope, Scopes, TailnetPermissions,
    },
};
#[doc(inline)]
pub use conclave_types::{
    name::{InvalidTagError, Tag, Tags, TooManyTagsError},
    plaintext::Plaintext,
};
#[doc(no_inline)]
pub use {
    bytes::Bytes,
    reqwest::{StatusCode, Url},
    rustls::ClientConfig,
    serde_json::Value,
    zeroize::Zeroizing,
};
