//! Reports what the source uses and Conclave lacks. If such a feature restricts logins, the roles that it covers are
//! blocked until the operator accepts its loss with `--keep`.

use super::{namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status},
    server::{encode_path, full_path},
};
use conclave_client::ClientError;
use serde::Deserialize;

const MFA_ENFORCEMENTS: &str = "identity/mfa/login-enforcement";
/// Where the objects of each feature are listed, its name, and whether it restricts access.
const FEATURES: [(&str, &str, bool); 7] = [
    (MFA_ENFORCEMENTS, "login MFA", true),
    ("sys/policies/egp", "Sentinel policies", true),
    ("sys/policies/rgp", "Sentinel policies", true),
    ("identity/mfa/method", "MFA methods", false),
    ("identity/oidc/role", "identity tokens", false),
    ("identity/oidc/client", "an OIDC provider", false),
    ("sys/quotas/lease-count", "lease count quotas", false),
];

/// The logins that need a second factor.
#[derive(Deserialize)]
struct MfaEnforcement {
    auth_method_accessors: Option<Vec<String>>,
    auth_method_types: Option<Vec<String>>,
    identity_entity_ids: Option<Vec<String>>,
    identity_group_ids: Option<Vec<String>>,
}

impl NamespaceCopy<'_> {
    pub(super) async fn report_unsupported(&mut self) -> Result<(), ClientError> {
        if self.is_deleted {
            return Ok(());
        }
        self.report.unsupported_mounts(&self.source);
        let mut unlisted = Vec::new();
        for (directory, feature, restricts) in FEATURES {
            let names = match self.source_server.names_at_once(directory).await {
                Ok(Some(names)) => names,
                Ok(None) if directory == MFA_ENFORCEMENTS => {
                    self.report_unknown_mfa();
                    continue;
                }
                Ok(None) => {
                    unlisted.push(full_path(&self.source.path, directory));
                    continue;
                }
                // The source does not have this feature either.
                Err(ClientError::Invalid(_)) => continue,
                Err(error) => return Err(error),
            };
            for name in names {
                let path = format!("{directory}/{name}");
                let label = full_path(&self.source.path, &path);
                let mut detail = format!("Conclave does not have {feature}");
                if restricts && self.run.options.choices.of(&label) != Some(Choice::Keep) {
                    detail += "; the roles that this restricts are blocked until you accept that with --keep";
                    self.block_restricted(&path, &format!("{label} restricts it at the source"))
                        .await?;
                }
                self.report
                    .record(Kind::Other, label, Status::Unsupported, detail);
            }
        }
        if !unlisted.is_empty() {
            self.report.note(format!(
                "The source token may not list {}. Conclave lacks these features, and enforces nothing that they restrict.",
                unlisted.join(", ")
            ));
        }
        Ok(())
    }

    fn report_unknown_mfa(&mut self) {
        let label = full_path(&self.source.path, MFA_ENFORCEMENTS);
        if self.run.options.choices.of(&label) == Some(Choice::Keep) {
            return self.report.record(
                Kind::Other,
                label,
                Status::Kept,
                "the source token may not list these",
            );
        }
        for path in self.source.auth_mounts.keys() {
            let reason = format!("{label} may require a second factor");
            self.login_blocks.block_mount(path, Status::Unreadable, reason);
        }
        let detail =
            "the source token may not list these, so roles are blocked until you accept that with --keep";
        self.report.record(Kind::Other, label, Status::Unreadable, detail);
    }

    /// Blocks the roles that an MFA enforcement covers, and all roles for anything else.
    async fn block_restricted(&mut self, path: &str, reason: &str) -> Result<(), ClientError> {
        let enforcement = match encode_path(path).filter(|_| path.starts_with(MFA_ENFORCEMENTS)) {
            None => None,
            Some(path) => match self.source_server.read::<MfaEnforcement>(&path).await {
                Err(ClientError::Denied(_)) => None,
                enforcement => enforcement?,
            },
        };
        let (source, blocks) = (&self.source, &mut self.login_blocks);
        for (path, mount) in &source.auth_mounts {
            let is_covered = enforcement.as_ref().is_none_or(|enforcement| {
                enforcement
                    .auth_method_accessors
                    .iter()
                    .flatten()
                    .any(|accessor| *accessor == mount.accessor)
                    || enforcement
                        .auth_method_types
                        .iter()
                        .flatten()
                        .any(|engine| *engine == mount.engine)
            });
            if is_covered {
                blocks.block_mount(path, Status::Blocked, reason.to_owned());
            }
        }
        let Some(enforcement) = enforcement else {
            return Ok(());
        };
        for entity in enforcement
            .identity_entity_ids
            .iter()
            .flatten()
            .filter_map(|id| source.entities.get(id))
        {
            blocks.block_entity(source, entity, Status::Blocked, reason);
        }
        for id in enforcement.identity_group_ids.iter().flatten() {
            blocks.block_group(source, id, Status::Blocked, reason);
        }
        Ok(())
    }
}
