//! Conversion of a decrypted audit entry to the form that listings and streams return.

use crate::{action_word, entry_id::written, outcome_word};
use conclave_cluster::model::Version;
use conclave_proto::audit_entry::{AuditEntry, DecryptedEntry, ToldAccess};
use conclave_types::name::StorePath;

impl From<&crate::AuditEntry> for AuditEntry {
    fn from(entry: &crate::AuditEntry) -> Self {
        let plain = entry.plain.as_ref().ok().and_then(Option::as_ref);
        let decision = plain.and_then(|plain| plain.decision.as_ref());
        Self {
            id: written(&entry.key),
            time_ms: entry.time_ms,
            action: action_word(entry.action).to_owned(),
            outcome: outcome_word(entry.outcome).to_owned(),
            secret: plain.and_then(|plain| plain.name.clone()),
            store: plain.and_then(|plain| plain.store_path()?.told()),
            version: entry.version.map(Version::get),
            principal: plain.map(|plain| plain.principal.clone()),
            device: plain.and_then(|plain| plain.device.clone()),
            remote: plain.map(|plain| plain.remote.clone()),
            api: plain.map(|plain| plain.api.clone()),
            asked: plain.and_then(|plain| {
                // The principal already identifies the token.
                let mut asked = plain.asked.clone()?;
                (asked.token, asked.policies) = (None, Vec::new());
                Some(asked)
            }),
            request_id: plain.map(|plain| plain.request_id.clone()),
            node: plain.map(|plain| plain.node.clone()),
            node_id: entry.node_id,
            detail: plain.and_then(|plain| plain.detail.clone()),
            access: decision.map_or_else(ToldAccess::default, |decision| ToldAccess {
                effect: Some(entry.effect_of(decision).to_string()),
                ..ToldAccess::from(decision)
            }),
            attempts: entry.attempts,
            error: match (&entry.plain, &entry.doubt) {
                (Err(error), _) => Some(error.clone()),
                (Ok(_), Some(doubt)) => Some(format!("not this caller's: {doubt}")),
                (Ok(_), None) => None,
            },
        }
    }
}

impl DecryptedEntry for crate::AuditEntry {
    fn with_access(&self, mount_of: impl Fn(&StorePath) -> Option<String>) -> AuditEntry {
        let mut entry = AuditEntry::from(self);
        if let Some(access) = self.access() {
            entry.access.subject = Some(access.subject);
            entry.access.purpose = Some(access.purpose);
            entry.access.effect = Some(access.effect.to_string());
            entry.access.resource_ref = self.resource_ref(mount_of);
        }
        entry
    }
}
