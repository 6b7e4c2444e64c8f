//! `sys/internal/ui/user-mounts`: selects the userpass mounts that a search for people must ask, as `role_mounts` does for roles.

use super::{
    role_mounts::{self, RoleSelection},
    user_search::ENTITIES_PATH,
};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    identity::holders::entity_of_alias,
    listing,
    mount_access::{MountAccess, MountScope, auth_kind},
    policies::visibility::{may, may_read_all},
    query,
    routes::{RouteOptions, RouteSpec},
    search::{self, SearchBounds},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_proto::kinds::AuthKind;
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use conclave_vault_policy::Operation;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

/// Asking this many mounts costs less than comparing the names of their users.
const FEW_MOUNTS: usize = 8;
/// A mount with more matches is selected unchecked, because its own list checks them anyway.
const CHECKED_USERS_MAX: usize = 64;
const NAMES_MAX: usize = 1_000;

static USER_LISTS: MountScope = MountScope {
    name: "user lists",
    directory: "auth/",
    has_engine: is_userpass,
    is_open: |call, _, mount, _| {
        may(call, Operation::List, &format!("{mount}users/")) && may(call, Operation::List, ENTITIES_PATH)
    },
};
static USER_READS: MountScope = MountScope {
    name: "user reads",
    directory: "auth/",
    has_engine: is_userpass,
    is_open: |call, _, mount, _| may_read_all(call, &format!("{mount}users/"), false),
};

fn is_userpass(engine: Engine) -> bool {
    auth_kind(engine) == Some(AuthKind::Userpass)
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The userpass methods that a search for people must ask.");
    let spec = spec
        .read(Action::List, read)
        .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE);
    ("/sys/internal/ui/user-mounts", spec)
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let (names, is_exact) = (
        search::parameters(&call, "search"),
        query::flag_parameter(call.query(), "exact")?,
    );
    if names.len() > if is_exact { NAMES_MAX } else { 1 } {
        return Err(VaultError::field(
            "search",
            format!("give one, or with exact at most {NAMES_MAX}"),
        ));
    }
    listing::limit(&call)?;
    call.audit_lookup("the auth methods that have a user").await?;
    let sees_all_mounts = role_mounts::sees_all_mounts(&call);
    let scope = if is_exact { &USER_READS } else { &USER_LISTS };
    let access = MountAccess::new(&call, &call.address.namespace, scope, sees_all_mounts).await?;
    let (mounts, next) = match is_exact {
        true => (with_names(&call, &access, &names).await?, None),
        false => without_entity(&call, &access, &names.concat().to_lowercase()).await?,
    };
    let mounts = role_mounts::describe(&access.with_restricted(mounts));
    let result = json!({ "mounts": mounts, "next": next, "sees_all_mounts": sees_all_mounts });
    Ok(envelope::ok(&call.caller, &result))
}

/// The open mounts that have a user with one of these names.
async fn with_names(
    call: &Call,
    access: &MountAccess,
    names: &[String],
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let mut mounts = Vec::new();
    for name in names.iter().map(|name| name.to_lowercase()) {
        let selection = RoleSelection::Names {
            prefix: &format!("{name} "),
            after: "",
            limit: usize::MAX,
            is_match: &|_, user, _| user == name,
        };
        let users = role_mounts::search(call, access, selection).await?;
        mounts.extend(users.into_iter().map(|(_, mount)| mount));
    }
    Ok(mounts)
}

/// At least the first open mounts from the accessor `from` on that have a user whose name contains `text`, and who has no entity.
/// Also the accessor at which the search continues, if it has stopped.
async fn without_entity(
    call: &Call,
    access: &MountAccess,
    text: &str,
) -> Result<(Vec<Arc<LocatedMount>>, Option<String>), VaultError> {
    let (app, first_accessor) = (
        &call.app,
        query::parameter(call.query(), "from").unwrap_or_default(),
    );
    let is_wanted = |accessor: &str| *accessor >= *first_accessor && access.open_mount(accessor).is_some();
    let mounts = app
        .mounts
        .of_type(&call.address.namespace, is_userpass, call.deadline())
        .await?;
    let mounts = mounts
        .into_iter()
        .filter(|mount| is_wanted(&mount.mount.accessor));
    let first_mounts = Vec::from_iter(mounts.take(FEW_MOUNTS + 1));
    if first_mounts.len() <= FEW_MOUNTS {
        return Ok((first_mounts, None));
    }
    let selection = RoleSelection::Names {
        prefix: "",
        after: "",
        limit: usize::MAX,
        is_match: &|accessor, name, _| name.contains(text) && is_wanted(accessor),
    };
    let mut users_by_accessor = BTreeMap::<String, Vec<String>>::new();
    for (name, mount) in role_mounts::search(call, access, selection).await? {
        users_by_accessor
            .entry(mount.mount.accessor.clone())
            .or_default()
            .push(name);
    }
    let (bounds, mut mounts) = (SearchBounds::begin(call, None)?, Vec::new());
    while let Some((accessor, mut names)) = users_by_accessor.pop_first() {
        let mut is_selected = names.len() > CHECKED_USERS_MAX;
        while !is_selected && let Some(name) = names.pop() {
            is_selected = entity_of_alias(app, call.namespace_path(), &accessor, &name)
                .await?
                .is_none();
        }
        mounts.extend(access.open_mount(&accessor).filter(|_| is_selected).cloned());
        if bounds.is_reached(mounts.len()) {
            break;
        }
    }
    Ok((mounts, users_by_accessor.into_keys().next()))
}
