//! Creates a cluster's first keyring.
//!
//! With a key file alone, the nodes race to create it. With any other seal, an operator initializes the cluster.
//! Either way, it is stored only if no keyring ever existed.

use super::{
    Delivery,
    error::SealError,
    keyring::Keyring,
    keyring_lock::KeyringLock,
    reason::SealedReason,
    sealer::Sealer,
    shares::{Share, ShareError, ShareLock, SplitRequest},
    slots::{self, Slot, SlotList},
    stored_keyring::{self, KeyringLookup, KeyringSlot},
    unseal::unreadable_keyring_reason,
};
use conclave_cluster::{
    command::{Command, Outcome, Step, StepRejection},
    node::ProposeError,
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::seal::first_keyring";

impl Sealer {
    /// Proposes the first keyring after a read barrier confirms that none ever existed. Returns what was
    /// stored, which may be another node's proposal.
    pub(super) async fn create_keyring(&self) -> Result<KeyringLookup, SealedReason> {
        let provider = match self.source.configured() {
            // A node with a Shamir seal creates no keyring here, but reports "not initialized" only after the
            // read barrier.
            Err(SealedReason::NotInitialised) => None,
            provider => Some(provider?),
        };
        let absent = |error: ProposeError| SealedReason::NoKeyring(error.to_string());
        self.check_no_keyring_existed()?;
        let deadline = Instant::now() + Self::QUORUM_TIMEOUT;
        self.cluster.read_barrier(deadline).await.map_err(absent)?;
        let lookup = self.look_up_keyring()?;
        if !matches!(lookup.found, KeyringSlot::Nothing) {
            return Ok(lookup);
        }
        self.check_no_keyring_existed()?;
        let provider = provider.ok_or(SealedReason::NotInitialised)?;
        let command = stored_keyring::create_command(&Keyring::generate(), None, &*provider).await?;
        let response = self.cluster.propose(command, deadline).await.map_err(absent)?;
        if !self.cluster.wait_applied(response.index, deadline).await {
            return Err(absent(ProposeError::OutcomeUnknown));
        }
        let lookup = self.look_up_keyring()?;
        match (&lookup.found, response.outcome) {
            (KeyringSlot::Nothing, Outcome::Refused { refusal, .. }) => {
                Err(SealedReason::NoKeyring(refusal.to_string()))
            }
            _ => Ok(lookup),
        }
    }

    /// Initializes a cluster with a Shamir seal: creates the first keyring, stores it atomically with the
    /// steps from `extra_steps`, and returns the shares. All nodes, including this one, stay sealed until
    /// they are given enough shares.
    ///
    /// If several nodes are asked concurrently, only one succeeds and returns shares. If the outcome is
    /// unknown, no shares are returned. The cluster may then have a keyring that cannot be decrypted, and
    /// must be bootstrapped again.
    pub async fn initialise(
        &self,
        split_request: &SplitRequest,
        extra_steps: impl Fn(&Keyring) -> Vec<Step>,
        deadline: Instant,
    ) -> Result<Vec<Delivery<Share>>, ShareError> {
        self.initialise_slots(Some(split_request), extra_steps, deadline)
            .await
    }

    /// Like [`Self::initialise`], with a slot for each key in this node's configuration. Nodes that have one of those keys unseal
    /// automatically. Without `split_request` there are no shares.
    pub async fn initialise_slots(
        &self,
        split_request: Option<&SplitRequest>,
        extra_steps: impl Fn(&Keyring) -> Vec<Step>,
        deadline: Instant,
    ) -> Result<Vec<Delivery<Share>>, ShareError> {
        if !self.source.awaits_init() {
            return Err(ShareError::NotShared);
        }
        self.cluster
            .read_barrier(deadline)
            .await
            .map_err(SealError::from)?;
        if !matches!(self.look_up_keyring()?.found, KeyringSlot::Nothing) {
            return Err(ShareError::AlreadyInitialised);
        }
        self.check_no_keyring_existed()?;
        let keyring = Keyring::generate();
        let (share_lock, shares) = match split_request.map(SplitRequest::deal).transpose()? {
            Some((key_info, key, shares)) => (Some(ShareLock::new(key_info, &key, &keyring)), shares),
            None => (None, Vec::new()),
        };
        let start = Instant::now();
        let lock = self
            .first_lock(share_lock, &keyring)
            .await?
            .unlock_with_keyring(&keyring);
        // A slow KMS must not cause an unknown outcome, which would lose the shares.
        let deadline = deadline + start.elapsed();
        for _ in 0..Self::WRITE_TRIES {
            let Command { guards, mut steps } =
                stored_keyring::create_command(&keyring, None, &*lock).await?;
            steps.extend(extra_steps(&keyring));
            let response = self.cluster.propose(Command { guards, steps }, deadline).await;
            match response.map(|response| response.outcome) {
                Ok(Outcome::Done(_)) => {}
                Err(ProposeError::OutcomeUnknown) if self.has_stored(&keyring).await => {}
                Ok(Outcome::Refused {
                    refusal: StepRejection::Precondition { .. },
                    ..
                }) => return Err(ShareError::AlreadyInitialised),
                // The steps from `extra_steps` were built from stale state on a lagging node.
                Ok(Outcome::Refused {
                    refusal: StepRejection::Changed,
                    ..
                }) => continue,
                Ok(Outcome::Refused { refusal, .. }) => {
                    return Err(SealError::Damaged(refusal.to_string()).into());
                }
                Err(error) => return Err(SealError::from(error).into()),
            }
            tracing::info!(target: LOG_TARGET, seal = lock.id(), "initialized the cluster");
            if self.source.is_held_by_people() {
                self.unseal().await;
            } else {
                // The shares must be returned even if a KMS is slow.
                self.attempt_unseal(Some(&*lock)).await;
            }
            return Ok(shares);
        }
        Err(SealError::Contended.into())
    }

    /// The first keyring's lock: the Shamir seal alone if the node has no other key, and otherwise slots.
    async fn first_lock(
        &self,
        shares: Option<ShareLock>,
        keyring: &Keyring,
    ) -> Result<KeyringLock, SealError> {
        let configured_slots = self.source.slots();
        if configured_slots.is_empty() {
            let no_key =
                || SealError::Slot("the node has no seal key, so unseal keys are required".to_owned());
            return shares.map(KeyringLock::Shares).ok_or_else(no_key);
        }
        self.require_slot_support()?;
        let mut list = Vec::new();
        for key in configured_slots {
            let provider = key
                .provider
                .map_err(|reason| slots::unusable_slot_error(&key.name, &reason))?;
            list.push(Slot::unwrapped(&key.name, key.kind, provider.id()));
        }
        list.extend(shares.as_ref().map(Slot::of_shares));
        let list = slots::wrap_missing(&*self.source, &SlotList::new(list), keyring).await?;
        Ok(KeyringLock::Slots(list))
    }

    /// Whether a read barrier confirms in time that this keyring was stored.
    async fn has_stored(&self, keyring: &Keyring) -> bool {
        let barrier = self
            .cluster
            .read_barrier(Instant::now() + Self::QUORUM_TIMEOUT)
            .await;
        let lookup = self.look_up_keyring();
        barrier.is_ok()
            && lookup.is_ok_and(|lookup| match lookup.found {
                KeyringSlot::Keyring(stored_keyring) => stored_keyring.has_same_generation_as(keyring),
                KeyringSlot::Nothing | KeyringSlot::NoKeyring(_) => false,
            })
    }

    /// Fails if a keyring existed and is gone. A new one could not decrypt the stored secrets and audit
    /// entries.
    fn check_no_keyring_existed(&self) -> Result<(), SealedReason> {
        let read = self.cluster.read("the keyring", |view| {
            Ok((KeyringLookup::read(view)?, view.secrets(None, 1)?.is_empty()))
        });
        let (lookup, is_empty) = read.map_err(unreadable_keyring_reason)?;
        let is_new = lookup.last_number.is_none() && is_empty;
        if is_new || !matches!(lookup.found, KeyringSlot::Nothing) {
            Ok(())
        } else {
            Err(SealedReason::KeyringGone)
        }
    }
}
