//! Copies rate limit quotas and their configuration.

use super::{change::Decision, namespace::NamespaceCopy};
use crate::{
    report::Status,
    snapshot::{Fields, Mount, Namespace, Object},
};
use conclave_client::ClientError;
use serde_json::Value;

impl NamespaceCopy<'_> {
    /// The parts of both snapshots that [`Self::copy_quotas`] needs.
    pub(super) fn into_quotas(self) -> (Namespace, Namespace) {
        let reduce = |namespace: Namespace| Namespace {
            entities: Default::default(),
            groups: Default::default(),
            policies: Default::default(),
            ..namespace
        };
        (reduce(self.source), reduce(self.destination))
    }

    pub(super) async fn copy_quotas(&mut self) -> Result<(), ClientError> {
        let recorded_objects = self.ledger.objects("").map(|(object, _)| object);
        let deleted_quotas = recorded_objects
            .filter(|object| matches!(object, Object::Quota(_)) && self.is_gone_at_source(object));
        let deleted_quotas = deleted_quotas.cloned().collect();
        let remaining = self.prune(deleted_quotas).await?;
        self.report_deleted(remaining).await?;
        let mut changes = Vec::new();
        if let Some(source_fields) = &self.source.quota_config {
            let is_default = self
                .destination
                .quota_config
                .as_ref()
                .is_some_and(is_default_config);
            changes.push(self.plan(Object::QuotaConfig, source_fields.clone(), is_default));
        }
        for (name, source_fields) in &self.source.quotas {
            let mut change = self.plan(Object::Quota(name.clone()), source_fields.clone(), false);
            let path = source_fields
                .get("path")
                .and_then(Value::as_str)
                .unwrap_or_default();
            if self.is_in_unsupported_mount(path) {
                change.decision = Decision::Held(
                    Status::Unsupported,
                    format!("it limits {path}, which Conclave lacks"),
                );
            }
            changes.push(change);
        }
        self.start_step("copying", "sys/quotas", changes.len());
        self.apply_and_report(changes).await
    }

    fn is_in_unsupported_mount(&self, path: &str) -> bool {
        let contains =
            |prefix: &str, (mount, _): (&String, &Mount)| path.starts_with(&format!("{prefix}{mount}/"));
        let mut engines = self.source.secret_mounts.iter().filter(|(path, mount)| {
            let is_left_out = (mount.has_keys() || mount.is_dynamic())
                && !self.destination.secret_mounts.contains_key(*path);
            is_left_out || !mount.is_supported_engine()
        });
        let mut methods = self
            .source
            .auth_mounts
            .iter()
            .filter(|(path, mount)| !mount.is_supported_method() || self.is_left_out(path));
        engines.any(|mount| contains("", mount)) || methods.any(|mount| contains("auth/", mount))
    }
}

/// The paths that are exempt from quotas unless an operator changes the list.
const DEFAULT_EXEMPT_PATHS: [&str; 7] = [
    "sys/generate-recovery-token/attempt",
    "sys/generate-recovery-token/update",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
];

fn is_default_config(config: &Fields) -> bool {
    config.values().all(|value| match value {
        Value::Array(paths) => paths
            .iter()
            .all(|path| DEFAULT_EXEMPT_PATHS.iter().any(|default| path == default)),
        value => *value != Value::Bool(true),
    })
}
