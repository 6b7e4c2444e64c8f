//! A request to generate a Shamir seal key: the number of shares, the threshold and the recipients.

use super::{ShamirKeyInfo, ShamirParameters, Share, ShareError};
use crate::{Delivery, Key, PgpKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// The parameters for generating and splitting a seal key.
pub struct SplitRequest {
    parameters: ShamirParameters,
    /// One PGP key per share, or none.
    pgp_keys: Vec<PgpKey>,
}

impl SplitRequest {
    /// Returns all shares in plaintext to the requester, who distributes them.
    pub fn in_clear(parameters: ShamirParameters) -> Self {
        Self {
            parameters,
            pgp_keys: Vec::new(),
        }
    }

    /// Encrypts each share to the PGP key at the same index.
    pub fn encrypted(parameters: ShamirParameters, pgp_keys: Vec<PgpKey>) -> Result<Self, ShareError> {
        let (shares, keys) = (parameters.shares(), pgp_keys.len());
        if usize::from(shares) != keys {
            return Err(ShareError::Holders { shares, keys });
        }
        Ok(Self { parameters, pgp_keys })
    }

    /// Like [`Self::encrypted`] with keys in base64, or like [`Self::in_clear`] if there are none. Parsing takes CPU time.
    pub fn for_base64_keys(parameters: ShamirParameters, keys: &[String]) -> Result<Self, String> {
        let shares = parameters.shares();
        if !keys.is_empty() && keys.len() != usize::from(shares) {
            return Err(ShareError::Holders {
                shares,
                keys: keys.len(),
            }
            .to_string());
        }
        let mut pgp_keys = Vec::new();
        for (number, key) in (1_usize..).zip(keys) {
            // The `base64` command wraps lines.
            let text: String = key.split_ascii_whitespace().collect();
            let bytes = STANDARD
                .decode(text)
                .map_err(|_| format!("key {number}: it is not valid base64"))?;
            pgp_keys.push(PgpKey::read(&bytes).map_err(|error| format!("key {number}: {error}"))?);
        }
        Ok(Self { parameters, pgp_keys })
    }

    /// The number of shares and the threshold.
    pub fn sharing(&self) -> ShamirParameters {
        self.parameters
    }

    /// The fingerprints of the recipients' PGP keys; empty if the shares are returned in plaintext.
    pub fn fingerprints(&self) -> Vec<String> {
        let fingerprints = self.pgp_keys.iter().map(PgpKey::fingerprint);
        fingerprints.map(str::to_owned).collect()
    }

    /// Generates and splits a key. The shares are encrypted here, so that this cannot fail after the key has
    /// taken effect.
    pub fn deal(&self) -> Result<(ShamirKeyInfo, Key, Vec<Delivery<Share>>), ShareError> {
        let (key_info, key, shares) = ShamirKeyInfo::generate(self.parameters);
        let deliveries = if self.pgp_keys.is_empty() {
            shares.into_iter().map(Delivery::InClear).collect()
        } else {
            let pairs = self.pgp_keys.iter().zip(&shares);
            let messages = pairs.map(|(pgp_key, share)| pgp_key.encrypt(&share.to_digits()));
            let deliveries: Result<_, _> = messages.map(|message| message.map(Delivery::Encrypted)).collect();
            deliveries?
        };
        Ok((key_info, key, deliveries))
    }
}
