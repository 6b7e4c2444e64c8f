//! Random version 4 UUIDs.

use conclave_types::{name::Uuid, random::random_bytes};

/// The nil UUID.
pub(super) const NIL: &str = "00000000-0000-0000-0000-000000000000";

/// Generates a UUID.
pub fn random() -> String {
    Uuid::of_random(random_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_have_the_version_4_format() {
        let one = random();
        assert_eq!(one.len(), NIL.len());
        assert!(
            one.chars()
                .zip(NIL.chars())
                .all(|(digit, nil)| (digit == '-') == (nil == '-'))
        );
        assert_eq!(&one[14..15], "4");
        assert!(matches!(&one[19..20], "8" | "9" | "a" | "b"));
        assert_ne!(one, random());
    }
}
