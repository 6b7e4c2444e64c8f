//! Operations with Shamir shares of the seal key: initialize, unseal, rekey and generate a root token.
//!
//! Entering a share needs no permission, because enough shares unlock everything anyway. Starting or
//! cancelling a procedure requires `operate`. What happens while the node is sealed is audited once it is
//! unsealed.

use super::Operator;
use crate::{
    leases::{LeaseContent, LeaseIdentifiers, Token, random_characters},
    operations::{AuditMode, Caller, OperationError},
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{MetadataRead, Operation},
    model::Action,
};
use conclave_leases::{issuing, root_token_lease};
use conclave_seal::{
    Delivery, Keyring, PgpKey, PgpMessage, RekeyRequest, RekeyResult, RekeyStatus, RootTokenRequest,
    ShamirSealState, Share, ShareError, ShareProgress, SplitRequest, VerificationResult,
};
use conclave_types::name::NamespacePath;
use zeroize::Zeroizing;

/// The minimum length of a root token. All but the two characters of its prefix are random.
const TOKEN_LENGTH_MIN: usize = 26;
const TOKEN_LENGTH_MAX: usize = 256;
const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz";

/// The result of initializing a cluster.
pub struct InitResult {
    /// The shares of its seal key. They are not stored.
    pub shares: Vec<Delivery<Share>>,
    /// The initial root token, which does not expire.
    pub root_token: Delivery<Zeroizing<String>>,
}

/// The result of entering a share to generate a root token.
pub enum RootTokenProgress {
    /// More shares are needed.
    Progress(ShareProgress),
    /// The token, and the one-time password of the same length with which to encode it.
    HiddenBy {
        token: Zeroizing<String>,
        password: Zeroizing<String>,
    },
    /// The token, encrypted with a PGP key.
    Encrypted(PgpMessage),
}

/// Why an operation with shares failed.
#[derive(Debug, thiserror::Error)]
pub enum SharesError {
    /// The share is wrong, or the procedure failed.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// It was denied or could not be audited.
    #[error(transparent)]
    Operation(#[from] OperationError),
}

impl Operator {
    /// The node's Shamir seal status. `None`: it has no unseal keys.
    pub fn shared_seal(&self) -> Option<ShamirSealState> {
        self.sealer.shared_seal()
    }

    /// Atomically creates the cluster's keyring and first root token, and splits the seal key into shares.
    /// Every node stays sealed until enough shares are entered there. The token is encrypted for
    /// `token_pgp_key`, if that is given.
    pub async fn initialise(
        &self,
        caller: &Caller,
        split_request: &SplitRequest,
        token_pgp_key: Option<&PgpKey>,
    ) -> Result<InitResult, SharesError> {
        self.initialise_slots(caller, Some(split_request), token_pgp_key)
            .await
    }

    /// Like [`Self::initialise`], with a seal slot for each key in this node's configuration. Nodes that have such a key unseal
    /// automatically. Without `split_request` there are no shares.
    pub async fn initialise_slots(
        &self,
        caller: &Caller,
        split_request: Option<&SplitRequest>,
        token_pgp_key: Option<&PgpKey>,
    ) -> Result<InitResult, SharesError> {
        if self.shared_seal().is_none() {
            return Err(ShareError::NotShared.into());
        }
        if self.sealer.has_slot_keys() {
            self.wait_for_slot_support().await;
        }
        let deadline = self.deadline();
        // A new cluster reaches a state machine version with tokens within seconds.
        self.operations.wait_briefly_for_version(FETCH, deadline).await?;
        let (description, names) = (
            match split_request {
                Some(split_request) => format!("seal init, {} shares", split_request.sharing()),
                None => "seal init, no shares".to_owned(),
            },
            LeaseIdentifiers::random(Token::PREFIX),
        );
        let root_token = match token_pgp_key {
            None => Delivery::InClear(names.bearer.clone()),
            Some(key) => Delivery::Encrypted(key.encrypt(&names.bearer).map_err(ShareError::from)?),
        };
        let token_subject = format!("{} {}", Token::KIND, names.handle.as_str());
        let root_token_steps = |keyring: &Keyring| {
            let root = NamespacePath::root();
            let token = root_token_lease(caller);
            let (_, grant) = self.leases.granting(keyring, &root, &names, &token);
            let issuer = issuing(caller, &token.content, &names);
            let audit_only = Operation::Look(MetadataRead::Other);
            let step = |caller: &Caller, action, subject: &str, operation| {
                self.operations
                    .step_under(keyring, (caller, action), Subject::Other(subject), operation)
            };
            vec![
                step(caller, Action::Operate, &description, audit_only),
                step(&issuer, Action::Grant, &token_subject, grant),
            ]
        };
        let shares = self
            .sealer
            .initialise_slots(split_request, root_token_steps, deadline)
            .await?;
        Ok(InitResult { shares, root_token })
    }

    /// Enters a share to unseal this node.
    pub async fn enter_share(&self, caller: &Caller, share: Share) -> Result<ShamirSealState, SharesError> {
        let was_open = matches!(self.shared_seal(), Some(ShamirSealState::Open(_)));
        let seal_state = self.sealer.enter_share(share, caller.remote.ip()).await;
        let seal_state = seal_state.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        if !was_open {
            self.operations.record_own(caller, "seal unseal, a share");
        }
        Ok(seal_state)
    }

    /// Discards the unseal shares that were entered from the caller's address.
    pub fn forget_shares(&self, caller: &Caller) {
        self.sealer.forget_shares(caller.remote.ip());
    }

    /// Starts a rekey, which completes when enough current shares are entered.
    pub async fn begin_rekey(&self, caller: &Caller, new: RekeyRequest) -> Result<RekeyStatus, SharesError> {
        let description = format!("seal rekey to {} shares", new.dealing.sharing());
        self.audit_operation(caller, &description, AuditMode::Required)
            .await?;
        Ok(self.sealer.begin_rekey(new, self.deadline()).await?)
    }

    /// The progress of a rekey that was started at this node.
    pub fn rekeying(&self) -> Option<RekeyStatus> {
        self.sealer.rekeying()
    }

    /// Enters a current share for a rekey.
    pub async fn rekey_with(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyResult, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let rekey_result = self.sealer.rekey_with(nonce, share, from, deadline).await;
        let rekey_result = rekey_result.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        self.operations.record_own(
            caller,
            match &rekey_result {
                RekeyResult::Progress(_) => "seal rekey, a share",
                RekeyResult::Dealt {
                    verification_nonce: Some(_),
                    ..
                } => "seal rekey, the last share: new ones are given out, and to be verified",
                RekeyResult::Dealt { .. } => "seal rekey, the last share: new ones are in force",
            },
        );
        Ok(rekey_result)
    }

    /// Enters a new share for verification. The new seal key takes effect when enough have been entered.
    pub async fn verify_rekey(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<VerificationResult, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let verification = self.sealer.verify_rekey(nonce, share, from, deadline).await;
        let verification = verification.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        self.operations.record_own(
            caller,
            match &verification {
                VerificationResult::Progress(_) => "seal rekey, a new share",
                VerificationResult::InForce => "seal rekey, the last new share: they are in force",
            },
        );
        Ok(verification)
    }

    /// Restarts the verification of the new shares.
    pub async fn restart_verification(&self, caller: &Caller) -> Result<ShareProgress, SharesError> {
        self.audit_operation(caller, "seal rekey, verified anew", AuditMode::Required)
            .await?;
        Ok(self.sealer.restart_verification()?)
    }

    /// Cancels a rekey.
    pub async fn cancel_rekey(&self, caller: &Caller) -> Result<(), SharesError> {
        self.audit_operation(caller, "seal rekey, cancelled", AuditMode::Required)
            .await?;
        Ok(self.sealer.cancel_rekey(self.deadline()).await?)
    }

    /// Starts generating a root token, which completes when enough shares are entered.
    pub async fn begin_root_token(
        &self,
        caller: &Caller,
        new: RootTokenRequest,
    ) -> Result<ShareProgress, SharesError> {
        if let RootTokenRequest::HiddenBy(password) = &new
            && !(TOKEN_LENGTH_MIN..=TOKEN_LENGTH_MAX).contains(&password.len())
        {
            let reason = format!("a root token has {TOKEN_LENGTH_MIN} to {TOKEN_LENGTH_MAX} characters");
            return Err(OperationError::Invalid(reason).into());
        }
        self.audit_operation(caller, "vault root-token by shares", AuditMode::Required)
            .await?;
        Ok(self.sealer.begin_root_generation(new, self.deadline()).await?)
    }

    /// The progress of a root token generation that was started at this node.
    pub fn making_root_token(&self) -> Option<(ShareProgress, RootTokenRequest)> {
        self.sealer.root_generation()
    }

    /// Enters a share to generate a root token.
    pub async fn root_token_with(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<RootTokenProgress, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let proven = self.sealer.submit_root_share(nonce, share, from, deadline).await;
        let Some(new) = proven.inspect_err(|error| self.audit_wrong_share(caller, error))? else {
            self.operations
                .record_own(caller, "vault root-token by shares, a share");
            let (share_progress, _) = self.sealer.root_generation().ok_or(ShareError::NotBegun)?;
            return Ok(RootTokenProgress::Progress(share_progress));
        };
        // Prepare the response first, so that no token is created that cannot be delivered.
        let (names, progress) = match new {
            RootTokenRequest::HiddenBy(password) => {
                let longer = random_characters(ALPHABET, password.len() - TOKEN_LENGTH_MIN);
                let names = LeaseIdentifiers::random_within(Token::PREFIX, &longer);
                let token = names.bearer.clone();
                (names, RootTokenProgress::HiddenBy { token, password })
            }
            RootTokenRequest::EncryptedFor(key) => {
                let names = LeaseIdentifiers::random(Token::PREFIX);
                let ciphertext = key.encrypt(&names.bearer).map_err(ShareError::from)?;
                (names, RootTokenProgress::Encrypted(ciphertext))
            }
        };
        let (root, token) = (NamespacePath::root(), root_token_lease(caller));
        self.leases
            .grant_as(caller, Action::Grant, &root, names, token, deadline)
            .await?;
        self.sealer.end_root_generation();
        Ok(progress)
    }

    /// Cancels a root token generation.
    pub async fn cancel_root_token(&self, caller: &Caller) -> Result<(), SharesError> {
        self.audit_operation(
            caller,
            "vault root-token by shares, cancelled",
            AuditMode::Required,
        )
        .await?;
        self.sealer.end_root_generation();
        Ok(())
    }

    /// Audits a wrong share.
    pub(super) fn audit_wrong_share(&self, caller: &Caller, error: &ShareError) {
        if matches!(error, ShareError::WrongShare) {
            self.operations
                .note_refused(caller, "a wrong share of the seal key");
        }
    }
}
