//! Released signatures that `scripts/write-compatibility-test` does not generate.

use conclave_cluster::{
    audit::AuditTree,
    model::{AuditKey, Ciphertext},
    state::StateView,
};
use conclave_seal::{Binding, DecryptError, Keyring};
use std::{io, rc::Rc};
use tlog_tiles::HashReader;
use zeroize::Zeroizing;

type Hash = [u8; 32];
type Bytes = Zeroizing<Vec<u8>>;

/// 93c5e20 has this function, and 21be7b9a does not.
const _: fn(&mut rocksdb::Options) = conclave_raft::storage::background_writes::write_in_background;

/// These methods are generic over a trait that has no public path. `Binding` is its public implementor.
fn keyring(keyring: &Keyring, binding: &Binding, ciphertext: &Ciphertext, salted: fn(&[u8; 32]) -> Bytes) {
    let _: fn(&Keyring, &Binding, &[u8]) -> Ciphertext = Keyring::encrypt;
    let _: fn(&Keyring, &Binding, &[u8]) -> Ciphertext = Keyring::seal;
    let _: Ciphertext = keyring.encrypt_salted(binding, salted);
    let _: Ciphertext = keyring.seal_salted(binding, salted);
    let _: Result<Bytes, DecryptError> = keyring.decrypt(binding, ciphertext);
    let _: Result<Bytes, DecryptError> = keyring.open(binding, ciphertext);
}

/// `AuditTree` is generic over a trait that has no public path. Callers get one from a `StateView`.
fn audit_tree(tree: AuditTree<'_, StateView>, key: AuditKey, number: u64) -> impl HashReader {
    let _: u64 = tree.size();
    let _: io::Result<Option<Hash>> = tree.root(number);
    let _: io::Result<Option<Vec<Hash>>> = tree.prove_inclusion(number, number);
    let _: io::Result<Option<Vec<Hash>>> = tree.prove_consistency(number, number);
    let _: io::Result<Option<Rc<[u8]>>> = tree.tile(0_u8, number);
    let _: io::Result<Option<u64>> = tree.leaf_of(key);
    let _: io::Result<Option<AuditKey>> = tree.record_of(number);
    tree
}
