//! Sets an import block for each login that the import holds back, because Terraform would create the role, or remove
//! its staging address.
//!
//! Invariants: a login that an import has activated is not interrupted, and the run fails instead. A block is removed only by
//! a run that has seen that its cause is gone.

use super::{blocks::target, namespace::NamespaceCopy, options::Choice, unsupported::is_restriction};
use crate::{
    compare::{Finding, PermissionComparison},
    report::Status,
    server::full_path,
    snapshot::{CONFIG_ROLE, Gap, Object},
};
use conclave_client::ClientError;
use conclave_proto::import_blocks::{BIND_PASSWORD, BlockKind, ImportBlock};
use std::collections::{BTreeMap, BTreeSet};

/// Which of a login's earlier blocks have lost their cause.
#[derive(Default)]
struct ResolvedCauses {
    failure: bool,
    restrictions: bool,
    bind_password: bool,
}

impl NamespaceCopy<'_> {
    /// Sets the blocks for what has been held back so far.
    pub(super) async fn block_logins(
        &mut self,
        comparison: &PermissionComparison,
    ) -> Result<(), ClientError> {
        for key in self.source_logins() {
            self.block_login(&key.0, &key.1, comparison.roles.get(&key));
        }
        for gap in self.source.gaps.clone() {
            if let Gap::Roles(mount) = gap {
                self.block_unlisted_roles(&mount);
            }
        }
        self.blocks.save().await
    }

    /// Sets the remaining blocks after all roles were written, and removes those whose cause is gone.
    pub(super) async fn settle_login_blocks(
        &mut self,
        comparison: &PermissionComparison,
    ) -> Result<(), ClientError> {
        let mut logins = BTreeMap::new();
        for key in self.source_logins() {
            let resolved = self.block_login(&key.0, &key.1, comparison.roles.get(&key));
            logins.insert(target(&self.login_target(&key.0, &key.1)), resolved);
        }
        self.blocks.save().await?;
        let is_gone = |block: &&ImportBlock| match logins.get(&target(block)) {
            Some(resolved) if block.missing == BIND_PASSWORD => resolved.bind_password,
            Some(resolved) if is_restriction(block) => {
                resolved.restrictions && self.restrictions.has_checked(block)
            }
            Some(resolved) => resolved.failure,
            None => self.is_obsolete(block),
        };
        let blocks = self.blocks.all().map(|(block, _)| block);
        let gone: BTreeSet<ImportBlock> = blocks.filter(is_gone).cloned().collect();
        self.blocks.release(|block| gone.contains(block));
        self.blocks.save().await
    }

    /// Whether a login through this role, or at this LDAP or GitHub mount, is possible in Conclave.
    pub(super) fn admits_logins(&self, mount: &str, name: &str) -> bool {
        let block = self.login_target(mount, name);
        let exists = self
            .destination
            .auth_mounts
            .get(mount)
            .is_some_and(|mount| match block.kind {
                BlockKind::Role => mount.roles.contains_key(name),
                _ => mount.config.is_some() || !mount.has_mappings(),
            });
        exists && !self.is_staged(&self.role_object(mount, name)) && self.blocks.covering(&block).is_none()
    }

    /// Whether a login that a restriction holds back gets no block, because an import has activated it or its block was lifted.
    pub(super) fn stays_active(&self, object: &Object) -> bool {
        let (mount, name) = match object {
            Object::Role { mount, name, .. } => (mount, name.as_str()),
            Object::AuthConfig(mount) if self.role_object(mount, CONFIG_ROLE) == *object => {
                (mount, CONFIG_ROLE)
            }
            _ => return false,
        };
        self.admits_logins(mount, name)
            && (self.record(object).is_some() || self.blocks.is_lifted(&self.login_target(mount, name)))
    }

    /// The mount and the name of each role of the source, also of those that the token may not read.
    fn source_logins(&self) -> Vec<(String, String)> {
        let mut logins = Vec::new();
        for (path, mount) in &self.source.auth_mounts {
            logins.extend(mount.roles.keys().map(|name| (path.clone(), name.clone())));
            if mount.has_mappings() && !self.is_gone_at_source(&Object::AuthConfig(path.clone())) {
                logins.push((path.clone(), CONFIG_ROLE.to_owned()));
            }
        }
        for gap in &self.source.gaps {
            if let Gap::Role(mount, name) = gap {
                logins.push((mount.clone(), name.clone()));
            }
        }
        logins.retain(|(mount, _)| !self.is_left_out(mount));
        logins
    }

    fn login_target(&self, mount: &str, name: &str) -> ImportBlock {
        let is_role = matches!(self.role_object(mount, name), Object::Role { .. });
        login_target(mount, is_role.then_some(name))
    }

    fn block_login(&mut self, mount: &str, name: &str, finding: Option<&Finding>) -> ResolvedCauses {
        let (object, target) = (self.role_object(mount, name), self.login_target(mount, name));
        let role = object.get(&self.source).unwrap_or_default();
        let mut blocks = self.restrictions.blocks(&target, mount, name, &role);
        let is_restricted = !blocks.is_empty();
        let held = self.held_logins.get(&object);
        let status = held.map(|(status, _)| *status);
        let exists = object.get(&self.destination).is_some();
        let failure = held.cloned().filter(|(status, reason)| match status {
            // Conclave's role was compared.
            Status::Conflict => !exists,
            _ => !self.restrictions.explain(reason),
        });
        let failure = failure.or_else(|| self.permission_obstacle(Some(finding?)));
        let is_open = self.admits_logins(mount, name);
        // The source's role exists although no import has created it, as after an apply that no block protected.
        let is_recreated = exists && status == Some(Status::Blocked) && self.record(&object).is_none();
        if !is_open {
            blocks.extend(
                failure
                    .as_ref()
                    .map(|(status, reason)| failure_block(&target, *status, reason)),
            );
        } else if !is_recreated {
            blocks.clear();
        }
        let is_failed = held.is_some() || failure.is_some();
        let is_kept = !blocks.is_empty() && self.is_waived(&object);
        for block in blocks {
            if self.blocks.require(block, is_kept) && is_open {
                self.note_earlier_logins(&object);
            }
        }
        if status == Some(Status::Blocked) && self.admits_logins(mount, name) {
            let path = full_path(&self.source.path, &target.mount);
            self.report.note(format!("{path} still admits logins that this run could not update, because they were already active in Conclave."));
        }
        // One failure can hide another, so their blocks stay until the login has moved.
        if is_failed && !is_kept {
            let is_replaced = failure.is_some_and(|(status, _)| status != Status::Unreadable) && !is_open;
            return ResolvedCauses {
                restrictions: is_replaced,
                ..ResolvedCauses::default()
            };
        }
        ResolvedCauses {
            failure: true,
            restrictions: !is_restricted || !is_open,
            bind_password: !is_failed && !self.kept_objects.contains(&object),
        }
    }

    /// Whether `--keep` lifts an object's blocks. A pattern does not, because it may be meant for conflicts.
    pub(super) fn is_waived(&self, object: &Object) -> bool {
        self.run
            .options
            .choices
            .is_exact(Choice::Keep, self.label(object).trim_end_matches('/'))
    }

    /// Reports that a block was missing although its cause existed.
    pub(super) fn note_earlier_logins(&mut self, object: &Object) {
        self.report.note(format!(
            "{} admitted logins that the source may restrict. A block ends that, but their tokens stay valid until they expire or \
             you revoke them.",
            self.label(object)
        ));
    }

    fn block_unlisted_roles(&mut self, path: &str) {
        let is_in_use = self.destination.auth_mounts.get(path).is_some_and(|mount| {
            mount.has_mappings() || mount.roles.keys().any(|name| self.admits_logins(path, name))
        });
        if !is_in_use {
            let reason = "the source token may not list its roles";
            let is_kept = self.is_waived(&self.role_object(path, ""));
            self.blocks.require(
                failure_block(&login_target(path, None), Status::Unreadable, reason),
                is_kept,
            );
        }
    }

    /// Whether a block that names no login of the source can go. One stays while Conclave has what the source has deleted.
    fn is_obsolete(&self, block: &ImportBlock) -> bool {
        let Some(path) = block.mount.trim_end_matches('/').strip_prefix("auth/") else {
            return false;
        };
        let mount = self.destination.auth_mounts.get(path);
        let mut names = mount.into_iter().flat_map(|mount| mount.roles.keys());
        let is_in_conclave = match (block.kind, self.source.auth_mounts.get(path)) {
            (BlockKind::Policy, _) => return self.is_gone_at_source(&Object::Policy(block.name.clone())),
            (BlockKind::Role, _) => names.any(|name| block.kind.normalize(name) == block.name),
            // Each role has its own block now.
            (_, Some(source_mount)) if !source_mount.has_mappings() => false,
            _ => mount.is_some(),
        };
        !is_in_conclave && self.is_gone_at_source(&self.role_object(path, &block.name))
    }
}

/// A block without a cause, for a role or for all logins at the mount with this path below `auth/`.
pub(super) fn login_target(mount: &str, role: Option<&str>) -> ImportBlock {
    let kind = role.map_or(BlockKind::Mount, |_| BlockKind::Role);
    ImportBlock::new(&format!("auth/{mount}"), kind, role.unwrap_or_default(), "", "")
}

pub(super) fn with_cause(target: &ImportBlock, missing: &str, reason: &str) -> ImportBlock {
    ImportBlock::new(&target.mount, target.kind, &target.name, missing, reason)
}

/// The block for a login that did not move.
pub(super) fn failure_block(target: &ImportBlock, status: Status, reason: &str) -> ImportBlock {
    let missing = match status {
        Status::Rejected | Status::Differs => "settings",
        Status::Unreadable => "source-access",
        _ => "permissions",
    };
    with_cause(target, missing, reason)
}
