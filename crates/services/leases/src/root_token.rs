//! The leases of Vault root tokens.

use super::{NewLease, Token};
use conclave_operations::operations::Caller;

/// The path that issues root tokens without a parent token.
pub const ROOT_TOKEN_PATH: &str = "auth/token/root";
/// The path that issues temporary root tokens. Stored tokens are recognized by it, so it must never change.
const TEMPORARY_TOKEN_PATH: &str = "auth/token/temporary";
const TEMPORARY_TOKEN_TTL_MS: u64 = 10 * 60 * 1_000;

/// The lease of a root token without an expiry, which `creator` creates.
pub fn root_token_lease(creator: &Caller) -> NewLease<Token> {
    NewLease {
        parent: None,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content: Token {
            policies: vec![Token::ROOT.to_owned()],
            display_name: Token::ROOT.to_owned(),
            path: ROOT_TOKEN_PATH.to_owned(),
            is_orphan: true,
            identity: Some(Token::child_identity(creator, None).into()),
            ..Token::default()
        },
    }
}

/// The lease of a root token that stands in for `creator`'s own credential during one command. It cannot be renewed.
pub fn temporary_token_lease(creator: &Caller) -> NewLease<Token> {
    let lease = root_token_lease(creator);
    NewLease {
        lifetime_ms: Some(TEMPORARY_TOKEN_TTL_MS),
        last_ms: Some(TEMPORARY_TOKEN_TTL_MS),
        content: Token {
            display_name: "temporary-root".to_owned(),
            path: TEMPORARY_TOKEN_PATH.to_owned(),
            ttl_ms: TEMPORARY_TOKEN_TTL_MS,
            explicit_max_ms: TEMPORARY_TOKEN_TTL_MS,
            ..lease.content
        },
        ..lease
    }
}

impl Token {
    /// Whether it is from [`temporary_token_lease`]. The tokens that it creates are orphans, so that they outlive it.
    pub fn is_temporary_root(&self) -> bool {
        self.is_root() && self.path == TEMPORARY_TOKEN_PATH
    }
}
