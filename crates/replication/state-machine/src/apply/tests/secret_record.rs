//! The encoding of a secret's row.

use super::fixtures::{ciphertext, name_key, secret_using};
use crate::model::SecretRecord;
use conclave_raft::codec;

#[test]
fn the_cached_prefix_ends_after_the_settings() {
    for (place, metadata) in [(None, None), (Some(name_key(1)), Some(ciphertext(2)))] {
        let record = SecretRecord {
            place,
            metadata,
            ..secret_using(&[1])
        };
        let prefix = codec::encode(&(place, &record.name, &record.metadata, &record.settings));
        let actual = SecretRecord::cached_prefix(&codec::encode(&record)).unwrap();
        assert_eq!(actual, (place, prefix.len()));
    }
}
