//! Reports what the source uses and Conclave lacks. If such a feature restricts logins, the roles that it covers are
//! blocked until the operator accepts its loss with `--keep`.

use super::{login_blocks::LoginBlocks, namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status},
    server::{Server, encode_path, full_path},
    snapshot::{Gap, Namespace},
};
use conclave_client::ClientError;
use serde::Deserialize;

const MFA_ENFORCEMENTS: &str = "identity/mfa/login-enforcement";
/// Where the objects of each feature are listed, its name, and whether it restricts access.
const FEATURES: [(&str, &str, bool); 5] = [
    (MFA_ENFORCEMENTS, "login MFA", true),
    ("sys/policies/egp", "Sentinel policies", true),
    ("sys/policies/rgp", "Sentinel policies", true),
    ("identity/mfa/method", "MFA methods", false),
    ("sys/quotas/lease-count", "lease count quotas", false),
];

/// Something that restricts logins at the source. It also applies in the namespaces below its own.
#[derive(Clone)]
pub(super) struct Restriction {
    label: String,
    /// `None` if it may cover any login.
    enforcement: Option<MfaEnforcement>,
}

/// The logins that need a second factor.
#[derive(Clone, Deserialize)]
struct MfaEnforcement {
    auth_method_accessors: Option<Vec<String>>,
    auth_method_types: Option<Vec<String>>,
    identity_entity_ids: Option<Vec<String>>,
    identity_group_ids: Option<Vec<String>>,
}

impl MfaEnforcement {
    fn names_identities(&self) -> bool {
        let mut lists = self.identity_entity_ids.iter().chain(&self.identity_group_ids);
        lists.any(|ids| !ids.is_empty())
    }
}

impl NamespaceCopy<'_> {
    pub(super) async fn report_unsupported(&mut self) -> Result<(), ClientError> {
        if self.is_deleted {
            return Ok(());
        }
        self.report.unsupported_mounts(&self.source);
        let mut unlisted_paths = Vec::new();
        for (directory, feature, restricts) in FEATURES {
            let names = match self.source_server.names_at_once(directory).await {
                Ok(Some(names)) => names,
                Ok(None) if directory == MFA_ENFORCEMENTS => {
                    self.report_unknown_mfa();
                    continue;
                }
                Ok(None) => {
                    unlisted_paths.push(full_path(&self.source.path, directory));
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
                    let restriction = Restriction::read(&self.source_server, &self.source, &path).await?;
                    self.restrictions.push(restriction);
                }
                self.report
                    .record(Kind::Other, label, Status::Unsupported, detail);
            }
        }
        for restriction in &self.restrictions {
            restriction.block_roles(&self.source, &mut self.login_blocks);
        }
        self.report_foreign_members();
        if !unlisted_paths.is_empty() {
            self.report.note(format!(
                "The source token may not list {}. Conclave lacks these features, and enforces nothing that they restrict.",
                unlisted_paths.join(", ")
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

    /// In Conclave a group applies only to members in its own namespace. The comparison cannot see the others, and they
    /// may lose a denial.
    fn report_foreign_members(&mut self) {
        let source = &self.source;
        let is_only_namespace = source.path.is_empty() && source.children.is_empty();
        if is_only_namespace || source.gaps.contains(&Gap::Entities) || source.gaps.contains(&Gap::Groups) {
            return;
        }
        for group in source.groups.values() {
            if !group.has_members_outside(source) {
                continue;
            }
            let label = full_path(
                &source.path,
                &format!("identity/group/name/{}/members", group.name),
            );
            let status = match self.run.options.choices.of(&label) {
                Some(Choice::Keep) => Status::Kept,
                _ => Status::Rejected,
            };
            let detail = "members from other namespaces get neither the group's permissions nor its denials; accept that with --keep";
            self.report.record(Kind::Other, label, status, detail);
        }
    }
}

/// The roles that are covered by a restriction which the token may list. `server` is a client of the namespace.
pub(super) async fn visible_login_blocks(
    server: &Server,
    source: &Namespace,
) -> Result<LoginBlocks, ClientError> {
    let mut blocks = LoginBlocks::default();
    for (directory, ..) in FEATURES.into_iter().filter(|(.., restricts)| *restricts) {
        let names = match server.names_at_once(directory).await {
            Err(ClientError::Invalid(_)) => None,
            names => names?,
        };
        for name in names.into_iter().flatten() {
            let restriction = Restriction::read(server, source, &format!("{directory}/{name}")).await?;
            restriction.block_roles(source, &mut blocks);
        }
    }
    Ok(blocks)
}

impl Restriction {
    /// Reads the object at `path`. Only an MFA enforcement that the token may read shows which logins it covers.
    async fn read(server: &Server, source: &Namespace, path: &str) -> Result<Self, ClientError> {
        let enforcement = match encode_path(path).filter(|_| path.starts_with(MFA_ENFORCEMENTS)) {
            Some(url_path) => match server.read(&url_path).await {
                Err(ClientError::Denied(_)) => None,
                enforcement => enforcement?,
            },
            None => None,
        };
        Ok(Self {
            label: full_path(&source.path, path),
            enforcement,
        })
    }

    fn block_roles(&self, source: &Namespace, blocks: &mut LoginBlocks) {
        let reason = format!("{} restricts it at the source", self.label);
        let lists =
            |list: &Option<Vec<String>>, item: &String| list.iter().flatten().any(|entry| entry == item);
        for (path, mount) in &source.auth_mounts {
            let is_covered = self.enforcement.as_ref().is_none_or(|enforcement| {
                lists(&enforcement.auth_method_accessors, &mount.accessor)
                    || lists(&enforcement.auth_method_types, &mount.engine)
                    || (source.gaps.contains(&Gap::EntityLookup) && enforcement.names_identities())
            });
            if is_covered {
                blocks.block_mount(path, Status::Blocked, reason.clone());
            }
        }
        let Some(enforcement) = &self.enforcement else {
            return;
        };
        let entity_ids = enforcement.identity_entity_ids.iter().flatten();
        for entity in entity_ids.filter_map(|id| source.entities.get(id)) {
            blocks.block_entity(source, entity, Status::Blocked, &reason);
        }
        for id in enforcement.identity_group_ids.iter().flatten() {
            blocks.block_group(source, id, Status::Blocked, &reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Mount;
    use serde_json::json;

    #[test]
    fn mfa_for_a_group_blocks_every_role_if_entities_cannot_be_looked_up() {
        let restriction = Restriction {
            label: "mfa".to_owned(),
            enforcement: serde_json::from_value(json!({"identity_group_ids": ["staff"]})).unwrap(),
        };
        let is_blocked = |source: &Namespace| {
            let mut blocks = LoginBlocks::default();
            restriction.block_roles(source, &mut blocks);
            blocks.of_role("approle", "web", &Default::default()).is_some()
        };
        let mut source = Namespace::default();
        source.auth_mounts.insert("approle".to_owned(), Mount::default());
        assert!(!is_blocked(&source));
        source.gaps.insert(Gap::EntityLookup);
        assert!(is_blocked(&source));
    }
}
