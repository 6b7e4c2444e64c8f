//! Operations with Shamir shares of the seal key: initialize, unseal, rekey and generate a root token.
//!
//! Entering a share needs no permission, because enough shares unlock everything anyway. Starting or
//! cancelling a procedure requires `operate`. What happens while the node is sealed is audited once it is
//! unsealed.

use super::{Operator, root_token};
use crate::{
    leases::{Kept, Names, Token, random_characters},
    operations::{Caller, OperationError, Recording},
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{Look, Operation},
    model::Action,
};
use conclave_seal::{
    Dealing, Encrypted, Gathering, Given, Keyring, NewRekey, NewRootToken, PgpKey, Rekeyed, Rekeying, Share,
    ShareError, SharedSeal, Verified,
};
use conclave_types::name::NamespacePath;
use zeroize::Zeroizing;

/// The minimum length of a root token. All but the two characters of its prefix are random.
const CHARACTERS_MIN: usize = 26;
const CHARACTERS_MAX: usize = 256;
const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz";

/// The result of initializing a cluster.
pub struct Initialised {
    /// The shares of its seal key. They are not stored.
    pub shares: Vec<Given<Share>>,
    /// The initial root token, which does not expire.
    pub root_token: Given<Zeroizing<String>>,
}

/// The result of entering a share to generate a root token.
pub enum RootToken {
    /// More shares are needed.
    Progress(Gathering),
    /// The token, and the one-time password of the same length with which to encode it.
    HiddenBy {
        token: Zeroizing<String>,
        password: Zeroizing<String>,
    },
    /// The token, encrypted with a PGP key.
    Encrypted(Encrypted),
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
    /// The node's Shamir seal status. `None`: it uses a key file.
    pub fn shared_seal(&self) -> Option<SharedSeal> {
        self.sealer.shared_seal()
    }

    /// Atomically creates the cluster's keyring and first root token, and splits the seal key into shares.
    /// Every node stays sealed until enough shares are entered there. The token is encrypted for `token_for`,
    /// if that is given.
    pub async fn initialise(
        &self,
        caller: &Caller,
        dealing: &Dealing,
        token_for: Option<&PgpKey>,
    ) -> Result<Initialised, SharesError> {
        if self.shared_seal().is_none() {
            return Err(ShareError::NotShared.into());
        }
        let deadline = self.deadline();
        // A new cluster reaches a state machine version with tokens within seconds.
        self.operations.wait_briefly_for_rules(FETCH, deadline).await?;
        let (what, names) = (
            format!("seal init, {} shares", dealing.sharing()),
            Names::random(Token::PREFIX),
        );
        let root_token = match token_for {
            None => Given::InClear(names.bearer.clone()),
            Some(key) => Given::Encrypted(key.encrypt(&names.bearer).map_err(ShareError::from)?),
        };
        let about = format!("{} {}", Token::KIND, names.handle.as_str());
        let and_a_root_token = |keyring: &Keyring| {
            let root = NamespacePath::root();
            let (_, grant) = self
                .leases
                .granting(keyring, &root, &names, &root_token::root_token_lease());
            let looked = Operation::Look(Look::Other);
            let step = |action, what: &str, operation| {
                self.operations
                    .step_under(keyring, (caller, action), Subject::Other(what), operation)
            };
            vec![
                step(Action::Operate, &what, looked),
                step(Action::Grant, &about, grant),
            ]
        };
        let shares = self
            .sealer
            .initialise(dealing, and_a_root_token, deadline)
            .await?;
        Ok(Initialised { shares, root_token })
    }

    /// Enters a share to unseal this node.
    pub async fn enter_share(&self, caller: &Caller, share: Share) -> Result<SharedSeal, SharesError> {
        let was_open = matches!(self.shared_seal(), Some(SharedSeal::Open(_)));
        let entered = self.sealer.enter_share(share, caller.remote.ip()).await;
        let entered = entered.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        if !was_open {
            self.operations.record_own(caller, "seal unseal, a share");
        }
        Ok(entered)
    }

    /// Discards the unseal shares that were entered from the caller's address.
    pub fn forget_shares(&self, caller: &Caller) {
        self.sealer.forget_shares(caller.remote.ip());
    }

    /// Starts a rekey, which completes when enough current shares are entered.
    pub async fn begin_rekey(&self, caller: &Caller, new: NewRekey) -> Result<Rekeying, SharesError> {
        let what = format!("seal rekey to {} shares", new.dealing.sharing());
        self.record(caller, &what, Recording::Required).await?;
        Ok(self.sealer.begin_rekey(new, self.deadline()).await?)
    }

    /// The progress of a rekey that was started at this node.
    pub fn rekeying(&self) -> Option<Rekeying> {
        self.sealer.rekeying()
    }

    /// Enters a current share for a rekey.
    pub async fn rekey_with(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<Rekeyed, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let rekeyed = self.sealer.rekey_with(nonce, share, from, deadline).await;
        let rekeyed = rekeyed.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        self.operations.record_own(
            caller,
            match &rekeyed {
                Rekeyed::Progress(_) => "seal rekey, a share",
                Rekeyed::Dealt {
                    verification_nonce: Some(_),
                    ..
                } => "seal rekey, the last share: new ones are given out, and to be verified",
                Rekeyed::Dealt { .. } => "seal rekey, the last share: new ones are in force",
            },
        );
        Ok(rekeyed)
    }

    /// Enters a new share for verification. The new seal key takes effect when enough have been entered.
    pub async fn verify_rekey(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<Verified, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let verified = self.sealer.verify_rekey(nonce, share, from, deadline).await;
        let verified = verified.inspect_err(|error| self.audit_wrong_share(caller, error))?;
        self.operations.record_own(
            caller,
            match &verified {
                Verified::Progress(_) => "seal rekey, a new share",
                Verified::InForce => "seal rekey, the last new share: they are in force",
            },
        );
        Ok(verified)
    }

    /// Restarts the verification of the new shares.
    pub async fn restart_verification(&self, caller: &Caller) -> Result<Gathering, SharesError> {
        self.record(caller, "seal rekey, verified anew", Recording::Required)
            .await?;
        Ok(self.sealer.restart_verification()?)
    }

    /// Cancels a rekey.
    pub async fn cancel_rekey(&self, caller: &Caller) -> Result<(), SharesError> {
        self.record(caller, "seal rekey, cancelled", Recording::Required)
            .await?;
        Ok(self.sealer.cancel_rekey(self.deadline()).await?)
    }

    /// Starts generating a root token, which completes when enough shares are entered.
    pub async fn begin_root_token(
        &self,
        caller: &Caller,
        new: NewRootToken,
    ) -> Result<Gathering, SharesError> {
        if let NewRootToken::HiddenBy(password) = &new
            && !(CHARACTERS_MIN..=CHARACTERS_MAX).contains(&password.len())
        {
            let reason = format!("a root token has {CHARACTERS_MIN} to {CHARACTERS_MAX} characters");
            return Err(OperationError::Invalid(reason).into());
        }
        self.record(caller, "vault root-token by shares", Recording::Required)
            .await?;
        Ok(self.sealer.begin_proof(new, self.deadline()).await?)
    }

    /// The progress of a root token generation that was started at this node.
    pub fn making_root_token(&self) -> Option<(Gathering, NewRootToken)> {
        self.sealer.proof()
    }

    /// Enters a share to generate a root token.
    pub async fn root_token_with(
        &self,
        caller: &Caller,
        nonce: &str,
        share: Share,
    ) -> Result<RootToken, SharesError> {
        let (from, deadline) = (caller.remote.ip(), self.deadline());
        let proven = self.sealer.prove_with(nonce, share, from, deadline).await;
        let Some(new) = proven.inspect_err(|error| self.audit_wrong_share(caller, error))? else {
            self.operations
                .record_own(caller, "vault root-token by shares, a share");
            let (gathering, _) = self.sealer.proof().ok_or(ShareError::NotBegun)?;
            return Ok(RootToken::Progress(gathering));
        };
        // Prepare the response first, so that no token is created that cannot be delivered.
        let (names, made) = match new {
            NewRootToken::HiddenBy(password) => {
                let longer = random_characters(LETTERS, password.len() - CHARACTERS_MIN);
                let names = Names::random_within(Token::PREFIX, &longer);
                let token = names.bearer.clone();
                (names, RootToken::HiddenBy { token, password })
            }
            NewRootToken::EncryptedFor(key) => {
                let names = Names::random(Token::PREFIX);
                let encrypted = key.encrypt(&names.bearer).map_err(ShareError::from)?;
                (names, RootToken::Encrypted(encrypted))
            }
        };
        let (root, token) = (NamespacePath::root(), root_token::root_token_lease());
        self.leases
            .grant_as(caller, Action::Grant, &root, names, token, deadline)
            .await?;
        self.sealer.end_proof();
        Ok(made)
    }

    /// Cancels a root token generation.
    pub async fn cancel_root_token(&self, caller: &Caller) -> Result<(), SharesError> {
        self.record(
            caller,
            "vault root-token by shares, cancelled",
            Recording::Required,
        )
        .await?;
        self.sealer.end_proof();
        Ok(())
    }

    /// Audits a wrong share.
    fn audit_wrong_share(&self, caller: &Caller, error: &ShareError) {
        if matches!(error, ShareError::WrongShare) {
            self.operations
                .note_refused(caller, "a wrong share of the seal key");
        }
    }
}
