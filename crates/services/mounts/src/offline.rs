//! Lists the namespaces of a state that no node is serving.

use super::{Namespace, NamespaceRecord};
use conclave_catalog::registry::stored_records;
use conclave_cluster::state::StateView;
use conclave_seal::Keyring;
use std::io;

/// All namespaces, including the root.
pub fn stored_namespaces(view: &StateView, keyring: &Keyring) -> io::Result<Vec<Namespace>> {
    let (mut namespaces, mut pending) = (Vec::new(), vec![Namespace::root()]);
    while let Some(parent) = pending.pop() {
        for (name, record) in stored_records::<NamespaceRecord>(view, keyring, &parent.home)? {
            pending.push(parent.child(&name, &record).map_err(io::Error::other)?);
        }
        namespaces.push(parent);
    }
    Ok(namespaces)
}
