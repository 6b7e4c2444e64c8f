//! The `access` report for a past time. It finds the secrets and mounts of that time, and names what history cannot know.

use super::{SECRETS_MAX, matching_secrets, too_many_secrets, write_rows};
use conclave_api::{
    AppState,
    past::{KeepAlive, PastConfiguration, PastReader},
    secret_access::{AccessTarget, unknown_rows},
};
use conclave_audit_search::{MountDirectory, Selector};
use conclave_cluster::{
    model::{SecretChangeKind, SecretId},
    state::HistoryLane,
};
use conclave_proto::{history::HistoryGap, reports::ReportSummary, store::Location};
use conclave_reports::{ReportError, ReportOutput};
use conclave_service::{
    mounts::{LocatedMount, Namespace, is_key_store},
    operations::{
        Caller, OperationError,
        history::{ChangedObject, DecryptedEvent},
    },
};
use conclave_types::{
    calendar::to_date_ms,
    name::{FullName, StorePath},
    time::format_time_ms,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

/// The most events of secrets that are examined to find out which secrets existed.
const SECRET_RECORDS_MAX: usize = 1_000_000;
const NEVER_KNOWN: [(&str, &str); 4] = [
    ("token:*", "history does not record tokens"),
    (
        "key:*",
        "history does not record API keys, auth keys or OAuth clients",
    ),
    ("device:*", "history does not record devices"),
    (
        "*",
        "history does not record a node's files: its grants, its tailnet and its policy decision point",
    ),
];

/// `time_ms` is a state time.
pub(super) fn report(
    app: &AppState,
    caller: &Caller,
    selector: &Selector,
    time_ms: u64,
    output: &mut ReportOutput,
) -> Result<ReportSummary, ReportError> {
    let reader = output.block_on(app.operations.begin_history(caller, true, app.deadline()))?;
    if reader.is_restricted {
        return Err(OperationError::Denied.into());
    }
    let reader = PastReader { app, reader, time_ms };
    let mut secrets = current_secrets(app, selector, output)?;
    let mut keep_alive = || output.keep_alive().map_err(|_| OperationError::Overloaded);
    let mut past = reader.configuration(&mut keep_alive)?;
    let blind_gaps: Vec<_> = past.gaps.iter().filter(|gap| reader.is_inside(gap)).collect();
    let mut findings = Findings::default();
    let mut targets = if blind_gaps.is_empty() {
        findings.add_configuration(&past);
        roll_back_secrets(&reader, selector, &mut secrets, &mut findings, &mut keep_alive)?;
        targets(selector, &past, secrets, &mut findings)?
    } else {
        findings.unknowns.extend(blind_gaps.into_iter().map(describe_gap));
        findings
            .notices
            .push("History does not cover that time, so nobody's access is known.".to_owned());
        let names = selected_names(selector, secrets).into_iter();
        names
            .map(|(name, _)| target(selector.mounts(), name, None, false))
            .collect()
    };
    targets.sort_by(|target, other| target.path.cmp(&other.path));
    write_rows(selector, &targets, output, &mut |visit| {
        if targets.iter().any(|target| target.mount.is_some()) {
            app.policy_access
                .visit_past_holders(&reader, &mut past, &targets, visit)?;
        }
        let unknowns = findings
            .unknowns
            .iter()
            .map(|(who, reason)| (who.as_str(), reason.as_str()));
        let mut unknowns = NEVER_KNOWN.into_iter().chain(unknowns);
        unknowns.try_for_each(|(who, reason)| visit(unknown_rows(targets.iter(), who, reason)))
    })?;
    let mut summary = ReportSummary::default();
    summary.time_ms = to_date_ms(time_ms);
    summary.notices.push(format!(
        "Access at {}, reconstructed from history. Tokens, API keys, devices and the grants in a node's files are unknown, \
         like every row of kind `unknown`.",
        format_time_ms(summary.time_ms)
    ));
    summary.notices.append(&mut findings.notices);
    if targets.is_empty() {
        summary
            .notices
            .push("No secret of that time is known to match.".to_owned());
    }
    let unknowns = findings.unknowns.iter();
    summary
        .notices
        .extend(unknowns.map(|(who, reason)| format!("WARNING: INCOMPLETE. {who}: {reason}.")));
    Ok(summary)
}

#[derive(Default)]
struct Findings {
    /// What this report cannot know, and why. Each becomes a warning, and a row for every secret.
    unknowns: BTreeSet<(String, String)>,
    notices: Vec<String>,
}

impl Findings {
    fn add_configuration(&mut self, past: &PastConfiguration) {
        // A later restore discarded its changes together with their events, so it hides nothing that happened before.
        let gaps = past.gaps.iter().filter(|gap| gap.cause != "restore");
        self.unknowns.extend(gaps.map(describe_gap));
        for (_, object) in past.all().filter(|(_, object)| object.is_unknown) {
            let subject =
                conclave_audit::redact_tokens(&format!("{} {}", object.kind, object.name)).into_owned();
            self.add(
                "history:incomplete",
                format!("an event lacks the contents of {subject}, so it is left out"),
            );
        }
    }

    fn add(&mut self, who: &str, reason: String) {
        self.unknowns.insert((who.to_owned(), reason));
    }
}

fn describe_gap(gap: &HistoryGap) -> (String, String) {
    (format!("history:{}", gap.cause), gap.message.clone())
}

/// The names that are selected exactly or match now, and whether each exists.
fn current_secrets(
    app: &AppState,
    selector: &Selector,
    output: &mut ReportOutput,
) -> Result<BTreeMap<FullName, bool>, ReportError> {
    let role = selector.role_credentials().map(|name| vec![name]);
    let names = match role.or_else(|| selector.exact_secrets()) {
        Some(names) => names,
        None => matching_secrets(app, selector, output)?,
    };
    let mut secrets = BTreeMap::new();
    for name in names {
        output.keep_alive()?;
        let exists = output.block_on(app.operations.exists(&name, app.deadline()))?;
        secrets.insert(name, exists);
    }
    Ok(secrets)
}

/// Sets whether each selected secret existed at the time, and adds those that are gone.
fn roll_back_secrets(
    reader: &PastReader<'_>,
    selector: &Selector,
    secrets: &mut BTreeMap<FullName, bool>,
    findings: &mut Findings,
    keep_alive: &mut KeepAlive<'_>,
) -> Result<(), OperationError> {
    let name_key = match selector.exact_secrets().as_deref() {
        Some([name]) => Some(reader.app.sealer.keyring()?.name_key(name)),
        _ => None,
    };
    // A destruction does not show whether the secret was scheduled for deletion. Its previous event does.
    let mut destroyed_secrets = BTreeMap::new();
    // The selected names that secrets got later, by a move from outside the selection.
    let mut later_names: BTreeMap<SecretId, FullName> = BTreeMap::new();
    let mut visit = |event: DecryptedEvent| {
        let ChangedObject::Secret {
            name,
            new_name,
            change,
            ..
        } = event.object
        else {
            return ControlFlow::Continue(());
        };
        let destroyed_name = destroyed_secrets.remove(&change.id);
        if event.cursor.row.time_ms < reader.time_ms {
            let was_scheduled = matches!(change.kind, SecretChangeKind::ScheduleDeletion);
            secrets.extend(destroyed_name.filter(|_| !was_scheduled).map(|name| (name, true)));
            return match destroyed_secrets.is_empty() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            };
        }
        if let Some(new_name) = new_name.filter(|name| selector.matches_secret(name)) {
            if !selector.matches_secret(&name) && later_names.len() < SECRETS_MAX {
                later_names.entry(change.id).or_insert_with(|| new_name.clone());
            }
            secrets.insert(new_name, false);
        }
        match change.kind {
            _ if !selector.matches_secret(&name) => {}
            SecretChangeKind::Destroy => drop(destroyed_secrets.insert(change.id, name)),
            SecretChangeKind::Restore => drop(secrets.insert(name, false)),
            _ => drop(secrets.insert(name, !change.is_new)),
        }
        ControlFlow::Continue(())
    };
    let mut is_cut = false;
    let mut after_stretch = |record_count: usize| -> Result<ControlFlow<()>, OperationError> {
        keep_alive()?;
        if record_count < SECRET_RECORDS_MAX {
            return Ok(ControlFlow::Continue(()));
        }
        is_cut = true;
        Ok(ControlFlow::Break(()))
    };
    let gaps = reader.scan(
        &[HistoryLane::Secrets],
        (0, name_key),
        &mut visit,
        &mut after_stretch,
    )?;
    for (id, past_name) in past_names(reader, &later_names, &mut after_stretch)? {
        if !selector.matches_secret(&past_name) {
            let [from, to] =
                [&past_name, &later_names[&id]].map(|name| selector.mounts().redacted_path_of(name));
            findings.notices.push(format!(
                "{from} was moved to {to} later. Select its earlier name for the access to it."
            ));
        }
    }
    secrets.extend(destroyed_secrets.into_values().map(|name| (name, true)));
    findings
        .unknowns
        .extend(gaps.iter().filter(|gap| gap.cause != "restore").map(describe_gap));
    if is_cut {
        let reason = format!(
            "only the last {SECRET_RECORDS_MAX} changes of secrets were read to find those that existed"
        );
        findings.add("history:limit", reason);
    }
    Ok(())
}

/// The names that these secrets had at the time, if they existed. It follows their IDs, so any number of moves takes one scan.
fn past_names(
    reader: &PastReader<'_>,
    later_names: &BTreeMap<SecretId, FullName>,
    after_stretch: &mut dyn FnMut(usize) -> Result<ControlFlow<()>, OperationError>,
) -> Result<BTreeMap<SecretId, FullName>, OperationError> {
    let mut names = BTreeMap::new();
    let mut visit = |event: DecryptedEvent| {
        if let ChangedObject::Secret { name, change, .. } = event.object
            && later_names.contains_key(&change.id)
        {
            if change.is_new {
                names.remove(&change.id);
            } else {
                names.insert(change.id, name);
            }
        }
        ControlFlow::Continue(())
    };
    if !later_names.is_empty() {
        reader.scan(
            &[HistoryLane::Secrets],
            (reader.time_ms, None),
            &mut visit,
            after_stretch,
        )?;
    }
    Ok(names)
}

/// The secrets that existed or, if there is none, those that are named exactly.
fn selected_names(selector: &Selector, mut secrets: BTreeMap<FullName, bool>) -> BTreeMap<FullName, bool> {
    if selector.role_credentials().is_some() {
        return secrets;
    }
    if selector.exact_secrets().is_none() || secrets.values().any(|exists| *exists) {
        secrets.retain(|_, exists| *exists);
    } else if let Some(single_name) = selector.single_secret() {
        secrets.retain(|name, _| *name == single_name);
    }
    secrets
}

fn targets(
    selector: &Selector,
    past: &PastConfiguration,
    mut secrets: BTreeMap<FullName, bool>,
    findings: &mut Findings,
) -> Result<Vec<AccessTarget>, ReportError> {
    let (directory, mounts) = (selector.mounts(), past_mounts(selector.mounts(), past));
    let mount_of = |name: &FullName| mounts.get(&directory.get(&name.store_path())?.accessor);
    let lost_namespaces: Vec<String> = past
        .all()
        .filter(|(_, object)| object.kind == "namespace" && object.was_deleted && object.fields.is_some())
        .map(|(home, object)| match home.rsplit_once('~') {
            Some((parent, _)) => format!("{parent}/{}/", object.name),
            None => format!("{}/", object.name),
        })
        .collect();
    let mut lost_stores = BTreeSet::new();
    for known_mount in directory
        .iter()
        .filter(|mount| mount.is_deleted && mount.has_secrets)
    {
        if selector
            .stores()
            .is_some_and(|stores| !stores.contains(&known_mount.store))
            && secrets.keys().all(|name| name.store_path() != known_mount.store)
        {
            continue;
        }
        let path = known_mount.full_path();
        if mounts.contains_key(&known_mount.accessor) {
            findings.add(
                "history:mount",
                format!("{path} was disabled since, and its secrets are destroyed without events"),
            );
        } else if lost_namespaces
            .iter()
            .any(|namespace| path.starts_with(namespace))
        {
            let reason = format!(
                "the namespace of {path} was deleted since, and what it held is unknown until it is restored"
            );
            findings.add("history:namespace", reason);
            lost_stores.insert(&known_mount.store);
        }
    }
    // Grants reach two stores without a mount.
    let was_reachable = |name: &FullName| {
        let known_mount = directory.get(&name.store_path());
        mount_of(name).is_some()
            || name.store_path() == StorePath::setec()
            || known_mount.is_some_and(|mount| mount.path == Location::YAML_STORE)
    };
    secrets.retain(|name, exists| {
        // It may have existed, and gets only unknown rows.
        let is_lost = lost_stores.contains(&name.store_path());
        *exists |= is_lost;
        is_lost || was_reachable(name)
    });
    let mut targets = Vec::new();
    for (name, exists) in selected_names(selector, secrets) {
        if targets.len() == SECRETS_MAX {
            return Err(too_many_secrets());
        }
        let (is_key, current_path) = (is_key_store(&name.store), directory.redacted_path_of(&name));
        let mount = mount_of(&name).filter(|_| !is_key).cloned();
        if is_key {
            findings.add(
                "history:key",
                format!("history does not record keys, such as {current_path}"),
            );
        } else if !exists {
            findings.notices.push(format!(
                "{current_path} did not exist. The rows show who could have created and used it."
            ));
        }
        let past_mount_path = mount.as_ref().map(|mount| mount.namespace.path_of(&mount.path));
        let current_mount_path = directory.mount_path(&name.store_path());
        let move_notice = past_mount_path
            .filter(|path| *path != current_mount_path)
            .map(|path| format!("The mount {current_mount_path} was at {path}."));
        findings
            .notices
            .extend(move_notice.filter(|notice| !findings.notices.contains(notice)));
        targets.push(target(directory, name, mount, exists));
    }
    Ok(targets)
}

fn target(
    directory: &MountDirectory,
    name: FullName,
    mount: Option<Arc<LocatedMount>>,
    exists: bool,
) -> AccessTarget {
    let path = match &mount {
        Some(mount) => mount.namespace.path_of(&mount.path) + name.name.as_str(),
        None => directory.path_of(&name),
    };
    AccessTarget {
        name,
        path,
        mount,
        exists,
    }
}

/// The mounts of that time by accessor, in the namespaces that existed then and exist now.
fn past_mounts(directory: &MountDirectory, past: &PastConfiguration) -> BTreeMap<String, Arc<LocatedMount>> {
    let mut namespaces: BTreeMap<&str, (&Namespace, Vec<Arc<LocatedMount>>)> = BTreeMap::new();
    for located_mount in directory.iter().filter_map(|mount| mount.live.as_ref()) {
        let namespace = &located_mount.namespace;
        let (_, mounts) = namespaces
            .entry(namespace.path.as_str())
            .or_insert((namespace, Vec::new()));
        mounts.push(located_mount.clone());
    }
    // A restored namespace brings its mounts back without events.
    let absent_paths: Vec<String> = namespaces
        .values()
        .flat_map(|(parent, _)| {
            let objects = past.objects(parent, "").map(|(_, object)| object);
            let absent = objects.filter(|object| object.kind == "namespace" && object.fields.is_none());
            absent.map(|object| parent.path_of(&object.name) + "/")
        })
        .collect();
    namespaces.retain(|_, (namespace, _)| {
        !absent_paths
            .iter()
            .any(|path| namespace.path_of("").starts_with(path))
    });
    let mounts = namespaces
        .into_values()
        .flat_map(|(namespace, mounts)| past.mounts(namespace, mounts, &|_| None));
    mounts
        .map(|mount| (mount.mount.accessor.clone(), mount))
        .collect()
}
