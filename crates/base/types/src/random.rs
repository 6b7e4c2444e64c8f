//! Random bytes and text, always from the operating system.

use zeroize::Zeroizing;

/// Random bytes.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if let Err(error) = getrandom::getrandom(&mut bytes) {
        // Crashing is better than keys, nonces or salts that are not random.
        panic!("the operating system returned no random bytes: {error}");
    }
    bytes
}

/// Draws `count` characters uniformly from an alphabet.
pub fn random_characters(alphabet: &[u8], count: usize) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(count));
    // Discard bytes above the last multiple of the alphabet's length, to avoid modulo bias.
    let fair = 256 - 256 % alphabet.len();
    while text.len() < count {
        let bytes = Zeroizing::new(random_bytes::<32>());
        let numbers = bytes.iter().map(|byte| usize::from(*byte));
        let characters = numbers
            .filter(|byte| *byte < fair)
            .map(|byte| char::from(alphabet[byte % alphabet.len()]));
        let missing = count - text.len();
        text.extend(characters.take(missing));
    }
    text
}
