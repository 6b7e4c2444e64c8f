//! A request to generate a Shamir seal key: the number of shares, the threshold and the recipients.

use super::{ShamirKeyInfo, ShamirParameters, Share, ShareError};
use crate::{Delivery, Key, PgpKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// The parameters for generating and splitting a seal key.
pub struct SplitRequest {
    sharing: ShamirParameters,
    /// One PGP key per share, or none.
    holders: Vec<PgpKey>,
}

impl SplitRequest {
    /// Returns all shares in plaintext to the requester, who distributes them.
    pub fn in_clear(sharing: ShamirParameters) -> Self {
        Self {
            sharing,
            holders: Vec::new(),
        }
    }

    /// Encrypts each share to the PGP key at the same index.
    pub fn encrypted(sharing: ShamirParameters, holders: Vec<PgpKey>) -> Result<Self, ShareError> {
        let (shares, keys) = (sharing.shares(), holders.len());
        if usize::from(shares) != keys {
            return Err(ShareError::Holders { shares, keys });
        }
        Ok(Self { sharing, holders })
    }

    /// Like [`Self::encrypted`] with keys in base64, or like [`Self::in_clear`] if there are none. Parsing takes CPU time.
    pub fn for_base64_keys(sharing: ShamirParameters, keys: &[String]) -> Result<Self, String> {
        let shares = sharing.shares();
        if !keys.is_empty() && keys.len() != usize::from(shares) {
            return Err(ShareError::Holders {
                shares,
                keys: keys.len(),
            }
            .to_string());
        }
        let mut holders = Vec::new();
        for (number, key) in (1_usize..).zip(keys) {
            // The `base64` command wraps lines.
            let text: String = key.split_ascii_whitespace().collect();
            let bytes = STANDARD
                .decode(text)
                .map_err(|_| format!("key {number}: it is not valid base64"))?;
            holders.push(PgpKey::read(&bytes).map_err(|error| format!("key {number}: {error}"))?);
        }
        Ok(Self { sharing, holders })
    }

    /// The number of shares and the threshold.
    pub fn sharing(&self) -> ShamirParameters {
        self.sharing
    }

    /// The fingerprints of the recipients' PGP keys; empty if the shares are returned in plaintext.
    pub fn fingerprints(&self) -> Vec<String> {
        let fingerprints = self.holders.iter().map(PgpKey::fingerprint);
        fingerprints.map(str::to_owned).collect()
    }

    /// Generates and splits a key. The shares are encrypted here, so that this cannot fail after the key has
    /// taken effect.
    pub fn deal(&self) -> Result<(ShamirKeyInfo, Key, Vec<Delivery<Share>>), ShareError> {
        let (dealt, key, shares) = ShamirKeyInfo::generate(self.sharing);
        let given = if self.holders.is_empty() {
            shares.into_iter().map(Delivery::InClear).collect()
        } else {
            let encrypted = self.holders.iter().zip(&shares);
            let encrypted = encrypted.map(|(holder, share)| holder.encrypt(&share.to_digits()));
            let given: Result<_, _> = encrypted
                .map(|encrypted| encrypted.map(Delivery::Encrypted))
                .collect();
            given?
        };
        Ok((dealt, key, given))
    }
}
