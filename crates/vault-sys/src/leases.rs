//! `sys/leases/`: looks up, lists and revokes leases. A lease ID starts with the path that issued it. Only
//! service tokens and wrapping tokens have leases, and tokens are renewed at `auth/token/`.

use super::{
    lease_lookup::{done, find, folder},
    revoke_prefix::revoke_prefix,
};
use conclave_api::Answer;
use conclave_cluster::model::{Action, LeaseId};
use conclave_service::leases::{Indexed, PathScan, Token};
use conclave_vault::{
    address::Address,
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    lease_id::{ID, asked},
    listing::{self, LISTED_MAX},
    query,
    routes::{At, Field, Kind, RouteOptions, field},
    times, token_namespace, wrapping,
};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) fn routes() -> Vec<(&'static str, At)> {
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
        At::new("Lists the leases below a prefix.")
            .list(List, list)
            .with_options(RouteOptions::REQUIRES_SUDO)
    };
    let renewed = || {
        At::new("Not supported: renew tokens at `auth/token/renew`.")
            .write(Renew, renew)
            .fields(&[LEASE, INCREMENT])
            .with_options(RouteOptions::UNAUDITED)
    };
    let revoked = || {
        At::new("Revokes a lease and its children.")
            .write(Revoke, revoke)
            .fields(&[LEASE, SYNC])
    };
    let prefix_revoked = || {
        At::new("Revokes all leases below a prefix.")
            .write(Revoke, revoke_prefix)
            .fields(&[SYNC])
            .with_options(RouteOptions::REQUIRES_SUDO)
    };
    vec![
        (
            "/sys/leases/lookup",
            At::new("Looks up a lease. A list returns the top-level prefixes.")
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
            At::new("Lists irrevocable leases. There are never any.")
                .read(Info, irrevocable)
                .with_options(RouteOptions {
                    is_unaudited: true,
                    ..RouteOptions::REQUIRES_SUDO
                }),
        ),
        (
            "/sys/leases/count",
            At::new("Counts irrevocable leases. There are never any.")
                .read(Info, irrevocable)
                .with_options(RouteOptions::UNAUDITED),
        ),
        (
            "/sys/leases/tidy",
            At::new("Does nothing: expired leases are removed automatically.").write(Info, tidy),
        ),
    ]
}

/// The last segment of a lease's ID. The path that issued the lease precedes it.
fn name(lease: LeaseId, address: &Address) -> String {
    format!("h{lease}{}", token_namespace::id_suffix(&address.namespace))
}

/// The lease ID in the body or in the path.
fn named(fields: &Fields, address: &Address) -> Result<String, Refusal> {
    let in_body = fields.string(ID)?.filter(|id| !id.is_empty());
    let in_body = in_body.as_ref().map(|id| id.as_str());
    match (in_body, asked(address.rest()).1) {
        // Policies authorized the path, so the body must not redirect the request to another lease.
        (Some(in_body), Some(in_path)) if in_body != in_path => {
            Err(Refusal::field(ID, "it differs from the lease ID in the path"))
        }
        (Some(id), _) | (None, Some(id)) => Ok(id.to_owned()),
        (None, None) => Err(invalid("lease_id must be specified")),
    }
}

async fn lookup(call: Call, body: Body) -> Result<Answer, Refusal> {
    let address = &call.address;
    let found = find(&call, &named(&Fields::read(&body)?, address)?).await?;
    let found = found.ok_or_else(|| invalid("invalid lease"))?;
    found.record_lookup(&call.edge, &call.caller).await?;
    let found = found.description();
    let left_s = found
        .ends_ms
        .map(|ends_ms| ends_ms.saturating_sub(found.seen_ms) / 1_000);
    let mut shown = json!({
        "id": format!("{}/{}", found.content.path, name(found.id, address)),
        "issue_time": times::time(found.made_ms),
        "expire_time": found.ends_ms.map(times::time),
        "last_renewal": found.last_renewal_ms().map(times::time),
        "path": found.content.path,
        "renewable": found.content.is_renewable,
        "ttl": left_s.unwrap_or(0),
    });
    if !address.namespace.is_root() {
        shown["namespace_path"] = format!("{}/", address.namespace.path.as_str()).into();
    }
    Ok(envelope::answer(&call.caller, &shown))
}

/// Lists the next segment of the lease IDs below a prefix.
async fn list(call: Call) -> Result<Answer, Refusal> {
    let (address, leases) = (&call.address, &call.edge.leases);
    leases
        .record_listing::<Token>(&call.caller, call.deadline())
        .await?;
    let (folder, mut keys) = (folder(asked(address.rest()).1), BTreeSet::new());
    let tokens = leases
        .scan::<Token>(call.home(), &folder, call.deadline())
        .await?;
    add_keys(&call, tokens, &folder, &mut keys).await?;
    let wrapped = wrapping::scan(&call.edge, &address.namespace, &folder).await?;
    add_keys(&call, wrapped, &folder, &mut keys).await?;
    listing::answer(&call, keys.into_iter().collect())
}

async fn add_keys<T: Indexed>(
    call: &Call,
    mut scan: PathScan<'_, T>,
    folder: &str,
    keys: &mut BTreeSet<String>,
) -> Result<(), Refusal> {
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        let below = below(lease.content.path(), folder).unwrap_or_default();
        if let Some((first, _)) = below.split_once('/') {
            keys.insert(format!("{first}/"));
            scan.skip_subdirectory(&lease);
        } else {
            keys.insert(name(lease.id, &call.address));
        }
        if keys.len() > LISTED_MAX {
            return Err(listing::too_many());
        }
    }
    Ok(())
}

/// The subdirectories between `folder` and a lease that `path` issued, such as `login/`. `None` if the lease
/// is not below `folder`.
fn below(path: &str, folder: &str) -> Option<String> {
    format!("{path}/").strip_prefix(folder).map(str::to_owned)
}

/// Always fails, with the reason: tokens are renewed at `auth/token/`.
async fn renew(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    fields.lifetime("increment")?;
    let found = find(&call, &named(&fields, &call.address)?).await?;
    Err(invalid(match found {
        None => "lease not found",
        Some(found) if !found.description().content.is_renewable => "lease is not renewable",
        Some(_) => "tokens cannot be renewed through this endpoint",
    }))
}

async fn revoke(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let sync = fields.flag("sync")?;
    if let Some(found) = find(&call, &named(&fields, &call.address)?).await? {
        found.revoke(&call.edge, &call.caller).await?;
    }
    Ok(done(sync))
}

/// Lists or counts irrevocable leases, of which there are none. No other `type` is supported.
async fn irrevocable(call: Call) -> Result<Answer, Refusal> {
    let wanted = query::parameter(call.query(), "type").unwrap_or_default();
    if !wanted.eq_ignore_ascii_case("irrevocable") {
        return Err(Refusal::field("type", "it must be irrevocable"));
    }
    let none = json!({ "lease_count": 0, "counts": {}, "leases": [] });
    Ok(envelope::answer(&call.caller, &none))
}

async fn tidy(call: Call) -> Answer {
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
        let below = |path, prefix| below(path, &folder(prefix));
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
