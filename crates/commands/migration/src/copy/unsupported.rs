//! Reports what the source uses and Conclave lacks. If such a feature restricts logins, the roles that it covers are
//! blocked until the operator accepts its loss with `--keep`.

use super::{
    blocked_logins::with_cause, fields::digest_of, login_blocks::LoginBlocks, namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    report::{Kind, Status},
    server::{Server, encode_path, full_path},
    snapshot::{Fields, Gap, Namespace},
};
use conclave_client::ClientError;
use conclave_proto::import_blocks::ImportBlock;
use serde::Deserialize;
use std::collections::BTreeSet;

const MFA_ENFORCEMENTS: &str = "identity/mfa/login-enforcement";
const MFA: &str = "mfa";
const SENTINEL: &str = "sentinel";
/// Where the objects of each feature are listed, its name, and the cause of its blocks if it restricts access.
const FEATURES: [(&str, &str, Option<&str>); 5] = [
    (MFA_ENFORCEMENTS, "login MFA", Some(MFA)),
    ("sys/policies/egp", "Sentinel policies", Some(SENTINEL)),
    ("sys/policies/rgp", "Sentinel policies", Some(SENTINEL)),
    ("identity/mfa/method", "MFA methods", None),
    ("sys/quotas/lease-count", "lease count quotas", None),
];

/// What restricts the logins of a namespace at the source, including the restrictions of the namespaces above it.
#[derive(Clone, Default)]
pub(super) struct Restrictions {
    list: Vec<Restriction>,
    /// The fingerprints of the directories that this run has listed.
    checked: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Restriction {
    label: String,
    missing: &'static str,
    /// Identifies its directory in its blocks, which only a run that lists that directory removes.
    fingerprint: String,
    /// Whether the operator has accepted its loss.
    is_kept: bool,
    /// The roles that it covers in the current namespace.
    roles: LoginBlocks,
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
        for (directory, feature, missing) in FEATURES {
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
            self.restrictions
                .checked
                .insert(fingerprint(&self.source, directory));
            for name in names {
                let path = format!("{directory}/{name}");
                let label = full_path(&self.source.path, &path);
                let mut detail = format!("Conclave does not have {feature}");
                if let Some(missing) = missing {
                    let mut restriction =
                        Restriction::read(&self.source_server, &self.source, directory, &name, missing)
                            .await?;
                    restriction.is_kept = self.run.options.choices.of(&label) == Some(Choice::Keep);
                    if !restriction.is_kept {
                        detail += "; accept that with --keep. Until then, the roles that this restricts are blocked unless they are already active";
                    }
                    self.restrictions.list.push(restriction);
                }
                self.report
                    .record(Kind::Other, label, Status::Unsupported, detail);
            }
        }
        self.restrictions.apply(&self.source, &mut self.login_blocks);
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
            self.restrictions
                .checked
                .insert(fingerprint(&self.source, MFA_ENFORCEMENTS));
            self.restrictions.list.push(Restriction {
                label: label.clone(),
                is_kept: true,
                ..Restriction::default()
            });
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

impl Restrictions {
    /// The restrictions that the token may list. `server` is a client of the namespace.
    pub(super) async fn visible(server: &Server, source: &Namespace) -> Result<Self, ClientError> {
        let mut restrictions = Self::default();
        for (directory, _, missing) in FEATURES {
            let Some(missing) = missing else { continue };
            let names = match server.names_at_once(directory).await {
                Err(ClientError::Invalid(_)) => None,
                names => names?,
            };
            let Some(names) = names else { continue };
            restrictions.checked.insert(fingerprint(source, directory));
            for name in names {
                restrictions
                    .list
                    .push(Restriction::read(server, source, directory, &name, missing).await?);
            }
        }
        Ok(restrictions)
    }

    /// Finds the roles that each covers in this namespace, and adds those that must be held back to `blocks`.
    pub(super) fn apply(&mut self, source: &Namespace, blocks: &mut LoginBlocks) {
        for restriction in &mut self.list {
            let mut roles = LoginBlocks::default();
            restriction.block_roles(source, &mut roles);
            restriction.roles = roles;
            if !restriction.is_kept {
                restriction.block_roles(source, blocks);
            }
        }
    }

    /// A role's import blocks, one for each cause.
    pub(super) fn blocks(
        &self,
        target: &ImportBlock,
        mount: &str,
        name: &str,
        role: &Fields,
    ) -> Vec<ImportBlock> {
        let mut restrictions = self.of_role(mount, name, role);
        let mut causes = BTreeSet::new();
        restrictions.retain(|restriction| !restriction.is_kept && causes.insert(restriction.missing));
        let blocks = restrictions.into_iter().map(|restriction| {
            let reason = restriction.reason()
                + "; an import with --keep for that path compares its permissions and lifts the block";
            ImportBlock {
                fingerprint: restriction.fingerprint.clone(),
                ..with_cause(target, restriction.missing, &reason)
            }
        });
        blocks.collect()
    }

    /// A phrase for each restriction that a role loses, accepted or not.
    pub(super) fn losses(&self, mount: &str, name: &str, role: &Fields) -> Vec<String> {
        let restrictions = self.of_role(mount, name, role).into_iter();
        restrictions
            .map(|restriction| format!("Conclave does not enforce {}", restriction.label))
            .collect()
    }

    /// Whether a role with this detail was held back because of a restriction.
    pub(super) fn explain(&self, detail: &str) -> bool {
        self.list
            .iter()
            .any(|restriction| detail.starts_with(&restriction.reason()))
    }

    /// Whether this run would have found the restriction that caused a block.
    pub(super) fn has_checked(&self, block: &ImportBlock) -> bool {
        self.checked.contains(&block.fingerprint)
    }

    fn of_role(&self, mount: &str, name: &str, role: &Fields) -> Vec<&Restriction> {
        let covers = |restriction: &&Restriction| restriction.roles.of_role(mount, name, role).is_some();
        self.list.iter().filter(covers).collect()
    }
}

/// Whether a restriction caused a block.
pub(super) fn is_restriction(block: &ImportBlock) -> bool {
    [MFA, SENTINEL].contains(&block.missing.as_str())
}

fn fingerprint(source: &Namespace, directory: &str) -> String {
    digest_of(&full_path(&source.path, directory))
}

impl Restriction {
    /// Only an MFA enforcement that the token may read shows which logins it covers.
    async fn read(
        server: &Server,
        source: &Namespace,
        directory: &str,
        name: &str,
        missing: &'static str,
    ) -> Result<Self, ClientError> {
        let path = format!("{directory}/{name}");
        let enforcement = match encode_path(&path).filter(|_| directory == MFA_ENFORCEMENTS) {
            Some(url_path) => match server.read(&url_path).await {
                Err(ClientError::Denied(_)) => None,
                enforcement => enforcement?,
            },
            None => None,
        };
        Ok(Self {
            label: full_path(&source.path, &path),
            missing,
            fingerprint: fingerprint(source, directory),
            enforcement,
            ..Self::default()
        })
    }

    fn reason(&self) -> String {
        format!("{} restricts it at the source", self.label)
    }

    fn block_roles(&self, source: &Namespace, blocks: &mut LoginBlocks) {
        let reason = self.reason();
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
            ..Restriction::default()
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
