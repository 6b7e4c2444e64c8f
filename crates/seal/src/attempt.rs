//! Evaluates an unseal attempt: whether the node keeps the keys that it already has, and whether to retry.

use super::{held::Held, reason::SealedReason};

/// What the unseal loop has to do after an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// Nothing, until something changes.
    Settled,
    /// Retry: there is no keyring yet, and no quorum was available to create one.
    AwaitsKeyring,
    /// Restore the keyring: this node has the keys, but the stored keyring is lost.
    HoldsLost,
    /// Retry with backoff: the error may be transient.
    Hindered,
}

/// The node's keys and status after an unseal attempt.
pub struct Attempted {
    pub keys: Result<Held, SealedReason>,
    pub warning: Option<String>,
    pub standing: Standing,
}

impl Attempted {
    /// `held` is the keys that the node had before the attempt.
    pub fn of(outcome: Result<Held, Failure>, held: Option<Held>) -> Self {
        let (failure, held) = match (outcome, held) {
            (Ok(opened), _) => {
                return Self {
                    keys: Ok(opened),
                    warning: None,
                    standing: Standing::Settled,
                };
            }
            (Err(failure), held) => (failure, held),
        };
        let after = match (&failure, &held) {
            (Failure::HoldsAllKeys(_), Some(_)) => Some("holds the keys, and will start sealed"),
            (Failure::Unread(_), Some(_)) => Some("goes on with the keys that it holds"),
            (Failure::Lost(_), Some(_)) => Some("holds the keys, and puts the keyring back"),
            _ => None,
        };
        let is_lost = matches!(failure, Failure::Lost(_));
        let reason = failure.reason().clone();
        let standing = match reason {
            _ if is_lost && held.is_some() => Standing::HoldsLost,
            SealedReason::NoKeyring(_) => Standing::AwaitsKeyring,
            SealedReason::SealKey(_) | SealedReason::Unreadable(_) => Standing::Hindered,
            _ => Standing::Settled,
        };
        match (after, held) {
            (Some(after), Some(held)) => Self {
                keys: Ok(held),
                warning: Some(format!("{reason}; this node {after}")),
                standing,
            },
            _ => Self {
                keys: Err(reason),
                warning: None,
                standing,
            },
        }
    }
}

/// Why an unseal attempt failed, classified by what that means for the keys in memory.
pub enum Failure {
    /// The keys in memory may be incomplete, so the node must seal.
    Sealed(SealedReason),
    /// The keys in memory are complete, but this node could not decrypt the keyring again after a restart.
    HoldsAllKeys(SealedReason),
    /// The stored keyring is missing, unusable or older, and must be restored from the keys in memory.
    Lost(SealedReason),
    /// The state could not be read, which says nothing about the keys in memory.
    Unread(SealedReason),
}

impl Failure {
    pub fn reason(&self) -> &SealedReason {
        match self {
            Self::Sealed(reason) | Self::HoldsAllKeys(reason) | Self::Lost(reason) | Self::Unread(reason) => {
                reason
            }
        }
    }
}

impl From<SealedReason> for Failure {
    fn from(reason: SealedReason) -> Self {
        match reason {
            SealedReason::Unreadable(_) => Self::Unread(reason),
            other => Self::Sealed(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keyring;
    use conclave_cluster::model::Version;
    use std::sync::Arc;

    #[test]
    fn an_error_that_passes_takes_no_keys_away_and_is_tried_again() {
        let keyring = Arc::new(Keyring::generate());
        let held = Held {
            keyring,
            number: Version::FIRST,
            seal_key_id: "k".to_owned(),
            data_key_made_ms: 0,
            lock: None,
        };
        let unreadable = || SealedReason::Unreadable("too many open files".to_owned());
        let no_file = || SealedReason::SealKey("too many open files".to_owned());
        let another = || SealedReason::WrongSealKey {
            needed: "a".to_owned(),
            configured: "b".to_owned(),
        };
        for (failure, keeps_keys, standing) in [
            (Failure::from(unreadable()), true, Standing::Hindered),
            (Failure::HoldsAllKeys(no_file()), true, Standing::Hindered),
            (Failure::HoldsAllKeys(another()), true, Standing::Settled),
            // The node lacks some keys, so it must not serve until it has read them.
            (Failure::from(no_file()), false, Standing::Hindered),
            (Failure::from(another()), false, Standing::Settled),
            (
                Failure::Lost(SealedReason::KeyringGone),
                true,
                Standing::HoldsLost,
            ),
        ] {
            let attempted = Attempted::of(Err(failure), Some(held.clone()));
            assert_eq!(attempted.standing, standing);
            assert_eq!(
                (attempted.keys.is_ok(), attempted.warning.is_some()),
                (keeps_keys, keeps_keys)
            );
        }
        for reason in [unreadable(), no_file()] {
            let attempted = Attempted::of(Err(reason.clone().into()), None);
            assert_eq!(attempted.keys.err(), Some(reason));
            assert_eq!(attempted.standing, Standing::Hindered);
        }
        let gone = Attempted::of(Err(Failure::Lost(SealedReason::KeyringGone)), None);
        assert_eq!(gone.standing, Standing::Settled);
        let opened = Attempted::of(Ok(held), None);
        assert!(opened.keys.is_ok() && opened.warning.is_none());
    }
}
