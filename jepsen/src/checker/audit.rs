//! Checks that each response has the audit entry that it requires, matched by request ID (rules 2, 12 and 13
//! of docs/dev/rules.md).
//!
//! A returned value needs an entry with the same caller, secret and version. Writes, metadata reads and
//! denials need a matching entry, and a 304 must have none. No request has two successful entries, except a read
//! that was repeated because its secret changed. A caller without permission on a secret learns nothing about it.

use super::{Check, Finding, metadata_reads::MetadataReads};
use crate::history::{Call, KeyCall, NodeResponse, Operation};
use conclave_proto::messages::AuditEntry;
use std::collections::HashMap;

/// Checks every response. `denied_principals` have no permission for what they requested.
pub fn check(history: &[Operation], audit: &[AuditEntry], denied_principals: &[String]) -> Check {
    let mut positions: HashMap<&str, Vec<usize>> = HashMap::new();
    for (position, record) in audit.iter().enumerate() {
        if let Some(request_id) = &record.request_id {
            positions.entry(request_id).or_default().push(position);
        }
    }
    let looks = MetadataReads::of(history);
    let mut findings = looks.check_aggregated_entries(audit);
    let (mut disclosures, mut unchanged) = (0, 0);
    // Token requests have their own checkers, `uses` and `revocations`, and so have transit and repeated
    // reads. Databases follow below.
    for operation in history.iter().filter(|operation| {
        operation.call.token().is_none()
            && !matches!(
                operation.call,
                Call::Transit(_) | Call::Database(_) | Call::Repeated(_)
            )
    }) {
        let Some(response) = operation.response() else {
            continue;
        };
        if matches!(response, NodeResponse::Value { .. }) {
            disclosures += 1;
        }
        if *response == NodeResponse::NotModified {
            unchanged += 1;
        }
        let own = operation.request_id.as_deref().and_then(|id| positions.get(id));
        let own = without_superseded_reads(operation, own.map_or(&[][..], Vec::as_slice), audit);
        let is_denied = denied_principals.contains(&operation.principal);
        let shares = operation.call.is_metadata_read() && looks.may_be_aggregated(operation);
        let wrong = match response {
            // Denials can be aggregated; see `check_denials`.
            NodeResponse::Denied if is_denied && own.is_empty() => None,
            // Identical metadata reads can be aggregated too; see `metadata_reads`.
            _ if own.is_empty() && shares => None,
            _ if is_denied && *response != NodeResponse::Denied => {
                Some("a caller without permission was not denied".to_owned())
            }
            _ => find_violation(operation, response, &own, shares),
        };
        if let Some(text) = wrong {
            findings.push(Finding {
                secret: operation.secret.clone(),
                operations: vec![operation.id],
                text,
            });
        }
    }
    for operation in history {
        let own = operation.request_id.as_deref().and_then(|id| positions.get(id));
        let entries = own.into_iter().flatten().map(|position| &audit[*position]);
        findings.extend(check_issued_user(operation, entries));
    }
    for principal in denied_principals {
        findings.extend(check_denials(history, audit, principal));
    }
    let figures = vec![
        ("records", audit.len().into()),
        ("disclosures", disclosures.into()),
        ("answers-304", unchanged.into()),
    ];
    Check::of("audit", findings, figures)
}

/// A database user that a client received needs an entry that names the user and the caller.
fn check_issued_user<'a>(
    operation: &Operation,
    mut entries: impl Iterator<Item = &'a AuditEntry>,
) -> Option<Finding> {
    let NodeResponse::Issued { user } = operation.response()? else {
        return None;
    };
    let is_its_entry = |entry: &AuditEntry| {
        entry.outcome == "done"
            && entry.principal.as_ref() == Some(&operation.principal)
            && serde_json::to_string(entry).is_ok_and(|text| text.contains(user))
    };
    (!entries.any(is_its_entry)).then(|| Finding {
        secret: None,
        operations: vec![operation.id],
        text: format!("no audit entry of the request names the caller and {user}"),
    })
}

/// Returns the entries at these positions, which are those of one request, except superseded reads.
///
/// If the outcome of a read of the active version is lost and the secret changes before the node asks again, the
/// node sends a new read (rule 5). Only that one decides the response, and it has no entry if that is a 304.
/// A read of a numbered version is sent again only if that version was deleted.
fn without_superseded_reads<'a>(
    operation: &Operation,
    positions: &[usize],
    audit: &'a [AuditEntry],
) -> Vec<&'a AuditEntry> {
    let is_unchanged = operation.response() == Some(&NodeResponse::NotModified);
    let is_change = |record: &AuditEntry| {
        let is_read = matches!(record.action.as_str(), "get" | "info" | "list");
        let affects_read = match operation.call {
            Call::Get | Call::Poll { .. } => !is_read,
            Call::GetVersion { version } => {
                record.action == "delete"
                    || (record.action == "delete-version" && record.version == Some(version))
            }
            _ => false,
        };
        record.secret == operation.secret && record.outcome == "done" && affects_read
    };
    let is_superseded = |number: usize| {
        let (position, next) = (positions[number], positions.get(number + 1).copied());
        let record = &audit[position];
        let end = next.or(is_unchanged.then_some(audit.len()));
        record.action == "get"
            && record.outcome == "done"
            && record.secret == operation.secret
            // A poll's entry for the version that the caller has is never legitimate.
            && !matches!(operation.call, Call::Poll { version } if record.version == Some(version))
            && end.is_some_and(|end| audit[position..end].iter().any(is_change))
    };
    let remaining = (0..positions.len()).filter(|number| !is_superseded(*number));
    remaining.map(|number| &audit[positions[number]]).collect()
}

/// Checks the denials of one caller. Most are aggregated, and a node that crashes loses its pending counts.
/// So the log may count fewer denials than the caller saw, but it must count at least one, and never more
/// than the calls made.
fn check_denials(history: &[Operation], audit: &[AuditEntry], principal: &str) -> Option<Finding> {
    let operations: Vec<&Operation> = history
        .iter()
        .filter(|operation| operation.principal == principal)
        .collect();
    let is_denied = |operation: &&&Operation| operation.response() == Some(&NodeResponse::Denied);
    let denial_count = operations.iter().filter(is_denied).count();
    let records = audit
        .iter()
        .filter(|record| record.principal.as_deref() == Some(principal));
    let recorded: u64 = records.map(|record| u64::from(record.attempts)).sum();
    let text = if denial_count > 0 && recorded == 0 {
        format!("{denial_count} denials have no audit entry")
    } else if recorded > u64::try_from(operations.len()).unwrap_or(u64::MAX) {
        format!(
            "the audit log counts {recorded} denials for only {} calls",
            operations.len()
        )
    } else {
        return None;
    };
    Some(Finding {
        secret: None,
        operations: Vec::new(),
        text,
    })
}

fn find_violation(
    operation: &Operation,
    response: &NodeResponse,
    own: &[&AuditEntry],
    shares: bool,
) -> Option<String> {
    if operation.request_id.is_none() {
        return Some("the response has no request ID".to_owned());
    }
    if *response == NodeResponse::NotModified {
        return (!own.is_empty()).then(|| "an unchanged poll has an audit entry".to_owned());
    }
    let expected: &[&str] = match (response, &operation.call) {
        // The read succeeded, its response was lost, and the secret was gone when the node retried.
        (NodeResponse::NotFound, Call::Info) => &["not-found", "refused", "done"],
        // A missing secret is `not-found`; a missing version is `refused`.
        (NodeResponse::NotFound, _) => &["not-found", "refused"],
        (NodeResponse::Denied, _) => &["denied"],
        (
            NodeResponse::VersionUsed
            | NodeResponse::ActiveVersion
            | NodeResponse::AnotherVersion
            | NodeResponse::UsedUp
            | NodeResponse::NameTaken
            | NodeResponse::NumbersOverlap,
            _,
        ) => &["refused"],
        // The secret may have been deleted before the aggregated entry was written.
        _ if shares => &["done", "not-found"],
        // Deleting a missing secret succeeds, and is audited as `not-found`.
        (_, Call::Delete) => &["done", "not-found"],
        _ => &["done"],
    };
    let record = match own {
        [] => return Some("the response has no audit entry".to_owned()),
        [record] => record,
        // The end of a stream is audited too, and a checkpoint is retried after a leader change.
        [record, ..] if matches!(operation.call, Call::Follow { .. } | Call::Checkpoint { .. }) => record,
        // A request by ID is rejected and retried if the secret was renamed concurrently.
        own if is_by_id(&operation.call) => {
            let says_so = |record: &&&AuditEntry| expected.contains(&record.outcome.as_str());
            match own.iter().find(says_so) {
                Some(record) => record,
                None => {
                    return Some(format!(
                        "none of {} audit entries has an outcome in {expected:?}",
                        own.len()
                    ));
                }
            }
        }
        _ => return Some(format!("one request has {} audit entries", own.len())),
    };
    let action = match record.action.as_str() {
        // The second step of a rename.
        "move" if is_by_id(&operation.call) => "move",
        _ => action(&operation.call),
    };
    let version = match (response, &operation.call) {
        (NodeResponse::Value { version, .. } | NodeResponse::Version { version }, _) => Some(*version),
        _ => None,
    };
    let facts = [
        ("action", record.action.as_str(), action),
        (
            "principal",
            record.principal.as_deref().unwrap_or_default(),
            operation.principal.as_str(),
        ),
    ];
    for (what, is, should_be) in facts {
        if is != should_be {
            return Some(format!("the audit entry's {what} is {is:?}, not {should_be:?}"));
        }
    }
    if !expected.contains(&record.outcome.as_str()) {
        return Some(format!(
            "the audit entry's outcome is {:?}, not one of {expected:?}",
            record.outcome
        ));
    }
    if operation.secret.is_some() && record.secret != operation.secret {
        return Some("the audit entry names a different secret".to_owned());
    }
    if version.is_some() && record.version != version {
        return Some(format!(
            "the audit entry has version {:?}, but the response has {version:?}",
            record.version
        ));
    }
    let node = format!("node-{}", operation.node + 1);
    if record.node.as_ref() != Some(&node) {
        return Some(format!(
            "the audit entry names node {:?}, but the request went to {node}",
            record.node
        ));
    }
    None
}

fn is_by_id(call: &Call) -> bool {
    matches!(call, Call::ByKey(KeyCall::Add { .. } | KeyCall::Rename { .. }))
}

fn action(call: &Call) -> &'static str {
    match call {
        Call::Get | Call::GetVersion { .. } | Call::Poll { .. } => "get",
        Call::Follow { .. } | Call::Checkpoint { .. } => "audit-read",
        Call::CheckAndSet { .. } | Call::ByKey(KeyCall::Add { .. }) => "put",
        Call::ByKey(KeyCall::ReadOnce { .. }) => "get",
        Call::ByKey(KeyCall::Rename { .. }) => "configure",
        other => other.name(),
    }
}

#[cfg(test)]
pub(super) mod test_records {
    //! Audit entries for the checkers' tests.

    use super::*;

    /// Builds an operation's audit entry, as written by the first node.
    pub(crate) fn entry_for(
        operation: &Operation,
        action: &str,
        outcome: &str,
        version: Option<u32>,
    ) -> AuditEntry {
        AuditEntry {
            id: format!("{}-0-0", operation.id),
            time_ms: 0,
            action: action.to_owned(),
            outcome: outcome.to_owned(),
            secret: operation.secret.clone(),
            store: None,
            version,
            principal: Some(operation.principal.clone()),
            device: None,
            remote: None,
            api: Some("setec".to_owned()),
            asked: None,
            request_id: operation.request_id.clone(),
            node: Some("node-1".to_owned()),
            node_id: 1,
            detail: None,
            access: Default::default(),
            attempts: 1,
            error: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{test_records::entry_for, *};
    use crate::checker::{
        Verdict,
        test_history::{completed_operation, put, value, version},
    };

    #[test]
    fn an_issued_user_needs_an_entry_that_names_it() {
        let call = Call::Database(crate::history::DatabaseCall::Issue {
            lease: 1,
            token: 2,
            is_brief: false,
            connection: 0,
        });
        let history = [completed_operation(
            0,
            call,
            0,
            1,
            NodeResponse::Issued {
                user: "v-ada".to_owned(),
            },
        )];
        let verdict = |detail: &str| {
            let detail = Some(detail.to_owned());
            check(
                &history,
                &[AuditEntry {
                    detail,
                    ..entry_for(&history[0], "get", "done", None)
                }],
                &[],
            )
            .verdict
        };
        assert_eq!(verdict("user v-ada"), Verdict::Valid);
        assert_eq!(verdict("user v-bob"), Verdict::Invalid);
    }

    #[test]
    fn each_response_with_its_entry_is_accepted() {
        let history = [
            completed_operation(0, put(7), 0, 1, version(1)),
            completed_operation(1, Call::Get, 2, 3, value(1, 7)),
            completed_operation(2, Call::Poll { version: 1 }, 4, 5, NodeResponse::NotModified),
            completed_operation(3, Call::Activate { version: 9 }, 6, 7, NodeResponse::NotFound),
            completed_operation(4, Call::List, 8, 9, NodeResponse::Listing { secrets: Vec::new() }),
            completed_operation(
                5,
                Call::DeleteVersion { version: 1 },
                8,
                9,
                NodeResponse::ActiveVersion,
            ),
        ];
        let audit = [
            entry_for(&history[0], "put", "done", Some(1)),
            entry_for(&history[1], "get", "done", Some(1)),
            entry_for(&history[3], "activate", "not-found", Some(9)),
            entry_for(&history[4], "list", "done", None),
            entry_for(&history[5], "delete-version", "refused", Some(1)),
        ];
        let check = check(&history, &audit, &[]);
        assert_eq!((check.verdict, check.findings), (Verdict::Valid, Vec::new()));
    }

    #[test]
    fn a_secret_read_without_its_own_entry_is_caught() {
        let history = [completed_operation(0, Call::Get, 2, 3, value(2, 7))];
        let good = entry_for(&history[0], "get", "done", Some(2));
        let findings = |audit: &[AuditEntry]| check(&history, audit, &[]).findings.len();
        assert_eq!(findings(std::slice::from_ref(&good)), 0);
        assert_eq!(findings(&[]), 1);
        assert_eq!(findings(&[good.clone(), good.clone()]), 1);
        let changed = |change: fn(&mut AuditEntry)| {
            let mut record = good.clone();
            change(&mut record);
            findings(&[record])
        };
        assert_eq!(changed(|record| record.version = Some(1)), 1);
        assert_eq!(changed(|record| record.secret = Some("b".to_owned())), 1);
        assert_eq!(
            changed(|record| record.principal = Some("uri:other".to_owned())),
            1
        );
        assert_eq!(changed(|record| record.outcome = "not-found".to_owned()), 1);
        assert_eq!(changed(|record| record.node = Some("node-2".to_owned())), 1);
        assert_eq!(changed(|record| record.request_id = Some("other".to_owned())), 1);
    }

    #[test]
    fn a_read_is_audited_twice_only_if_its_secret_changed_in_between() {
        let write = completed_operation(9, put(8), 2, 3, version(2));
        let change = entry_for(&write, "put", "done", Some(2));
        let is_valid = |call: Call, response: NodeResponse, entries: &[Option<(&str, Option<u32>)>]| {
            let history = [completed_operation(0, call, 2, 3, response)];
            // `None` is the other client's change.
            let entry = |entry: &Option<(&str, Option<u32>)>| match *entry {
                Some((outcome, version)) => entry_for(&history[0], "get", outcome, version),
                None => change.clone(),
            };
            let audit: Vec<AuditEntry> = entries.iter().map(entry).collect();
            check(&history, &audit, &[]).verdict == Verdict::Valid
        };
        let (first, second) = (Some(("done", Some(1))), Some(("done", Some(2))));
        assert!(is_valid(Call::Get, value(2, 8), &[first, None, second]));
        assert!(!is_valid(Call::Get, value(2, 8), &[None, second, second]));
        assert!(!is_valid(Call::Get, value(2, 8), &[first, None]));
        assert!(!is_valid(Call::Get, value(1, 7), &[first, None, second]));
        let missing = Some(("not-found", None));
        assert!(is_valid(
            Call::Get,
            NodeResponse::NotFound,
            &[first, None, missing]
        ));
        let by_number = Call::GetVersion { version: 1 };
        assert!(!is_valid(by_number, value(1, 7), &[first, None, first]));
        let poll = || Call::Poll { version: 2 };
        assert!(is_valid(poll(), NodeResponse::NotModified, &[first, None]));
        assert!(!is_valid(poll(), NodeResponse::NotModified, &[None, first]));
        assert!(!is_valid(poll(), NodeResponse::NotModified, &[second, None]));
    }

    #[test]
    fn a_numbered_read_is_audited_twice_only_if_its_version_was_deleted_in_between() {
        let call = Call::GetVersion { version: 1 };
        let history = [completed_operation(0, call, 2, 3, NodeResponse::NotFound)];
        let write = completed_operation(9, Call::Delete, 2, 3, NodeResponse::Done);
        let verdict = |action: &str, outcome: &str, version: Option<u32>| {
            let audit = [
                entry_for(&history[0], "get", "done", Some(1)),
                entry_for(&write, action, outcome, version),
                entry_for(&history[0], "get", "not-found", Some(1)),
            ];
            check(&history, &audit, &[]).verdict
        };
        assert_eq!(verdict("delete", "done", None), Verdict::Valid);
        assert_eq!(verdict("delete-version", "done", Some(1)), Verdict::Valid);
        assert_eq!(verdict("delete-version", "done", Some(2)), Verdict::Invalid);
        assert_eq!(verdict("delete-version", "refused", Some(1)), Verdict::Invalid);
        assert_eq!(verdict("put", "done", Some(2)), Verdict::Invalid);
    }

    #[test]
    fn an_audited_304_and_an_unauthorized_success_are_caught() {
        let poll = [completed_operation(
            0,
            Call::Poll { version: 1 },
            4,
            5,
            NodeResponse::NotModified,
        )];
        let recorded = [entry_for(&poll[0], "get", "done", Some(1))];
        assert_eq!(check(&poll, &recorded, &[]).verdict, Verdict::Invalid);
        let get = [completed_operation(0, Call::Get, 2, 3, NodeResponse::NotFound)];
        let recorded = [entry_for(&get[0], "get", "not-found", None)];
        let denied = [get[0].principal.clone()];
        assert_eq!(check(&get, &recorded, &denied).verdict, Verdict::Invalid);
        assert_eq!(check(&get, &recorded, &[]).verdict, Verdict::Valid);
    }

    #[test]
    fn denials_may_be_aggregated_but_not_dropped_or_invented() {
        let history: Vec<Operation> = (0..5)
            .map(|id| completed_operation(id, Call::Get, 2, 3, NodeResponse::Denied))
            .collect();
        let denied = [history[0].principal.clone()];
        let shared = |attempts| AuditEntry {
            attempts,
            request_id: Some("another".to_owned()),
            ..entry_for(&history[0], "get", "denied", None)
        };
        let own = entry_for(&history[1], "get", "denied", None);
        let verdict = |audit: &[AuditEntry]| check(&history, audit, &denied).verdict;
        assert_eq!(verdict(&[own.clone(), shared(4)]), Verdict::Valid);
        assert_eq!(verdict(&[own.clone(), shared(2)]), Verdict::Valid);
        assert_eq!(verdict(&[own, shared(5)]), Verdict::Invalid);
        assert_eq!(verdict(&[]), Verdict::Invalid);
    }
}
