//! Keeps the URLs in certificates and ACME clients working after their mount has moved.
//!
//! A mount's record has its former paths. The mount that has a path now comes first, but a request that names its CA, by an
//! issuer's ID or in OCSP, reaches that CA.

use super::{Authority, DEFAULT_REFERENCE, Issuer, list_name};
use conclave_api::AppState;
use conclave_identity::PreconditionGranularity;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{
    address::RequestTarget, backend::Forwarding, call::PublicCall, paths::percent_decode_path,
};
use conclave_x509::{Certificate, OcspQuery};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

pub(crate) const FORWARDING: Forwarding = Forwarding {
    may_apply,
    destination,
};

/// What a published URL names within its mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Resource<'a> {
    /// The certificate, CRL or ACME directory of the issuer with this reference.
    OfIssuer(&'a str),
    Acme,
    Ocsp,
}

/// A PKI mount that is or was at the start of a path.
struct Candidate<'a> {
    mount: Arc<LocatedMount>,
    authority: Authority,
    rest: &'a str,
    resource: Resource<'a>,
}

impl<'a> Resource<'a> {
    fn parse(rest: &'a str) -> Option<Self> {
        let is_crl = |path: &str| matches!(path, "crl/pem" | "crl/delta/pem" | "crl" | "crl/delta");
        let is_acme = |path: &str| {
            let in_role = path.strip_prefix("roles/").and_then(|path| path.split_once('/'));
            let resource = in_role.map_or(path, |(_, path)| path).strip_prefix("acme/");
            resource.is_some_and(|resource| !resource.starts_with("new-eab") && !resource.starts_with("mgmt"))
        };
        if let Some((reference, path)) = rest.strip_prefix("issuer/").and_then(|path| path.split_once('/')) {
            let is_file = is_crl(path) || matches!(path, "der" | "pem" | "crl/der" | "crl/delta/der");
            return (is_file || is_acme(path)).then_some(Self::OfIssuer(reference));
        }
        if is_crl(rest)
            || matches!(
                rest,
                "ca" | "ca/pem" | "ca_chain" | "cert/ca/raw" | "cert/ca/raw/pem"
            )
        {
            return Some(Self::OfIssuer(DEFAULT_REFERENCE));
        }
        match rest == "ocsp" || rest.starts_with("ocsp/") {
            true => Some(Self::Ocsp),
            false => is_acme(rest).then_some(Self::Acme),
        }
    }
}

impl Candidate<'_> {
    /// Every mount has the URLs that name no issuer.
    fn has_resource(&self) -> bool {
        match self.resource {
            Resource::OfIssuer(DEFAULT_REFERENCE) | Resource::Acme | Resource::Ocsp => true,
            Resource::OfIssuer(reference) => self.authority.find_issuer(reference).is_some(),
        }
    }
}

/// A mount's path, followed by its former ones.
pub(crate) fn paths(mount: &LocatedMount) -> impl Iterator<Item = &String> {
    let last_move = mount.mount.moved.as_ref();
    let earlier_paths = last_move.map_or(&[][..], |last_move| &last_move.earlier_paths[..]);
    [&mount.path]
        .into_iter()
        .chain(last_move.map(|last_move| &last_move.from))
        .chain(earlier_paths)
}

/// Whether a URL's path is served for this CA, in this node's applied state. `None` if it is not a path of Vault's API. Where
/// the URL's host leads is not known.
pub(crate) async fn url_has_route(
    app: &AppState,
    url: &str,
    ca: &Certificate,
) -> Result<Option<bool>, OperationError> {
    let address = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    let path = address.and_then(|address| address.split_once('/')?.1.strip_prefix("v1/")?.split('?').next());
    let Some(path) = path.and_then(|path| percent_decode_path(path).ok()) else {
        return Ok(None);
    };
    let list = list_name(ca);
    let is_ca = |issuer: &Issuer| issuer.list_name() == list;
    let is_match =
        |other: &Candidate<'_>| other.resource != Resource::Ocsp || has_signer(&other.authority, is_ca);
    let server = find(app, &[&*path], &is_match).await?;
    Ok(Some(server.is_some_and(|server| {
        match server.resource {
            Resource::OfIssuer(reference) => server
                .authority
                .find_issuer(reference)
                .as_ref()
                .is_some_and(is_ca),
            Resource::Acme | Resource::Ocsp => has_signer(&server.authority, is_ca),
        }
    })))
}

/// Passes an OCSP request for another CA to that CA's mount, if both mounts have had the same path.
pub(crate) async fn select_responder(call: &mut PublicCall, query: &OcspQuery) -> Result<(), OperationError> {
    let mount = call.address.mounted.clone();
    let responds = |authority: &Authority| has_signer(authority, |issuer| query.is_for(&issuer.certificate));
    if responds(&Authority::local(&call.app, &mount).await?) {
        return Ok(());
    }
    let urls: Vec<String> = paths(&mount)
        .map(|path| mount.namespace.path_of(path) + "ocsp")
        .collect();
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    if let Some(other) = find(&call.app, &urls, &|other| responds(&other.authority)).await? {
        call.address.path = format!("{}ocsp", other.mount.path).into();
        call.address.namespace = other.mount.namespace.clone();
        call.address.mounted = other.mount;
    }
    Ok(())
}

fn has_signer(authority: &Authority, is_match: impl Fn(&Issuer) -> bool) -> bool {
    authority
        .issuers()
        .any(|issuer| issuer.key_id.is_some() && is_match(&issuer))
}

fn may_apply(target: &RequestTarget) -> bool {
    let path = &*target.path;
    let mut starts = path.match_indices('/').map(|(index, _)| index + 1).chain([0]);
    starts.any(|start| Resource::parse(&path[start..]).is_some())
}

fn destination<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
) -> BoxFuture<'a, Result<Option<String>, OperationError>> {
    async move {
        let path = target.namespace.path_of(&target.path);
        let server = find(app, &[path.as_str()], &|_| true).await?;
        let new_path = server.map(|server| server.mount.namespace.path_of(&server.mount.path) + server.rest);
        Ok(new_path.filter(|new_path| *new_path != path))
    }
    .boxed()
}

/// The matching mount at the first of some paths from the root namespace, or otherwise the newest that has had any of them.
async fn find<'a>(
    app: &AppState,
    full_paths: &[&'a str],
    is_match: &(dyn Fn(&Candidate<'_>) -> bool + Sync),
) -> Result<Option<Candidate<'a>>, OperationError> {
    let resolution = app.mounts.find_local(
        "",
        full_paths[0],
        PreconditionGranularity::Namespaces,
        app.deadline(),
    );
    let Some(mut resolution) = resolution.await? else {
        return Ok(None);
    };
    // Most requests end here, without a search through all mounts.
    if let Some(mount) = &resolution.mounted
        && let Some(rest) = resolution.path.get(mount.path.len()..)
        && let Some(present) = candidate(app, mount, rest).await?
        && is_match(&present)
    {
        return Ok(Some(present));
    }
    // A namespace can have taken a former path of its parent's mount.
    resolution.above.push(resolution.namespace);
    let mut candidates = Vec::new();
    for namespace in &resolution.above {
        for mount in app.mounts.all(namespace, app.deadline()).await? {
            if let Some(rest) = former_rest(&mount, full_paths) {
                candidates.extend(candidate(app, &mount, rest).await?);
            }
        }
    }
    let matches = candidates.into_iter().filter(|other| is_match(other));
    Ok(matches.max_by_key(|other| {
        other
            .authority
            .issuer_records()
            .first()
            .map(|issuer| issuer.created_ms)
    }))
}

/// What follows a former path of the mount in one of `full_paths`.
fn former_rest<'a>(mount: &LocatedMount, full_paths: &[&'a str]) -> Option<&'a str> {
    paths(mount).skip(1).find_map(|former_path| {
        let prefix = mount.namespace.path_of(former_path);
        let mut rests = full_paths
            .iter()
            .filter_map(|path| path.strip_prefix(prefix.as_str()));
        rests.find(|rest| Resource::parse(rest).is_some())
    })
}

async fn candidate<'a>(
    app: &AppState,
    mount: &Arc<LocatedMount>,
    rest: &'a str,
) -> Result<Option<Candidate<'a>>, OperationError> {
    let Some(resource) = Resource::parse(rest).filter(|_| mount.mount.engine == crate::BACKEND.engine) else {
        return Ok(None);
    };
    let candidate = Candidate {
        mount: mount.clone(),
        authority: Authority::local(app, mount).await?,
        rest,
        resource,
    };
    Ok(candidate.has_resource().then_some(candidate))
}

#[cfg(test)]
mod tests {
    use super::{Resource::*, *};

    #[test]
    fn only_published_paths_are_forwarded() {
        for (rest, expected) in [
            ("crl", Some(OfIssuer("default"))),
            ("ca/pem", Some(OfIssuer("default"))),
            ("issuer/a/crl/der", Some(OfIssuer("a"))),
            ("issuer/a/roles/b/acme/directory", Some(OfIssuer("a"))),
            ("ocsp/ME//w", Some(Ocsp)),
            ("roles/b/acme/order/1/finalize", Some(Acme)),
            ("crl/rotate", None),
            ("issuer/a", None),
            ("issuer/a/issue/crl", None),
            ("roles/acme", None),
            ("roles/b/acme/new-eab", None),
            ("acme/mgmt/account/keyid", None),
            ("", None),
        ] {
            assert_eq!(Resource::parse(rest), expected, "{rest}");
        }
    }
}
