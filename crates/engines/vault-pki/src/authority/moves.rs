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
use std::{cmp::Reverse, sync::Arc};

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
    let (candidates, list) = (candidates(app, &path).await?, list_name(ca));
    let is_ca = |issuer: &Issuer| issuer.list_name() == list;
    let Some(first) = candidates.first() else {
        return Ok(Some(false));
    };
    Ok(Some(match first.resource {
        Resource::OfIssuer(reference) => first.authority.find_issuer(reference).as_ref().is_some_and(is_ca),
        Resource::Acme => has_signer(&first.authority, is_ca),
        Resource::Ocsp => candidates.iter().any(|other| has_signer(&other.authority, is_ca)),
    }))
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
    for url in &urls {
        let candidates = candidates(&call.app, url).await?;
        if let Some(other) = candidates.into_iter().find(|other| responds(&other.authority)) {
            call.address.path = format!("{}ocsp", other.mount.path).into();
            call.address.namespace = other.mount.namespace.clone();
            call.address.mounted = other.mount;
            break;
        }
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
        // Most requests end here, without a search through all mounts.
        if let (Some(mount), Some(rest)) = (&target.mounted, target.rest())
            && candidate(app, mount, rest).await?.is_some()
        {
            return Ok(None);
        }
        let first = candidates(app, &path).await?.into_iter().next();
        Ok(first.map(|first| first.mount.namespace.path_of(&first.mount.path) + first.rest))
    }
    .boxed()
}

/// The mounts that can serve a path from the root namespace: the one that is there, and then those that were, newest first.
async fn candidates<'a>(app: &AppState, path: &'a str) -> Result<Vec<Candidate<'a>>, OperationError> {
    let resolution = app
        .mounts
        .find_local("", path, PreconditionGranularity::Namespaces, app.deadline());
    let (Some(mut resolution), mut candidates) = (resolution.await?, Vec::new()) else {
        return Ok(Vec::new());
    };
    // A namespace can have taken a former path of its parent's mount.
    resolution.above.push(resolution.namespace);
    for namespace in &resolution.above {
        let relative_path = path
            .strip_prefix(namespace.path_of("").as_str())
            .unwrap_or_default();
        for mount in app.mounts.all(namespace, app.deadline()).await? {
            let rest = paths(&mount)
                .filter_map(|prefix| relative_path.strip_prefix(prefix.as_str()))
                .find(|rest| Resource::parse(rest).is_some());
            candidates.extend(candidate(app, &mount, rest.unwrap_or_default()).await?);
        }
    }
    candidates.sort_by_key(|Candidate { mount, authority, .. }| {
        let created_ms = authority.issuer_records().first().map(|issuer| issuer.created_ms);
        Reverse((
            path.starts_with(&mount.namespace.path_of(&mount.path)),
            created_ms,
        ))
    });
    Ok(candidates)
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
