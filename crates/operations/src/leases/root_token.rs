//! The lease of a Vault root token.

use super::{NewLease, Token};
use crate::operations::Caller;

/// The path that issues root tokens without a parent token.
pub const ROOT_TOKEN_PATH: &str = "auth/token/root";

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
