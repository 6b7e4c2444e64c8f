//! Credentials that can expire, re-exported from [`conclave_leases`].

pub use conclave_leases::{
    AccessToken, Anchor, ApiKey, AuthKey, BrowserSession, DescriptionError, EntryOwner, ExpiredKeyMarker,
    GrantedLease, IssuingRole, KeyEndReason, KeyHolder, KeyPermissions, KnownKey, Lease, LeaseContent,
    LeaseIdentifiers, LeasePage, LeaseSelector, LeaseUpdate, Leases, NewLease, OauthClient, PathIndexed,
    PathScan, ProjectPermissions, Quota, SessionTtls, Subgroup, TailnetPrefix, Token, TokenKey,
    random_characters,
};

/// Serializes plaintext objects in lease content.
pub mod objects {
    pub use conclave_leases::objects::{deserialize, serialize};
}
