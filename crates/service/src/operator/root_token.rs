//! Creates Vault root tokens for administrators.

use super::Operator;
use crate::{
    leases::{GrantedLease, NewLease, Token},
    operations::{AuditMode, Caller, OperationError},
};
use conclave_types::name::NamespacePath;

impl Operator {
    /// Creates a root token without an expiry. Besides `operate`, the caller needs all permissions on all
    /// secrets, because the token has them.
    pub async fn make_root_token(&self, caller: &Caller) -> Result<GrantedLease<Token>, OperationError> {
        self.audit_operation(caller, "vault root-token", AuditMode::Required)
            .await?;
        self.require_every_secret(caller, "vault root-token").await?;
        let (namespace, deadline) = (NamespacePath::root(), self.deadline());
        self.leases
            .grant(
                caller,
                &namespace,
                Token::PREFIX,
                root_token_lease(caller),
                deadline,
            )
            .await
    }
}

/// The lease of a root token without an expiry, which `creator` creates.
pub(crate) fn root_token_lease(creator: &Caller) -> NewLease<Token> {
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
            identity: Some(Token::child_identity(creator, None).into()),
            ..Token::default()
        },
    }
}
