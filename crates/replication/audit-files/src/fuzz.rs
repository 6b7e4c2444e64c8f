//! Fuzz test of the readers of both formats.

use crate::{
    part::IGNORES_CHECKSUMS,
    tests::{read_segment, read_table, stored},
};
use conclave_fuzz::{explore, golden, in_bounded_memory};
use std::io;

#[test]
fn audit_files() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let seeds = || golden(include_str!("tests/golden.txt"));
    explore!("audit_files", seeds(), |input: &[u8]| {
        // A forged backup can have any file, with valid checksums.
        IGNORES_CHECKSUMS.set(true);
        let file = stored(directory, input);
        let results = in_bounded_memory(input.len(), || {
            [
                read_segment(file.clone()),
                read_table::<72>(file.clone()),
                read_table::<226>(file.clone()),
            ]
        });
        IGNORES_CHECKSUMS.set(false);
        for error in results.into_iter().filter_map(Result::err) {
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
    });
}
