//! Random bytes, always from the operating system.

/// Random bytes.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let mut filled_bytes = 0;
    while filled_bytes < N {
        match rustix::rand::getrandom(&mut bytes[filled_bytes..], rustix::rand::GetRandomFlags::empty()) {
            Ok(count) => filled_bytes += count,
            Err(rustix::io::Errno::INTR) => {}
            // Crashing is better than keys, nonces or salts that are not random.
            Err(error) => panic!("the operating system returned no random bytes: {error}"),
        }
    }
    bytes
}
