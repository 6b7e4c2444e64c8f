//! The types from other crates that appear in this crate's signatures and messages, so that a program needs no further
//! dependency to name them.

#[doc(inline)]
pub use conclave_audit_retention::AtAuditLimit;
#[doc(inline)]
pub use conclave_proto::{
    Approval, Permission,
    audit_entry::{AskedPath, ToldAccess},
    bundle::{Hash, Opening, Preimage, ProvenRecord},
    tailnet_rights::{Access, EnrolsMachines, NoScope, Scope, Scopes, TailnetRights},
};
#[doc(inline)]
pub use conclave_types::{
    name::{NoTag, Tag, Tags, TooManyTags},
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
