//! Evaluates an unseal attempt: whether the node keeps the keys that it already has, and whether to retry.

use super::{loaded_keyring::LoadedKeyring, reason::SealedReason};

/// What the unseal loop has to do after an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NextAction {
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
pub(crate) struct AttemptResult {
    pub keys: Result<LoadedKeyring, SealedReason>,
    pub warning: Option<String>,
    pub standing: NextAction,
}

impl AttemptResult {
    /// `loaded_keyring` is the keys that the node had before the attempt.
    pub(crate) fn of(
        outcome: Result<LoadedKeyring, UnsealError>,
        loaded_keyring: Option<LoadedKeyring>,
    ) -> Self {
        let (failure, loaded_keyring) = match (outcome, loaded_keyring) {
            (Ok(new_keyring), _) => {
                return Self {
                    keys: Ok(new_keyring),
                    warning: None,
                    standing: NextAction::Settled,
                };
            }
            (Err(failure), loaded_keyring) => (failure, loaded_keyring),
        };
        let after = match (&failure, &loaded_keyring) {
            (UnsealError::HoldsAllKeys(_), Some(_)) => {
                Some("still has the keys in memory, but will start sealed")
            }
            (UnsealError::Unread(_), Some(_)) => Some("continues with the keys in memory"),
            (UnsealError::Lost(_), Some(_)) => {
                Some("still has the keys in memory, and is restoring the keyring")
            }
            _ => None,
        };
        let is_lost = matches!(failure, UnsealError::Lost(_));
        let reason = failure.reason().clone();
        let next_action = match reason {
            _ if is_lost && loaded_keyring.is_some() => NextAction::HoldsLost,
            SealedReason::NoKeyring(_) => NextAction::AwaitsKeyring,
            SealedReason::SealKey(_) | SealedReason::Unreadable(_) => NextAction::Hindered,
            _ => NextAction::Settled,
        };
        match (after, loaded_keyring) {
            (Some(after), Some(loaded_keyring)) => Self {
                keys: Ok(loaded_keyring),
                warning: Some(format!("{reason}; this node {after}")),
                standing: next_action,
            },
            _ => Self {
                keys: Err(reason),
                warning: None,
                standing: next_action,
            },
        }
    }
}

/// Why an unseal attempt failed, classified by what that means for the keys in memory.
pub(crate) enum UnsealError {
    /// The keys in memory may be incomplete, so the node must seal.
    Sealed(SealedReason),
    /// The keys in memory are complete, but this node could not decrypt the keyring again after a restart.
    HoldsAllKeys(SealedReason),
    /// The stored keyring is missing, unusable or older, and must be restored from the keys in memory.
    Lost(SealedReason),
    /// The state could not be read, which says nothing about the keys in memory.
    Unread(SealedReason),
}

impl UnsealError {
    pub(crate) fn reason(&self) -> &SealedReason {
        match self {
            Self::Sealed(reason) | Self::HoldsAllKeys(reason) | Self::Lost(reason) | Self::Unread(reason) => {
                reason
            }
        }
    }
}

impl From<SealedReason> for UnsealError {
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
    fn a_transient_error_keeps_the_keys_and_is_retried() {
        let keyring = Arc::new(Keyring::generate());
        let loaded_keyring = LoadedKeyring {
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
        for (failure, keeps_keys, next_action) in [
            (UnsealError::from(unreadable()), true, NextAction::Hindered),
            (UnsealError::HoldsAllKeys(no_file()), true, NextAction::Hindered),
            (UnsealError::HoldsAllKeys(another()), true, NextAction::Settled),
            // The node lacks some keys, so it must not serve until it has read them.
            (UnsealError::from(no_file()), false, NextAction::Hindered),
            (UnsealError::from(another()), false, NextAction::Settled),
            (
                UnsealError::Lost(SealedReason::KeyringGone),
                true,
                NextAction::HoldsLost,
            ),
        ] {
            let attempted = AttemptResult::of(Err(failure), Some(loaded_keyring.clone()));
            assert_eq!(attempted.standing, next_action);
            assert_eq!(
                (attempted.keys.is_ok(), attempted.warning.is_some()),
                (keeps_keys, keeps_keys)
            );
        }
        for reason in [unreadable(), no_file()] {
            let attempted = AttemptResult::of(Err(reason.clone().into()), None);
            assert_eq!(attempted.keys.err(), Some(reason));
            assert_eq!(attempted.standing, NextAction::Hindered);
        }
        let gone = AttemptResult::of(Err(UnsealError::Lost(SealedReason::KeyringGone)), None);
        assert_eq!(gone.standing, NextAction::Settled);
        let opened = AttemptResult::of(Ok(loaded_keyring), None);
        assert!(opened.keys.is_ok() && opened.warning.is_none());
    }
}
