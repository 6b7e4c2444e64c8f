//! `sys/internal/ui/people-mounts`: selects the auth mounts at which a person may be able to log in, for an offboarding.

use super::role_mounts::{self, RoleSelection};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    mount_access::{MountAccess, MountScope, auth_kind},
    policies::visibility::{may, may_read_all},
    routes::{RouteOptions, RouteSpec},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_proto::kinds::AuthKind;
use conclave_service::mounts::Engine;
use conclave_vault_policy::Operation;
use serde_json::json;

static PEOPLE: MountScope = MountScope {
    name: "logins of people",
    directory: "auth/",
    has_engine: |engine| is_for_people(engine) || depends_on_roles(engine) || engine == Engine::Unsupported,
    is_open: |call, _, mount, kind| {
        let directory = role_mounts::directory(mount, kind);
        may(call, Operation::List, &directory) && may_read_all(call, &directory, false)
    },
};

fn is_for_people(engine: Engine) -> bool {
    use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
    match auth_kind(engine) {
        Some(Userpass | Ldap | Github | Oidc | Cert) => true,
        Some(Jwt | Aws | Approle | Kubernetes | Token) | None => false,
    }
}

/// Whether a method is for people only if it has a role that no application owns.
pub(super) fn depends_on_roles(engine: Engine) -> bool {
    matches!(auth_kind(engine), Some(AuthKind::Jwt | AuthKind::Aws))
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The auth methods at which a person may be able to log in.");
    let spec = spec
        .read(Action::List, read)
        .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE);
    ("/sys/internal/ui/people-mounts", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("the auth methods for people").await?;
    let sees_all_mounts = role_mounts::sees_all_mounts(&call);
    let access = MountAccess::new(&call, &call.address.namespace, &PEOPLE, sees_all_mounts).await?;
    let mut mounts = access.open_mounts(&call, is_for_people).await?;
    let roles = role_mounts::search(&call, &access, RoleSelection::People).await?;
    mounts.extend(roles.into_iter().map(|(_, mount)| mount));
    let mounts = role_mounts::describe(&access.with_restricted(mounts));
    let result = json!({ "mounts": mounts, "sees_all_mounts": sees_all_mounts });
    Ok(envelope::ok(&call.caller, &result))
}
