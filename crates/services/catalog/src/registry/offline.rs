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
        let name_key = NameKey {
            namespace: SYSTEM_NAMESPACE,
            store,
            name,
        };
        if let Some(secret) = row.secret
            && let Some(stored_record) = StoredRecord::decrypt(view, layout, (name_key, secret), None)?
            && let Ok(decrypted_record) = &stored_record.content
            && decrypted_record.kind == R::KIND
            && let Ok(record) = stored_record.record::<R>()
        {
            records.push((decrypted_record.name.clone(), record));
        }
    }
    Ok(records)
}
