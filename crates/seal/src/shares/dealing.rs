//! How a seal key is to be dealt: into how many shares, and for whom.

use super::{DealtKey, Share, ShareError, Sharing};
use crate::{Given, Key, PgpKey};

/// What somebody wants to have dealt.
pub struct Dealing {
    sharing: Sharing,
    /// One for each share, or none.
    holders: Vec<PgpKey>,
}

impl Dealing {
    /// Whoever asks gets all shares in clear, and hands them out.
    pub fn in_clear(sharing: Sharing) -> Self {
        Self {
            sharing,
            holders: Vec::new(),
        }
    }

    /// Each share is encrypted for the key that has its place.
    pub fn encrypted(sharing: Sharing, holders: Vec<PgpKey>) -> Result<Self, ShareError> {
        let (shares, keys) = (sharing.shares(), holders.len());
        if usize::from(shares) != keys {
            return Err(ShareError::Holders { shares, keys });
        }
        Ok(Self { sharing, holders })
    }

    /// Into how many shares.
    pub fn sharing(&self) -> Sharing {
        self.sharing
    }

    /// Of the PGP keys that they are encrypted for; none: they are given out in clear.
    pub fn fingerprints(&self) -> Vec<String> {
        let fingerprints = self.holders.iter().map(PgpKey::fingerprint);
        fingerprints.map(str::to_owned).collect()
    }

    /// Makes a key and deals it. The shares are as they are to be given out before the key is anywhere in force.
    pub fn deal(&self) -> Result<(DealtKey, Key, Vec<Given<Share>>), ShareError> {
        let (dealt, key, shares) = DealtKey::deal(self.sharing);
        let given = if self.holders.is_empty() {
            shares.into_iter().map(Given::InClear).collect()
        } else {
            let encrypted = self.holders.iter().zip(&shares);
            let encrypted = encrypted.map(|(holder, share)| holder.encrypt(&share.to_digits()));
            let given: Result<_, _> = encrypted
                .map(|encrypted| encrypted.map(Given::Encrypted))
                .collect();
            given?
        };
        Ok((dealt, key, given))
    }
}
