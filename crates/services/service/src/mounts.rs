//! Namespaces and mounts, re-exported from [`conclave_operations::mounts`].

pub use conclave_operations::mounts::{
    AuthCleanUpHook, CleanUpHook, DeletedMount, Engine, EngineType, KvMountPath, LocatedMount, Metadata,
    Mount, MountMove, MountSettings, MountUnchanged, Mounts, Namespace, PathResolution, RECOVERY_PERIOD,
    ResolvedPath, RestorableMount, RoleCertificates, is_key_store, random_uuid, stored_namespaces,
};
pub use sweep::sweep;

/// The background job that destroys the data of removed mounts and namespaces.
pub mod sweep {
    pub use conclave_operations::mounts::sweep::sweep;
}
