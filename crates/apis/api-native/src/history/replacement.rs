//! Tells a restricted caller that a mount or namespace may have been replaced, without confirming a path that they guess.

use super::describe::{Locations, full_path};
use crate::call::Call;
use conclave_audit::history_note::{ObjectChange, ObjectOutline, OutlineFilter};
use conclave_proto::history::ConfigurationFilter;
use conclave_service::operations::OperationError;
use serde_json::{Map, Value};
use std::sync::Arc;

/// A query for the mount or namespace at one path.
pub(super) struct PathQuery<'a> {
    pub(super) kind: &'a str,
    namespace: &'a str,
    name: &'a str,
    /// Whether the caller has a permission in what has the path now, and so knows it.
    pub(super) is_usable: bool,
    /// That of the mount which has the path now.
    accessor: Option<String>,
}

impl<'a> PathQuery<'a> {
    /// `None` for any other query.
    pub(super) async fn new(
        call: &Call,
        filter: &'a ConfigurationFilter,
        locations: &Locations,
    ) -> Result<Option<Self>, OperationError> {
        let (Some(kind @ ("mount" | "namespace")), Some(namespace), Some(name)) =
            (filter.kind.as_deref(), &filter.namespace, &filter.name)
        else {
            return Ok(None);
        };
        let name = name.trim_end_matches('/');
        let (path, is_mount) = (full_path(namespace, name), kind == "mount");
        let mounts = locations.usable_mounts(call, &path, is_mount).await?;
        let present_mount = mounts.first().filter(|_| is_mount);
        Ok(Some(Self {
            kind,
            namespace,
            name,
            is_usable: !mounts.is_empty(),
            accessor: present_mount.map(|located_mount| located_mount.mount.accessor.clone()),
        }))
    }

    /// Exempts from a filter the mounts or namespaces that had exactly this path.
    pub(super) fn except_at_path(
        &self,
        filter: Arc<OutlineFilter>,
        locations: &Locations,
    ) -> Arc<OutlineFilter> {
        let [kind, namespace, name] =
            [self.kind, self.namespace.trim_matches('/'), self.name].map(str::to_owned);
        let locations = locations.clone();
        Arc::new(move |object: &ObjectOutline| {
            let is_at_path = object.kind == kind
                && object.name.trim_end_matches('/') == name
                && locations
                    .of_object(object)
                    .namespace
                    .is_some_and(|path| path.as_str() == namespace);
            !is_at_path && filter(object)
        })
    }

    /// Whether a hidden event may have taken the path from an earlier mount or namespace. If the caller does not know the
    /// path, the answer does not depend on it.
    pub(super) fn may_be_replaced_by(&self, object: &ObjectChange, is_selected: bool) -> bool {
        let Some(before) = object
            .difference
            .before
            .as_ref()
            .filter(|_| object.kind == self.kind)
        else {
            return false;
        };
        let after = object.difference.after.as_ref();
        if after.is_some_and(|after| accessor_in(after) == accessor_in(before)) {
            return false;
        }
        // A mount that was restored, or moved back, has its accessor again. Namespaces have no ID in history.
        let is_back = self.accessor.is_some() && self.accessor.as_deref() == accessor_in(before);
        // The selection ignores case, unlike paths.
        !self.is_usable || is_selected && object.name.trim_end_matches('/') == self.name && !is_back
    }
}

fn accessor_in(fields: &Map<String, Value>) -> Option<&str> {
    fields.get("accessor")?.as_str()
}
