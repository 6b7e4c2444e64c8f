//! Enables, tunes, moves and disables mounts. Each change is one command.

use super::{
    Engine, LocatedMount, Mount, MountMove, Mounts, Namespace,
    drafts::{invalid, mount_table},
    imported_ids::claim_mount,
    random_uuid,
    removed::{RemovalRecord, RemovedItem},
    table::{DEFAULT_MOUNT_PATH, DefaultMountMarker, MountTable},
};
use conclave_catalog::registry::{Draft, DraftStep, Record, audit_description};
use conclave_cluster::{
    apply::RECORDED_GAPS,
    command::{MetadataRead, Operation},
    model::{Action, LeaseId},
};
use conclave_leases::{Anchor, LeaseIdentifiers, NewLease};
use conclave_operations::{
    mounts::ImportBlocks,
    operations::{Caller, OperationError},
};
use conclave_types::reason::Reason;
use conclave_types::{audit_details, name::is_invisible};
use tokio::time::Instant;

/// Reserved paths. No secrets engine can be mounted below them, and their built-in mounts cannot be removed.
const RESERVED_PATHS: [&str; 5] = ["audit/", "auth/", "cubbyhole/", "identity/", "sys/"];
/// The prefix of auth method mounts.
pub(super) const AUTH_PREFIX: &str = "auth/";
const TOKEN_MOUNT_PATH: &str = "auth/token/";
/// The maximum length of a mount path.
const PATH_BYTES_MAX: usize = 512;
/// The maximum size of a mount record. Every node holds it in memory.
const MOUNT_BYTES_MAX: usize = 64 * 1024;

impl Mounts {
    /// Enables a new mount, or adopts the default mount in its place. `path` ends in a slash.
    pub async fn enable(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        mount: &Mount,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        check_path(path)?;
        check_path_for_engine(path, mount.engine, "mount")?;
        mount.check_supported()?;
        self.check_repeated_read_window(mount)?;
        check_size(mount)?;
        let change = |draft: &mut Draft<'_>| {
            claim_mount(draft, mount)?;
            let is_default_path = namespace.is_root() && path == DEFAULT_MOUNT_PATH;
            if is_default_path && mount.engine.is_readable() && self.adopt_default(draft, mount)? {
                return Ok(());
            }
            mount_table(draft, namespace)?.check_free(path)?;
            let mut mount = mount.clone();
            record_read_window(draft, namespace, path, 0, &mut mount);
            self.mount_at(draft, namespace, path, mount)
        };
        let subject = format!("mount {path}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// Changes a mount's settings. `change` gets the current mount, and is called again after a conflict.
    ///
    /// # Errors
    /// `NotFound`: nothing is mounted at exactly this path.
    pub async fn tune(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        change: impl Fn(&LocatedMount) -> Result<Mount, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, namespace)?;
            let located_mount = table.mount(path).ok_or(OperationError::NotFound)?;
            located_mount.mount.check_supported()?;
            let mut new_mount = change(located_mount)?;
            if located_mount.mount.imported_accessor.is_none() {
                claim_mount(draft, &new_mount)?;
            }
            if new_mount != *located_mount.mount {
                self.check_repeated_read_window(&new_mount)?;
                let old_window_s = located_mount.mount.config.repeated_read_window;
                record_read_window(draft, namespace, path, old_window_s, &mut new_mount);
                check_size(&new_mount)?;
                draft.put(&namespace.home, path, &new_mount)?;
            }
            Ok(())
        };
        let subject = format!("mount {path}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// Disables a mount and revokes its tokens. Its data can be [restored](Self::restore) for a while.
    /// Succeeds if nothing is mounted at the path.
    pub async fn disable(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if path == TOKEN_MOUNT_PATH {
            return Err(invalid("token credential backend cannot be disabled"));
        }
        if !path.starts_with(AUTH_PREFIX) && is_reserved(path) {
            return Err(invalid(format!("cannot unmount {path:?}")));
        }
        let removed_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, namespace)?;
            let Some(located_mount) = table.mount(path) else {
                // This audits the attempt.
                return Ok(draft.delete::<Mount>(&namespace.home, path)?);
            };
            self.draft_disable(draft, located_mount, removed_ms)
        };
        let subject = format!("mount {path}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// Adds the disabling of a mount to the command.
    pub(super) fn draft_disable(
        &self,
        draft: &mut Draft<'_>,
        located_mount: &LocatedMount,
        removed_ms: u64,
    ) -> Result<(), OperationError> {
        let LocatedMount {
            namespace,
            path,
            mount,
        } = located_mount;
        unmount(draft, located_mount)?;
        self.revoke(draft, mount.anchor)?;
        RemovalRecord {
            removed_ms,
            namespace: namespace.path.as_str().to_owned(),
            home: namespace.home.as_str().to_owned(),
            what: RemovedItem::Mount {
                path: path.clone(),
                mount: Box::new(Mount::clone(mount)),
            },
            is_doomed: false,
            import_blocks: ImportBlocks::load(draft, namespace, path)?,
        }
        .store(draft)
    }

    /// Moves a mount, with all its data, to another path in its namespace. Returns the migration ID.
    pub async fn move_to(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        from: &str,
        to: &str,
        deadline: Instant,
    ) -> Result<String, OperationError> {
        check_path(to)?;
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, namespace)?;
            let no_mount = || invalid(format!("no matching mount at {from:?}"));
            let located_mount = table.mount(from).ok_or_else(no_mount)?;
            located_mount.mount.check_supported()?;
            let engine = located_mount.mount.engine;
            if engine.is_login() && !to.starts_with(AUTH_PREFIX) {
                let reason = format!("cannot remount auth mount to non-auth mount {to:?}");
                return Err(invalid(reason));
            }
            if from == TOKEN_MOUNT_PATH || !engine.is_login() && is_reserved(from) {
                return Err(invalid(format!("cannot remount {from:?}")));
            }
            check_path_for_engine(to, engine, "remount to destination")?;
            table.check_free(to)?;
            let mount_move = self.new_move(&located_mount.mount, from);
            let id = mount_move.id.clone();
            let mount = Mount {
                moved: Some(mount_move),
                ..Mount::clone(&located_mount.mount)
            };
            unmount(draft, located_mount)?;
            put(draft, namespace, to, &mount)?;
            draft.summarize::<Mount>(&namespace.home, from, format!("moved to {to}"))?;
            draft.summarize::<Mount>(&namespace.home, to, format!("moved from {from}"))?;
            ImportBlocks::load(draft, namespace, from)?.copy_to(draft, namespace, to)?;
            Ok(id)
        };
        let subject = format!("mount {from} to {to}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// The record of a mount's move away from `from`.
    pub(super) fn new_move(&self, mount: &Mount, from: &str) -> MountMove {
        let mut mount_move = MountMove {
            id: random_uuid(),
            from: from.to_owned(),
            earlier_paths: Vec::new(),
            has_all_paths: false,
        };
        if self.cluster.state_machine_version() >= RECORDED_GAPS {
            mount_move.add_history(mount.moved.as_ref());
        }
        mount_move
    }

    /// Puts a mount at a free path. It gets new anchors for its leases and its tokens, if its type has any.
    pub(super) fn mount_at(
        &self,
        draft: &mut Draft<'_>,
        namespace: &Namespace,
        path: &str,
        mut mount: Mount,
    ) -> Result<(), OperationError> {
        (mount.anchor, mount.logins) = (None, None);
        if mount.engine.is_login() {
            mount.anchor = Some(self.grant_anchor(draft, namespace, namespace.anchor)?);
            mount.logins = Some(self.grant_anchor(draft, namespace, mount.anchor)?);
        } else if matches!(mount.engine, Engine::Registered(engine_type) if engine_type.has_anchor()) {
            mount.anchor = Some(self.grant_anchor(draft, namespace, namespace.anchor)?);
        }
        put(draft, namespace, path, &mount)
    }

    /// Adds a new anchor lease in a namespace to the command.
    pub(super) fn grant_anchor(
        &self,
        draft: &mut Draft<'_>,
        namespace: &Namespace,
        parent: Option<LeaseId>,
    ) -> Result<LeaseId, OperationError> {
        let new = NewLease {
            parent,
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content: Anchor {},
        };
        let (keyring, names) = (self.sealer.keyring()?, LeaseIdentifiers::random(""));
        let (anchor, operation) = self.leases.granting(&keyring, &namespace.home, &names, &new);
        draft.add_step(DraftStep {
            action: Action::Grant,
            what: audit_details::TOKEN_PARENT.to_owned(),
            operation,
            preconditions: Vec::new(),
        });
        Ok(anchor)
    }

    /// Adds the revocation of an anchor and its descendants to the command.
    pub(super) fn revoke(
        &self,
        draft: &mut Draft<'_>,
        anchor: Option<LeaseId>,
    ) -> Result<(), OperationError> {
        let Some(lease) = anchor else { return Ok(()) };
        let view = self.cluster.view();
        let is_living = view
            .lease(lease, view.time_ms())?
            .is_some_and(|lease| lease.is_living);
        if is_living {
            draft.add_step(DraftStep {
                action: Action::Revoke,
                what: "all that was made or logged in there".to_owned(),
                operation: Operation::Revoke {
                    lease,
                    release: false,
                },
                preconditions: Vec::new(),
            });
        }
        Ok(())
    }
}

/// If the mount's window for repeated reads is no longer `old_s`, adds an audit entry that says so to the command, and
/// updates the mount's longest window. The detail ends with the path, which the caller chooses.
pub(super) fn record_read_window(
    draft: &mut Draft<'_>,
    namespace: &Namespace,
    path: &str,
    old_s: u32,
    mount: &mut Mount,
) {
    let config = &mut mount.config;
    let change = match config.repeated_read_window {
        new_s if new_s == old_s => return,
        0 => "turned off".to_owned(),
        new_s if old_s == 0 => format!("turned on ({new_s} s)"),
        new_s => format!("changed from {old_s} s to {new_s} s"),
    };
    config.longest_read_window = config.longest_read_window.max(config.repeated_read_window);
    let description = audit_description::<Mount>(&namespace.home, path);
    draft.add_step(DraftStep {
        action: Action::Operate,
        what: format!("repeated_read_window {change} for {description}"),
        operation: Operation::Look(MetadataRead::Other),
        preconditions: Vec::new(),
    });
}

/// Removes a mount from its path.
fn unmount(draft: &mut Draft<'_>, located_mount: &LocatedMount) -> Result<(), OperationError> {
    located_mount.mount.check_supported()?;
    let home = &located_mount.namespace.home;
    if located_mount.mount.is_setec() && located_mount.path == DEFAULT_MOUNT_PATH {
        let mount = &*located_mount.mount;
        return Ok(draft.delete_built_in(home, DEFAULT_MOUNT_PATH, mount, &DefaultMountMarker)?);
    }
    Ok(draft.delete::<Mount>(home, &located_mount.path)?)
}

pub(super) fn put(
    draft: &mut Draft<'_>,
    namespace: &Namespace,
    path: &str,
    mount: &Mount,
) -> Result<(), OperationError> {
    mount.check_supported()?;
    if mount.is_setec() && path == DEFAULT_MOUNT_PATH {
        return Ok(draft.put_built_in::<_, DefaultMountMarker>(&namespace.home, path, mount)?);
    }
    Ok(draft.put(&namespace.home, path, mount)?)
}

impl MountTable {
    /// Fails if the path is above or below an existing mount, or inside a child namespace.
    pub(super) fn check_free(&self, path: &str) -> Result<(), OperationError> {
        if let Some(conflict) = self.overlapping(vec![path.to_owned()]).first() {
            return Err(OperationError::Rejected(
                Reason::AlreadyInUse,
                format!("path is already in use at {}", conflict.path),
            ));
        }
        let mut namespaces = self.namespaces().map(|(name, _)| format!("{name}/"));
        match namespaces.find(|other| path.starts_with(other.as_str())) {
            Some(conflict) => Err(invalid(format!("existing mount at {conflict}"))),
            None => Ok(()),
        }
    }
}

fn is_reserved(path: &str) -> bool {
    RESERVED_PATHS
        .iter()
        .any(|reserved_path| path.starts_with(reserved_path))
}

/// Checks that auth methods, and only they, are mounted below `auth/`, and that the path is not reserved.
pub(super) fn check_path_for_engine(path: &str, engine: Engine, verb: &str) -> Result<(), OperationError> {
    let is_allowed = if engine.is_login() {
        path.starts_with(AUTH_PREFIX) && path.len() > AUTH_PREFIX.len()
    } else {
        !is_reserved(path)
    };
    if is_allowed {
        Ok(())
    } else {
        Err(invalid(format!("cannot {verb} {path:?}")))
    }
}

/// Validates a mount path, which ends in a slash.
pub fn check_path(path: &str) -> Result<(), OperationError> {
    let parts = path.strip_suffix('/').unwrap_or_default();
    if parts.split('/').any(|part| matches!(part, "" | "." | "..")) {
        let reason = format!("path {path:?} cannot have an empty, `.` or `..` segment");
        return Err(invalid(reason));
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(invalid(format!("path has more than {PATH_BYTES_MAX} bytes")));
    }
    if path.chars().any(is_invisible) {
        return Err(invalid("path cannot contain non-printable characters"));
    }
    if parts.split('/').any(|part| part.trim() != part) {
        return Err(invalid("path segments cannot begin or end with a space"));
    }
    Ok(())
}

fn check_size(mount: &Mount) -> Result<(), OperationError> {
    if mount.write().len() <= MOUNT_BYTES_MAX {
        return Ok(());
    }
    let reason =
        format!("the mount's description, options and settings have more than {MOUNT_BYTES_MAX} bytes");
    Err(invalid(reason))
}
