//! `sys/internal/ui/token-leases`: the database and AWS accounts that some tokens obtained, without asking each mount.
//!
//! Any token may ask. It gets the accounts of the mounts whose `reports/users` it could read, and the names of the other mounts.

use conclave_api::{ApiResponse, query::Query};
use conclave_cluster::model::Action;
use conclave_effects::Effect;
use conclave_proto::kinds::EngineKind;
use conclave_service::{
    leases::{LeaseSelector, Token},
    mounts::Engine,
};
use conclave_vault::{
    call::Call,
    envelope,
    errors::VaultError,
    mount_access::{MountAccess, MountScope, engine_kind},
    routes::{RouteOptions, RouteSpec},
    times::format_time,
};
use conclave_vault_policy::{Operation, Parameters, Request};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const ACCESSORS_MAX: usize = 200;
/// One more than a task lists, so that it can tell that there are too many.
const ACCOUNTS_PER_MOUNT_MAX: usize = 201;

static ACCOUNT_REPORTS: MountScope = MountScope {
    name: "account reports",
    directory: "",
    has_engine: |engine| engine_kind(engine).is_some_and(|kind| kind.traits().has_external_effects),
    is_open: |call, namespace, mount, _| {
        let request = Request {
            namespace,
            path: &format!("{mount}reports/users"),
            operation: Operation::Read,
            parameters: Parameters::Query("limit=10000"),
            wrap_for: None,
        };
        let acl = call.bearer.acl();
        acl.is_none_or(|acl| acl.decide(&request).is_some_and(|decision| decision.with_sudo))
    },
};

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new(
        "The accounts that these tokens obtained, in the mounts whose reports the token may read.",
    );
    let spec = spec
        .read(Action::Info, search)
        .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE);
    ("/sys/internal/ui/token-leases", spec)
}

async fn search(call: Call) -> Result<ApiResponse, VaultError> {
    let query = Query::parse(call.query().unwrap_or_default());
    let accessors = Vec::from_iter(query.values("accessor"));
    if accessors.len() > ACCESSORS_MAX {
        return Err(VaultError::field(
            "accessor",
            format!("give at most {ACCESSORS_MAX}"),
        ));
    }
    call.audit_lookup("the leases of some tokens").await?;
    let (app, top, deadline) = (&call.app, &call.address.namespace, call.deadline());
    let mut token_ids = BTreeSet::new();
    for accessor in accessors {
        let token = app
            .leases
            .find::<Token>(&top.home, LeaseSelector::Handle(accessor), 0, deadline);
        token_ids.extend(token.await?.map(|token| token.id));
    }
    let mut effects = conclave_effects::obtained_by(app, token_ids).await?;
    effects.sort_by(|effect, other| effect.name.cmp(&other.name));

    let (mut reports, mut has_aws) = (Vec::new(), false);
    let is_aws = |engine: Engine| engine_kind(engine) == Some(EngineKind::Aws);
    for access in MountAccess::in_each_namespace(&call, &ACCOUNT_REPORTS).await? {
        reports.extend(reports_of(&call, &access, &effects));
        let mounts = access.with_restricted(access.open_mounts(&call, is_aws).await?);
        has_aws |= mounts.iter().any(|mount| is_aws(mount.mount.engine));
    }
    Ok(envelope::ok(
        &call.caller,
        &json!({ "mounts": reports, "has_aws": has_aws }),
    ))
}

/// One for each restricted mount of a namespace, and for each open one with some of these accounts.
fn reports_of(call: &Call, access: &MountAccess, effects: &[Effect]) -> Vec<Value> {
    let mut accounts_by_accessor = BTreeMap::<&str, Vec<Value>>::new();
    for effect in effects {
        if *effect.namespace_home() != access.namespace.home || access.open_mount(effect.accessor()).is_none()
        {
            continue;
        }
        let accounts = accounts_by_accessor.entry(effect.accessor()).or_default();
        if accounts.len() < ACCOUNTS_PER_MOUNT_MAX {
            accounts.push(json!({
                "username": effect.name,
                "lease_id": effect.lease_id,
                "obtained_by": effect.obtained_by,
                "expire_time": effect.expires_ms.map(format_time),
            }));
        }
    }
    let open_mounts = accounts_by_accessor
        .keys()
        .filter_map(|accessor| access.open_mount(accessor));
    let mounts = access.with_restricted(open_mounts.cloned());
    Vec::from_iter(mounts.iter().map(|mount| {
        // One use of a token does not stand for several reports.
        let accounts = accounts_by_accessor.remove(mount.mount.accessor.as_str());
        let accounts = accounts.filter(|_| !call.bearer.has_use_limit());
        json!({ "namespace": access.namespace.path.as_str(), "path": mount.path, "users": accounts })
    }))
}
