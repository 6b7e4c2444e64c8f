//! What a secrets engine provides, so that its accounts can be renewed and removed without a request to its mount.

use crate::{
    Effect,
    effect::Origin,
    pause::PauseError,
    reconcile::Reconciler,
    snapshot::{Snapshot, first_handle_at},
};
use conclave_api::AppState;
use conclave_service::{
    mounts::{Engine, LocatedMount, Mount, Namespace},
    operations::{Caller, OperationError, PreconditionGranularity},
};
use conclave_vault::{backend::Backends, call::Call, errors::VaultError};
use futures::future::BoxFuture;
use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};

/// The time that an engine has for one change at its target.
pub(crate) const TARGET_TIMEOUT: Duration = Duration::from_secs(20);
/// The additional time in which an engine can report its own timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
const ERROR_CHARACTERS_MAX: usize = 500;

/// What became of an account whose clean-up is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UndoOutcome {
    /// It does not exist any more.
    Removed,
    /// It still exists, but cannot log in.
    Disabled,
    /// The account with that name is someone else's, and was not changed.
    Foreign,
}

/// A secrets engine whose leases have effects. Its descriptor names it in `Backend::effects`.
pub struct EffectEngine {
    /// What its accounts are called in audit entries and errors, such as `database user`.
    pub noun: &'static str,
    /// Removes the account. It must succeed if the account is absent from [its server](Effect::server) or has another
    /// [mark](Effect::mark), and it can run on several nodes concurrently.
    pub undo: for<'a> fn(&'a EffectScope, &'a Effect) -> BoxFuture<'a, Result<UndoOutcome, Failure>>,
    /// Returns the role's current TTLs for a renewal, or the reason why the lease cannot be extended.
    pub ttls: for<'a> fn(&'a EffectScope, &'a Effect) -> BoxFuture<'a, Result<Ttls, VaultError>>,
    /// Keeps the account usable until this Unix time in milliseconds.
    pub extend: for<'a> fn(&'a EffectScope, &'a Effect, u64) -> BoxFuture<'a, Result<(), Failure>>,
    pub reconciler: Reconciler,
}

/// A role's TTLs. Zero stands for the mount's value.
#[derive(Clone, Copy, Default, Debug)]
pub struct Ttls {
    pub default: Duration,
    pub max: Duration,
}

/// Where an engine finds an effect's connection.
pub struct EffectScope {
    pub app: Arc<AppState>,
    /// The node itself, without preconditions, unless the scope is a request's.
    pub caller: Caller,
    /// The mount at its current path. Of a removed mount, only the namespace, accessor and type are real; its records and keys
    /// can still be read.
    pub mount: Arc<LocatedMount>,
    /// Whether the mount is disabled, or its namespace is deleted.
    pub is_removed: bool,
    pub deadline: Instant,
}

/// Why a change at a target failed. The messages are stored and shown, so they must not contain a password.
#[derive(Debug)]
pub enum Failure {
    /// Nothing was sent. The clean-ups of the whole connection back off.
    Unreachable(String),
    /// Like `Unreachable`, because the target refused the connection's own credentials.
    LoginRefused(String),
    /// [Its server](Effect::server) has confirmed that the account does not exist.
    AccountLost,
    /// Another account has the name, and nothing was changed.
    AlreadyExists,
    /// The target rejected the change, and nothing is in flight. A part of it may have taken effect.
    Rejected(String),
    /// The change may have taken effect, or may still do so.
    OutcomeUnknown(String),
    /// The engine failed in the cluster, for example while it read its connection.
    Internal(VaultError),
}

impl Failure {
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Unreachable(message)
            | Self::LoginRefused(message)
            | Self::Rejected(message)
            | Self::OutcomeUnknown(message) => message.clone(),
            Self::AlreadyExists => "the target already has an account with that name".to_owned(),
            Self::AccountLost => "the target has no account with that name".to_owned(),
            Self::Internal(error) => error.message(),
        }
    }

    pub(crate) fn stored_message(&self) -> String {
        self.message().chars().take(ERROR_CHARACTERS_MAX).collect()
    }

    /// Whether other changes through the same connection would fail too. A timeout does not show that: one account can be locked.
    pub(crate) fn affects_connection(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::LoginRefused(_))
    }

    /// The error of a request. `context` says what could not be done.
    pub fn into_error(self, context: &str) -> VaultError {
        match self {
            Self::Internal(error) => error,
            failure => VaultError::FailedDependency(format!("{context}: {}", failure.message())),
        }
    }
}

impl From<VaultError> for Failure {
    fn from(error: VaultError) -> Self {
        Self::Internal(error)
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        Self::Internal(error.into())
    }
}

/// Whether the disks or the audit log are full. A clean-up then still disables the login, if the node has an open connection.
pub fn is_out_of_space(error: &VaultError) -> bool {
    matches!(
        error,
        VaultError::Operation(OperationError::NoSpace | OperationError::AuditFull)
    )
}

/// Runs a change at a target, and abandons it shortly after the deadline.
pub(crate) async fn bounded<T>(
    deadline: Instant,
    change: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = timeout_at(deadline + TIMEOUT_MARGIN, change).await;
    result.unwrap_or_else(|_| {
        Err(Failure::OutcomeUnknown(
            "the target did not respond in time".to_owned(),
        ))
    })
}

impl From<PauseError> for VaultError {
    fn from(error: PauseError) -> Self {
        match error {
            PauseError::Paused(_) => Self::FinalDependencyFailure(error.to_string()),
            PauseError::Operation(error) => error.into(),
        }
    }
}

impl EffectEngine {
    /// The engine of the mounts with this type name.
    pub(crate) fn find(backends: Backends, type_name: &str) -> Result<&'static Self, OperationError> {
        let effects = backends
            .by_name(type_name, false)
            .and_then(|backend| backend.effects);
        effects.and_then(|effects| effects.downcast_ref()).ok_or_else(|| {
            OperationError::Invalid(format!(
                "this node does not support the leases of mounts of the type {type_name:?}; upgrade the node"
            ))
        })
    }
}

impl EffectScope {
    pub(crate) async fn resolve(
        app: &Arc<AppState>,
        backends: Backends,
        effect: &Effect,
    ) -> Result<(&'static EffectEngine, Self), OperationError> {
        let origin = &effect.origin;
        let engine = EffectEngine::find(backends, &origin.type_name)?;
        let live_mount = live_mount(app, effect).await?;
        let is_removed = live_mount.is_none();
        let mount = live_mount.unwrap_or_else(|| {
            let backend = backends.by_name(&origin.type_name, false);
            removed_mount(origin, backend.expect("the engine was found by this name").engine)
        });
        Ok((
            engine,
            Self {
                is_removed,
                ..Self::for_job(app, mount)
            },
        ))
    }

    pub(crate) fn for_job(app: &Arc<AppState>, mount: Arc<LocatedMount>) -> Self {
        Self {
            app: app.clone(),
            caller: app.operations.job_caller(),
            is_removed: false,
            mount,
            deadline: Instant::now() + TARGET_TIMEOUT,
        }
    }
}

impl From<&Call> for EffectScope {
    fn from(call: &Call) -> Self {
        Self {
            caller: call.caller.clone(),
            ..Self::for_job(&call.app, call.address.mounted.clone())
        }
    }
}

fn removed_mount(origin: &Origin, engine: Engine) -> Arc<LocatedMount> {
    let mount = Mount {
        uuid: origin.uuid.clone(),
        accessor: origin.accessor.clone(),
        ..Mount::new(engine)
    };
    Arc::new(LocatedMount {
        namespace: Namespace {
            path: origin.namespace.clone(),
            home: origin.home.clone(),
            uuid: origin.namespace_uuid.clone(),
            ..Namespace::root()
        },
        path: origin.mount_path.clone(),
        mount: Arc::new(mount),
    })
}

/// The mounts of this type, and the removed ones that still have effects, after a read barrier. See [`EffectScope::mount`].
pub async fn mounts_in_use(
    app: &Arc<AppState>,
    engine: Engine,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let one_per_mount = |snapshot: &Snapshot| {
        let effects = RefCell::new(BTreeMap::new());
        snapshot.select(None, (first_handle_at(0), usize::MAX), &|effect| {
            effects
                .borrow_mut()
                .insert(effect.accessor().to_owned(), effect.clone());
            false
        })?;
        Ok(effects.into_inner())
    };
    let effects = Snapshot::current(app).await?.scan(one_per_mount).await?;
    let mut mounts = app.mounts_of_type(|other| other == engine).await?;
    for effect in effects.values() {
        let is_listed = mounts
            .iter()
            .any(|located_mount| located_mount.mount.accessor == effect.accessor());
        if effect.origin.type_name == engine.name() && !is_listed {
            mounts.push(removed_mount(&effect.origin, engine));
        }
    }
    Ok(mounts)
}

/// An effect's mount in this node's applied state, unless it is removed.
pub(crate) async fn live_mount(
    app: &AppState,
    effect: &Effect,
) -> Result<Option<Arc<LocatedMount>>, OperationError> {
    let (origin, deadline) = (&effect.origin, app.deadline());
    let granularity = PreconditionGranularity::Namespaces;
    let resolution = app
        .mounts
        .find_local(origin.namespace.as_str(), "", granularity, deadline);
    match resolution.await?.map(|resolution| resolution.namespace) {
        Some(namespace) if namespace.home == origin.home => {
            let mounts = app.mounts.by_accessor(&namespace, deadline).await?;
            Ok(mounts.get(&origin.accessor).cloned())
        }
        _ => Ok(None),
    }
}
