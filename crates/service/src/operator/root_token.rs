//! The first token of Vault's API in a cluster, with which its users make all others.

use super::Operator;
use crate::{
    leases::{Granted, NewLease, Token},
    operations::{Caller, OperationError, Recording},
};
use conclave_types::name::NamespacePath;

impl Operator {
    /// Makes a token that may do everything, and has no end: until somebody revokes it. Beside the right `operate` it needs
    /// all rights on all secrets, which it gives.
    pub async fn make_root_token(&self, caller: &Caller) -> Result<Granted<Token>, OperationError> {
        self.record(caller, "vault root-token", Recording::Required)
            .await?;
        self.require_every_secret(caller, "vault root-token").await?;
        let (namespace, deadline) = (NamespacePath::root(), self.deadline());
        self.leases
            .grant(caller, &namespace, Token::PREFIX, unending(), deadline)
            .await
    }
}

/// A token that may do everything until somebody revokes it.
pub(super) fn unending() -> NewLease<Token> {
    NewLease {
        parent: None,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content: Token {
            policies: vec![Token::ROOT.to_owned()],
            display_name: Token::ROOT.to_owned(),
            path: "auth/token/root".to_owned(),
            is_orphan: true,
            ..Token::default()
        },
    }
}
