//! The first keyring of a cluster. Where the nodes have a key file, whichever is first makes it; where people hold the seal
//! key in shares, one of them asks for it. Either way it is stored on the precondition that there never was one.

use super::{
    error::SealError,
    keyring::Keyring,
    opening::unreadable,
    pgp_key::Given,
    reason::SealedReason,
    sealer::Sealer,
    shares::{Dealing, Share, ShareError, ShareLock},
    stored_keyring::{self, Found, KeyringPlace},
};
use conclave_cluster::{
    command::{Command, Outcome, Refusal, Step},
    node::ProposeError,
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::seal::first_keyring";

impl Sealer {
    /// Proposes the first keyring once a majority confirms that there never was one, and reads what
    /// was stored, whoever proposed it.
    pub(super) async fn make_keyring(&self) -> Result<KeyringPlace, SealedReason> {
        let provider = match self.source.configured() {
            // Who waits for people makes none. That nobody did is said only once the others confirm it.
            Err(SealedReason::NotInitialised) => None,
            provider => Some(provider?),
        };
        let absent = |error: ProposeError| SealedReason::NoKeyring(error.to_string());
        self.check_that_none_was_made()?;
        let deadline = Instant::now() + Self::PATIENCE;
        self.cluster.read_barrier(deadline).await.map_err(absent)?;
        let place = self.read_place()?;
        if !matches!(place.found, Found::Nothing) {
            return Ok(place);
        }
        self.check_that_none_was_made()?;
        let provider = provider.ok_or(SealedReason::NotInitialised)?;
        let command = stored_keyring::create_command(&Keyring::generate(), None, &*provider).await?;
        let answer = self.cluster.propose(command, deadline).await.map_err(absent)?;
        if !self.cluster.wait_applied(answer.index, deadline).await {
            return Err(absent(ProposeError::OutcomeUnknown));
        }
        let place = self.read_place()?;
        match (&place.found, answer.outcome) {
            (Found::Nothing, Outcome::Refused { refusal, .. }) => {
                Err(SealedReason::NoKeyring(refusal.to_string()))
            }
            _ => Ok(place),
        }
    }

    /// Makes the first keyring, under a seal key that it deals in shares, and stores it with what `also` does by its keys, all
    /// or nothing. This node stays sealed, as the others do: until enough of the shares open it.
    ///
    /// Of several nodes that are asked at once one does it, and the others give out no shares. Where no majority says what
    /// became of it, nobody has the shares: then the cluster may have keys that nothing opens, and is to be formed anew.
    pub async fn initialise(
        &self,
        dealing: &Dealing,
        also: impl Fn(&Keyring) -> Vec<Step>,
        deadline: Instant,
    ) -> Result<Vec<Given<Share>>, ShareError> {
        if !self.source.is_held_by_people() {
            return Err(ShareError::NotShared);
        }
        self.cluster
            .read_barrier(deadline)
            .await
            .map_err(SealError::from)?;
        if !matches!(self.read_place()?.found, Found::Nothing) {
            return Err(ShareError::AlreadyInitialised);
        }
        self.check_that_none_was_made()?;
        let (dealt, key, shares) = dealing.deal()?;
        let keyring = Keyring::generate();
        let lock = ShareLock::new(dealt, &key, &keyring).held_with(&keyring);
        drop(key);
        for _ in 0..Self::WRITE_TRIES {
            let Command { guards, mut steps } = stored_keyring::create_command(&keyring, None, &lock).await?;
            steps.extend(also(&keyring));
            let answer = self.cluster.propose(Command { guards, steps }, deadline).await;
            match answer.map(|answer| answer.outcome) {
                Ok(Outcome::Done(_)) => {}
                Err(ProposeError::OutcomeUnknown) if self.has_stored(&keyring).await => {}
                Ok(Outcome::Refused {
                    refusal: Refusal::Precondition { .. },
                    ..
                }) => return Err(ShareError::AlreadyInitialised),
                // What is done with it was made too long ago, on a node that is behind.
                Ok(Outcome::Refused {
                    refusal: Refusal::Changed,
                    ..
                }) => continue,
                Ok(Outcome::Refused { refusal, .. }) => {
                    return Err(SealError::Damaged(refusal.to_string()).into());
                }
                Err(error) => return Err(SealError::from(error).into()),
            }
            tracing::info!(target: LOG_TARGET, sharing = %dealing.sharing(), "the cluster has keys, which shares open");
            self.unseal().await;
            return Ok(shares);
        }
        Err(SealError::Contended.into())
    }

    /// Whether it turns out in time that this very keyring was stored.
    async fn has_stored(&self, keyring: &Keyring) -> bool {
        let barrier = self.cluster.read_barrier(Instant::now() + Self::PATIENCE).await;
        let place = self.read_place();
        barrier.is_ok()
            && place.is_ok_and(|place| match place.found {
                Found::Keyring(stored) => stored.holds_the_keys_of(keyring),
                Found::Nothing | Found::NoKeyring(_) => false,
            })
    }

    /// A keyring that was made and is gone must not be followed by another: neither secrets nor
    /// audit records that are stored would ever open again.
    fn check_that_none_was_made(&self) -> Result<(), SealedReason> {
        let read = self.cluster.read("the keyring", |view| {
            Ok((KeyringPlace::read(view)?, view.secrets(None, 1)?.is_empty()))
        });
        let (place, is_empty) = read.map_err(unreadable)?;
        let is_new = place.last_number.is_none() && is_empty;
        if is_new || !matches!(place.found, Found::Nothing) {
            Ok(())
        } else {
            Err(SealedReason::KeyringGone)
        }
    }
}
