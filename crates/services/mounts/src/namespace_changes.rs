//! Creates, updates and deletes namespaces.

use super::{
    Metadata, Mounts, Namespace, NamespaceRecord,
    drafts::{invalid, mount_table},
    ids::NamespaceId,
    imported_ids::{claim, token_accessor},
    random_uuid,
    removed::{RemovalRecord, RemovedItem},
};
use conclave_catalog::registry::Draft;
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_operations::operations::{Caller, OperationError};
use conclave_types::name::{NamespacePath, is_invisible};
use std::sync::Arc;
use tokio::time::Instant;

/// Names that have a special meaning in paths or exist in every namespace.
const RESERVED_NAMES: [&str; 9] = [
    "",
    ".",
    "..",
    "root",
    "sys",
    "audit",
    "auth",
    "cubbyhole",
    "identity",
];
/// The maximum nesting depth. Every command in a namespace has a precondition on each ancestor.
const DEPTH_MAX: usize = 16;
/// The maximum sizes of a namespace's name and metadata.
const NAME_BYTES_MAX: usize = 128;
const METADATA_BYTES_MAX: usize = 16 * 1024;

impl Mounts {
    /// Creates a child namespace or updates its metadata. `change` gets the current metadata, if the
    /// namespace exists, and is called again after a conflict.
    pub async fn set_namespace(
        &self,
        caller: &Caller,
        parent: &Namespace,
        name: &str,
        change: impl Fn(Option<&Metadata>) -> Result<Metadata, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<Namespace, OperationError> {
        self.set_namespace_with_ids(caller, parent, name, None, change, deadline)
            .await
    }

    /// Like [`Self::set_namespace`]. `imported_ids` are the ID and the UUID for a namespace that must be new.
    pub async fn set_namespace_with_ids(
        &self,
        caller: &Caller,
        parent: &Namespace,
        name: &str,
        imported_ids: Option<(&str, &str)>,
        change: impl Fn(Option<&Metadata>) -> Result<Metadata, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<Namespace, OperationError> {
        check_name(name)?;
        let new_uuid = match imported_ids {
            Some((id, uuid)) => {
                self.check_imported_namespace(id, uuid, deadline).await?;
                uuid.to_owned()
            }
            None => self.unused_uuid(deadline).await?,
        };
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, parent)?;
            let stored_record = draft.get::<NamespaceRecord>(&parent.home, name)?;
            if let Some((id, uuid)) = imported_ids {
                if stored_record.is_some() {
                    return Err(invalid("the ID of an existing namespace cannot change"));
                }
                claim(draft, id)?;
                claim(draft, &token_accessor(uuid))?;
            }
            let metadata = change(stored_record.as_ref().map(|record| &record.metadata))?;
            let size: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
            if size > METADATA_BYTES_MAX {
                let reason = format!("custom_metadata has more than {METADATA_BYTES_MAX} bytes");
                return Err(invalid(reason));
            }
            let mut record = match &stored_record {
                Some(stored_record) => NamespaceRecord::clone(stored_record),
                None => NamespaceRecord {
                    uuid: new_uuid.clone(),
                    imported_id: imported_ids.map(|(id, _)| id.to_owned()),
                    anchor: None,
                    metadata: Metadata::new(),
                },
            };
            record.metadata = metadata;
            let child = |record: &NamespaceRecord| {
                let child = parent.child(name, record);
                child.map_err(|error| invalid(error.to_string()))
            };
            if stored_record.is_none() {
                table.check_namespace_allowed(parent, name)?;
                let (new, root) = (child(&record)?, NamespacePath::root());
                if draft.get::<NamespaceId>(&root, new.id())?.is_some() {
                    return Err(OperationError::Changing);
                }
                let path = new.path.clone();
                draft.put(&root, new.id(), &NamespaceId { path })?;
                record.anchor = Some(self.grant_anchor(draft, &new, parent.anchor)?);
            }
            draft.put(&parent.home, name, &record)?;
            child(&record)
        };
        let subject = format!("namespace {name}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// Returns a UUID whose prefix, the namespace ID, is not in use.
    async fn unused_uuid(&self, deadline: Instant) -> Result<String, OperationError> {
        loop {
            let uuid = random_uuid();
            let path = self.path_by_id(&uuid[..Namespace::ID_BYTES], deadline).await?;
            if path.is_none() {
                return Ok(uuid);
            }
        }
    }

    /// Deletes a namespace. Once this returns, its contents are unreachable and its tokens are revoked.
    /// It can be [restored](Self::restore_namespace) for a while. Returns whether it existed.
    pub async fn delete_namespace(
        &self,
        caller: &Caller,
        parent: &Namespace,
        name: &str,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let removed_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, parent)?;
            let Some(namespace) = table.namespace(name) else {
                // This audits the attempt.
                draft.delete::<NamespaceRecord>(&parent.home, name)?;
                return Ok(false);
            };
            if mount_table(draft, namespace)?.namespaces().next().is_some() {
                return Err(invalid("unable to delete namespace containing child namespaces"));
            }
            let record = draft.get::<NamespaceRecord>(&parent.home, name)?;
            let record = record.filter(|_| self.cluster.state_machine_version() >= CLUSTER_SETTINGS);
            draft.delete::<NamespaceRecord>(&parent.home, name)?;
            draft.delete::<NamespaceId>(&NamespacePath::root(), namespace.id())?;
            self.revoke(draft, namespace.anchor)?;
            let removal = RemovalRecord {
                removed_ms,
                namespace: namespace.path.as_str().to_owned(),
                home: namespace.home.as_str().to_owned(),
                what: RemovedItem::Namespace {
                    uuid: namespace.uuid.clone(),
                    record: record.map(Arc::unwrap_or_clone),
                },
                is_doomed: false,
                import_blocks: Default::default(),
            };
            removal.store(draft)?;
            Ok(true)
        };
        let subject = format!("namespace {name}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }
}

/// Validates a namespace name.
fn check_name(name: &str) -> Result<(), OperationError> {
    let refuse = |reason: &str| Err(invalid(format!("{name:?} {reason}")));
    if name.is_empty() {
        return Err(invalid("namespace name cannot be empty"));
    }
    if name.contains('/') {
        return Err(invalid("namespace name cannot contain /"));
    }
    if RESERVED_NAMES.contains(&name) {
        return refuse("is a reserved path and cannot be used as a namespace name");
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(invalid(format!(
            "namespace name has more than {NAME_BYTES_MAX} bytes"
        )));
    }
    if name.contains(char::is_whitespace) {
        return refuse("contains space characters that cannot be used in a namespace name");
    }
    if name.contains(['+', '*']) {
        return refuse("contains wildcard characters that cannot be used in a namespace name");
    }
    if name.contains(is_invisible) {
        return refuse("contains unicode characters that cannot be used in a namespace name");
    }
    Ok(())
}

impl super::table::MountTable {
    pub(super) fn check_namespace_allowed(
        &self,
        parent: &Namespace,
        name: &str,
    ) -> Result<(), OperationError> {
        let path = format!("{name}/");
        let mut mounts = self.mounts().map(|mount| mount.path.as_str());
        if let Some(conflict) = mounts.find(|mount| mount.starts_with(&path)) {
            return Err(invalid(format!(
                "new namespace conflicts with existing mount: {conflict}"
            )));
        }
        let depth = parent
            .path
            .as_str()
            .split('/')
            .filter(|part| !part.is_empty())
            .count();
        if depth >= DEPTH_MAX {
            return Err(invalid(format!(
                "namespaces can be nested at most {DEPTH_MAX} deep"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_invalid_names_are_rejected() {
        for name in ["team", "team-1", "équipe", "a~b", "secret"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for name in [
            "",
            "a/b",
            "sys",
            "root",
            "..",
            "a b",
            "a*",
            "+",
            "a\0",
            "a\u{200b}b",
            &long,
        ] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
