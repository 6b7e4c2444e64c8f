//! Sets up a root CA, an intermediate CA, their URLs and a role, and renews the intermediate.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | validates a request |
//! | `plan` | the writes that are needed, and their execution |
//! | `authorities` | reads the CAs that exist, and plans new ones |
//! | `acme` | enables ACME for a role |
//! | `renewal` | replaces an intermediate, also below an offline root |
//!
//! Issuers and roles have no field for an owner, so these tasks keep no record. They compare the request with what exists. A run
//! that is interrupted while it creates an intermediate can leave an unused key: reusing a key without an issuer could bring back
//! one whose issuer was deleted on purpose.

mod acme;
mod authorities;
mod plan;
mod renewal;
mod settings;

pub use renewal::{install, renew, request_csr};

use crate::{Api, TaskError, api::strings, race, setup::rules::Rules};
use authorities::{Authority, NewAuthority};
use conclave_proto::tasks::pki::{PkiRequest, PkiResult};
use futures::{FutureExt, future::BoxFuture};
use plan::{Mount, Plan};
use serde_json::json;
use settings::{DAY_S, Settings};

const ROOT_TTL_S: u64 = 3_650 * DAY_S;
const TTL_S: u64 = 30 * DAY_S;
const MAX_TTL_S: u64 = 90 * DAY_S;

pub fn set_up(api: Api, request: PkiRequest) -> BoxFuture<'static, Result<PkiResult, TaskError>> {
    race::replanning(api, request, try_set_up)
}

fn try_set_up(api: Api, request: PkiRequest) -> BoxFuture<'static, Result<PkiResult, TaskError>> {
    async move {
        let settings = Settings::new(&request, api.facts())?;
        let mut plan = Plan::begin(&api, request.dry_run, request.update).await?;
        let (root_mount, mount) = (plan.mount(&settings.root_mount)?, plan.mount(&settings.mount)?);
        let root = Authority::read(&api, &root_mount).await?;
        let issuer = Authority::read(&api, &mount).await?;
        if let Some(ca) = issuer.as_ref().or(root.as_ref()) {
            ca.check_domains(&mut plan, &settings.domains)?;
        }
        let (root_certificate, lifetime_s) = match &issuer {
            Some(issuer) => {
                let root = root.filter(|root| root.has_signed(issuer));
                keep_authorities(
                    &mut plan,
                    &request,
                    (&root_mount, root.as_ref()),
                    (&mount, issuer),
                )?;
                if root.is_some() {
                    plan_urls(&mut plan, &settings, &root_mount).await?;
                }
                (issuer.root_certificate.clone(), issuer.remaining_s())
            }
            None => {
                let lifetime_s =
                    create_authorities(&mut plan, &settings, (&root_mount, root.as_ref()), &mount).await?;
                (root.and_then(|root| root.root_certificate), lifetime_s)
            }
        };
        let mount_url = plan_urls(&mut plan, &settings, &mount).await?;
        plan_role(&mut plan, &settings, &mount, issuer.as_ref(), lifetime_s).await?;
        let mut directory = None;
        if let Some(access) = request.acme {
            directory = Some(acme::plan_acme(&mut plan, api.facts(), &mount, &settings.role, access).await?);
        }
        let (report, mut results) = match plan.apply().await {
            Ok(applied) => applied,
            Err(error) => {
                return Err(race::wait_for_winner(&api, &mount.route("issuer/default/json"), error).await);
            }
        };
        let mut rules = Rules::default();
        for route in ["issue", "sign"] {
            rules.allow(&mount.route(&format!("{route}/{}", settings.role)), &["update"]);
        }
        Ok(PkiResult {
            report,
            root_certificate: results.remove(plan::ROOT).or(root_certificate),
            acme_directory: directory.map(|path| format!("{mount_url}/{path}")),
            policy: rules.to_text(),
            mount: settings.mount,
            root_mount: settings.root_mount,
            role: settings.role,
        })
    }
    .boxed()
}

/// Plans the intermediate, and the root unless it exists. Returns the intermediate's lifetime.
async fn create_authorities(
    plan: &mut Plan<'_>,
    settings: &Settings<'_>,
    (root_mount, root): (&Mount, Option<&Authority>),
    mount: &Mount,
) -> Result<u64, TaskError> {
    let (request, key_type) = (settings.request, settings.request.key_type.unwrap_or_default());
    let root_ttl_s = root.map_or(request.root_ttl_s.unwrap_or(ROOT_TTL_S), Authority::remaining_s);
    let intermediate = NewAuthority {
        name: settings.common_name(request.intermediate_name.as_deref(), "Intermediate CA"),
        key_type,
        ttl_s: authorities::intermediate_ttl_s(request.intermediate_ttl_s, root_ttl_s)?,
        ..NewAuthority::default()
    };
    match root {
        Some(root) => {
            root.require_can_sign(root_mount)?;
            // The intermediate's key may be of another type than an existing root's.
            root.check(root_mount, request.root_name.as_deref(), None, request.root_ttl_s)?;
            plan.use_mount(root_mount, intermediate.ttl_s, true);
            plan.keep("root CA", root.path(root_mount));
        }
        None => {
            plan.use_mount(root_mount, root_ttl_s, false);
            let root = NewAuthority {
                name: settings.common_name(request.root_name.as_deref(), "Root CA"),
                key_type,
                ttl_s: root_ttl_s,
                ..NewAuthority::default()
            };
            root.plan_root(plan, root_mount);
        }
    }
    // The root's URLs go into the intermediate's certificate, and not into its own.
    plan_urls(plan, settings, root_mount).await?;
    plan.use_mount(mount, intermediate.ttl_s, false);
    intermediate.plan_intermediate(plan, root_mount, mount);
    Ok(intermediate.ttl_s)
}

/// Checks the existing CAs against the request. `root` is `None` unless it signed the issuer.
fn keep_authorities(
    plan: &mut Plan<'_>,
    request: &PkiRequest,
    (root_mount, root): (&Mount, Option<&Authority>),
    (mount, issuer): (&Mount, &Authority),
) -> Result<(), TaskError> {
    issuer.require_key(mount)?;
    let name = request.intermediate_name.as_deref();
    issuer.check(mount, name, request.key_type, request.intermediate_ttl_s)?;
    match root {
        Some(root) => {
            root.check(root_mount, request.root_name.as_deref(), None, request.root_ttl_s)?;
            plan.use_mount(root_mount, 0, true);
            plan.keep("root CA", root.path(root_mount));
        }
        None if request.root_mount.is_some()
            || request.root_name.is_some()
            || request.root_ttl_s.is_some() =>
        {
            return Err(TaskError::conflict(format!(
                "nothing was changed. {}/ already has a CA, which the default issuer of {}/ did not sign. Leave out the root's \
                 settings, or choose another --mount",
                mount.path, root_mount.path
            )));
        }
        None => {}
    }
    if issuer.is_revoked {
        plan.warn(format!(
            "The CA of {}/ is revoked, so its roles cannot issue until you replace it.",
            mount.path
        ));
    }
    // The mount's limit stays, because it applies to the other roles that have none of their own.
    plan.use_mount(mount, 0, true);
    let is_root = issuer.chain[0].is_self_signed();
    plan.keep(
        if is_root { "root CA" } else { "intermediate CA" },
        issuer.path(mount),
    );
    Ok(())
}

/// The URLs are templates, so that each issuer's certificates name that issuer's CRL. Returns the mount's own URL.
async fn plan_urls(plan: &mut Plan<'_>, settings: &Settings<'_>, mount: &Mount) -> Result<String, TaskError> {
    let (request, suffix) = (settings.request, settings.url_path(&mount.path));
    let is_given = request.address.is_some() || request.public_address.is_some();
    let existing = plan.read(mount, "config/cluster").await?;
    let existing = existing.filter(|cluster| cluster["path"] != "" || cluster["aia_path"] != "");
    let (mut required, mut defaults) = (json!({}), json!({}));
    for (field, address, is_given) in [
        ("path", &settings.address, request.address.is_some()),
        (
            "aia_path",
            &settings.public_address,
            request.public_address.is_some(),
        ),
    ] {
        let stored = existing.as_ref().and_then(|cluster| cluster[field].as_str());
        let fields = if is_given || stored == Some("") {
            &mut required
        } else {
            &mut defaults
        };
        fields[field] = format!("{address}{suffix}").into();
    }
    let cluster = plan.reconcile(
        "addresses",
        mount.route("config/cluster"),
        existing,
        required,
        defaults,
    );

    let templates = json!({
        "enable_templating": true,
        "issuing_certificates": ["{{cluster_aia_path}}/issuer/{{issuer_id}}/der"],
        "crl_distribution_points": ["{{cluster_aia_path}}/issuer/{{issuer_id}}/crl/der"],
        "ocsp_servers": ["{{cluster_aia_path}}/ocsp"],
    });
    let lists = ["issuing_certificates", "crl_distribution_points", "ocsp_servers"];
    let existing = plan.read(mount, "config/urls").await?;
    let existing = existing.filter(|urls| lists.iter().any(|list| !strings(&urls[*list]).is_empty()));
    if existing.is_none()
        && cluster["aia_path"]
            .as_str()
            .is_some_and(|url| url.starts_with("https:"))
    {
        plan.warn(
            "Certificates name their CRL and OCSP responder by HTTPS URLs, which many verifiers do not fetch. For plain HTTP, set \
             pki.listen on the nodes and give --public-url before the first setup."
                .to_owned(),
        );
    }
    let (required, defaults) = if is_given {
        (templates, json!({}))
    } else {
        (json!({}), templates)
    };
    plan.reconcile("URLs", mount.route("config/urls"), existing, required, defaults);
    Ok(cluster["path"].as_str().unwrap_or_default().to_owned())
}

/// `lifetime_s` is what is left of the issuer's.
async fn plan_role(
    plan: &mut Plan<'_>,
    settings: &Settings<'_>,
    mount: &Mount,
    issuer: Option<&Authority>,
    lifetime_s: u64,
) -> Result<(), TaskError> {
    let (request, route) = (settings.request, format!("roles/{}", settings.role));
    if request
        .max_ttl_s
        .max(request.ttl_s)
        .is_some_and(|ttl_s| ttl_s >= lifetime_s)
    {
        return Err(TaskError::invalid(format!(
            "certificates must expire before their issuer, which is valid for {} more days",
            lifetime_s / DAY_S
        )));
    }
    let max_ttl_s = request
        .max_ttl_s
        .unwrap_or(MAX_TTL_S.min(lifetime_s / 2).max(request.ttl_s.unwrap_or(1)));
    let mut required = json!({
        "allowed_domains": settings.domains,
        "allow_bare_domains": true,
        "allow_subdomains": true,
        "allow_any_name": false,
    });
    for (field, ttl_s) in [("ttl", request.ttl_s), ("max_ttl", request.max_ttl_s)] {
        if let Some(ttl_s) = ttl_s {
            required[field] = ttl_s.into();
        }
    }
    // cert-manager sends RSA keys and no common name by default, and ACME clients send ECDSA keys.
    let mut defaults = json!({
        "allow_ip_sans": false,
        "allow_localhost": false,
        "allow_wildcard_certificates": false,
        "key_type": "any",
        "require_cn": false,
        "ttl": TTL_S.min(max_ttl_s),
        "max_ttl": max_ttl_s,
    });
    if settings.has_version_15 {
        defaults["enforce_rfc5280"] = true.into();
    }
    let existing = plan.read(mount, &route).await?;
    match issuer.filter(|_| existing.is_none()).map(Authority::required_subject) {
        Some(Some(subject)) => {
            let attributes = [
                ("country", subject.country),
                ("province", subject.province),
                ("locality", subject.locality),
                ("organization", subject.organization),
                ("ou", subject.organizational_unit),
            ];
            for (field, values) in attributes.into_iter().filter(|(_, values)| !values.is_empty()) {
                defaults[field] = values.into();
            }
        }
        Some(None) => plan.warn(
            "The CA's name constraints permit no subject that this role can have. Request only alternative names, or use \
             sign-verbatim."
                .to_owned(),
        ),
        None => {}
    }
    if let Some(role) = &existing {
        let limit_s = request.max_ttl_s.or(role["max_ttl"].as_u64()).unwrap_or(0);
        // Only `update` adds it to a role of an earlier setup, so that a plain repetition stays free of conflicts.
        if request.update && settings.has_version_15 && role["key_type"] == defaults["key_type"] {
            required["enforce_rfc5280"] = true.into();
        }
        if limit_s == 0 && request.ttl_s > Some(mount.max_ttl_s) {
            required["max_ttl"] = request.ttl_s.into();
        }
        if limit_s > 0 && request.ttl_s.or(role["ttl"].as_u64()) > Some(limit_s) {
            if request.ttl_s.is_some() {
                return Err(TaskError::invalid(
                    "a certificate's default lifetime exceeds the role's longest one; raise that too, with --max-ttl",
                ));
            }
            required["ttl"] = limit_s.into();
        }
    }
    plan.reconcile("role", mount.route(&route), existing, required, defaults);
    Ok(())
}
