//! Handlers that search and list the audit log and set its retention. Listing requires `audit` and changing the limit
//! requires `operate`; the service layer checks and audits both.

use super::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_audit::{
    AccessFilter, AuditQuery,
    entry_id::{format_entry_id, parse_entry_id},
    parse_action, parse_outcome,
};
use conclave_audit_search::Selector;
use conclave_cluster::model::AuditKey;
use conclave_identity::Effect;
use conclave_proto::{
    audit_histogram::{AuditHistogram, AuditHistogramRequest},
    audit_search::{AuditSearchPage, AuditSearchRequest},
    messages::{AuditEntry, AuditLimit, AuditList, AuditListRequest, ErrorCode},
};
use conclave_service::mounts::{Engine, Mount, MountMap, Namespace};
use conclave_types::name::{FullName, SecretName, StorePath};

/// The default number of entries per page.
const DEFAULT_LIMIT: usize = 100;

pub(super) async fn search(call: Call) -> Result<Json<AuditSearchPage>, NativeError> {
    let request: AuditSearchRequest = call.parse_body()?;
    let (search, deadline) = (&call.app.audit_search, call.app.deadline());
    Ok(Json(
        search
            .page(&call.caller, "audit list", &request, deadline)
            .await?,
    ))
}

pub(super) async fn histogram(call: Call) -> Result<Json<AuditHistogram>, NativeError> {
    let request: AuditHistogramRequest = call.parse_body()?;
    let (search, deadline) = (&call.app.audit_search, call.app.deadline());
    Ok(Json(search.histogram(&call.caller, &request, deadline).await?))
}

pub(super) async fn list(call: Call) -> Result<Json<AuditList>, NativeError> {
    let request: AuditListRequest = call.parse_body()?;
    let (search, deadline) = (&call.app.audit_search, call.app.deadline());
    let search_request = to_search(&request);
    Selector::check(&search_request.selection)?;
    let is_pattern = |text: &Option<String>| text.as_ref().is_some_and(|text| text.contains('*'));
    if request.store.is_some() || is_pattern(&request.secret) || is_pattern(&request.principal) {
        let page = search
            .page(&call.caller, "audit list", &search_request, deadline)
            .await?;
        return Ok(Json(AuditList {
            records: page.records.into_iter().map(|record| record.entry).collect(),
            next: page.next,
        }));
    }
    let query = parse_audit_query(&request)?;
    let page = call
        .app
        .operations
        .audit_list(&call.caller, &query, deadline)
        .await?;
    if let Some(secret) = request.secret.as_deref().filter(|_| page.entries.is_empty()) {
        search.reject_mount_path(&call.caller, secret, deadline).await?;
    }
    let (root, deadline) = (Namespace::root(), call.app.deadline());
    let root_mounts = call.app.mounts.by_accessor(&root, deadline).await?;
    let mount_path = |store: &StorePath| uri_mount(&root_mounts, store);
    let records = page.entries.iter();
    Ok(Json(AuditList {
        records: records
            .map(|entry| AuditEntry::with_access(entry, mount_path))
            .collect(),
        next: page.next.map(|key| format_entry_id(&key)),
    }))
}

/// The search that is equivalent to a listing.
fn to_search(request: &AuditListRequest) -> AuditSearchRequest {
    let request = request.clone();
    let mut search = AuditSearchRequest::default();
    (search.limit, search.cursor, search.newest_first) =
        (request.limit, request.cursor, request.newest_first);
    let selection = &mut search.selection;
    (selection.since_ms, selection.until_ms) = (request.since_ms, request.until_ms);
    (selection.mount, selection.secret) = (request.store, request.secret);
    (selection.principal, selection.subject) = (request.principal, request.subject);
    (selection.purpose, selection.effect) = (request.purpose, request.effect);
    selection.actions = Vec::from_iter(request.action);
    selection.outcome = request.outcome;
    search
}

/// The name of a store's mount in canonical URIs, given the root namespace's mounts by accessor. Only KV version 2 mounts
/// whose path has one segment have one.
fn uri_mount(root_mounts: &MountMap, store: &StorePath) -> Option<String> {
    // Only the default mount's store is not named by its accessor.
    let mount = if *store == StorePath::setec() {
        root_mounts.get(&Mount::default_mount().accessor)?
    } else {
        root_mounts.get(store.store.as_str())?
    };
    let path = mount.path.strip_suffix('/')?;
    let has_uri = mount.store() == *store && mount.mount.engine == Engine::KvV2 && !path.contains('/');
    has_uri.then(|| path.to_owned())
}

pub(super) async fn limit(call: Call) -> Result<Json<AuditLimit>, NativeError> {
    let AuditLimit {
        limit_bytes,
        at_limit,
        keep_days,
    } = call.parse_body()?;
    let operations = &call.app.operations;
    let (now, days) = operations
        .set_audit_limit(
            &call.caller,
            limit_bytes,
            at_limit.map(Into::into),
            keep_days,
            call.app.deadline(),
        )
        .await?;
    Ok(Json(AuditLimit {
        limit_bytes: Some(now.limit_bytes),
        at_limit: Some(now.at_limit.into()),
        keep_days: Some(days),
    }))
}

pub(super) fn parse_audit_query(request: &AuditListRequest) -> Result<AuditQuery, NativeError> {
    let limit = request.limit.unwrap_or(DEFAULT_LIMIT);
    if !(1..=AuditQuery::LIMIT).contains(&limit) {
        return Err(invalid_field(
            "limit",
            &format!("must be 1 to {}", AuditQuery::LIMIT),
        ));
    }
    let principal = request
        .principal
        .as_ref()
        .map(|principal| principal.parse())
        .transpose();
    let action = request
        .action
        .as_deref()
        .map(|word| parse_action(word).ok_or_else(|| invalid_field("action", "is not a known value")));
    let outcome = request
        .outcome
        .as_deref()
        .map(|word| parse_outcome(word).ok_or_else(|| invalid_field("outcome", "is not a known value")));
    Ok(AuditQuery {
        since_ms: request.since_ms,
        until_ms: request.until_ms,
        name: match &request.store {
            None => parse_secret_name(request.secret.as_deref())?,
            Some(store) => Some(parse_secret_in_store(store, request.secret.as_deref())?),
        },
        principal: principal.map_err(|error: conclave_types::grants::PrincipalError| {
            invalid_field("principal", &error.to_string())
        })?,
        actions: action.transpose()?.into_iter().collect(),
        outcome: outcome.transpose()?,
        access: parse_access_filter(&request.subject, &request.purpose, request.effect.as_deref())?,
        limit,
        cursor: parse_cursor(request.cursor.as_deref())?,
        newest_first: request.newest_first,
    })
}

/// Parses the filter on a policy decision's subject, purpose and effect.
fn parse_access_filter(
    subject: &Option<String>,
    purpose: &Option<String>,
    effect: Option<&str>,
) -> Result<AccessFilter, NativeError> {
    let parse_effect = |word| {
        Effect::named(word).ok_or_else(|| invalid_field("effect", "must be permit, deny or indeterminate"))
    };
    Ok(AccessFilter {
        subject: subject.clone(),
        purpose: purpose.clone(),
        effect: effect.map(parse_effect).transpose()?,
    })
}

/// Parses the name of a secret in an explicitly named store.
fn parse_secret_in_store(store: &str, name: Option<&str>) -> Result<FullName, NativeError> {
    let store =
        StorePath::from_store_field(store).map_err(|error| invalid_field("store", &error.to_string()))?;
    let name = name.ok_or_else(|| invalid_field("store", "requires `secret`"))?;
    let name = SecretName::new(name).map_err(|error| invalid_field("secret", &error.to_string()))?;
    Ok(store.secret(name))
}

pub(super) fn parse_secret_name(name: Option<&str>) -> Result<Option<FullName>, NativeError> {
    let name = name.map(FullName::setec).transpose();
    name.map_err(|error| invalid_field("secret", &error.to_string()))
}

pub(super) fn parse_cursor(text: Option<&str>) -> Result<Option<AuditKey>, NativeError> {
    let key = text.map(|text| {
        parse_entry_id(text)
            .ok_or_else(|| invalid_field("cursor", "must be the `next` value of a previous page"))
    });
    key.transpose()
}

pub(super) fn invalid_field(field: &str, reason: &str) -> NativeError {
    let message = format!("invalid request: {field}: {reason}");
    NativeError::new(ErrorCode::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::{Action, OutcomeKind};

    #[test]
    fn filters_are_read_strictly() {
        let request = AuditListRequest {
            secret: Some("a/b".into()),
            principal: Some("cn:app".into()),
            action: Some("create-version".into()),
            outcome: Some("not-found".into()),
            cursor: Some("7-0-1".into()),
            limit: Some(1000),
            ..AuditListRequest::default()
        };
        let query = parse_audit_query(&request).unwrap();
        assert_eq!(query.actions, [Action::CreateVersion]);
        assert_eq!(query.outcome, Some(OutcomeKind::NotFound));
        assert_eq!(
            query.cursor,
            Some(AuditKey {
                index: 7,
                position: 0,
                step: 1
            })
        );

        let base = AuditListRequest::default;
        for (field, request) in [
            (
                "limit",
                AuditListRequest {
                    limit: Some(0),
                    ..base()
                },
            ),
            (
                "limit",
                AuditListRequest {
                    limit: Some(1001),
                    ..base()
                },
            ),
            (
                "secret",
                AuditListRequest {
                    secret: Some(String::new()),
                    ..base()
                },
            ),
            (
                "store",
                AuditListRequest {
                    store: Some("kv".into()),
                    ..base()
                },
            ),
            (
                "principal",
                AuditListRequest {
                    principal: Some("app".into()),
                    ..base()
                },
            ),
            (
                "action",
                AuditListRequest {
                    action: Some("fetch".into()),
                    ..base()
                },
            ),
            (
                "outcome",
                AuditListRequest {
                    outcome: Some("Done".into()),
                    ..base()
                },
            ),
            (
                "cursor",
                AuditListRequest {
                    cursor: Some("1-2".into()),
                    ..base()
                },
            ),
        ] {
            let failure = super::parse_audit_query(&request)
                .unwrap_err()
                .into_api_response();
            assert_eq!(failure.status(), 400);
            assert!(String::from_utf8_lossy(failure.body()).contains(field), "{field}");
        }
    }
}
