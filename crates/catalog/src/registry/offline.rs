//! Reads records from a state that no node is serving.

use super::{
    Record,
    stored::{Layout, StoredRecord},
};
use conclave_cluster::{model::NameKey, state::StateView};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::name::NamespacePath;
use std::{io, sync::Arc};

/// A namespace's records of one kind, with their names. Corrupt records are left out. Not for kinds with
/// [`Record::ARE_MANY`].
pub fn stored_records<R: Record>(
    view: &StateView,
    keyring: &Keyring,
    namespace: &NamespacePath,
) -> io::Result<Vec<(String, Arc<R>)>> {
    let layout = Layout::of::<R>(keyring, namespace);
    let store = layout.store("");
    let mut records = Vec::new();
    for (name, row) in view.list_name_keys(SYSTEM_NAMESPACE, store)? {
        let place = NameKey {
            namespace: SYSTEM_NAMESPACE,
            store,
            name,
        };
        if let Some(secret) = row.secret
            && let Some(stored) = StoredRecord::decrypt(view, layout, (place, secret), None)?
            && let Ok(opened) = &stored.opened
            && opened.kind == R::KIND
            && let Ok(record) = stored.record::<R>()
        {
            records.push((opened.name.clone(), record));
        }
    }
    Ok(records)
}
