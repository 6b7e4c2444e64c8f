//! `sys/internal/ui/certificate-mounts`: selects the PKI and SSH mounts that an offboarding must ask about some entities.
//!
//! Any token may ask. A mount whose lists it may not read is selected whatever it contains.

use conclave_api::{ApiResponse, query::Query};
use conclave_cluster::model::Action;
use conclave_proto::kinds::EngineKind;
use conclave_service::mounts::Engine;
use conclave_types::name::NamespacePath;
use conclave_vault::{
    call::Call,
    envelope,
    errors::VaultError,
    mount_access::{MountAccess, MountScope, engine_kind},
    policies::visibility::may_in,
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_policy::Operation;
use serde_json::json;

const ENTITIES_MAX: usize = 200;

static PKI_LISTS: MountScope = MountScope {
    name: "PKI lists",
    directory: "",
    has_engine: |engine| engine_kind(engine) == Some(EngineKind::Pki) || engine == Engine::Unsupported,
    is_open: |call, namespace, mount, _| {
        let may_list = |list: &&str| may_search(call, namespace, Operation::List, &format!("{mount}{list}"));
        // A `deny` on Vault's list of certificates also applies to the inventory.
        let (acl, vault_list) = (call.bearer.acl(), format!("{mount}certs/"));
        !acl.is_some_and(|acl| acl.has_deny(namespace, &vault_list))
            && may_search(call, namespace, Operation::Read, &format!("{mount}inventory"))
            && ["eab/", "acme/mgmt/account/keyid/"].iter().all(may_list)
    },
};
static SSH_LISTS: MountScope = MountScope {
    name: "SSH lists",
    directory: "",
    has_engine: |engine| engine_kind(engine) == Some(EngineKind::Ssh),
    is_open: |call, namespace, mount, _| {
        may_search(call, namespace, Operation::Read, &format!("{mount}inventory"))
    },
};

/// Whether the caller could send this request with any parameters, and see its whole response.
fn may_search(call: &Call, namespace: &NamespacePath, operation: Operation, path: &str) -> bool {
    let acl = call.bearer.acl();
    may_in(call, namespace, operation, path)
        && !acl.is_some_and(|acl| acl.restricts_parameters(namespace, path))
}

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The PKI and SSH mounts that an offboarding must ask about these entities.");
    let spec = spec
        .read(Action::List, read)
        .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE);
    ("/sys/internal/ui/certificate-mounts", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let query = Query::parse(call.query().unwrap_or_default());
    let entity_ids = Vec::from_iter(query.values("entity").map(str::to_owned));
    if entity_ids.len() > ENTITIES_MAX {
        return Err(VaultError::field(
            "entity",
            format!("give at most {ENTITIES_MAX}"),
        ));
    }
    call.audit_lookup("the mounts that issued certificates to some entities")
        .await?;
    let (mut open_mounts, mut mounts) = (Vec::new(), Vec::new());
    for scope in [&PKI_LISTS, &SSH_LISTS] {
        for access in MountAccess::in_each_namespace(&call, scope).await? {
            open_mounts.extend(access.open_mounts(&call, scope.has_engine).await?);
            mounts.extend(access.with_restricted([]));
        }
    }
    mounts.extend(conclave_certificates::mounts_used_by(&call.app, open_mounts, entity_ids).await?);
    mounts.sort_by(|mount, other| {
        (&mount.namespace.path, &mount.path).cmp(&(&other.namespace.path, &other.path))
    });
    let mounts = Vec::from_iter(mounts.iter().map(|mount| {
        json!({ "namespace": mount.namespace.path.as_str(), "path": mount.path, "type": mount.mount.type_name() })
    }));
    Ok(envelope::ok(&call.caller, &json!({ "mounts": mounts })))
}
