//! Namespaces and mounts, re-exported from [`conclave_mounts`] and [`conclave_operations::mounts`].

pub use conclave_mounts::{
    AuthCleanUpHook, DeletedMount, KvMountPath, MountMap, MountUnchanged, Mounts, PathResolution,
    RECOVERY_PERIOD, ResolvedPath, RestorableMount, RestorableNamespace, RoleCertificates, check_mount_path,
    stored_namespaces,
};
pub use conclave_operations::mounts::{
    CleanUpHook, Engine, EngineType, ImportBlocks, LocatedMount, Metadata, Mount, MountMove, MountSettings,
    Namespace, is_key_store, random_uuid,
};
pub use sweep::sweep;

/// The background job that destroys the data of removed mounts and namespaces.
pub mod sweep {
    pub use conclave_mounts::sweep::sweep;
}
