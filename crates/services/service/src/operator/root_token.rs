//! Creates and counts Vault root tokens for administrators.

use super::Operator;
use crate::{
    leases::{GrantedLease, Token},
    operations::{AuditMode, Caller, OperationError},
};
use conclave_leases::{NewLease, ROOT_TOKEN_PATH, root_token_lease, temporary_token_lease};
use conclave_types::name::NamespacePath;

/// Counting stops at this number.
const COUNTED_MAX: u32 = 100;

impl Operator {
    /// Counts the valid root tokens that were created without a parent token. `None` if the node is sealed or has no quorum.
    pub async fn count_root_tokens(&self, caller: &Caller) -> Result<Option<u32>, OperationError> {
        self.audit_operation(caller, "checklist", AuditMode::WhenPossible)
            .await?;
        Ok(self.scan_root_tokens().await.ok())
    }

    async fn scan_root_tokens(&self) -> Result<u32, OperationError> {
        // A sealed node must not wait for a quorum in vain.
        self.sealer.keyring()?;
        let (directory, deadline) = (format!("{ROOT_TOKEN_PATH}/"), self.deadline());
        let mut scan = self
            .leases
            .scan::<Token>(&NamespacePath::root(), &directory, deadline)
            .await?;
        let mut count = 0;
        while count < COUNTED_MAX && scan.next_lease(deadline).await?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    /// Creates a root token without an expiry. Besides `operate`, the caller needs all permissions on all
    /// secrets, because the token has them.
    pub async fn make_root_token(&self, caller: &Caller) -> Result<GrantedLease<Token>, OperationError> {
        self.grant_root_token(caller, "vault root-token", root_token_lease(caller))
            .await
    }

    /// Like [`Self::make_root_token`], for a token that expires after a few minutes.
    pub async fn create_temporary_token(
        &self,
        caller: &Caller,
    ) -> Result<GrantedLease<Token>, OperationError> {
        self.grant_root_token(caller, "vault temporary-token", temporary_token_lease(caller))
            .await
    }

    async fn grant_root_token(
        &self,
        caller: &Caller,
        description: &str,
        lease: NewLease<Token>,
    ) -> Result<GrantedLease<Token>, OperationError> {
        self.audit_operation(caller, description, AuditMode::Required)
            .await?;
        self.require_every_secret(caller, description).await?;
        let (namespace, deadline) = (NamespacePath::root(), self.deadline());
        self.leases
            .grant(caller, &namespace, Token::PREFIX, lease, deadline)
            .await
    }
}
