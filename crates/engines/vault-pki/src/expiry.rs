//! Describes a mount's health: how long its chains last, which roles cannot issue, and which URLs have no route.

use crate::{
    acme::AcmeConfig,
    authority::{
        Authority, DEFAULT_REFERENCE, Issuer, NotAfterBehavior, UrlSettings, Usage, moves::url_has_route,
    },
    roles::Role,
    signing::seconds_to_ms,
};
use conclave_api::AppState;
use conclave_certificates::{IssuerSpec, LongestCertificate, MountDescription};
use conclave_files::chain_expiry::{ChainEntry, WARNING_MS_MAX, first_to_expire};
use conclave_proto::certificates::CertificateProblem;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::calendar;
use conclave_vault::{
    errors::{VaultError, invalid},
    policies::expiry_clock_ms,
    tokens::MountTtls,
};
use conclave_x509::{Certificate, check_can_issue, forbids_domain, format_time};
use std::{collections::BTreeMap, sync::Arc};

/// How many URLs of one issuer and its chain are checked.
const CHECKED_URLS_MAX: usize = 32;
/// An obstacle that passes within this time is not reported.
const TRANSIENT_MS: u64 = 60_000;

/// Describes all but the mount's lists.
pub(crate) async fn describe(
    app: &AppState,
    mount: &LocatedMount,
    authority: &Authority,
) -> Result<MountDescription, OperationError> {
    let (path, now_ms) = (
        mount.namespace.path_of(&mount.path),
        calendar::to_date_ms(expiry_clock_ms(app)),
    );
    let (registry, home) = (app.operations.registry(), &mount.namespace.home);
    let pick = |name: &str, role: Arc<Role>| Some((name.split_once('/')?.1.to_owned(), role));
    let page = registry.page::<Role, _>(
        home,
        &mount.mount.accessor,
        None,
        usize::MAX,
        pick,
        app.deadline(),
    );
    let mut description = MountDescription::default();
    let acme = AcmeConfig::of_mount(app, mount).await?;
    let mut roles_by_issuer = BTreeMap::<String, Vec<_>>::new();
    for (name, role) in page.await?.picked {
        let issuer = authority.find_issuer(&role.issuer_ref);
        if let Some(reason) = obstacle(&role, issuer.as_ref(), now_ms) {
            let message = format!("Role {name} in {path} cannot issue {reason}");
            let advice = "Correct the role or its issuer, or delete the role if it is no longer used.";
            description.problems.push(CertificateProblem::new(
                CertificateProblem::ROLE,
                &path,
                message,
                advice,
            ));
        }
        if issuer
            .as_ref()
            .is_some_and(|issuer| acme.blocks_role(&name, issuer))
        {
            let message =
                format!("Role {name} in {path} cannot issue through ACME, which may not use its issuer");
            let advice = "Add the issuer, or `default`, to allowed_issuers in the mount's config/acme.";
            description.problems.push(CertificateProblem::new(
                CertificateProblem::ROLE,
                &path,
                message,
                advice,
            ));
        }
        if role.expiry_warning_ms > 0 {
            description
                .expiry_warnings_ms
                .insert(name.clone(), role.expiry_warning_ms);
        }
        if let Some(issuer) = issuer {
            roles_by_issuer
                .entry(issuer.id.clone())
                .or_default()
                .push((name, role));
        }
    }
    let issuers: Vec<Issuer> = authority.issuers().filter(can_issue).collect();
    for issuer in issuers {
        let roles = roles_by_issuer.remove(&issuer.id).unwrap_or_default();
        // A former issuer's certificates need its URLs too, until it expires or is retired.
        if seconds_to_ms(issuer.certificate.not_after) > now_ms {
            description
                .problems
                .extend(check_urls(app, &path, &issuer).await?);
        }
        let mount_ttls = MountTtls::from_config(&mount.mount.config);
        description
            .issuers
            .push(issuer_spec(&issuer, &roles, mount_ttls, now_ms));
    }
    description.problems.dedup();
    Ok(description)
}

/// Rejects an issuer below an expired CA, because nothing that it signs would verify.
pub(crate) fn check_chain_expiry(app: &AppState, issuer: &Issuer) -> Result<(), VaultError> {
    match expiring_parent(issuer) {
        Some(parent) if seconds_to_ms(parent.not_after) < calendar::to_date_ms(expiry_clock_ms(app)) => {
            Err(invalid(format!(
                "issuer {} cannot issue certificates, because {:?} in its chain expired at {}; import a renewed certificate of \
             that CA, or use another issuer",
                issuer.label(),
                parent.subject.to_string(),
                format_time(parent.not_after)
            )))
        }
        _ => Ok(()),
    }
}

/// The CA that makes the issuer's chain expire before the issuer does.
fn expiring_parent(issuer: &Issuer) -> Option<&Certificate> {
    let chain = issuer.chain();
    if chain
        .iter()
        .all(|ca| ca.not_after >= issuer.certificate.not_after)
    {
        return None;
    }
    let entries: Vec<_> = chain.iter().copied().map(chain_entry).collect();
    let index = first_to_expire(&Vec::from_iter(&entries));
    (index > 0).then(|| chain[index])
}

fn chain_expiry_s(issuer: &Issuer) -> i64 {
    expiring_parent(issuer).unwrap_or(&issuer.certificate).not_after
}

fn chain_entry(certificate: &Certificate) -> ChainEntry {
    ChainEntry {
        subject: certificate.subject.as_der().to_vec(),
        issuer: certificate.issuer.as_der().to_vec(),
        key_id: certificate.extensions.subject_key_id.clone(),
        issuer_key_id: certificate.authority_key_id.clone(),
        not_after_s: certificate.not_after,
    }
}

fn issuer_spec(issuer: &Issuer, roles: &[(String, Arc<Role>)], mount: MountTtls, now_ms: u64) -> IssuerSpec {
    let mut spec = IssuerSpec {
        id: issuer.id.clone(),
        name: issuer.label().to_owned(),
        serial: issuer.certificate.serial_number.to_string(),
        not_before_ms: seconds_to_ms(issuer.certificate.not_before),
        not_after_ms: seconds_to_ms(issuer.certificate.not_after),
        chain_expiry_ms: seconds_to_ms(chain_expiry_s(issuer)),
        expiring_parent: expiring_parent(issuer).map(|parent| parent.subject.to_string()),
        longest_certificate: None,
        is_replaced: roles.is_empty() && is_replaced(issuer),
        is_unused: roles.is_empty() && !issuer.is_default(),
    };
    // Truncation fits certificates into the issuer's own validity, but not into a parent's.
    if issuer.not_after_behavior != NotAfterBehavior::Truncate || spec.expiring_parent.is_some() {
        let ttls = roles
            .iter()
            .filter_map(|(name, role)| Some((longest_ttl_ms(role, &spec, mount, now_ms)?, name)));
        spec.longest_certificate = ttls.max().map(|(ttl_ms, name)| LongestCertificate {
            role: name.clone(),
            ttl_ms,
        });
    }
    spec
}

/// `None` if the role's certificates never outlive the chain.
fn longest_ttl_ms(role: &Role, issuer: &IssuerSpec, mount: MountTtls, now_ms: u64) -> Option<u64> {
    let if_set = |ttl_ms: u64| (ttl_ms >= 1_000).then_some(ttl_ms);
    if let Some(fixed_ms) = role.fixed_not_after.map(seconds_to_ms) {
        let ttl_ms = fixed_ms
            .saturating_sub(now_ms)
            .min(if_set(role.max_ttl_ms).unwrap_or(u64::MAX));
        return (fixed_ms > issuer.chain_expiry_ms).then_some(ttl_ms);
    }
    let [default_ms, max_ms] = [mount.default, mount.max].map(|ttl| ttl.as_secs().saturating_mul(1_000));
    // Such a maximum was raised for the CA's own certificate, as in Vault's guides, and says nothing about leaves.
    let inherited_ms = if max_ms > issuer.not_after_ms.saturating_sub(issuer.not_before_ms) / 2 {
        if_set(role.ttl_ms).unwrap_or(default_ms).min(max_ms)
    } else {
        max_ms
    };
    Some(if_set(role.max_ttl_ms).unwrap_or(inherited_ms))
}

/// Why or when a role cannot issue, apart from the expiry and revocation of its chain.
fn obstacle(role: &Role, issuer: Option<&Issuer>, now_ms: u64) -> Option<String> {
    let Some(issuer) = issuer else {
        return Some(format!("because the mount has no issuer {:?}", role.issuer_ref));
    };
    let label = issuer.label();
    if !can_issue(issuer) {
        return Some(format!(
            "because issuer {label} is revoked, retired or without a key"
        ));
    }
    if issuer.urls().is_err() {
        return Some(format!("because the URLs of issuer {label} need config/cluster"));
    }
    if let Err(error) = check_can_issue(&issuer.chain()) {
        return Some(format!("with issuer {label}: {error}"));
    }
    if are_domains_forbidden(role, issuer) {
        return Some(format!(
            "for its domains, because the name constraints of issuer {label} forbid them"
        ));
    }
    if seconds_to_ms(issuer.certificate.not_before).saturating_add(role.backdating_ms())
        > now_ms + TRANSIENT_MS
    {
        return Some(format!(
            "yet, because its certificates would start before issuer {label}"
        ));
    }
    let time_s = role.fixed_not_after?;
    (seconds_to_ms(time_s) < now_ms + WARNING_MS_MAX)
        .then(|| format!("after {}, its not_after", format_time(time_s)))
}

/// Only a role for servers needs DNS names. Others can use their domains in email addresses.
fn are_domains_forbidden(role: &Role, issuer: &Issuer) -> bool {
    let (chain, domains) = (issuer.chain(), &role.allowed_domains);
    let is_forbidden = |domain: &String| !domain.contains(['*', '{']) && forbids_domain(&chain, domain);
    role.server_flag && !role.allow_any_name && !domains.is_empty() && domains.iter().all(is_forbidden)
}

/// Looks up the routes of the URLs in new certificates and in their chain. It connects to nothing, so other origins than the
/// cluster's and those in `config/cluster` are unknown.
async fn check_urls(
    app: &AppState,
    mount: &str,
    issuer: &Issuer,
) -> Result<Option<CertificateProblem>, OperationError> {
    let public_address = app.operator.public_address().await?.unwrap_or_default();
    let cluster = &issuer.authority.cluster;
    let own_origins = [
        &app.api_address,
        &public_address,
        &cluster.path,
        &cluster.aia_path,
    ]
    .map(|url| origin(url));
    let advice = "Correct config/urls and config/cluster, or the issuer's own URLs, and reissue the certificates. Retire an issuer that has none left.";
    let mut sources = vec![(issuer.urls().unwrap_or_default(), &issuer.certificate, advice)];
    let chain = issuer.chain();
    for certificate in &chain {
        let entry = chain_entry(certificate);
        if !entry.is_root()
            && let Some(parent) = chain
                .iter()
                .find(|parent| entry.is_child_of(&chain_entry(parent)))
        {
            let advice = "It is in a CA's certificate. Restore the mount that served it, or correct the parent's URLs and renew that CA.";
            sources.push((certificate.extensions.urls.clone(), *parent, advice));
        }
    }
    // `pki.listen` has its own port, which a load balancer may change.
    let own_hosts = [&app.api_address, &public_address].map(|url| host(url));
    let is_own = |url: &&String| {
        own_origins.contains(&origin(url))
            || (url.starts_with("http:") && host(url).is_some_and(|host| own_hosts.contains(&Some(host))))
    };
    let mut own_urls = Vec::new();
    for (urls, ca, advice) in sources {
        let settings = UrlSettings {
            urls,
            is_templated: false,
        };
        let urls = settings.lists().into_iter().flat_map(|(_, urls)| urls);
        own_urls.extend(urls.filter(is_own).map(|url| (url.clone(), ca, advice)));
    }
    own_urls.truncate(CHECKED_URLS_MAX);
    for (url, ca, advice) in own_urls {
        let has_route = url_has_route(app, &url, ca).await?;
        if has_route.is_some() && url.starts_with("http:") && !app.has_pki_listener {
            let message = format!(
                "Certificates of {mount} need the URL {url:?}, but node {} serves no plain HTTP",
                app.node_name
            );
            let advice = "Set pki.listen on every node, and restart it. A proxy for that URL should forward to this port.";
            return Ok(Some(CertificateProblem::new(
                CertificateProblem::URL,
                mount,
                message,
                advice,
            )));
        }
        if has_route == Some(false) {
            let label = issuer.label();
            let message = format!(
                "Certificates of {label} in {mount} need the URL {url:?}, which does not serve their CA"
            );
            return Ok(Some(CertificateProblem::new(
                CertificateProblem::URL,
                mount,
                message,
                advice,
            )));
        }
    }
    Ok(None)
}

/// The scheme, host and port.
fn origin(url: &str) -> String {
    url.split('/').take(3).collect::<String>().to_ascii_lowercase()
}

fn host(url: &str) -> Option<String> {
    Some(url.parse::<hyper::Uri>().ok()?.host()?.to_ascii_lowercase())
}

fn can_issue(issuer: &Issuer) -> bool {
    issuer.check_usage(Usage::Issuing).is_ok()
}

/// Whether the default issuer has the same common name and expires later. An issuer with a different name may be a second CA,
/// which clients select by its path.
fn is_replaced(issuer: &Issuer) -> bool {
    let default_issuer = issuer.authority.find_issuer(DEFAULT_REFERENCE);
    default_issuer.filter(can_issue).is_some_and(|default_issuer| {
        let (old, new) = (&issuer.certificate, &default_issuer.certificate);
        (chain_expiry_s(&default_issuer), new.not_after) > (chain_expiry_s(issuer), old.not_after)
            && new.subject.common_name() == old.subject.common_name()
    })
}
