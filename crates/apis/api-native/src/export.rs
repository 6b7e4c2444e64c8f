//! Handlers that export the audit entries of many secrets, in any mount, under one checkpoint. All require
//! `audit`.

use super::{
    audit::invalid_field,
    call::{Call, Json, operation_timeout, query_flag},
    errors::NativeError,
    proofs::{checkpoint_message, export_page},
};
use conclave_audit::{
    AuditedNames,
    entry_id::{format_entry_id, parse_entry_id},
};
use conclave_audit_search::{LogSnapshot, Selector};
use conclave_proto::{
    audit_export::{EntriesExportRequest, ExportPlan, ExportPlanRequest, PlannedSecret, SecretExportRequest},
    audit_search::AuditSelection,
    bundle::{ExportReceipt, Hash, SelectionMatch},
    messages::AuditExport,
    printed_name,
};
use conclave_service::operations::{ExportedSecret, OperationError};
use conclave_types::name::{FullName, Pattern, SecretName, StorePath};
use hyper::Uri;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};
use tokio::time::Instant;

const SECRETS_MAX: usize = ExportPlanRequest::SECRETS_MAX;
/// The number of selections that are checked for renamed and deleted secrets.
const HISTORY_NOTICES_MAX: usize = 16;

pub(super) async fn plan(uri: Uri, call: Call) -> Result<Json<ExportPlan>, NativeError> {
    let converts_period = query_flag(&uri, "state_time_receipts")?;
    let request: ExportPlanRequest = call.parse_body()?;
    if !(1..=SECRETS_MAX).contains(&request.selections.len()) {
        let reason = format!("must have 1 to {SECRETS_MAX} elements");
        return Err(invalid_field("selections", &reason));
    }
    let location = common_location(&request.selections)?;
    let now = Instant::now();
    let usual_timeout = call.app.deadline().saturating_duration_since(now);
    let deadline = now + operation_timeout(request.timeout_ms, usual_timeout);
    let search = &call.app.audit_search;
    search
        .authorize(&call.caller, "audit export plan", deadline)
        .await?;
    let selector = search.resolve(&location, deadline).await?;
    let mut notices = selector.notices().to_vec();
    notices.extend(selector.read_window_notice());
    let mut selectors = Vec::new();
    for selection in request.selections.iter().take(HISTORY_NOTICES_MAX) {
        selectors.push(search.resolve(selection, deadline).await?);
    }
    if request.selections.len() > HISTORY_NOTICES_MAX {
        notices
            .push("if a secret was renamed, the entries under its other names are not included".to_owned());
    }
    let snapshot = search.snapshot(&call.caller, deadline).await?;
    // The rest of the time is for logging the receipts and signing.
    let search_deadline = now + (deadline - now) / 2;
    let selections = request.selections;
    let match_task = tokio::task::spawn_blocking(move || {
        let mut history = Vec::new();
        for selector in &selectors {
            history.extend(snapshot.history_notices(selector)?);
        }
        let is_each_resolved = selectors.len() == selections.len();
        let gaps = match is_each_resolved {
            true => snapshot.export_gaps(&selectors)?,
            false => snapshot.export_gaps(&whole_mounts(&selections, &selector)?)?,
        };
        match_all(
            &snapshot,
            &selections,
            &selector,
            &selectors,
            converts_period,
            search_deadline,
        )
        .map(|matches| (matches, history, gaps))
    });
    let interruption_error = |_| OperationError::Damaged("the query was interrupted".to_owned());
    let ((secrets, matches), history, gaps) = match_task.await.map_err(interruption_error)??;
    notices.extend(history);
    notices.extend(gaps.iter().map(|gap| gap.text.clone()));
    let operations = &call.app.operations;
    let (checkpoint, proofs) = operations
        .audit_checkpoint_of_secrets(&call.caller, secrets, request.previous_size, deadline)
        .await?;
    let mut plan = ExportPlan::new(checkpoint_message(checkpoint));
    (plan.matches, plan.notices, plan.gaps) = (matches, notices, Some(gaps));
    for proven in proofs {
        let mut secret = PlannedSecret::default();
        proven.name.name.as_str().clone_into(&mut secret.secret);
        secret.store = proven.name.store_path().store_field();
        secret.place_proof = proven.place_proof.siblings.into_iter().map(Hash).collect();
        secret.receipts = proven.receipts.iter().map(format_entry_id).collect();
        plan.secrets.push(secret);
    }
    Ok(Json(plan))
}

pub(super) async fn secret(call: Call) -> Result<Json<AuditExport>, NativeError> {
    let SecretExportRequest { store, page, .. } = call.parse_body()?;
    let store = StorePath::from_store_field(&store);
    let store = store.map_err(|error| invalid_field("store", &error.to_string()))?;
    let name = SecretName::new(page.secret.clone().unwrap_or_default());
    let name = name.map_err(|error| invalid_field("secret", &error.to_string()))?;
    export_page(&call, Some(store.secret(name)), &page).await
}

pub(super) async fn entries(call: Call) -> Result<Json<AuditExport>, NativeError> {
    let request: EntriesExportRequest = call.parse_body()?;
    let invalid = || {
        let reason = format!("must be at most {} entry IDs", EntriesExportRequest::IDS_MAX);
        invalid_field("ids", &reason)
    };
    let keys = request.ids.iter().map(|id| parse_entry_id(id));
    let keys: Vec<_> = keys.collect::<Option<_>>().ok_or_else(invalid)?;
    if keys.len() > EntriesExportRequest::IDS_MAX {
        return Err(invalid());
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let records = operations.audit_export_entries(&call.caller, request.size, keys, deadline);
    Ok(Json(AuditExport {
        records: records.await?,
        next: None,
        pruned: None,
    }))
}

/// The filters that the selections share. With several selections, its secret is a pattern for all names.
fn common_location(selections: &[AuditSelection]) -> Result<AuditSelection, NativeError> {
    let first = &selections[0];
    let mut common = AuditSelection::default();
    common.namespace.clone_from(&first.namespace);
    common.mount.clone_from(&first.mount);
    common.all_mounts = first.all_mounts;
    (common.since_ms, common.until_ms) = (first.since_ms, first.until_ms);
    for selection in selections {
        let name = SecretName::new(selection.secret.clone().unwrap_or_default());
        name.map_err(|error| invalid_field("secret", &error.to_string()))?;
        common.secret.clone_from(&selection.secret);
        if common != *selection {
            let reason =
                "may have only secret, namespace, mount and time filters, and differ only in `secret`";
            return Err(invalid_field("selections", reason));
        }
    }
    if selections.len() > 1 {
        common.secret = Some(Pattern::EVERYTHING.to_owned());
    }
    Ok(common)
}

/// The common selector, and one for each further mount that a name leads into.
fn whole_mounts(selections: &[AuditSelection], common: &Selector) -> Result<Vec<Selector>, OperationError> {
    let mut stores = BTreeSet::new();
    for selection in selections
        .iter()
        .filter(|selection| selection.implies_default_mount())
    {
        let selector = common.with_secret(selection.secret.as_deref().unwrap_or_default())?;
        stores.extend(
            selector
                .stores()
                .into_iter()
                .flatten()
                .filter_map(StorePath::store_field),
        );
    }
    let others = stores
        .iter()
        .map(|store| common.with_secret(&printed_name::with_mount(store, Pattern::EVERYTHING)));
    [Ok(common.clone())].into_iter().chain(others).collect()
}

/// Returns the secrets that match any selection, with their receipts, and the number of matches of each.
///
/// A receipt's period must equal that in the bundle's header, which is in state time. A client of 0.4 puts the dates there
/// unconverted, and so begins early after a correction of the time.
fn match_all(
    snapshot: &LogSnapshot,
    selections: &[AuditSelection],
    selector: &Selector,
    resolved_selectors: &[Selector],
    converts_period: bool,
    deadline: Instant,
) -> Result<(Vec<ExportedSecret>, Vec<u64>), OperationError> {
    let mut secrets = BTreeMap::<FullName, BTreeSet<String>>::new();
    let (mut matches, mut total) = (Vec::new(), 0);
    let calendar = snapshot.view().calendar();
    for (position, selection) in selections.iter().enumerate() {
        let mut period_ms = [selection.since_ms, selection.until_ms];
        if converts_period {
            period_ms = period_ms.map(|date_ms| calendar.state_bound_ms(date_ms));
        }
        let [since_ms, until_ms] = period_ms;
        let secret_selector = match resolved_selectors.get(position) {
            Some(selector) => selector.clone(),
            None => selector.with_secret(selection.secret.as_deref().unwrap_or_default())?,
        };
        let exact_names = secret_selector.exact_secrets();
        let is_scan = exact_names.is_none();
        let names = match exact_names {
            Some(names) => with_history(snapshot, names)?,
            None => scan_names(
                snapshot,
                calendar.date_bound_ms(since_ms),
                selection.until_ms,
                &secret_selector,
                deadline,
            )?,
        };
        let path_note = if secret_selector.has_secret_path() {
            ", and as a full path"
        } else {
            ""
        };
        total += names.len();
        if total > SECRETS_MAX {
            return Err(too_many_secrets());
        }
        let selection_match = SelectionMatch {
            description: describe(selection) + path_note,
            since_ms,
            until_ms,
            index: snapshot.view().applied_index().unwrap_or_default(),
            time_ms: calendar.date_ms(snapshot.view().time_ms()),
            scanned: is_scan,
            secrets: names.len() as u64,
        };
        matches.push(selection_match.secrets);
        for name in names {
            let path = selector.mounts().path_of(&name);
            // A verifier derives this path itself. Without a receipt, older verifiers accept the bundle too.
            let is_self_evident = !is_scan
                && selection_match.secrets == 1
                && name.store_path() == StorePath::setec()
                && path.strip_prefix("secret/") == selection.secret.as_deref();
            let receipts = secrets.entry(name).or_default();
            if !is_self_evident {
                let selection = selection_match.clone();
                receipts.insert(ExportReceipt { path, selection }.to_detail());
            }
        }
    }
    let secrets = secrets.into_iter().map(|(name, receipts)| ExportedSecret {
        name,
        receipts: receipts.into_iter().collect(),
    });
    Ok((secrets.collect(), matches))
}

/// The candidates that ever had an audit entry, even if it was pruned.
fn with_history(
    snapshot: &LogSnapshot,
    candidates: Vec<FullName>,
) -> Result<BTreeSet<FullName>, OperationError> {
    let mut names = BTreeSet::new();
    for name in candidates {
        let name_key = snapshot.keyring().name_key(&name);
        if snapshot.view().has_audit_entries(&name_key)? {
            names.insert(name);
        }
    }
    Ok(names)
}

/// The matching names that have an entry in a period of dates.
fn scan_names(
    snapshot: &LogSnapshot,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    selector: &Selector,
    deadline: Instant,
) -> Result<BTreeSet<FullName>, OperationError> {
    let audited_names = AuditedNames {
        view: snapshot.view(),
        keyring: snapshot.keyring(),
        since_ms,
        until_ms,
    };
    let stores: Vec<Option<&StorePath>> = match selector.stores() {
        Some(stores) => stores.iter().map(Some).collect(),
        None => vec![None],
    };
    let is_match = |name: &FullName| selector.matches_secret(name);
    let (mut names, mut is_late) = (BTreeSet::new(), false);
    for store in stores {
        audited_names.visit(store, &is_match, &mut |name| {
            names.extend(name);
            is_late = Instant::now() >= deadline;
            if is_late || names.len() > SECRETS_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        if names.len() > SECRETS_MAX {
            return Err(too_many_secrets());
        }
        if is_late {
            return Err(OperationError::Invalid(
                "the selected mounts have too many secrets to search within the timeout: raise it \
                 (--timeout), or select fewer mounts"
                    .to_owned(),
            ));
        }
    }
    Ok(names)
}

fn too_many_secrets() -> OperationError {
    OperationError::Invalid(format!(
        "more than {SECRETS_MAX} secrets match: narrow the pattern or the period, or export the whole period \
         without selecting secrets"
    ))
}

/// Describes a selection for a receipt. Each part is quoted, so that no name can imitate a wider selection.
fn describe(selection: &AuditSelection) -> String {
    let name = selection.secret.as_deref().unwrap_or_default();
    let mounts = match (&selection.mount, selection.all_mounts, &selection.namespace) {
        (Some(mount), ..) => format!("mount {mount:?}"),
        (None, false, None) => "mount \"secret/\"".to_owned(),
        (None, ..) => "all mounts".to_owned(),
    };
    let namespaces = match (&selection.namespace, selection.all_mounts) {
        (Some(namespace), true) => format!(" of namespace {namespace:?} and its descendants"),
        (Some(namespace), false) => format!(" of namespace {namespace:?}"),
        (None, _) => String::new(),
    };
    format!("{name:?} in {mounts}{namespaces}")
}
