//! Fuzz test of the backup reader.

use super::{format::Part, tests::backup_of, verify};
use crate::apply::tests::fixtures::{TestStateMachine, read};
use conclave_fuzz::{explore, in_bounded_memory};

#[test]
fn backups() {
    let seeds = || {
        let mut bench = TestStateMachine::with_newest_version();
        let parts = backup_of(&mut bench);
        // Seeds: a whole file, and one part without its length and checksum.
        [parts.concat(), parts[1][9..parts[1].len() - 4].to_vec()]
    };
    explore!("backups", seeds(), |input: &[u8]| {
        drop(in_bounded_memory(input.len(), || verify(input, |_, _| {})));
        read::<Part>(input);
    });
}
