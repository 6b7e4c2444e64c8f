//! Collects the shares that operators submit one at a time, possibly from different hosts.

use super::{ShamirKeyInfo, ShamirParameters, Share, ShareError};
use crate::Key;
use conclave_types::{name::Uuid, random::random_bytes};
use std::{mem, net::IpAddr};

/// The progress of collecting shares.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareProgress {
    /// Identifies the attempt. For an unseal, it is empty until the first share arrives.
    pub nonce: String,
    /// The number of shares and the threshold.
    pub sharing: ShamirParameters,
    /// The number of distinct shares submitted.
    pub progress: u8,
}

/// The valid shares of one key that have been submitted.
pub(crate) struct ShareCollector {
    nonce: String,
    key: ShamirKeyInfo,
    shares: Vec<(Share, IpAddr)>,
}

impl ShareCollector {
    /// Starts an attempt with no shares.
    pub(crate) fn of(key: ShamirKeyInfo) -> Self {
        Self {
            nonce: nonce(),
            key,
            shares: Vec::new(),
        }
    }

    /// The key whose shares are collected.
    pub(crate) fn key(&self) -> &ShamirKeyInfo {
        &self.key
    }

    /// Identifies the attempt.
    pub(crate) fn nonce(&self) -> &str {
        &self.nonce
    }

    /// Returns the progress.
    pub(crate) fn progress(&self) -> ShareProgress {
        ShareProgress {
            nonce: self.nonce.clone(),
            sharing: self.key.sharing(),
            progress: self.shares.len() as u8,
        }
    }

    /// Fails unless `nonce` identifies this attempt.
    pub(crate) fn check_nonce(&self, nonce: &str) -> Result<(), ShareError> {
        if nonce == self.nonce {
            return Ok(());
        }
        Err(ShareError::Nonce {
            present: self.nonce.clone(),
        })
    }

    /// Adds a share. At the threshold, returns the key and discards the shares.
    pub(crate) fn submit(&mut self, share: Share, from: IpAddr) -> Result<Option<Key>, ShareError> {
        if !self.key.contains(&share) {
            return Err(ShareError::WrongShare);
        }
        let is_same = |(existing_share, _): &(Share, IpAddr)| existing_share.number() == share.number();
        if self.shares.iter().any(is_same) {
            return Err(ShareError::SameShare);
        }
        self.shares.push((share, from));
        if self.shares.len() < usize::from(self.key.sharing().threshold()) {
            return Ok(None);
        }
        let shares: Vec<Share> = mem::take(&mut self.shares)
            .into_iter()
            .map(|(share, _)| share)
            .collect();
        let key = self.key.combine(&shares);
        key.map(Some).ok_or(ShareError::WrongShare)
    }

    /// Discards the shares that were submitted from an address.
    pub(crate) fn discard_from(&mut self, from: IpAddr) {
        self.shares.retain(|(_, entered_from)| *entered_from != from);
    }

    /// Discards all shares and generates a new nonce.
    pub(crate) fn restart(&mut self) {
        self.shares.clear();
        self.nonce = nonce();
    }
}

fn nonce() -> String {
    Uuid::of_random(random_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const LOCAL_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const OTHER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

    fn copy_share(share: &Share) -> Share {
        Share::read(share.as_bytes()).unwrap()
    }

    #[test]
    fn progress_counts_only_valid_distinct_shares() {
        let sharing = ShamirParameters::new(4, 3).unwrap();
        let (dealt, key, shares) = ShamirKeyInfo::generate(sharing);
        let (_, _, foreign) = ShamirKeyInfo::generate(sharing);
        let mut entering = ShareCollector::of(dealt);
        let nonce = entering.nonce().to_owned();
        for (share, progress, expected_error) in [
            (&shares[0], 1, None),
            (&shares[0], 1, Some("already entered")),
            (&foreign[1], 1, Some("does not belong to the current")),
            (&shares[3], 2, None),
        ] {
            let entered = entering.submit(copy_share(share), LOCAL_ADDRESS);
            let refused = entered.err().map(|error| error.to_string());
            assert_eq!(refused.is_some(), expected_error.is_some(), "{refused:?}");
            assert!(
                refused
                    .unwrap_or_default()
                    .contains(expected_error.unwrap_or_default())
            );
            let gathering = entering.progress();
            assert_eq!((gathering.progress, gathering.nonce), (progress, nonce.clone()));
        }
        let complete = entering
            .submit(copy_share(&shares[2]), LOCAL_ADDRESS)
            .ok()
            .flatten();
        assert!(complete.is_some_and(|complete| complete == key));
        assert_eq!(entering.progress().progress, 0, "nothing of them stays");
    }

    #[test]
    fn a_reset_discards_only_the_callers_shares() {
        let (dealt, _, shares) = ShamirKeyInfo::generate(ShamirParameters::new(3, 3).unwrap());
        let mut entering = ShareCollector::of(dealt);
        for (share, from) in shares.into_iter().zip([LOCAL_ADDRESS, OTHER_ADDRESS]) {
            assert!(entering.submit(share, from).is_ok());
        }
        entering.discard_from(LOCAL_ADDRESS);
        assert_eq!(entering.progress().progress, 1);
    }
}
