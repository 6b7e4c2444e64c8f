//! Gives a mount a new intermediate: in one task if its root is in the cluster, and in two if the root is offline.

use super::{
    authorities::{self, Authority, NewAuthority},
    plan::{self, Mount, Plan},
    settings::{self, DAY_S},
};
use crate::{Api, TaskError, race::replanning};
use conclave_proto::tasks::{
    TaskReport,
    pki::{InstallIssuerRequest, IssuerCsrRequest, IssuerCsrResult, RenewIssuerRequest},
};
use conclave_x509::{Certificate, PemBundle, changed_restrictions, check_can_issue, colon_hex, format_time};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use serde_json::json;

const CHAIN_LENGTH_MAX: usize = 8;

pub fn renew(api: Api, request: RenewIssuerRequest) -> BoxFuture<'static, Result<TaskReport, TaskError>> {
    async move {
        let (path, root_path) = settings::mount_paths(request.mount.as_deref(), request.root_mount.as_deref())?;
        settings::check_common_name(request.intermediate_name.as_deref())?;
        settings::check_ttl("intermediate_ttl_s", request.intermediate_ttl_s)?;
        let mut plan = Plan::begin(&api, request.dry_run, false).await?;
        let (mut root_mount, mount) = (plan.mount(&root_path)?, plan.mount(&path)?);
        let issuer = Authority::read(&api, &mount).await?;
        if let Some(issuer) = issuer.as_ref().filter(|_| request.root_mount.is_none() && !root_mount.exists) {
            root_mount = find_root(&api, &plan, issuer).await?.unwrap_or(root_mount);
        }
        let (Some(root), Some(issuer)) = (Authority::read(&api, &root_mount).await?, issuer) else {
            plan.check().await?;
            return Err(TaskError::not_found(format!(
                "{path}/ and {root_path}/ must both be PKI mounts with a default issuer; --root-mount selects another root, \
                 `conclave pki request-issuer` is for an offline one, and `conclave pki setup` creates both"
            )));
        };
        let root_path = &root_mount.path;
        root.require_can_sign(&root_mount)?;
        if !root.has_signed(&issuer) {
            plan.warn(format!(
                "The default issuer of {root_path}/ did not sign the current one of {path}/. Clients must trust its root before they \
                 get new certificates."
            ));
        }
        check_can_issue(&[&issuer.chain[0]])
            .map_err(|error| TaskError::conflict(format!("nothing was changed. A renewal would keep this fault: {error}")))?;
        // The current certificate stands in for the new one, which gets its extensions.
        let new_chain = [&issuer.chain[..1], &root.chain[..]].concat();
        check_changes(&mut plan, &changed_restrictions(&issuer.chain, &new_chain), request.allow_changed_restrictions)?;
        let intermediate = NewAuthority {
            ttl_s: authorities::intermediate_ttl_s(request.intermediate_ttl_s, root.remaining_s())?,
            is_granted: issuer.has_key && root.has_signed(&issuer),
            ..issuer.successor(request.intermediate_name, request.key_type)
        };
        if root_mount.max_ttl_s < intermediate.ttl_s {
            return Err(TaskError::conflict(format!(
                "{root_path}/ signs for at most {} days; give a shorter lifetime, or raise its max_lease_ttl",
                root_mount.max_ttl_s / DAY_S
            )));
        }
        intermediate.plan_intermediate(&mut plan, &root_mount, &mount);
        plan_default(&mut plan, &mount, &issuer);
        Ok(plan.apply().await?.0)
    }
    .boxed()
}

pub fn request_csr(
    api: Api,
    request: IssuerCsrRequest,
) -> BoxFuture<'static, Result<IssuerCsrResult, TaskError>> {
    replanning(api, request, try_request_csr)
}

fn try_request_csr(
    api: Api,
    request: IssuerCsrRequest,
) -> BoxFuture<'static, Result<IssuerCsrResult, TaskError>> {
    async move {
        settings::check_common_name(request.intermediate_name.as_deref())?;
        let mut plan = Plan::begin(&api, request.dry_run, false).await?;
        let mount = plan.mount(&settings::mount_path(request.mount.as_deref())?)?;
        let fields = match (Authority::read(&api, &mount).await?, request.intermediate_name) {
            (Some(issuer), name) => {
                let renews = Some(issuer.id.clone());
                NewAuthority {
                    renews,
                    ..issuer.successor(name, request.key_type)
                }
                .key_fields()
            }
            (None, Some(name)) => {
                if !mount.exists {
                    plan.use_mount(&mount, mount.max_ttl_s, false);
                }
                let key_type = request.key_type.unwrap_or_default();
                let mut fields = NewAuthority {
                    name,
                    key_type,
                    ..NewAuthority::default()
                }
                .key_fields();
                (fields["add_basic_constraints"], fields["key_usage"]) =
                    (true.into(), "CertSign,CRLSign".into());
                fields
            }
            (None, None) => {
                plan.check().await?;
                return Err(TaskError::invalid(format!(
                    "{}/ has no CA to renew; name its first one with --intermediate-name",
                    mount.path
                )));
            }
        };
        plan.create("CA key", mount.route("intermediate/generate/internal"), fields);
        let (report, mut results) = plan.apply().await?;
        Ok(IssuerCsrResult {
            report,
            csr: results.remove(plan::CSR),
        })
    }
    .boxed()
}

pub fn install(api: Api, request: InstallIssuerRequest) -> BoxFuture<'static, Result<TaskReport, TaskError>> {
    async move {
        let mut plan = Plan::begin(&api, request.dry_run, false).await?;
        let mount = plan.mount(&settings::mount_path(request.mount.as_deref())?)?;
        let issuer = Authority::read(&api, &mount).await?;
        let key_ids = plan.subject_key_ids(&mount).await?;
        plan.check().await?;
        let old_chain = issuer.as_ref().map_or(&[][..], |issuer| &issuer.chain[..]);
        let chain = verified_chain(&request.certificates, old_chain)?;
        if !key_ids.contains(&colon_hex(&chain[0].public_key.key_id())) {
            return Err(TaskError::invalid(format!(
                "{}/ does not have the key of \"{}\"; sign a request from `conclave pki request-issuer`, or check --mount",
                mount.path, chain[0].subject
            )));
        }
        let is_default = old_chain.first() == chain.first();
        if let Some(issuer) = issuer.as_ref().filter(|_| is_default && chain.iter().all(|ca| old_chain.contains(ca))) {
            plan.keep("intermediate CA", issuer.path(&mount));
            return Ok(plan.apply().await?.0);
        }
        if old_chain.first().is_some_and(|old| chain[0].not_before < old.not_before) {
            return Err(TaskError::conflict(format!(
                "nothing was changed. The certificate must be newer than the default issuer of {}/",
                mount.path
            )));
        }
        let mut changes = changed_restrictions(old_chain, &chain);
        if path_length(&chain) > path_length(old_chain) {
            changes.push(format!("the path length of {}", path_length(old_chain)));
        }
        check_changes(&mut plan, &changes, request.allow_changed_restrictions)?;
        let blocks: Vec<String> = chain.iter().map(Certificate::to_pem).collect();
        plan.create("intermediate CA", mount.route("intermediate/set-signed"), json!({"certificate": blocks.join("\n")}));
        if let Some(issuer) = issuer.as_ref().filter(|_| !is_default) {
            if chain.last().is_some_and(|root| !old_chain.contains(root)) {
                plan.warn("The new CA has another root. Clients must trust it before they get new certificates.".to_owned());
            }
            plan_default(&mut plan, &mount, issuer);
        }
        Ok(plan.apply().await?.0)
    }
    .boxed()
}

/// The mount whose default issuer signed this one. After a move, its path no longer follows from the other's.
async fn find_root(api: &Api, plan: &Plan<'_>, issuer: &Authority) -> Result<Option<Mount>, TaskError> {
    for path in plan.pki_paths() {
        let mount = plan.mount(&path)?;
        let root = Authority::read(api, &mount).await.unwrap_or_default();
        if root.is_some_and(|root| root.has_signed(issuer) && root.require_key(&mount).is_ok()) {
            return Ok(Some(mount));
        }
    }
    Ok(None)
}

fn plan_default(plan: &mut Plan<'_>, mount: &Mount, old: &Authority) {
    let fields = json!({"default": plan::ISSUER_ID, "renews": old.id});
    plan.update("default issuer", mount.route("config/issuers"), fields);
}

fn check_changes(plan: &mut Plan<'_>, changes: &[String], is_allowed: bool) -> Result<(), TaskError> {
    let sentence = format!("The new CA's chain lacks or changes {}.", changes.join(", and "));
    match (changes, is_allowed) {
        ([], _) => {}
        (_, true) => plan.warn(sentence),
        (_, false) => {
            return Err(TaskError::conflict(format!(
                "nothing was changed. {sentence} If that is intended, add --allow-changed-restrictions"
            )));
        }
    }
    Ok(())
}

/// How many CAs a chain allows below its first certificate.
fn path_length(chain: &[Certificate]) -> u32 {
    let limits = (0..)
        .zip(chain)
        .filter_map(|(depth, ca)| Some(ca.max_path_length()?.saturating_sub(depth)));
    limits.min().unwrap_or(u32::MAX)
}

/// Orders certificates from the new CA to its root. Missing ancestors come from the `known` ones. All must be valid now.
fn verified_chain(pem: &str, known: &[Certificate]) -> Result<Vec<Certificate>, TaskError> {
    if pem.contains("PRIVATE KEY") || pem.matches("-----BEGIN").count() > CHAIN_LENGTH_MAX {
        return Err(TaskError::invalid(format!(
            "give at most {CHAIN_LENGTH_MAX} certificates, and no private key"
        )));
    }
    let given = PemBundle::parse(pem)
        .map_err(|error| TaskError::invalid(error.to_string()))?
        .certificates;
    let is_lowest =
        |ca: &&Certificate| !ca.is_self_signed() && !given.iter().any(|other| other.is_signed_by(ca));
    let mut lowest: Vec<&Certificate> = given.iter().filter(is_lowest).collect();
    lowest.dedup();
    let [mut ca] = lowest[..] else {
        return Err(TaskError::invalid(
            "give the certificate of one intermediate CA, and those of the CAs above it",
        ));
    };
    let (mut chain, now_s) = (Vec::new(), Timestamp::now().as_second());
    let problem = loop {
        if !ca.can_sign_certificates() {
            break "is not that of a CA: it needs basicConstraints CA:TRUE and the key usage keyCertSign"
                .to_owned();
        } else if !(ca.not_before..=ca.not_after).contains(&now_s) {
            break format!(
                "is valid only from {} to {}",
                format_time(ca.not_before),
                format_time(ca.not_after)
            );
        }
        chain.push(ca.clone());
        if ca.is_self_signed() {
            check_can_issue(&Vec::from_iter(&chain))
                .map_err(|error| TaskError::invalid(error.to_string()))?;
            return Ok(chain);
        }
        match given
            .iter()
            .chain(known)
            .filter(|parent| !chain.contains(*parent) && ca.is_signed_by(parent))
            .max_by_key(|parent| parent.not_after)
        {
            Some(parent) => ca = parent,
            None if ca.signature_algorithm.is_none() => {
                break "has an unsupported signature, such as one with SHA-1".to_owned();
            }
            None => {
                break format!("needs that of its signer, \"{}\"", ca.issuer);
            }
        }
    };
    Err(TaskError::invalid(format!(
        "the certificate of \"{}\" {problem}",
        ca.subject
    )))
}
