//! Random bytes from the operating system.

use crate::{
    Cancellation, SecretBytes,
    error::{KeyError, Result},
};
use ring::rand::{SecureRandom, SystemRandom};
use rsa::rand_core::{TryCryptoRng, TryRng, utils};

pub fn random_bytes(count: usize) -> Result<SecretBytes> {
    let mut bytes = SecretBytes::new(vec![0; count]);
    fill(&mut bytes).map(|()| bytes)
}

pub(crate) fn fill(bytes: &mut [u8]) -> Result<()> {
    let result = SystemRandom::new().fill(bytes);
    result.map_err(|_| KeyError::Internal("the operating system returned no random bytes"))
}

/// The random source of RustCrypto's libraries. It fails after a cancellation, which stops a key generation at its next prime.
#[derive(Default)]
pub(crate) struct RandomSource(pub(crate) Cancellation);

impl TryRng for RandomSource {
    type Error = KeyError;

    fn try_next_u32(&mut self) -> Result<u32> {
        utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64> {
        utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<()> {
        self.0.check()?;
        fill(bytes)
    }
}

impl TryCryptoRng for RandomSource {}
