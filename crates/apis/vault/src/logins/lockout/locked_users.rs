//! The `sys/locked-users` routes, which list and unlock locked-out users.

use super::{Failures, LockoutSettings, handle};
use crate::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    query,
    routes::{Kind, RouteSpec, field},
};
use axum::extract::Path;
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_service::{
    leases::{Lease, LeaseSelector},
    operations::OperationError,
};
use serde::Serialize;
use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

/// The maximum number of users in the response.
const LISTED_MAX: usize = 10_000;

/// The routes, which the `sys/` backend serves.
pub fn routes() -> Vec<(&'static str, RouteSpec)> {
    vec![
        (
            "/sys/locked-users",
            RouteSpec::new("Lists the users who are locked out after failed logins.")
                .read(Action::Info, show)
                .fields(&[field(
                    "mount_accessor",
                    Kind::Text,
                    "Lists only the users of this mount.",
                )]),
        ),
        (
            "/sys/locked-users/{accessor}/unlock/{*alias}",
            RouteSpec::new("Unlocks a user.").write(Action::Revoke, unlock),
        ),
    ]
}

async fn show(call: Call) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct Mount<'a> {
        mount_accessor: &'a str,
        counts: usize,
        alias_identifiers: Vec<&'a str>,
    }
    #[derive(Serialize)]
    struct Namespace<'a> {
        namespace_id: &'a str,
        namespace_path: String,
        counts: usize,
        mount_accessors: Vec<Mount<'a>>,
    }
    #[derive(Serialize)]
    struct LockedUsers<'a> {
        by_namespace: [Namespace<'a>; 1],
        total: usize,
    }
    let deadline = call.deadline();
    let only = query::parameter(call.query(), "mount_accessor").filter(|only| !only.is_empty());
    call.app
        .leases
        .record_listing::<Failures>(&call.caller, deadline)
        .await?;
    let namespace = &call.address.namespace;
    let mounts_by_accessor = call.app.mounts.by_accessor(namespace, deadline).await?;
    let mut locked_out: Vec<Arc<str>> = Vec::new();
    let take = |failures: Lease<Failures>| {
        let accessor = failures.handle.split('/').next().unwrap_or_default();
        let located_mount = mounts_by_accessor.get(accessor);
        let settings = located_mount.map(|located_mount| LockoutSettings::effective(&located_mount.mount));
        if settings.is_some_and(|settings| failures.content.is_locked_out(settings, failures.seen_ms)) {
            locked_out.push(failures.handle);
        }
        match locked_out.len() < LISTED_MAX {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    call.app
        .leases
        .each(call.namespace_path(), None, take, deadline)
        .await?;
    let mut aliases_by_mount: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (accessor, alias) in locked_out.iter().filter_map(|handle| handle.split_once('/')) {
        if only.as_ref().is_none_or(|only| only == accessor) {
            aliases_by_mount.entry(accessor).or_default().push(alias);
        }
    }
    let mut mounts: Vec<Mount<'_>> = aliases_by_mount
        .into_iter()
        .map(|(mount_accessor, mut alias_identifiers)| {
            alias_identifiers.sort_unstable();
            Mount {
                mount_accessor,
                counts: alias_identifiers.len(),
                alias_identifiers,
            }
        })
        .collect();
    mounts.sort_by_key(|mount| std::cmp::Reverse(mount.counts));
    let total = mounts.iter().map(|mount| mount.counts).sum();
    let namespaces = [Namespace {
        namespace_id: namespace.id(),
        namespace_path: match namespace.path.as_str() {
            "" => String::new(),
            path => format!("{path}/"),
        },
        counts: total,
        mount_accessors: mounts,
    }];
    Ok(envelope::ok(
        &call.caller,
        &LockedUsers {
            by_namespace: namespaces,
            total,
        },
    ))
}

async fn unlock(
    call: Call,
    Path((accessor, alias)): Path<(String, String)>,
) -> Result<ApiResponse, VaultError> {
    if alias.contains(char::is_control) {
        return Err(invalid("an alias cannot contain control characters"));
    }
    let (handle, deadline) = (handle(&accessor, &alias), call.deadline());
    let failures =
        call.app
            .leases
            .find_now::<Failures>(call.namespace_path(), LeaseSelector::Handle(&handle), deadline);
    if let Some(failures) = failures.await? {
        match call
            .app
            .leases
            .revoke(&call.caller, &failures, false, deadline)
            .await
        {
            // The lockout expired in the meantime.
            Ok(()) | Err(OperationError::NotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(envelope::no_content(&call.caller, &[]))
}
