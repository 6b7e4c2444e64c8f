//! The handler that edits a secret's metadata and version settings.

use super::mount::{KvMount, parse_name};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::{AppState, token_auth::SecretAccess};
use conclave_cluster::model::{Action, EndAction};
use conclave_proto::store::{EditMetadata, MetadataEdit, MetadataEdited};
use conclave_service::operations::{
    Change, OperationError, SecretConfiguration, SecretFacts, SecretMetadata,
};
use conclave_types::grants::Action as Right;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) async fn edit(call: Call) -> Result<Json<MetadataEdited>, NativeError> {
    let request: EditMetadata = call.parse_body()?;
    let (app, edit, name) = (&call.app, &request.edit, parse_name(&request.secret)?);
    check(app, edit)?;
    let mount = KvMount::resolve(&call, &request.location, Action::Configure, &request.secret).await?;
    let access = match edit.is_protected {
        Some(_) => SecretAccess::EditProtection,
        None => SecretAccess::EditMetadata,
    };
    let secret = mount.authorize_versioned(&name, access).await?;
    let metadata_version = AtomicU64::new(0);
    let configure = |current: Option<&SecretFacts>| -> Result<SecretConfiguration, OperationError> {
        let configuration = apply(
            edit,
            SecretConfiguration::of(current.ok_or(OperationError::NotFound)?),
        )?;
        metadata_version.store(configuration.metadata.changes, Ordering::Relaxed);
        Ok(configuration)
    };
    let change = Change::Configure(&configure);
    let change_result = app
        .operations
        .change(&secret.caller, &secret.name, change, app.deadline())
        .await;
    change_result.map_err(|error| {
        let grants = secret.caller.current_grants();
        let needs_delete =
            grants.allows(Right::Put, &secret.name) && !grants.allows(Right::Delete, &secret.name);
        let error = mount.error(error, &request.secret);
        match (needs_delete, call.credential.is_token()) {
            (_, true) => error,
            (true, _) => error.for_action(Action::Delete),
            (false, _) => error.for_action(Action::Put),
        }
    })?;
    let mut response = MetadataEdited::default();
    response.metadata_version = metadata_version.load(Ordering::Relaxed);
    Ok(Json(response))
}

/// Applies Vault's limits to custom metadata, and protects the keys on which the CRUD API's authorization depends.
fn check(app: &AppState, edit: &MetadataEdit) -> Result<(), NativeError> {
    let check_text = |field: &str, label: &str, text: &str, bytes_max: usize| {
        if (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control) {
            return Ok(());
        }
        let reason = format!("each {label} must have 1 to {bytes_max} bytes, without control characters");
        Err(invalid_field(field, &reason))
    };
    for (key, value) in &edit.custom {
        if let Some(value) = value {
            check_text("custom", "key", key, SecretMetadata::CUSTOM_KEY_BYTES_MAX)?;
            check_text("custom", "value", value, SecretMetadata::CUSTOM_VALUE_BYTES_MAX)?;
        }
        if app.crud.decides_by(key) {
            let reason =
                format!("{key:?} is used for authorization, so only the CRUD secrets API may change it");
            return Err(invalid_field("custom", &reason));
        }
    }
    for tag in edit.tags.iter().flatten() {
        check_text("tags", "tag", tag, SecretMetadata::CUSTOM_VALUE_BYTES_MAX)?;
    }
    Ok(())
}

/// An edit that changes nothing does not count as a change, so repeating one is harmless.
fn apply(edit: &MetadataEdit, before: SecretConfiguration) -> Result<SecretConfiguration, OperationError> {
    let changes = before.metadata.changes;
    let conflict = match edit.cas {
        None if before.metadata.check_and_set_required => {
            Some("the secret requires check-and-set for metadata changes")
        }
        Some(expected) if expected != changes => Some("check-and-set: the metadata has another version"),
        _ => None,
    };
    if let Some(reason) = conflict {
        return Err(OperationError::PreconditionFailed(reason.to_owned()));
    }
    let mut after = before.clone();
    let SecretConfiguration {
        metadata, settings, ..
    } = &mut after;
    if let Some(description) = &edit.description {
        metadata.description.clone_from(description);
    }
    if let Some(tags) = &edit.tags {
        metadata.tags.clone_from(tags);
    }
    for (key, value) in &edit.custom {
        match value {
            Some(value) => metadata.custom.insert(key.clone(), value.clone()),
            None => metadata.custom.remove(key),
        };
    }
    // Another API may have stored more keys; they can still be edited.
    if metadata.custom.len() > SecretMetadata::CUSTOM_PAIRS_MAX.max(before.metadata.custom.len()) {
        let reason = format!(
            "custom: at most {} keys are allowed",
            SecretMetadata::CUSTOM_PAIRS_MAX
        );
        return Err(OperationError::Invalid(reason));
    }
    if let Some(count) = edit.max_versions {
        metadata.keep_versions = (count > 0).then_some(count);
    }
    if let Some(ttl_ms) = edit.version_ttl_ms {
        settings.default_lifetime_ms = (ttl_ms > 0).then_some(ttl_ms);
        if ttl_ms > 0 {
            settings.default_on_end = EndAction::Delete;
        }
    }
    settings.check_and_set_required = edit.cas_required.unwrap_or(settings.check_and_set_required);
    settings.protected = edit.is_protected.unwrap_or(settings.protected);
    if after != before {
        after.metadata.changes = changes.saturating_add(1);
    }
    Ok(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_real_changes_are_counted() {
        let mut edit = MetadataEdit::default();
        edit.custom.insert("team".to_owned(), Some("payments".to_owned()));
        let once = apply(&edit, SecretConfiguration::default()).unwrap();
        let twice = apply(&edit, once.clone()).unwrap();
        assert!(once == twice && once.metadata.changes == 1);

        edit.custom.insert("team".to_owned(), None);
        edit.cas = Some(0);
        assert!(matches!(
            apply(&edit, twice.clone()),
            Err(OperationError::PreconditionFailed(_))
        ));
        edit.cas = Some(1);
        let removed = apply(&edit, twice).unwrap();
        assert!(removed.metadata.custom.is_empty() && removed.metadata.changes == 2);
    }
}
