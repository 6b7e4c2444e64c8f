//! The type of a plaintext secret value. It is zeroized on drop, compares in constant time, and implements
//! neither `Debug`, `Serialize` nor `Clone`, so that it cannot reach a log or storage by accident.

use serde::Serialize;
use std::io;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// A secret's value in plaintext.
pub struct Plaintext(Zeroizing<Vec<u8>>);

impl Plaintext {
    /// Takes ownership of the bytes. The caller must zeroize any copies that it made.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl PartialEq for Plaintext {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes().ct_eq(other.as_bytes()).into()
    }
}

impl Eq for Plaintext {}

impl From<Zeroizing<Vec<u8>>> for Plaintext {
    fn from(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }
}

/// Serializes JSON that may contain a secret. It is measured first, so that the buffer never reallocates and
/// leaves a copy behind.
pub fn json(message: &impl Serialize) -> Zeroizing<Vec<u8>> {
    let mut size = ByteCounter(0);
    write(&mut size, message);
    let mut json = Zeroizing::new(Vec::with_capacity(size.0));
    write(&mut *json, message);
    json
}

fn write(writer: impl io::Write, message: &impl Serialize) {
    serde_json::to_writer(writer, message).expect("response types always serialize to JSON");
}

/// A writer that only counts bytes.
struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_by_content() {
        assert!(Plaintext::new(vec![1, 2]) == Plaintext::new(vec![1, 2]));
        assert!(Plaintext::new(vec![1, 2]) != Plaintext::new(vec![1, 3]));
        assert!(Plaintext::new(vec![1, 2]) != Plaintext::new(vec![1]));
    }
}
