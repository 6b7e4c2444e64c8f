//! Where the projects and regions of this API lead: a project is a namespace, and a region a key/value store that is
//! mounted there, which Vault's API reads too. That of the default project's first region is setec's.

use conclave_api::Edge;
use conclave_cluster::command::Precondition;
use conclave_service::{
    leases::ProjectRights,
    mounts::{Engine, KvMountPath, Mount, MountUnchanged, Namespace},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::Grants,
    name::{Folder, FullName, StoreName, StorePath, Unsayable, Uuid},
};
use std::sync::Arc;
use tokio::time::Instant;

/// Where a request goes.
#[derive(Clone)]
pub(super) struct Place {
    /// As callers know it.
    pub(super) project_id: Uuid,
    /// As they call it.
    pub(super) region: Arc<str>,
    /// What secrets lie there.
    pub(super) store: StorePath,
    /// By which all projects together are known.
    pub(super) organization_id: Uuid,
}

/// What a region of a project leads to, and what has to hold for that.
pub(super) struct Led {
    pub(super) store: StorePath,
    /// `None` for setec's store, which needs no mount.
    mount: Option<(Arc<KvMountPath>, Vec<Precondition>)>,
    /// Where a store can be mounted, if there is none yet.
    pub(super) free: Option<Namespace>,
}

impl Led {
    /// A caller whose request succeeds only while the region resolves to this store.
    pub(super) fn bind(&self, edge: &Edge, caller: Caller) -> Caller {
        match &self.mount {
            Some((path, by)) => MountUnchanged::require(&edge.mounts, path.clone(), by.clone(), caller),
            None => caller,
        }
    }
}

impl Place {
    /// The secret of this path and name.
    pub(super) fn secret(&self, path: &str, name: &str) -> Result<FullName, Unsayable> {
        Ok(self.store.secret(Folder::new(path)?.secret(name)?))
    }

    /// Whether a request means this project that names one, or the organization, or neither.
    pub(super) fn is_asked(&self, project: Option<Uuid>, organization: Option<Uuid>) -> bool {
        project.is_none_or(|project| project == self.project_id)
            && organization.is_none_or(|organization| organization == self.organization_id)
    }
}

/// What is mounted for a region in a key's namespace. `None`: the namespace is no more.
pub(super) async fn led(
    edge: &Edge,
    rights: &ProjectRights,
    region: &StoreName,
    deadline: Instant,
) -> Result<Option<Led>, OperationError> {
    let setec = StorePath::setec();
    if rights.namespace == setec.namespace && *region == setec.store {
        return Ok(Some(Led {
            store: setec,
            mount: None,
            free: None,
        }));
    }
    let (within, path) = (rights.namespace.as_str(), mount_path(region));
    let Some(found) = edge.mounts.find(within, &path, deadline).await? else {
        return Ok(None);
    };
    let mounted = found.kv_mount();
    let mounted = mounted.filter(|mounted| mounted.namespace.path == rights.namespace);
    let (store, free) = match mounted {
        Some(mounted) => (mounted.store(), None),
        None => {
            // No mount's store is called so: nothing ever lies there.
            let store = StorePath {
                namespace: found.namespace.home.clone(),
                store: region.clone(),
            };
            (store, Some(found.namespace.clone()))
        }
    };
    let mount = Some((Arc::new(KvMountPath::of(&found)), found.by));
    Ok(Some(Led { store, mount, free }))
}

/// Mounts a region's store for the first secret in it, and answers what the region leads to then.
pub(super) async fn make_store(
    edge: &Edge,
    caller: &Caller,
    rights: &ProjectRights,
    region: &StoreName,
    namespace: &Namespace,
    deadline: Instant,
) -> Result<Option<Led>, OperationError> {
    let mount = Mount {
        description: "secrets of a region in Scaleway's API".to_owned(),
        options: Some([("version".to_owned(), "2".to_owned())].into()),
        ..Mount::new(Engine::KvV2)
    };
    // The configuration says that there is to be one: that decided who operates the cluster.
    let caller = Caller {
        grants: Grants::all().into(),
        ..caller.clone()
    };
    let path = mount_path(region);
    let refused = match edge
        .mounts
        .enable(&caller, namespace, &path, &mount, deadline)
        .await
    {
        Ok(()) => None,
        // Somebody else may have been faster.
        Err(refused @ OperationError::Invalid(_)) => Some(refused),
        Err(error) => return Err(error),
    };
    let led = led(edge, rights, region, deadline).await?;
    let is_still_free = led.as_ref().is_some_and(|led| led.free.is_some());
    match refused.filter(|_| is_still_free) {
        Some(refused) => Err(refused),
        None => Ok(led),
    }
}

fn mount_path(region: &StoreName) -> String {
    format!("{}/", region.as_str())
}
