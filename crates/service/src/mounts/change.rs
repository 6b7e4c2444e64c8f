//! Mounting something, changing how it is mounted, moving it and taking it away. Each is one command, after which every node
//! knows it.

use super::{
    Engine, Mount, Mounted, Mounts, Moved, Namespace,
    drafts::{invalid, lying},
    removed::{Removed, What},
    table::{Away, SECRET, Table},
    uuid,
};
use crate::{
    leases::{Anchor, Names, NewLease},
    operations::{Caller, OperationError},
};
use conclave_catalog::registry::{Draft, Planned, Record};
use conclave_cluster::{
    command::Operation,
    model::{Action, LeaseId},
};
use conclave_types::name::is_format_character;
use tokio::time::Instant;

/// Below these paths nothing can be mounted, and nothing there goes away.
const STAYING: [&str; 5] = ["audit/", "auth/", "cubbyhole/", "identity/", "sys/"];
/// Where one logs in.
pub(super) const LOGINS: &str = "auth/";
const TOKENS: &str = "auth/token/";
/// The longest path, in bytes.
const PATH_BYTES_MAX: usize = 512;
/// The most that is kept of a mount, in bytes: every node holds it in memory.
const MOUNT_BYTES_MAX: usize = 64 * 1024;

impl Mounts {
    /// Mounts something new. Its path ends in a slash.
    pub async fn enable(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        mount: &Mount,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        check_path(path)?;
        check_place(path, mount.engine, "mount")?;
        mount.check_supported()?;
        check_size(mount)?;
        let change = |draft: &mut Draft<'_>| {
            lying(draft, namespace)?.check_free(path)?;
            self.lay(draft, namespace, path, mount.clone())
        };
        let what = format!("mount {path}");
        self.operations
            .change_records(caller, &what, change, deadline)
            .await
    }

    /// Changes what holds for a mount. `change` is given the present one, and asked again where somebody else changed it
    /// meanwhile.
    ///
    /// # Errors
    /// Not found: nothing is mounted at exactly this path.
    pub async fn tune(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        change: impl Fn(&Mounted) -> Result<Mount, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let change = |draft: &mut Draft<'_>| {
            let table = lying(draft, namespace)?;
            let present = table.mount(path).ok_or(OperationError::NotFound)?;
            present.mount.check_supported()?;
            let changed = change(present)?;
            if changed != *present.mount {
                check_size(&changed)?;
                draft.put(&namespace.home, path, &changed)?;
            }
            Ok(())
        };
        let what = format!("mount {path}");
        self.operations
            .change_records(caller, &what, change, deadline)
            .await
    }

    /// Takes a mount away. What it stored can be [restored](Self::restore) for a while; who logged in there is logged out.
    /// Where nothing is mounted nothing is done.
    pub async fn disable(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        path: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        if path == TOKENS {
            return Err(invalid("token credential backend cannot be disabled"));
        }
        if !path.starts_with(LOGINS) && is_staying(path) {
            return Err(invalid(format!("cannot unmount {path:?}")));
        }
        let removed_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let change = |draft: &mut Draft<'_>| {
            let table = lying(draft, namespace)?;
            let Some(found) = table.mount(path) else {
                // That somebody tried is recorded.
                return Ok(draft.delete::<Mount>(&namespace.home, path)?);
            };
            let mount = Mount::clone(&found.mount);
            lift(draft, found)?;
            self.revoke(draft, mount.anchor)?;
            Removed {
                removed_ms,
                namespace: namespace.path.as_str().to_owned(),
                home: namespace.home.as_str().to_owned(),
                what: What::Mount {
                    path: path.to_owned(),
                    mount: Box::new(mount),
                },
                is_doomed: false,
            }
            .keep(draft)
        };
        let what = format!("mount {path}");
        self.operations
            .change_records(caller, &what, change, deadline)
            .await
    }

    /// Moves a mount to another path in its namespace. It keeps all that it has. Answers by what the move is known.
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
            let table = lying(draft, namespace)?;
            let no_mount = || invalid(format!("no matching mount at {from:?}"));
            let found = table.mount(from).ok_or_else(no_mount)?;
            found.mount.check_supported()?;
            let engine = found.mount.engine;
            if engine.is_login() && !to.starts_with(LOGINS) {
                let reason = format!("cannot remount auth mount to non-auth mount {to:?}");
                return Err(invalid(reason));
            }
            if from == TOKENS || !engine.is_login() && is_staying(from) {
                return Err(invalid(format!("cannot remount {from:?}")));
            }
            check_place(to, engine, "remount to destination")?;
            table.check_free(to)?;
            let moved = Moved {
                id: uuid::random(),
                from: from.to_owned(),
            };
            let id = moved.id.clone();
            let mount = Mount {
                moved: Some(moved),
                ..Mount::clone(&found.mount)
            };
            lift(draft, found)?;
            put(draft, namespace, to, &mount)?;
            Ok(id)
        };
        let what = format!("mount {from} to {to}");
        self.operations
            .change_records(caller, &what, change, deadline)
            .await
    }

    /// Puts a mount where nothing is, with new anchors for what is lent there and for those who log in.
    pub(super) fn lay(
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
        }
        put(draft, namespace, path, &mount)
    }

    /// Grants a lease in a namespace that tokens can hang on, in the same command.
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
        let (keyring, names) = (self.sealer.keyring()?, Names::random(""));
        let (anchor, operation) = self.leases.granting(&keyring, &namespace.home, &names, &new);
        draft.also(Planned {
            action: Action::Grant,
            what: "what its tokens hang on".to_owned(),
            operation,
            preconditions: Vec::new(),
        });
        Ok(anchor)
    }

    /// Ends all that hangs on an anchor, in the same command.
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
            draft.also(Planned {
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

/// Takes a mount from its path.
fn lift(draft: &mut Draft<'_>, mounted: &Mounted) -> Result<(), OperationError> {
    mounted.mount.check_supported()?;
    let home = &mounted.namespace.home;
    if mounted.mount.is_setec() && mounted.path == SECRET {
        draft.put(home, SECRET, &Away)?;
    }
    Ok(draft.delete::<Mount>(home, &mounted.path)?)
}

pub(super) fn put(
    draft: &mut Draft<'_>,
    namespace: &Namespace,
    path: &str,
    mount: &Mount,
) -> Result<(), OperationError> {
    mount.check_supported()?;
    if mount.is_setec() && path == SECRET {
        draft.delete::<Away>(&namespace.home, SECRET)?;
    }
    Ok(draft.put(&namespace.home, path, mount)?)
}

impl Table {
    /// Nothing lies under another: neither mounts nor namespaces.
    pub(super) fn check_free(&self, path: &str) -> Result<(), OperationError> {
        let mounts = self.mounts().map(|mounted| mounted.path.as_str());
        let meets = |other: &str| path.starts_with(other) || other.starts_with(path);
        if let Some(taken) = mounts.into_iter().find(|other| meets(other)) {
            return Err(invalid(format!("path is already in use at {taken}")));
        }
        let mut namespaces = self.namespaces().map(|(name, _)| format!("{name}/"));
        match namespaces.find(|other| path.starts_with(other.as_str())) {
            Some(taken) => Err(invalid(format!("existing mount at {taken}"))),
            None => Ok(()),
        }
    }
}

fn is_staying(path: &str) -> bool {
    STAYING.iter().any(|staying| path.starts_with(staying))
}

/// Logins lie below `auth/`, and nothing else does.
fn check_place(path: &str, engine: Engine, to_do: &str) -> Result<(), OperationError> {
    let may_be_there = if engine.is_login() {
        path.starts_with(LOGINS) && path.len() > LOGINS.len()
    } else {
        !is_staying(path)
    };
    if may_be_there {
        Ok(())
    } else {
        Err(invalid(format!("cannot {to_do} {path:?}")))
    }
}

/// Whether something can lie at such a path, which ends in a slash.
fn check_path(path: &str) -> Result<(), OperationError> {
    let parts = path.strip_suffix('/').unwrap_or_default();
    if parts.split('/').any(|part| matches!(part, "" | "." | "..")) {
        let reason = format!("path {path:?} has an empty part, or one that stands for another");
        return Err(invalid(reason));
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(invalid(format!("path has more than {PATH_BYTES_MAX} bytes")));
    }
    if path.chars().any(|at| at.is_control() || is_format_character(at)) {
        return Err(invalid("path cannot contain non-printable characters"));
    }
    if parts.split('/').any(|part| part.trim() != part) {
        return Err(invalid("no part of a path begins or ends with a space"));
    }
    Ok(())
}

fn check_size(mount: &Mount) -> Result<(), OperationError> {
    if mount.write().len() <= MOUNT_BYTES_MAX {
        return Ok(());
    }
    let reason = format!("what is said of the mount has more than {MOUNT_BYTES_MAX} bytes");
    Err(invalid(reason))
}
