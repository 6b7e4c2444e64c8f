//! The auth methods of a namespace. A task uses the one at its path, or enables it.

use super::{
    objects::{IdSource, SharedObject},
    plan::Plan,
};
use crate::{Api, TaskError, api::typed, node::Discovery, permissions::Permissions};
use conclave_proto::kinds::AuthKind;
use conclave_vault_client::objects::{Mount, MountTable};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const TABLE_PATH: &str = "sys/auth";
/// The length of a URL is limited.
const PATHS_PER_REQUEST: usize = 8;

/// The auth methods by path, without slashes around it.
#[derive(Default)]
pub(crate) struct AuthMounts(BTreeMap<String, AuthMount>);

#[derive(Clone)]
pub(crate) struct AuthMount {
    pub(crate) path: String,
    /// Its type, such as `oidc`.
    pub(crate) kind: String,
    /// A placeholder if the mount is yet to be enabled.
    pub(crate) accessor: String,
    pub(crate) description: String,
    /// Whether the console's login page offers it.
    pub(crate) is_listed: bool,
    pub(crate) exists: bool,
}

impl AuthMounts {
    /// Empty if the caller may not read them.
    pub(crate) async fn read(api: &Api, permissions: &mut Permissions) -> Result<Self, TaskError> {
        Ok(Self::from_table(
            permissions.read_as(api, TABLE_PATH).await?.unwrap_or_default(),
        ))
    }

    /// Like [`Self::read`], for at least the methods at these paths, which are without `auth/`.
    pub(crate) async fn read_at(
        api: &Api,
        permissions: &mut Permissions,
        paths: BTreeSet<String>,
    ) -> Result<Self, TaskError> {
        let paths = Vec::from_iter(paths.iter().map(|path| format!("auth/{path}/")));
        let mut table = MountTable::default();
        for part in paths.chunks(PATHS_PER_REQUEST) {
            let query = Vec::from_iter(part.iter().map(|path| ("path", path.as_str())));
            match api.query(TABLE_PATH, &query).await {
                // The caller's policy may allow the read only without parameters.
                Err(error) if error.is_denied() => return Self::read(api, permissions).await,
                data => table.extend(
                    typed::<Option<MountTable>>(TABLE_PATH, data?.unwrap_or_default())?.unwrap_or_default(),
                ),
            }
        }
        Ok(Self::from_table(table))
    }

    fn from_table(table: MountTable) -> Self {
        let mounts = table.into_iter().map(|(path, view)| {
            let path = path.trim_end_matches('/');
            (path.to_owned(), AuthMount::from_view(path, view))
        });
        Self(mounts.collect())
    }

    pub(crate) fn get(&self, path: &str) -> Option<&AuthMount> {
        self.0.get(path)
    }

    pub(crate) fn of_kind(&self, kind: AuthKind) -> Vec<AuthMount> {
        self.matching(|other| other == kind)
    }

    pub(crate) fn matching(&self, is_wanted: impl Fn(AuthKind) -> bool) -> Vec<AuthMount> {
        let mounts = self.0.values();
        mounts
            .filter(|mount| AuthKind::parse(&mount.kind).is_some_and(&is_wanted))
            .cloned()
            .collect()
    }

    /// The methods at which a task can have created a role. None creates a cert role.
    pub(crate) fn with_task_roles(&self) -> Vec<AuthMount> {
        self.matching(|kind| kind.traits().has_applications && kind != AuthKind::Cert)
    }

    /// A warning for each method that the table of kinds does not describe.
    pub(crate) fn unchecked(&self) -> Vec<String> {
        let mounts = self
            .0
            .values()
            .filter(|mount| AuthKind::parse(&mount.kind).is_none());
        let warning = |AuthMount { path, kind, .. }: &AuthMount| {
            format!("auth/{path}/ was not checked: this version does not know the type {kind}")
        };
        mounts.map(warning).collect()
    }

    /// The mount at `path`, which the plan enables with the body `request` if it does not exist. `option` selects another path.
    pub(crate) fn use_or_enable(
        &self,
        plan: &mut Plan,
        path: &str,
        request: Value,
        option: &str,
    ) -> AuthMount {
        let (wanted, mount_path) = (AuthMount::planned(path, &request), format!("{TABLE_PATH}/{path}"));
        let Some(mount) = self.get(path) else {
            let object = SharedObject {
                kind: "auth method",
                path: mount_path,
                data: request,
                secret: None,
                is_replaceable: false,
                id: Some((wanted.accessor.clone(), IdSource::Accessor(path.to_owned()))),
            };
            plan.create_shared(object, &["update", "sudo"]);
            return wanted;
        };
        if mount.kind != wanted.kind && !(mount.takes_jwts() && wanted.takes_jwts()) {
            plan.reject(TaskError::conflict(format!(
                "auth/{path}/ is an auth method of the type {}, not {}; choose another {option}",
                mount.kind, wanted.kind
            )));
            // Its routes are not those that the task would read.
            return wanted;
        }
        plan.reuse("auth method", mount_path);
        mount.clone()
    }
}

impl AuthMount {
    /// A mount that does not exist yet.
    pub(crate) fn planned(path: &str, request: &Value) -> Self {
        Self {
            accessor: format!("<accessor of auth/{path}/>"),
            exists: false,
            ..Self::from_view(path, typed(path, request.clone()).expect("a task names the type"))
        }
    }

    fn from_view(path: &str, view: Mount) -> Self {
        Self {
            path: path.to_owned(),
            kind: view.kind,
            accessor: view.accessor,
            description: view.description,
            is_listed: view.config.listing_visibility == "unauth",
            exists: true,
        }
    }

    /// `jwt` and `oidc` are two names of one method.
    pub(crate) fn takes_jwts(&self) -> bool {
        matches!(self.kind.as_str(), "jwt" | "oidc")
    }

    /// Whether its logins report the groups that they are in.
    pub(crate) fn reports_groups(&self) -> bool {
        AuthKind::parse(&self.kind).is_some_and(|kind| kind.traits().has_external_groups)
    }

    pub(crate) fn config_path(&self) -> String {
        format!("auth/{}/config", self.path)
    }

    /// Checks an issuer for this mount. `None` if the caller may not write the mount's configuration, which has the node make
    /// the same requests; the plan then fails for that permission.
    pub(crate) async fn discover(
        &self,
        api: &Api,
        plan: &mut Plan,
        issuer: &str,
        ca: &str,
    ) -> Result<Option<Discovery>, TaskError> {
        let mut permissions = Permissions::default();
        permissions.require(&self.config_path(), &["update"]);
        if let Err(error) = permissions.check(api).await {
            return plan
                .permissions
                .tolerate(&self.config_path(), "update", Err(error));
        }
        api.node().discover(issuer, ca).await.map(Some)
    }
}
