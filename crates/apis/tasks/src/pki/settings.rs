//! Validates a request. Its names end up in paths, URLs and certificates.

use crate::{TaskError, node::Facts, setup::input};
use conclave_proto::tasks::pki::PkiRequest;
use std::net::IpAddr;

pub(super) const DAY_S: u64 = 86_400;
const TTL_S_MAX: u64 = 36_500 * DAY_S;
const DOMAINS_MAX: usize = 1_000;
/// RFC 5280's limit.
const COMMON_NAME_CHARACTERS_MAX: usize = 64;

/// A valid request, with the defaults that do not depend on what exists.
pub(super) struct Settings<'a> {
    pub(super) request: &'a PkiRequest,
    pub(super) mount: String,
    pub(super) root_mount: String,
    pub(super) role: String,
    /// In lowercase, and without duplicates.
    pub(super) domains: Vec<String>,
    pub(super) address: String,
    pub(super) public_address: String,
    pub(super) has_version_15: bool,
    namespace: String,
}

impl<'a> Settings<'a> {
    pub(super) fn new(request: &'a PkiRequest, facts: &Facts) -> Result<Self, TaskError> {
        let (mount, root_mount) = mount_paths(request.mount.as_deref(), request.root_mount.as_deref())?;
        let role = request.role.as_deref().unwrap_or("default");
        input::check_name(role)?;
        check_common_name(request.root_name.as_deref())?;
        check_common_name(request.intermediate_name.as_deref())?;
        check_ttl("root_ttl_s", request.root_ttl_s)?;
        check_ttl("intermediate_ttl_s", request.intermediate_ttl_s)?;
        check_ttl("ttl_s", request.ttl_s)?;
        check_ttl("max_ttl_s", request.max_ttl_s)?;
        if request.max_ttl_s.is_some() && request.ttl_s > request.max_ttl_s {
            return Err(TaskError::invalid(
                "a certificate's default lifetime exceeds the longest one",
            ));
        }
        let address = input::addresses(request.address.as_slice(), facts)?.remove(0);
        let public_address = request
            .public_address
            .as_deref()
            .map(|url| public_address(url, facts));
        Ok(Self {
            request,
            mount,
            root_mount,
            role: role.to_owned(),
            domains: domains(&request.domains)?,
            public_address: public_address.transpose()?.unwrap_or_else(|| address.clone()),
            address,
            has_version_15: facts.has_version_15(),
            namespace: facts.namespace.clone(),
        })
    }

    /// A mount's path in a URL. Verifiers send no headers, so it has the namespace.
    pub(super) fn url_path(&self, mount: &str) -> String {
        match self.namespace.as_str() {
            "" => format!("/v1/{mount}"),
            namespace => format!("/v1/{namespace}/{mount}"),
        }
    }

    /// The given name of a CA, or the first domain with `suffix` if that fits.
    pub(super) fn common_name(&self, name: Option<&str>, suffix: &str) -> String {
        match (name, format!("{} {suffix}", self.domains[0])) {
            (Some(name), _) => name.to_owned(),
            (None, name) if name.len() <= COMMON_NAME_CHARACTERS_MAX => name,
            (None, _) => suffix.to_owned(),
        }
    }
}

pub(super) fn mount_path(mount: Option<&str>) -> Result<String, TaskError> {
    input::mount_path("mount", mount.unwrap_or("pki"))
}

/// The paths of the issuing mount and of the root's, without slashes around them.
pub(super) fn mount_paths(
    mount: Option<&str>,
    root_mount: Option<&str>,
) -> Result<(String, String), TaskError> {
    let mount = mount_path(mount)?;
    let root_mount = input::mount_path("root mount", root_mount.unwrap_or(&format!("{mount}-root")))?;
    let contains = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
    if contains(&mount, &root_mount) || contains(&root_mount, &mount) {
        return Err(TaskError::invalid(
            "the root CA needs a mount of its own, and neither mount can be below the other",
        ));
    }
    Ok((mount, root_mount))
}

pub(super) fn check_common_name(name: Option<&str>) -> Result<(), TaskError> {
    match name {
        None => Ok(()),
        Some(name) if name.chars().count() > COMMON_NAME_CHARACTERS_MAX => Err(input::rejection(
            "common name",
            name,
            "it has more than 64 characters",
        )),
        Some(name) => input::check_text("common name", name),
    }
}

pub(super) fn check_ttl(field: &str, ttl_s: Option<u64>) -> Result<(), TaskError> {
    match ttl_s {
        None | Some(1..=TTL_S_MAX) => Ok(()),
        Some(_) => Err(TaskError::invalid(format!(
            "{field}: a lifetime must be from a second to 100 years"
        ))),
    }
}

fn domains(given_domains: &[String]) -> Result<Vec<String>, TaskError> {
    if given_domains.is_empty() {
        return Err(TaskError::invalid("the role needs at least one domain"));
    }
    input::check_count("domains", given_domains.len(), DOMAINS_MAX)?;
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let mut domains = Vec::new();
    for domain in given_domains {
        if domain.len() > 253 || !domain.split('.').all(is_label) || domain.parse::<IpAddr>().is_ok() {
            let reason =
                "it must be a DNS name in ASCII, such as example.com; subdomains are included without a `*`";
            return Err(input::rejection("domain", domain, reason));
        }
        let domain = domain.to_ascii_lowercase();
        if !domains.contains(&domain) {
            domains.push(domain);
        }
    }
    Ok(domains)
}

/// An origin, which may have plain HTTP.
fn public_address(address: &str, facts: &Facts) -> Result<String, TaskError> {
    let origin = address.trim_end_matches('/').to_ascii_lowercase();
    let authority = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
    let is_valid = |authority: &str| {
        !authority.contains('/') && input::addresses(&[format!("https://{authority}")], facts).is_ok()
    };
    match authority.is_some_and(is_valid) {
        true => Ok(origin),
        false => Err(input::rejection(
            "public address",
            address,
            "it must be http://HOST[:PORT] or https://HOST[:PORT]",
        )),
    }
}
