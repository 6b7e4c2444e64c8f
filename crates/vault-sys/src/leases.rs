//! `sys/leases/`: looks up, lists and revokes leases. A lease ID starts with the path that issued it. Only
//! service tokens and wrapping tokens have leases, and tokens are renewed at `auth/token/`.

use super::{
    lease_lookup::{find, normalize_prefix, revocation_response},
    revoke_prefix::revoke_prefix,
};
use conclave_api::ApiResponse;
use conclave_cluster::model::{Action, LeaseId};
use conclave_service::leases::{PathIndexed, PathScan, Token};
use conclave_vault::{
    address::MountAddress,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    lease_id::{ID, split_lease_path},
    listing::{self, LISTED_MAX},
    query,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
    times, token_namespace, wrapping,
};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Info, List, Renew, Revoke};
    const LEASE: Field = field(ID, Kind::Text, "The lease ID: `auth/approle/login/h…`.");
    const INCREMENT: Field =
        field("increment", Kind::Duration, "No lease can be renewed here.").rejected_by_handler();
    const SYNC: Field = field(
        "sync",
        Kind::Flag,
        "Whether to wait for the revocation. It is always complete when the response is sent.",
    )
    .informational();
    let listed = || {
        RouteSpec::new("Lists the leases below a prefix.")
            .list(List, list)
            .with_options(RouteOptions::REQUIRES_SUDO)
    };
    let renewed = || {
        RouteSpec::new("Not supported: renew tokens at `auth/token/renew`.")
            .write(Renew, renew)
            .fields(&[LEASE, INCREMENT])
            .with_options(RouteOptions::UNAUDITED)
    };
    let revoked = || {
        RouteSpec::new("Revokes a lease and its children.")
            .write(Revoke, revoke)
            .fields(&[LEASE, SYNC])
    };
    let prefix_revoked = || {
        RouteSpec::new("Revokes all leases below a prefix.")
            .write(Revoke, revoke_prefix)
            .fields(&[SYNC])
            .with_options(RouteOptions::REQUIRES_SUDO)
    };
    vec![
        (
            "/sys/leases/lookup",
            RouteSpec::new("Looks up a lease. A list returns the top-level prefixes.")
                .write(Info, lookup)
                .list(List, list)
                .fields(&[LEASE])
                .with_options(RouteOptions::LIST_REQUIRES_SUDO),
        ),
        ("/sys/leases/lookup/", listed()),
        ("/sys/leases/lookup/{*prefix}", listed()),
        ("/sys/leases/renew", renewed()),
        ("/sys/leases/renew/{*id}", renewed()),
        ("/sys/renew", renewed()),
        ("/sys/renew/{*id}", renewed()),
        ("/sys/leases/revoke", revoked()),
        ("/sys/leases/revoke/{*id}", revoked()),
        ("/sys/revoke", revoked()),
        ("/sys/revoke/{*id}", revoked()),
        ("/sys/leases/revoke-prefix/{*prefix}", prefix_revoked()),
        ("/sys/revoke-prefix/{*prefix}", prefix_revoked()),
        ("/sys/leases/revoke-force/{*prefix}", prefix_revoked()),
        ("/sys/revoke-force/{*prefix}", prefix_revoked()),
        (
            "/sys/leases",
            RouteSpec::new("Lists irrevocable leases. There are never any.")
                .read(Info, irrevocable)
                .with_options(RouteOptions {
                    is_unaudited: true,
                    ..RouteOptions::REQUIRES_SUDO
                }),
        ),
        (
            "/sys/leases/count",
            RouteSpec::new("Counts irrevocable leases. There are never any.")
                .read(Info, irrevocable)
                .with_options(RouteOptions::UNAUDITED),
        ),
        (
            "/sys/leases/tidy",
            RouteSpec::new("Does nothing: expired leases are removed automatically.").write(Info, tidy),
        ),
    ]
}

/// The last segment of a lease's ID. The path that issued the lease precedes it.
fn lease_id_segment(lease: LeaseId, address: &MountAddress) -> String {
    format!("h{lease}{}", token_namespace::id_suffix(&address.namespace))
}

/// The lease ID in the body or in the path.
fn requested_lease_id(fields: &Fields, address: &MountAddress) -> Result<String, VaultError> {
    let in_body = fields.string(ID)?.filter(|id| !id.is_empty());
    let in_body = in_body.as_ref().map(|id| id.as_str());
    match (in_body, split_lease_path(address.rest()).1) {
        // Policies authorized the path, so the body must not redirect the request to another lease.
        (Some(in_body), Some(in_path)) if in_body != in_path => {
            Err(VaultError::field(ID, "it differs from the lease ID in the path"))
        }
        (Some(id), _) | (None, Some(id)) => Ok(id.to_owned()),
        (None, None) => Err(invalid("lease_id must be specified")),
    }
}

async fn lookup(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let address = &call.address;
    let found = find(&call, &requested_lease_id(&Fields::read(&body)?, address)?).await?;
    let found = found.ok_or_else(|| invalid("invalid lease"))?;
    found.audit_lookup(&call.app, &call.caller).await?;
    let found = found.describe();
    let left_s = found
        .ends_ms
        .map(|ends_ms| ends_ms.saturating_sub(found.seen_ms) / 1_000);
    let mut shown = json!({
        "id": format!("{}/{}", found.content.path, lease_id_segment(found.id, address)),
        "issue_time": times::format_time(found.made_ms),
        "expire_time": found.ends_ms.map(times::format_time),
        "last_renewal": found.last_renewal_ms().map(times::format_time),
        "path": found.content.path,
        "renewable": found.content.is_renewable,
        "ttl": left_s.unwrap_or(0),
    });
    if !address.namespace.is_root() {
        shown["namespace_path"] = format!("{}/", address.namespace.path.as_str()).into();
    }
    Ok(envelope::ok(&call.caller, &shown))
}

/// Lists the next segment of the lease IDs below a prefix.
async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let (address, leases) = (&call.address, &call.app.leases);
    leases
        .record_listing::<Token>(&call.caller, call.deadline())
        .await?;
    let (folder, mut keys) = (
        normalize_prefix(split_lease_path(address.rest()).1),
        BTreeSet::new(),
    );
    let tokens = leases
        .scan::<Token>(call.namespace_path(), &folder, call.deadline())
        .await?;
    add_keys(&call, tokens, &folder, &mut keys).await?;
    let wrapped = wrapping::scan(&call.app, &address.namespace, &folder).await?;
    add_keys(&call, wrapped, &folder, &mut keys).await?;
    listing::list_response(&call, keys.into_iter().collect())
}

async fn add_keys<T: PathIndexed>(
    call: &Call,
    mut scan: PathScan<'_, T>,
    folder: &str,
    keys: &mut BTreeSet<String>,
) -> Result<(), VaultError> {
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        let below = relative_directory(lease.content.path(), folder).unwrap_or_default();
        if let Some((first, _)) = below.split_once('/') {
            keys.insert(format!("{first}/"));
            scan.skip_subdirectory(&lease);
        } else {
            keys.insert(lease_id_segment(lease.id, &call.address));
        }
        if keys.len() > LISTED_MAX {
            return Err(listing::too_many_keys_error());
        }
    }
    Ok(())
}

/// The subdirectories between `folder` and a lease that `path` issued, such as `login/`. `None` if the lease
/// is not below `folder`.
fn relative_directory(path: &str, folder: &str) -> Option<String> {
    format!("{path}/").strip_prefix(folder).map(str::to_owned)
}

/// Always fails, with the reason: tokens are renewed at `auth/token/`.
async fn renew(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    fields.lifetime("increment")?;
    let found = find(&call, &requested_lease_id(&fields, &call.address)?).await?;
    Err(invalid(match found {
        None => "lease not found",
        Some(found) if !found.describe().content.is_renewable => "lease is not renewable",
        Some(_) => "tokens cannot be renewed through this endpoint",
    }))
}

async fn revoke(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let sync = fields.flag("sync")?;
    if let Some(found) = find(&call, &requested_lease_id(&fields, &call.address)?).await? {
        found.revoke(&call.app, &call.caller).await?;
    }
    Ok(revocation_response(sync))
}

/// Lists or counts irrevocable leases, of which there are none. No other `type` is supported.
async fn irrevocable(call: Call) -> Result<ApiResponse, VaultError> {
    let wanted = query::parameter(call.query(), "type").unwrap_or_default();
    if !wanted.eq_ignore_ascii_case("irrevocable") {
        return Err(VaultError::field("type", "it must be irrevocable"));
    }
    let none = json!({ "lease_count": 0, "counts": {}, "leases": [] });
    Ok(envelope::ok(&call.caller, &none))
}

async fn tidy(call: Call) -> ApiResponse {
    envelope::accepted(
        &call.caller,
        "There is nothing to tidy: expired leases are removed automatically.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_match_whole_segments() {
        let below = |path, prefix| relative_directory(path, &normalize_prefix(prefix));
        let path = "auth/approle/login";
        for (prefix, expected) in [
            (None, Some("auth/approle/login/")),
            (Some("auth"), Some("approle/login/")),
            (Some("auth/approle/"), Some("login/")),
            (Some("auth/approle/login"), Some("")),
            (Some("auth/app"), None),
            (Some("auth/approle/login/more"), None),
        ] {
            assert_eq!(below(path, prefix).as_deref(), expected, "{prefix:?}");
        }
    }
}
