//! Helpers for the commands that change mounts and namespaces.

use super::{Namespace, table::MountTable};
use conclave_catalog::registry::Draft;
use conclave_operations::operations::OperationError;
use std::sync::Arc;

/// Reads a namespace's mount table. The command is rejected if the table changes before it applies.
pub(super) fn mount_table(
    draft: &mut Draft<'_>,
    namespace: &Namespace,
) -> Result<Arc<MountTable>, OperationError> {
    let records = draft.records(&namespace.home)?;
    Ok(MountTable::from_records(&records, namespace)?)
}

pub(super) fn invalid(reason: impl Into<String>) -> OperationError {
    OperationError::Invalid(reason.into())
}
