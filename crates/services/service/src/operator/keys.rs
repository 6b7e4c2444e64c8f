//! Creates, lists and deletes Scaleway and Tailscale API keys.

use super::Operator;
use crate::{
    leases::{
        ApiKey, ExpiredKeyMarker, GrantedLease, KeyPermissions, Lease, LeaseIdentifiers, LeaseSelector,
        NewLease, ProjectPermissions,
    },
    operations::{AuditMode, Caller, OperationError},
};
use conclave_audit::Subject;
use conclave_cluster::model::{Action, LeaseId};
use conclave_proto::Permission;
use conclave_types::{
    grants::MountPath,
    name::{Folder, NamespacePath, StoreName, StorePath, Uuid},
};
use std::time::Duration;
use tokio::time::Instant;

/// The operation's name in the audit log.
const CREATE_SCALEWAY: &str = "keys create-scaleway";

/// The parameters of a new Scaleway key.
pub struct NewScalewayKey {
    /// Its project. `None`: the default project.
    pub project: Option<Uuid>,
    /// The allowed actions.
    pub permission: Permission,
    /// The directory, with its subdirectories, to which it is limited.
    pub folder: Folder,
    /// Its TTL. `None`: it does not expire.
    pub lifetime: Option<Duration>,
}

/// The parameters of a new Tailscale key.
pub struct NewTailnetKey {
    /// A free-form description.
    pub description: String,
    /// Whether it enrolls devices or calls APIs, and with which permissions.
    pub allows: KeyPermissions,
    /// Its TTL. `None`: the maximum.
    pub lifetime: Option<Duration>,
}

/// A listing of API keys.
pub struct ApiKeys {
    /// In no meaningful order.
    pub keys: Vec<Lease<ApiKey>>,
    /// Whether the listing was truncated.
    pub has_more: bool,
}

impl Operator {
    /// The maximum number of keys in a listing.
    pub const API_KEYS_LISTED: usize = 10_000;

    /// Creates a key for Scaleway's API and returns it with its project. The caller is an administrator, or has `operate`
    /// and the key's permissions in the project's mounts.
    pub async fn make_scaleway_key(
        &self,
        caller: &Caller,
        new: NewScalewayKey,
    ) -> Result<(GrantedLease<ApiKey>, Uuid), OperationError> {
        self.audit_operation(caller, CREATE_SCALEWAY, AuditMode::Required)
            .await?;
        let deadline = self.deadline();
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        if new.folder.pattern().is_none() {
            return Err(invalid("path: a key cannot be limited to a path with a `*`"));
        }
        let project = new.project.unwrap_or(self.scaleway.default_project);
        let namespace = self.scaleway.namespace_of(project);
        let namespace = namespace.ok_or_else(|| {
            invalid(
                "project: no namespace is configured for it (scaleway.projects in the node's configuration)",
            )
        })?;
        let resolution = self.mounts.find(namespace.as_str(), "", deadline).await?;
        let resolution = resolution.filter(|resolution| resolution.namespace.path == namespace);
        let resolution = resolution.ok_or_else(|| {
            invalid(
                "project: no such namespace exists; create it, or correct scaleway.projects in the node's \
                 configuration",
            )
        })?;
        let only_mounts = self.mounts_of_key(caller, &namespace, new.permission, deadline);
        let only_mounts = only_mounts.await?;
        let (root, names) = (NamespacePath::root(), ApiKey::scaleway_names());
        // The key is revoked when its namespace is deleted.
        let mut parent = resolution.namespace.anchor;
        if let Some(lifetime) = new.lifetime {
            let reminder = lease_with_ttl(
                parent,
                Some(lifetime + ExpiredKeyMarker::OUTLIVES),
                ExpiredKeyMarker {},
            );
            let marker_names = LeaseIdentifiers {
                bearer: ExpiredKeyMarker::bearer(&names.bearer),
                handle: names.handle.clone(),
            };
            let marker_lease = self
                .leases
                .grant_as(caller, Action::Grant, &root, marker_names, reminder, deadline)
                .await?;
            parent = Some(marker_lease.lease.id);
        }
        let key = lease_with_ttl(
            parent,
            new.lifetime,
            ApiKey {
                owner: Some(caller.principal.to_string()),
                description: String::new(),
                allows: KeyPermissions::Project(ProjectPermissions {
                    project,
                    namespace,
                    permission: new.permission,
                    folder: new.folder,
                    only_mounts,
                }),
            },
        );
        let key_lease = self
            .leases
            .grant_as(caller, Action::Grant, &root, names, key, deadline);
        Ok((key_lease.await?, project))
    }

    /// The region mounts to which a Scaleway key of this caller is limited. `None`: no limit, for an administrator.
    ///
    /// # Errors
    /// Denied: the project has a mount in which the caller lacks the key's permissions, or they hold them in no region.
    async fn mounts_of_key(
        &self,
        caller: &Caller,
        namespace: &NamespacePath,
        permission: Permission,
        deadline: Instant,
    ) -> Result<Option<Vec<StoreName>>, OperationError> {
        let (grants, actions) = (caller.current_grants(), permission.actions());
        if grants.is_administrator() {
            return Ok(None);
        }
        self.cluster.read_barrier(deadline).await?;
        let (mut allowed_stores, mut lacks_one) = (Vec::new(), false);
        for region in self.scaleway.regions.values() {
            let mount = MountPath {
                namespace: namespace.clone(),
                path: format!("{}/", region.as_str()),
            };
            // Scaleway's API reaches the default mount under this name even after it was moved.
            let setec = StorePath::setec();
            let store = if *namespace == setec.namespace && *region == setec.store {
                Some(setec)
            } else {
                self.mounts.store_at(&mount, deadline).await?
            };
            let is_allowed = match &store {
                Some(store) => grants.allow_on_whole_store(actions, store),
                None => grants.allow_on_whole_mount(actions, &mount),
            };
            if is_allowed {
                allowed_stores.push(region.clone());
            } else {
                lacks_one |= store.is_some();
            }
        }
        if lacks_one || allowed_stores.is_empty() {
            let subject = Subject::Other(CREATE_SCALEWAY);
            return Err(self
                .operations
                .deny(caller, Action::Operate, subject, deadline)
                .await);
        }
        Ok(Some(allowed_stores))
    }

    /// Creates a Tailscale key that the caller owns. If the key can lead to reading secrets, the caller needs
    /// all permissions on all secrets besides `operate`, because the key's tags may have any grants.
    pub async fn make_tailnet_key(
        &self,
        caller: &Caller,
        new: NewTailnetKey,
    ) -> Result<GrantedLease<ApiKey>, OperationError> {
        const AUDIT_SUBJECT: &str = "keys create";
        self.audit_operation(caller, AUDIT_SUBJECT, AuditMode::Required)
            .await?;
        if new.allows.may_open_secrets() {
            self.require_every_secret(caller, AUDIT_SUBJECT).await?;
        }
        let invalid = |reason: String| Err(OperationError::Invalid(reason));
        let lifetime = new.lifetime.unwrap_or(ApiKey::TAILNET_LIFETIME_MAX);
        if lifetime > ApiKey::TAILNET_LIFETIME_MAX || lifetime.as_secs() == 0 {
            return invalid("ttl_ms: must be at least 1 second and at most 90 days".to_owned());
        }
        if let Err(reason) = ApiKey::check_description(&new.description) {
            return invalid(format!("description: {reason}"));
        }
        let key = ApiKey {
            owner: Some(caller.principal.to_string()),
            description: new.description,
            allows: new.allows,
        };
        self.leases.make_key(caller, key, lifetime, self.deadline()).await
    }

    /// Lists the valid keys.
    pub async fn api_keys(&self, caller: &Caller) -> Result<ApiKeys, OperationError> {
        self.audit_operation(caller, "keys list", AuditMode::Required)
            .await?;
        let (root, deadline) = (NamespacePath::root(), self.deadline());
        let (keys, has_more) = self
            .leases
            .list_page::<ApiKey>(&root, None, Self::API_KEYS_LISTED, deadline)
            .await?;
        Ok(ApiKeys { keys, has_more })
    }

    /// Deletes a key by ID. Once this returns, no node accepts it. `with_devices` also deletes the devices
    /// that joined with it, even if the key has expired. Returns the number of deleted devices.
    ///
    /// # Errors
    /// `NotFound`: the key does not exist.
    pub async fn delete_api_key(
        &self,
        caller: &Caller,
        id: &str,
        with_devices: bool,
    ) -> Result<usize, OperationError> {
        self.audit_operation(caller, "keys delete", AuditMode::Required)
            .await?;
        let deadline = self.deadline();
        let Some(key) = self.leases.known_key(id, deadline).await? else {
            return match self.delete_scaleway_key(caller, id, deadline).await {
                // Devices can outlive the trace of their auth key.
                Err(missing @ OperationError::NotFound) if with_devices => {
                    let devices = self.devices.delete_of_key(caller, id, self.deadline());
                    let deleted_count = devices.await?;
                    (deleted_count > 0).then_some(deleted_count).ok_or(missing)
                }
                result => result.map(|()| 0),
            };
        };
        if key.deleted_ms.is_none() {
            self.leases.delete_key(caller, &key, deadline).await?;
        } else if !with_devices {
            return Err(OperationError::NotFound);
        }
        // The key is deleted, so no further device can join with it.
        if with_devices {
            self.devices.delete_of_key(caller, id, self.deadline()).await
        } else {
            Ok(0)
        }
    }

    async fn delete_scaleway_key(
        &self,
        caller: &Caller,
        id: &str,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        let lookup = self
            .leases
            .find::<ApiKey>(&root, LeaseSelector::Handle(id), 0, deadline);
        let key = lookup.await?.ok_or(OperationError::NotFound)?;
        // The parent is a reminder or a namespace's anchor. The lookup by kind tells them apart.
        let reminder = match key.parent {
            Some(parent) => {
                let lookup =
                    self.leases
                        .find::<ExpiredKeyMarker>(&root, LeaseSelector::Id(parent), 0, deadline);
                lookup.await?
            }
            None => None,
        };
        match reminder {
            Some(reminder) => self.leases.revoke(caller, &reminder, false, deadline).await,
            None => self.leases.revoke(caller, &key, false, deadline).await,
        }
    }
}

/// A lease with a fixed TTL, or without an expiry.
fn lease_with_ttl<T>(parent: Option<LeaseId>, lifetime: Option<Duration>, content: T) -> NewLease<T> {
    let lifetime_ms = lifetime.map(|lifetime| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX));
    NewLease {
        parent,
        lifetime_ms,
        last_ms: lifetime_ms,
        uses: None,
        content,
    }
}
