//! The `access` report: who can read, write or delete a secret now, or use or export a key. It evaluates the current permissions or, with
//! `until_ms`, those of that time. It does not read the audit log.

mod grants;
mod past;

use crate::{ExternalEffects, call::Call, errors::NativeError};
use conclave_api::{
    ApiResponse, AppState,
    secret_access::{AccessTarget, AccessVisitor, AllowedAccess, access_rows},
};
use conclave_audit::redact_tokens;
use conclave_audit_search::Selector;
use conclave_cluster::model::NameHmac;
use conclave_proto::{
    audit_search::AuditSelection,
    reports::{AccessRow, HolderKind, ReportSummary, SecretPermission},
};
use conclave_reports::{ReportError, ReportOutput, is_ca_store};
use conclave_service::{keys::key_of_secret, mounts::is_key_store, operations::OperationError};
use conclave_types::{
    calendar,
    name::{FullName, SecretName, StorePath},
    time::format_time_ms,
};

/// The most secrets of one report. Every credential is evaluated for each.
const SECRETS_MAX: usize = 100;
/// The number of secrets that are read together to match a pattern.
const SECRETS_PER_PAGE: usize = 1024;
/// A caller's clock can be this far ahead, so such a time means now.
const CLOCK_SKEW_MS: u64 = 5_000;

pub(crate) async fn run(effects: Option<ExternalEffects>, call: Call) -> Result<ApiResponse, NativeError> {
    let (mut request, permit) = super::begin(&call, "access").await?;
    let past_ms = request.selection.until_ms.take().map(calendar::to_state_ms);
    check_filters(&request.selection)?;
    let app = call.app.clone();
    let barrier = app.cluster.read_barrier(app.deadline()).await;
    let time_ms = barrier.map_err(OperationError::from)?.now_ms();
    if past_ms.is_some_and(|past_ms| past_ms > time_ms + CLOCK_SKEW_MS) {
        let now = format_time_ms(calendar::to_date_ms(time_ms));
        return Err(
            ReportError::invalid(format!("that time is in the future: the cluster's time is {now}")).into(),
        );
    }
    let selector = app
        .audit_search
        .resolve(&request.selection, app.deadline())
        .await?;
    let caller = call.caller.clone();
    let job = move |output: &mut ReportOutput| match past_ms {
        Some(past_ms) => past::report(&app, &caller, &selector, past_ms.min(time_ms + 1), output),
        None => report(&app, effects, &selector, time_ms, output),
    };
    Ok(super::respond(permit, Box::new(job)))
}

fn check_filters(selection: &AuditSelection) -> Result<(), ReportError> {
    if selection.secret.is_none() {
        return Err(ReportError::invalid("the access report needs a secret"));
    }
    let mut others = selection.clone();
    (others.namespace, others.mount, others.secret) = (None, None, None);
    others.all_mounts = false;
    if others != AuditSelection::default() {
        return Err(ReportError::invalid(
            "the access report describes the permissions at one time, so its only filters are namespace, mount, secret and until_ms",
        ));
    }
    Ok(())
}

fn report(
    app: &AppState,
    effects: Option<ExternalEffects>,
    selector: &Selector,
    time_ms: u64,
    output: &mut ReportOutput,
) -> Result<ReportSummary, ReportError> {
    let mut summary = ReportSummary::default();
    summary.time_ms = calendar::to_date_ms(time_ms);
    summary.notices.extend_from_slice(selector.notices());
    let mut targets = targets(app, selector, output, &mut summary.notices)?;
    if let Some(effects) = effects {
        add_published_copies(app, effects, selector, &mut targets, output, &mut summary.notices)?;
    }
    targets.sort_by(|target, other| target.path.cmp(&other.path));
    if targets.is_empty() {
        summary.notices.push("No existing secret matches.".to_owned());
        return Ok(summary);
    }
    write_rows(selector, &targets, output, &mut |visit| {
        grants::visit_holders(app, &targets, visit)?;
        app.policy_access.visit_holders(app, &targets, visit)?;
        visit(unknown_rows(app, &targets))
    })?;
    summary.notices.extend([
        format!(
            "Grants and settings are those of node {}. Other nodes may differ: compare their digests in `conclave status`.",
            app.node_name
        ),
        "Anyone who can change policies, roles, groups or tags, or create tokens or keys, may be able to gain access, \
         and is not listed for that."
            .to_owned(),
        "Templated policies are evaluated only for existing entities, so a first login may gain access that is not \
         listed. Wrapping tokens that already hold a value are not listed either."
            .to_owned(),
    ]);
    if targets.iter().any(is_ca_key) {
        summary.notices.push(
            "No request reveals a CA's key. `use` is permission to have it sign, and the rule is the first that allows an operation. \
             If the mount serves ACME, its accounts get certificates without any policy, and are not listed."
                .to_owned(),
        );
    }
    if targets.iter().any(|target| is_key(target) && !is_ca_key(target)) {
        summary.notices.push(
            "For a key, `read` is permission to export it, which its settings must also allow, and `use` reveals no key. \
             Rules that allow an export only of one older version, or only to one wrapping key, are not listed."
                .to_owned(),
        );
    }
    Ok(summary)
}

/// Writes the rows that `visit_holders` finds. `targets` are sorted by path.
fn write_rows(
    selector: &Selector,
    targets: &[AccessTarget],
    output: &mut ReportOutput,
    visit_holders: &mut dyn FnMut(&mut AccessVisitor<'_>) -> Result<(), OperationError>,
) -> Result<(), ReportError> {
    let (mut principal_count, mut output_error) = (0, None);
    let mut visit = |rows: Vec<AccessRow>| {
        principal_count += 1;
        let write_result = rows.into_iter().try_for_each(|mut row| {
            // A disabled default mount can share its path with a later mount.
            let start = targets.partition_point(|target| target.path < row.path);
            let mut matches = targets[start..]
                .iter()
                .take_while(|target| target.path == row.path);
            let target = matches.next().filter(|_| matches.next().is_none());
            row.printed_name = target.map(|target| selector.mounts().printed_name_of(&target.name));
            row.path = redact_tokens(&row.path).into_owned();
            output.row(&row)
        });
        write_result
            .and_then(|()| output.progress(principal_count, 0))
            .map_err(|error| {
                // A visitor can return only an `OperationError`. The real error replaces it below.
                output_error = Some(error);
                OperationError::Overloaded
            })
    };
    let visited = visit_holders(&mut visit);
    visited.map_err(|error| output_error.unwrap_or_else(|| error.into()))
}

/// The selected secrets. One that is named exactly need not exist.
fn targets(
    app: &AppState,
    selector: &Selector,
    output: &mut ReportOutput,
    notices: &mut Vec<String>,
) -> Result<Vec<AccessTarget>, ReportError> {
    let role = selector.role_credentials();
    let is_role = role.is_some();
    let mut names = match role.map(|name| vec![name]).or_else(|| selector.exact_secrets()) {
        Some(names) => names,
        None => matching_secrets(app, selector, output)?,
    };
    if let Some(single) = selector
        .single_secret()
        .filter(|_| !is_role && selector.has_secret_path())
    {
        let mut has_secret = false;
        for name in &names {
            has_secret |= output.block_on(app.operations.exists(name, app.deadline()))?;
        }
        if !has_secret {
            names = vec![single];
        }
    }
    let is_single = names.len() == 1;
    let mut targets = Vec::new();
    for name in names {
        output.keep_alive()?;
        let store = StorePath {
            namespace: name.namespace.clone(),
            store: name.store.clone(),
        };
        let (mount, path) = (selector.mounts().get(&store), selector.mounts().path_of(&name));
        if mount.is_some_and(|mount| mount.is_deleted) && store != StorePath::setec() {
            if is_single {
                notices.push(format!("The mount of {path} is deleted."));
            }
            continue;
        }
        let exists = output.block_on(app.operations.exists(&name, app.deadline()))?;
        if !exists && !is_single {
            continue;
        }
        if !exists && !is_role {
            notices.push(format!(
                "{path} does not exist. The rows show who could create it and use it then."
            ));
        }
        if targets.len() == SECRETS_MAX {
            return Err(too_many_secrets());
        }
        let name = key_name(&name).unwrap_or(name);
        targets.push(AccessTarget {
            mount: mount.and_then(|mount| mount.live.clone()),
            path: selector.mounts().path_of(&name),
            name,
            exists,
        });
    }
    Ok(targets)
}

/// Adds the secrets to which static roles publish the targets, because their readers get the same password.
fn add_published_copies(
    app: &AppState,
    effects: ExternalEffects,
    selector: &Selector,
    targets: &mut Vec<AccessTarget>,
    output: &mut ReportOutput,
    notices: &mut Vec<String>,
) -> Result<(), ReportError> {
    let (mounts, mut copies) = (selector.mounts(), Vec::new());
    for target in targets.iter().filter(|target| is_key(target)) {
        let Some(name) = output.block_on((effects.published_copy)(app, &target.name))? else {
            continue;
        };
        if !output.block_on(app.operations.exists(&name, app.deadline()))? {
            continue;
        }
        notices.push(format!(
            "{} is published to {}, so that secret is included.",
            mounts.redacted_path_of(&target.name),
            mounts.redacted_path_of(&name)
        ));
        if targets.iter().all(|other| other.name != name) {
            copies.push(AccessTarget {
                mount: mounts
                    .get(&name.store_path())
                    .and_then(|mount| mount.live.clone()),
                path: mounts.path_of(&name),
                name,
                exists: true,
            });
        }
    }
    targets.extend(copies);
    Ok(())
}

/// The name by which policies know the key whose versions this secret has, if it has any.
fn key_name(name: &FullName) -> Option<FullName> {
    let (key, _) = key_of_secret(name.name.as_str()).filter(|_| is_key_store(&name.store))?;
    Some(name.store_path().secret(SecretName::copy_of(key).ok()?))
}

/// Only Vault's policies give access to keys.
fn is_key(target: &AccessTarget) -> bool {
    is_key_store(&target.name.store)
}

fn is_ca_key(target: &AccessTarget) -> bool {
    is_ca_store(&target.name.store)
}

fn matching_secrets(
    app: &AppState,
    selector: &Selector,
    output: &mut ReportOutput,
) -> Result<Vec<FullName>, ReportError> {
    let view = app.cluster.view();
    let keyring = app
        .sealer
        .keyring_as_of(view.applied_index().unwrap_or(0), app.deadline());
    let keyring = output.block_on(keyring).map_err(OperationError::from)?;
    let (mut names, mut after) = (Vec::new(), None);
    loop {
        output.keep_alive()?;
        let page = view.secrets(after, SECRETS_PER_PAGE)?;
        let Some((last, _)) = page.last() else {
            return Ok(names);
        };
        after = Some(*last);
        for (id, secret) in &page {
            if secret
                .place
                .is_none_or(|name_key| name_key.namespace == NameHmac::SYSTEM_NAMESPACE)
            {
                continue;
            }
            let name = keyring.decrypt_name(*id, &secret.name);
            let name = name.map_err(|error| OperationError::Damaged(error.to_string()))?;
            if selector.matches_secret(&name) {
                names.push(name);
            }
        }
        if names.len() > SECRETS_MAX {
            return Err(too_many_secrets());
        }
    }
}

fn too_many_secrets() -> ReportError {
    ReportError::invalid(format!(
        "more than {SECRETS_MAX} secrets match, which is the limit of the access report: use a narrower pattern"
    ))
}

/// The callers whose permissions Conclave does not store.
fn unknown_rows(app: &AppState, targets: &[AccessTarget]) -> Vec<AccessRow> {
    let sources = [
        (
            app.identifier.uses_tailnet(),
            "tailscale:*",
            "the capability tailscale.com/cap/secrets in the tailnet's policy file",
        ),
        (
            app.crud.decision_point.is_some(),
            "jwt:*",
            "the policy decision point",
        ),
    ];
    let mut rows = Vec::new();
    for (_, principal, rule) in sources.into_iter().filter(|(is_enabled, ..)| *is_enabled) {
        let accesses = every_permission(targets.iter().filter(|target| !is_key(target)), rule);
        rows.extend(access_rows(
            HolderKind::Unknown,
            principal,
            "decided outside Conclave",
            accesses,
        ));
    }
    rows
}

fn every_permission<'t>(targets: impl Iterator<Item = &'t AccessTarget>, rule: &str) -> Vec<AllowedAccess> {
    let accesses = targets.flat_map(|target| {
        let permissions = SecretPermission::ALL.into_iter();
        let permissions =
            permissions.filter(move |permission| *permission != SecretPermission::Read || !is_ca_key(target));
        permissions.map(move |permission| AllowedAccess {
            path: target.path.clone(),
            permission,
            key_use: None,
            rule: rule.to_owned(),
            conditions: Vec::new(),
        })
    });
    accesses.collect()
}
