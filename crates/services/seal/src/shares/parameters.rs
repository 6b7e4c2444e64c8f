//! The parameters of a Shamir split: the number of shares and the threshold.

use super::ShareError;
use std::fmt;

/// A number of shares and a threshold, displayed as `3 of 5`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShamirParameters {
    shares: u8,
    threshold: u8,
}

impl ShamirParameters {
    /// Validates the parameters.
    pub fn new(shares: u64, threshold: u64) -> Result<Self, ShareError> {
        let reason = match (shares, threshold) {
            (0, _) => "the number of shares must be at least 1",
            (256.., _) => "the number of shares must be at most 255",
            (_, 0) => "the threshold must be at least 1",
            _ if threshold > shares => "the threshold must not exceed the number of shares",
            (2.., 1) => "with more than one share, the threshold must be at least 2",
            _ => {
                let [shares, threshold] = [shares, threshold].map(|count| count as u8);
                return Ok(Self { shares, threshold });
            }
        };
        Err(ShareError::Sharing(reason))
    }

    /// The total number of shares.
    pub fn shares(self) -> u8 {
        self.shares
    }

    /// The number of shares needed to reconstruct the key.
    pub fn threshold(self) -> u8 {
        self.threshold
    }
}

impl fmt::Display for ShamirParameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.threshold, self.shares)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_share_counts_and_thresholds_are_rejected() {
        for (shares, threshold) in [(1, 1), (2, 2), (5, 3), (255, 255)] {
            let sharing = ShamirParameters::new(shares, threshold).unwrap();
            assert_eq!(
                (sharing.shares(), sharing.threshold()),
                (shares as u8, threshold as u8)
            );
        }
        for (shares, threshold, reason) in [
            (0, 0, "shares must be at least 1"),
            (5, 0, "threshold must be"),
            (3, 5, "must not exceed"),
            (5, 1, "at least 2"),
            (256, 3, "255"),
            (u64::MAX, u64::MAX, "255"),
            (261, 5, "255"),
        ] {
            let error = ShamirParameters::new(shares, threshold).unwrap_err().to_string();
            assert!(error.contains(reason), "{shares}, {threshold}: {error}");
        }
    }
}
