//! `sys/mounts` and `sys/auth`: enables, reads, tunes and disables secrets engines and auth methods. Both are
//! mounts, and the path of an auth method starts with `auth/`.

use super::{
    group_age,
    import::mount_ids::MountIds,
    mount_config,
    mount_request::{self, MountRequest},
    read_window,
};
use conclave_api::{ApiResponse, query::Query};
use conclave_cluster::{
    apply::{CLUSTER_SETTINGS, KEY_USES},
    model::Action,
};
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{Reason, VaultError, invalid, rejected},
    fields::Fields,
    identity::GroupMaxAge,
    logins::{into_operation_error, lockout::LockoutSettings},
    paths::PathParameter,
    query,
    routes::{RouteOptions, RouteSpec},
    tokens::MAX_TTL,
};
use serde_json::{Map, Value, json};
use std::sync::{
    Arc, Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};

const NEEDS_UPGRADE: &str =
    "this type can be mounted once every node runs this version; `conclave status` names the others";

/// The mount table that a route operates on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MountTable {
    Secrets,
    Auth,
}

/// The path suffix that selects a mount's settings.
const TUNE: &str = "/tune";

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, Put};
    let all_stores =
        || RouteSpec::new("Lists the secrets engines of this namespace.").read(Info, list_secrets_engines);
    let all_logins =
        || RouteSpec::new("Lists the auth methods of this namespace.").read(Info, list_auth_methods);
    vec![
        ("/sys/mounts", all_stores()),
        ("/sys/mounts/", all_stores()),
        (
            "/sys/mounts/{*path}",
            RouteSpec::new(
                "Enables, reads or disables a secrets engine. With /tune after its path, reads or \
                 changes its settings.",
            )
            .read(Info, read_secrets_engine)
            .write(Put, write_secrets_engine)
            .delete(Delete, disable_secrets_engine)
            .fields(&[mount_request::fields(), vec![read_window::FIELD]].concat()),
        ),
        ("/sys/auth", all_logins()),
        ("/sys/auth/", all_logins()),
        (
            "/sys/auth/{*path}",
            RouteSpec::new(
                "Enables, reads or disables an auth method. With /tune after its path, reads or changes \
                 its settings.",
            )
            .read(Info, read_auth_method)
            .write(Put, write_auth_method)
            .delete(Delete, disable_auth_method)
            .fields(&mount_request::fields())
            .with_options(RouteOptions::REQUIRES_SUDO),
        ),
    ]
}

async fn list_secrets_engines(call: Call) -> Result<ApiResponse, VaultError> {
    MountTable::Secrets.list(&call).await
}

async fn list_auth_methods(call: Call) -> Result<ApiResponse, VaultError> {
    MountTable::Auth.list(&call).await
}

async fn read_secrets_engine(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    MountTable::Secrets.read(&call, path.as_str()).await
}

async fn read_auth_method(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    MountTable::Auth.read(&call, path.as_str()).await
}

async fn write_secrets_engine(
    call: Call,
    path: PathParameter,
    body: Body,
) -> Result<ApiResponse, VaultError> {
    MountTable::Secrets.write(&call, path.as_str(), &body).await
}

async fn write_auth_method(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    MountTable::Auth.write(&call, path.as_str(), &body).await
}

async fn disable_secrets_engine(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    MountTable::Secrets.disable(&call, path.as_str()).await
}

async fn disable_auth_method(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    MountTable::Auth.disable(&call, path.as_str()).await
}

/// The mounts that have one of the request's `types` or `accessor`s, or contain one of its `path`s. Without those, all auth methods.
async fn selected_auth_methods(call: &Call) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (mounts, namespace, deadline) = (&call.app.mounts, &call.address.namespace, call.deadline());
    let query = Query::parse(call.query().unwrap_or_default());
    let [types, accessors, paths] =
        ["types", "accessor", "path"].map(|name| Vec::from_iter(query.values(name)));
    if types.is_empty() && accessors.is_empty() && paths.is_empty() {
        return mounts.auth_mounts(namespace, deadline).await;
    }
    let is_match = |engine: Engine| {
        types
            .iter()
            .flat_map(|names| names.split(','))
            .any(|name| name == engine.name())
    };
    let mut selection = mounts.of_type(namespace, is_match, deadline).await?;
    let by_accessor = mounts.by_accessor(namespace, deadline).await?;
    selection.extend(
        accessors
            .iter()
            .filter_map(|accessor| by_accessor.get(*accessor).cloned()),
    );
    for path in paths {
        let first = mounts.first_overlapping(namespace, vec![path.to_owned()], |_| true, 1, deadline);
        selection.extend(first.await?.pop().filter(|mount| path.starts_with(&mount.path)));
    }
    Ok(selection)
}

impl MountTable {
    async fn list(self, call: &Call) -> Result<ApiResponse, VaultError> {
        call.audit_lookup("what is mounted").await?;
        let (namespace, deadline) = (&call.address.namespace, call.deadline());
        let mounts = match (self, query::parameter(call.query(), "mount")) {
            (Self::Secrets, None) => call.app.mounts.all(namespace, deadline).await?,
            (Self::Secrets, Some(path)) => {
                let path = self.path(&path);
                let located_mount = call.app.mounts.at_path(namespace, &path, deadline).await?;
                located_mount.into_iter().collect()
            }
            (Self::Auth, _) => selected_auth_methods(call).await?,
        };
        let mut views = Map::new();
        for located_mount in mounts {
            let is_login = located_mount.path.starts_with(Self::Auth.prefix());
            if is_login == (self == Self::Auth) {
                let path = located_mount
                    .path
                    .strip_prefix(self.prefix())
                    .unwrap_or(&located_mount.path);
                views.insert(path.to_owned(), self::render_mount(&located_mount));
            }
        }
        Ok(envelope::ok_flattened(&call.caller, &views))
    }

    async fn read(self, call: &Call, raw_path: &str) -> Result<ApiResponse, VaultError> {
        let tune_path = raw_path.trim_end_matches('/').strip_suffix(TUNE);
        let path = self.path(tune_path.unwrap_or(raw_path));
        call.audit_lookup(&format!("mount {path}")).await?;
        let (mounts, namespace) = (&call.app.mounts, &call.address.namespace);
        let located_mount = mounts.at_path(namespace, &path, call.deadline()).await?;
        match (located_mount, tune_path) {
            (Some(located_mount), None) => Ok(envelope::ok_flattened(
                &call.caller,
                &self::render_mount(&located_mount),
            )),
            (Some(located_mount), Some(_)) => Ok(envelope::ok_flattened(
                &call.caller,
                &render_tuning(&located_mount),
            )),
            (None, Some(_)) => Err(invalid(format!("cannot fetch sysview for path {path:?}"))),
            (None, None) => {
                let mount_path = path.strip_prefix(self.prefix()).unwrap_or(&path);
                Err(rejected(
                    Reason::MountNotFound,
                    match self {
                        Self::Secrets => format!("No secret engine mount at {mount_path}"),
                        Self::Auth => format!("No auth engine at {mount_path}"),
                    },
                ))
            }
        }
    }

    async fn write(self, call: &Call, raw_path: &str, body: &Body) -> Result<ApiResponse, VaultError> {
        let fields = Fields::read(body)?;
        let ids = MountIds::parse(call, &fields, &self.path(raw_path)).await?;
        let request = MountRequest::parse(fields)?;
        if request.has_lockout_config() || request.has_read_window()? {
            call.require_version(KEY_USES).await?;
        }
        let group_max_age = request.group_max_age()?;
        if group_max_age.is_some_and(|max_age| max_age != GroupMaxAge::Unlimited) {
            call.require_version(CLUSTER_SETTINGS).await?;
        }
        if let Some(tune_path) = raw_path.trim_end_matches('/').strip_suffix(TUNE) {
            return tune(call, &self.path(tune_path), &request, ids.as_ref()).await;
        }
        let mut mount = request.build_mount(call.address.backends, self == Self::Auth)?;
        if let Some(ids) = &ids {
            mount.import_ids(&ids.accessor, &ids.uuid)?;
        }
        if group_max_age.is_none()
            && group_age::reports_groups(&mount)
            && call.app.cluster.state_machine_version() >= CLUSTER_SETTINGS
        {
            GroupMaxAge::Login.write(&mut mount.config);
        }
        if let Engine::Registered(engine_type) = mount.engine {
            let operations = &call.app.operations;
            let wait = operations.wait_briefly_for_version(engine_type.min_rules_version, call.deadline());
            // An older node returns 400 too. Clients would retry a 503 until they time out, and then show no reason.
            wait.await.map_err(|_| invalid(NEEDS_UPGRADE))?;
        }
        let (path, mounts) = (self.path(raw_path), &call.app.mounts);
        mounts.check_repeated_read_window(&mount)?;
        if !read_window::may_set(call, 0, &mount) {
            return Err(read_window::deny(call, &path).await);
        }
        let (namespace, deadline) = (&call.address.namespace, call.deadline());
        mounts
            .enable(&call.caller, namespace, &path, &mount, deadline)
            .await?;
        Ok(envelope::no_content(
            &call.caller,
            &mount_config::warnings(&mount),
        ))
    }

    async fn disable(self, call: &Call, raw_path: &str) -> Result<ApiResponse, VaultError> {
        let path = self.path(raw_path);
        // Disabling an auth method requires `sudo` at `sys/auth`, so it must not be possible through
        // `sys/mounts`.
        if self == Self::Secrets && path.starts_with(Self::Auth.prefix()) {
            return Err(invalid(format!("cannot unmount {path:?}")));
        }
        let (namespace, deadline) = (&call.address.namespace, call.deadline());
        let mounts = &call.app.mounts;
        mounts.disable(&call.caller, namespace, &path, deadline).await?;
        Ok(envelope::no_content(&call.caller, &[]))
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Secrets => "",
            Self::Auth => "auth/",
        }
    }

    /// The mount's path within the namespace, with a trailing slash.
    fn path(self, raw_path: &str) -> String {
        format!("{}{}/", self.prefix(), raw_path.trim_matches('/'))
    }
}

async fn tune(
    call: &Call,
    path: &str,
    request: &MountRequest,
    ids: Option<&MountIds>,
) -> Result<ApiResponse, VaultError> {
    let (warnings, lacks_audit) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let change = |existing_mount: &LocatedMount| {
        let mut mount = request.tune_mount(existing_mount).map_err(into_operation_error)?;
        if let Some(ids) = ids {
            ids.tune(&mut mount)?;
        }
        call.app.mounts.check_repeated_read_window(&mount)?;
        if !read_window::may_set(call, existing_mount.mount.config.repeated_read_window, &mount) {
            lacks_audit.store(true, Ordering::Relaxed);
            return Err(OperationError::Denied);
        }
        let mut warnings = warnings.lock().unwrap_or_else(PoisonError::into_inner);
        *warnings = mount_config::warnings(&mount);
        if mount.engine != existing_mount.mount.engine {
            warnings.push("Upgraded mount from version 1 to version 2.".to_owned());
        }
        Ok(mount)
    };
    let (caller, mounts) = (&call.caller, &call.app.mounts);
    let (namespace, deadline) = (&call.address.namespace, call.deadline());
    match mounts.tune(caller, namespace, path, change, deadline).await {
        Err(OperationError::NotFound) => {
            let reason = format!("tune of path {path:?} failed: no mount entry found");
            Err(invalid(reason))
        }
        Err(_) if lacks_audit.load(Ordering::Relaxed) => Err(read_window::deny(call, path).await),
        Err(error) => Err(error.into()),
        Ok(()) => {
            let warnings = warnings.lock().unwrap_or_else(PoisonError::into_inner);
            Ok(envelope::no_content(caller, &warnings))
        }
    }
}

/// Audits the lookup and returns all mounts of the namespace.
pub(super) async fn audited_list(
    call: &Call,
    description: &str,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    call.audit_lookup(description).await?;
    let (mounts, namespace) = (&call.app.mounts, &call.address.namespace);
    mounts.all(namespace, call.deadline()).await
}

/// A mount as a read returns it.
pub(super) fn render_mount(located_mount: &LocatedMount) -> Value {
    let mount = &located_mount.mount;
    let flag = |name| mount.kept.get(name).copied().unwrap_or_default();
    let mut view = json!({
        "accessor": mount.accessor,
        "config": mount_config::render(mount),
        "description": mount.description,
        "external_entropy_access": flag("external_entropy_access"),
        "local": flag("local"),
        "options": read_window::render_options(mount),
        "plugin_version": "",
        "running_plugin_version": "",
        "running_sha256": "",
        "seal_wrap": flag("seal_wrap"),
        "type": mount.type_name(),
        "uuid": mount.uuid,
    });
    if let Some(accessor) = mount.imported_accessor.as_deref().filter(|_| mount.is_setec()) {
        view["accessor"] = accessor.into();
        view["store"] = mount.accessor.as_str().into();
    }
    if !located_mount.is_built_in() {
        view["deprecation_status"] = "supported".into();
    }
    view
}

/// A mount's settings as `tune` returns them, with the effective default TTLs.
fn render_tuning(located_mount: &LocatedMount) -> Value {
    let (mount, system_max_s) = (&located_mount.mount, MAX_TTL.as_secs());
    let effective_ttl_s = |ttl_s| if ttl_s == 0 { system_max_s } else { ttl_s };
    let max = effective_ttl_s(mount.config.max_lease_ttl);
    let mut view = mount_config::render(mount);
    view[mount_config::DEFAULT_LEASE_TTL] = effective_ttl_s(mount.config.default_lease_ttl).min(max).into();
    view[mount_config::MAX_LEASE_TTL] = max.into();
    view["description"] = mount.description.as_str().into();
    // Vault nests the lockout settings only in the mount table.
    if let Some(view) = view.as_object_mut()
        && let Some(Value::Object(lockout_settings)) = view.remove(LockoutSettings::FIELD)
    {
        view.extend(lockout_settings);
    }
    if let Some(options) = read_window::render_options(mount).filter(|options| !options.is_empty()) {
        view["options"] = json!(options);
    }
    view
}
