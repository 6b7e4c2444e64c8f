//! Generates seal key files, which a workstation does without the server's crates. `conclave-seal` reads and uses them.

use crate::random::random_bytes;
use conclave_files::durable;
use sha2::{Digest, Sha256};
use std::{
    io::{self, Write},
    path::Path,
};
use zeroize::Zeroizing;

/// The size of a key, and of its file.
pub const BYTES: usize = 32;

/// Creates a key file with mode 0600 and returns the key's ID. Never overwrites a file.
pub fn generate(path: &Path) -> io::Result<String> {
    let key = Zeroizing::new(random_bytes::<BYTES>());
    durable::create_new(path, key.as_slice(), 0o600)?;
    Ok(id(key.as_slice()))
}

/// Writes a new key to `output` and returns the key's ID.
pub fn generate_into(output: &mut dyn Write) -> io::Result<String> {
    let key = Zeroizing::new(random_bytes::<BYTES>());
    output.write_all(key.as_slice())?;
    Ok(id(key.as_slice()))
}

/// A key's ID: 64 bits of a hash of 256 random bits. That is enough to tell keys apart, but useless for recovering one.
pub fn id(key: &[u8]) -> String {
    let hash = Sha256::new_with_prefix(b"conclave seal key id 1\0")
        .chain_update(key)
        .finalize();
    hex::encode(&hash[..8])
}
