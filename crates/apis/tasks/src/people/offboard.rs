//! `people/offboard` and `people/enable`.
//!
//! The entity is disabled first. From then on every node denies its logins, tokens and linked certificates, so the later steps are no
//! race, and repeating the task finishes them. A login that overlaps the disabling can still store a token. That token is denied too,
//! and `enable` revokes it.

use super::{
    Running,
    administrators::{Cover, Departure},
    certificates::full_path,
    created::{self, CreatedCredential, Inventory},
    details::{audit_selection, audit_selections},
    directory::{self, Account},
    exposure,
    inquiry::Inquiry,
    issued, links, remaining, step,
    tokens::{self, Holder},
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    messages::ErrorCode,
    reports::ExposureKind,
    tasks::{
        Step, StepOutcome, TaskReport,
        people::{CredentialKind, EnableRequest, OffboardRequest, OffboardResult, PersonResult},
    },
};
use futures::FutureExt;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

pub fn offboard(api: Api, request: OffboardRequest) -> Running<OffboardResult> {
    async move {
        check_credential_ids(&request.revoke)?;
        let inquiry = Inquiry::begin(api).await?;
        let mut account = directory::resolve_target(&inquiry, &request.person, request.dry_run).await?;
        account.include_duplicates(&inquiry).await?;
        if account.is_caller(&inquiry) {
            return Err(TaskError::conflict(
                "you cannot offboard yourself, because the task would lose its permissions halfway; ask another administrator",
            ));
        }
        check_permissions(&inquiry.api, &account).await?;
        for duplicate in &account.duplicates {
            links::check_removable(&inquiry, duplicate).await?;
        }
        let cover = departure(&account, &request).check(&inquiry).await?;
        let (mut steps, mut token_count) = (Vec::new(), 0);
        if request.dry_run {
            account.ensure_entity(&inquiry, true, &mut steps).await?;
            steps.push(disabling_step(&account, true, true));
            set_duplicates_disabled(&inquiry.api, &account, true, true, &mut steps).await?;
        } else {
            let result = lock_out(&inquiry, &request, cover, &mut account, &mut steps).await;
            token_count = result.map_err(|error| error.after(&steps))?;
        }
        let result = finish(&inquiry, &request, &account, &steps, token_count).await;
        result.map_err(|error| error.after(&steps))
    }
    .boxed()
}

pub fn enable(api: Api, request: EnableRequest) -> Running<PersonResult> {
    async move {
        let inquiry = Inquiry::begin(api).await?;
        let mut account = directory::resolve_target(&inquiry, &request.person, request.dry_run).await?;
        account.include_duplicates(&inquiry).await?;
        let mut report = TaskReport {
            dry_run: request.dry_run,
            ..TaskReport::default()
        };
        let enabling_step = disabling_step(&account, false, request.dry_run);
        if account.person.is_disabled || account.duplicates.iter().any(|other| other.person.is_disabled) {
            let api = &inquiry.api;
            check_permissions(api, &account).await?;
            if !request.dry_run {
                let sweep = tokens::sweep(api, &Holder::of_account(&account), &mut report.steps).await;
                sweep.map_err(|error| error.after(&report.steps))?;
                set_disabled(api, &account, false).await.map_err(|error| error.after(&report.steps))?;
                account.person.is_disabled = false;
            }
            let result = set_duplicates_disabled(api, &account, false, request.dry_run, &mut report.steps).await;
            result.map_err(|error| error.after(&report.steps))?;
            let warning = "They keep their groups and policies, and must log in again. Revoked credentials stay revoked.";
            report.warnings.push(warning.to_owned());
            let logins = &account.person.logins;
            if !logins.is_empty() && logins.iter().all(|login| login.mount.is_empty()) {
                let command = format!("conclave user link {} auth/MOUNT/NAME{}", account.person.id, api.namespace_option());
                report.warnings.push(format!(
                    "Their auth method is deleted, so their next login is a new person without that access until you run `{command}`."
                ));
            }
        }
        report.steps.extend(account.person.has_entity().then_some(enabling_step));
        Ok(PersonResult {
            report,
            person: Some(account.person),
            password: None,
        })
    }
    .boxed()
}

/// An ID that is not found counts as already revoked, so one that can never be found must not get that far.
fn check_credential_ids(ids: &[String]) -> Result<(), TaskError> {
    let has_kind = |id: &&String| {
        let kind = id.split_once(':').map(|(kind, _)| json!(kind));
        kind.is_some_and(|kind| serde_json::from_value::<CredentialKind>(kind).is_ok())
    };
    match ids.iter().find(|id| !has_kind(id)) {
        None => Ok(()),
        Some(id) => Err(TaskError::invalid(format!(
            "revoke: {id:?} has no kind; give the whole ID from the list, such as token:ACCESSOR"
        ))),
    }
}

fn departure<'a>(account: &'a Account, request: &'a OffboardRequest) -> Departure<'a> {
    Departure {
        account,
        revoked_ids: &request.revoke,
        keeps_login: false,
    }
}

/// The permissions to lock a person out. Those for other credentials are not checked, so that lacking them delays nothing.
async fn check_permissions(api: &Api, account: &Account) -> Result<(), TaskError> {
    let mut permissions = Permissions::default();
    permissions.require(&account.entity_path(), &["update"]);
    for duplicate in &account.duplicates {
        permissions.require(&duplicate.entity_path(), &["update"]);
    }
    account.require_entity_permission(&mut permissions);
    tokens::require_permissions(api, &mut permissions).await?;
    permissions.check(api).await
}

/// Disables the person and revokes their tokens. Returns the number of those.
async fn lock_out(
    inquiry: &Inquiry,
    request: &OffboardRequest,
    cover: Cover,
    account: &mut Account,
    steps: &mut Vec<Step>,
) -> Result<usize, TaskError> {
    let api = &inquiry.api;
    account.ensure_entity(inquiry, false, steps).await?;
    // Also if it is disabled already: the new update time tells an import that this is no longer the source's decision.
    set_disabled(api, account, true).await?;
    steps.push(disabling_step(account, true, false));
    // Of two runs that each counted on the other's person, at least the later one sees that here.
    if cover == Cover::Other
        && let Err(refusal) = departure(account, request).check(inquiry).await
    {
        if refusal.code == ErrorCode::Conflict {
            set_disabled(api, account, false).await?;
            steps.clear();
        }
        return Err(refusal);
    }
    account.person.is_disabled = true;
    set_duplicates_disabled(api, account, true, false, steps).await?;
    let holder = Holder::of_account(account);
    let mut count = tokens::sweep(api, &holder, steps).await?;
    if !api.namespace().is_empty() && account.certificates().next().is_some() {
        let sweep = tokens::sweep(&api.in_namespace(""), &holder, steps).await;
        count += inquiry
            .tolerate("Root tokens from their certificates", sweep)?
            .unwrap_or(0);
    }
    Ok(count)
}

/// Finds what is left, and revokes the confirmed credentials.
async fn finish(
    inquiry: &Inquiry,
    request: &OffboardRequest,
    account: &Account,
    steps: &[Step],
    token_count: usize,
) -> Result<OffboardResult, TaskError> {
    let mut reconciliations = BTreeSet::new();
    let rows = exposure::rows(inquiry, account, &mut reconciliations).await?;
    let inventory = Inventory::take(inquiry, account, rows.as_deref().unwrap_or_default()).await?;
    let mut report = TaskReport {
        dry_run: request.dry_run,
        steps: steps.to_vec(),
        ..TaskReport::default()
    };
    for duplicate in &account.duplicates {
        let name = directory::describe(&duplicate.person);
        report.warnings.push(format!(
            "This includes {name}, which is the same account under another name."
        ));
    }
    for principal in account.certificates() {
        report.warnings.push(format!("This locks out every client certificate for {principal}, and revokes the root tokens created with one. Remove its grants before you delete the entity or its namespace, which ends the lock-out."));
    }
    for id in account.aliases.values().flat_map(directory::former_entities) {
        if id != account.person.id {
            report.warnings.push(format!(
                "What they did before an unlink is included, and is in the exposure report of entity:{id}."
            ));
        }
    }
    if request.dry_run && inventory.own_token_count > 0 {
        report.steps.push(tokens::revocation_step());
    }
    if rows.iter().flatten().any(|row| row.kind == ExposureKind::Backup) {
        let warning = "They took a backup. With the seal key, it discloses every secret of that time.";
        report.warnings.push(warning.to_owned());
    }
    let mut default_ids = BTreeSet::new();
    if !request.keep_ssh_certificates {
        default_ids = inventory.own_ssh_certificates(&mut report.warnings).await?;
    }
    let mut confirmed: BTreeSet<&String> = request.revoke.iter().collect();
    let is_confirmed = |created: &CreatedCredential| {
        confirmed.remove(&created.credential.id) || default_ids.contains(&created.credential.id)
    };
    let (selected, kept): (Vec<_>, Vec<_>) = inventory.credentials.into_iter().partition(is_confirmed);
    let mut reasons = BTreeMap::new();
    if !request.dry_run {
        reasons = created::revoke(inquiry, &selected).await?;
    }
    let selected = selected.into_iter().map(|created| created.credential);
    let (failed, revoked): (Vec<_>, Vec<_>) =
        selected.partition(|credential| reasons.contains_key(&credential.id));
    for id in confirmed {
        let reason = "it is not among the valid credentials that were found";
        let was_searched = match id.split(':').next() {
            Some("token") => true,
            Some("certificate" | "acme-key" | "acme-account") => inquiry.sees_all_mounts(),
            Some("key" | "device") => inquiry.caller.can_operate,
            _ => rows.is_some(),
        };
        if !was_searched || inquiry.has_failed_read() {
            reasons.insert(id.clone(), format!("{reason}, and the search was incomplete"));
        } else if !request.dry_run
            && let Some(accessor) = id.strip_prefix("token:")
            && is_valid_token(inquiry, accessor).await
        {
            let command = format!(
                "conclave token revoke {accessor}{}",
                inquiry.api.namespace_option()
            );
            reasons.insert(
                id.clone(),
                format!("it is valid, but not known to be theirs; `{command}` revokes it"),
            );
        } else {
            report.warnings.push(format!("{id} was left alone: {reason}."));
        }
    }
    let describe_failure =
        |(id, reason): (String, String)| format!("Revoking {id} failed: {}.", reason.trim_end_matches('.'));
    let (mut remaining, mut open_questions) = remaining::find(inquiry, account).boxed().await?;
    for id in &request.rule_out {
        let answered = open_questions.extract_if(.., |question| question.id == *id);
        if answered.count() == 0 {
            let warning = format!("{id} is not an open question, so it was not ruled out.");
            report.warnings.push(warning);
            continue;
        }
        remaining.retain(|access| match &access.person_id {
            Some(person_id) => person_id != id,
            None => full_path(access.namespace.as_deref().unwrap_or_default(), &access.name) != *id,
        });
    }
    if !open_questions.is_empty() {
        // A released client shows only this.
        let ids: Vec<&str> = open_questions
            .iter()
            .map(|question| question.id.as_str())
            .collect();
        inquiry.note("Whether they also used these", &ids.join(", "));
    }
    remaining.extend(remaining::bind_passwords(rows.as_deref().unwrap_or_default()));
    remaining.extend(
        issued::remaining(inquiry, account, rows.as_deref().unwrap_or_default())
            .boxed()
            .await?,
    );
    Ok(OffboardResult {
        report,
        person: account.person.clone(),
        token_count: if request.dry_run {
            inventory.own_token_count
        } else {
            token_count
        },
        revoked,
        created: failed
            .into_iter()
            .chain(kept.into_iter().map(|created| created.credential))
            .collect(),
        failures: reasons.into_iter().map(describe_failure).collect(),
        remaining,
        open_questions,
        reconciliations: reconciliations.into_iter().collect(),
        rotate: rows.map(|rows| exposure::checklist(inquiry, &rows)),
        exposure_identity: audit_selection(account).identity.unwrap_or_default(),
        other_exposure_identities: audit_selections(account)
            .into_iter()
            .skip(1)
            .filter_map(|selection| selection.identity)
            .collect(),
        unknown: inquiry.unknown(),
    })
}

async fn is_valid_token(inquiry: &Inquiry, accessor: &str) -> bool {
    matches!(tokens::look_up(&inquiry.api, accessor).await, Ok(Some(_)))
}

async fn set_disabled(api: &Api, account: &Account, is_disabled: bool) -> Result<(), TaskError> {
    api.write(&account.entity_path(), &json!({ "disabled": is_disabled }))
        .await
        .map(drop)
}

async fn set_duplicates_disabled(
    api: &Api,
    account: &Account,
    is_disabled: bool,
    dry_run: bool,
    steps: &mut Vec<Step>,
) -> Result<(), TaskError> {
    for duplicate in &account.duplicates {
        if !dry_run && duplicate.person.is_disabled != is_disabled {
            set_disabled(api, duplicate, is_disabled).await?;
        }
        steps.push(disabling_step(duplicate, is_disabled, dry_run));
    }
    Ok(())
}

fn disabling_step(account: &Account, is_disabled: bool, dry_run: bool) -> Step {
    let is_change = account.person.is_disabled != is_disabled;
    let outcome = if is_change {
        StepOutcome::Updated
    } else {
        StepOutcome::Unchanged
    };
    Step {
        data: (dry_run && is_change).then(|| json!({ "disabled": is_disabled })),
        ..step("entity", &account.entity_path(), outcome)
    }
}
