//! Checks the uses of transit keys (rule 17 of docs/dev/rules.md):
//!
//! - Before each use, an entry was committed that opens a window for that token, node, key version and operation.
//! - No use of a version starts after its retirement was acknowledged.
//! - Until its version is retired, a ciphertext decrypts to its plaintext.
//!
//! `revocations` checks the tokens of these calls.

use super::{Check, Finding, Verdict, timeline::Timeline};
use crate::history::{Call, NodeResponse, Operation, Outcome, TransitCall};
use conclave_proto::messages::AuditEntry;
use std::collections::{HashMap, HashSet};

/// The version that [`TransitCall::Retire`] retires.
const RETIRED_VERSION: u32 = 1;
/// The end of the detail of an entry that permits further uses.
const OPENS_WINDOW: &str = "opens a window";

/// Checks every response of the transit engine.
pub(crate) fn check(history: &[Operation], audit: &[AuditEntry]) -> Check {
    let (windows, retirements) = (Windows::of(history, audit), retirements(history));
    let (mut findings, mut uses) = (Vec::new(), 0_u64);
    for operation in history {
        let (Call::Transit(call), Some(response)) = (&operation.call, operation.response()) else {
            continue;
        };
        let mut report = |text: String| {
            findings.push(Finding {
                secret: None,
                operations: vec![operation.id],
                text: format!("{call:?} at node {}: {text}", operation.node + 1),
            });
        };
        let Some((key, _)) = operation.call.key_use() else {
            if *response != NodeResponse::Done {
                report(format!("the response is {response:?}"));
            }
            continue;
        };
        let retirement = retirements.get(&key);
        let version = match (*call, response) {
            (_, NodeResponse::Denied) => continue,
            (TransitCall::Encrypt { .. }, NodeResponse::Version { version }) => *version,
            (TransitCall::Decrypt { version, value, .. }, _)
                if *response == (NodeResponse::Value { version, value }) =>
            {
                version
            }
            (TransitCall::Decrypt { version, .. }, NodeResponse::Retired)
                if version == RETIRED_VERSION
                    && retirement
                        .is_some_and(|retirement| Some(retirement.invoked_ns) < operation.completed_ns) =>
            {
                continue;
            }
            _ => {
                report(format!("the response is {response:?}"));
                continue;
            }
        };
        uses += 1;
        let retired_ns = retirement
            .filter(|retirement| retirement.response() == Some(&NodeResponse::Done))
            .and_then(|retirement| retirement.completed_ns);
        if version == RETIRED_VERSION
            && retired_ns.is_some_and(|retired_ns| retired_ns < operation.invoked_ns)
        {
            report("the version was used after its retirement was acknowledged".to_owned());
        }
        if !windows.was_opened_before(operation, key, version) {
            report(format!(
                "version {version} was used without an earlier audit entry"
            ));
        }
    }
    let (checked_retirements, checked_revocations) = checked_changes(history);
    let figures = vec![
        ("uses", uses.into()),
        ("windows", windows.first_entries.len().into()),
        ("retirements", retirements.len().into()),
        ("checked_retirements", checked_retirements.into()),
        ("checked_revocations", checked_revocations.into()),
    ];
    let mut check = Check::of("key-uses", findings, figures);
    let has_calls = history
        .iter()
        .any(|operation| matches!(operation.call, Call::Transit(_)));
    if check.verdict == Verdict::Valid && has_calls && uses == 0 {
        check.verdict = Verdict::Unknown;
        check.findings.push(Finding {
            secret: None,
            operations: Vec::new(),
            text: "no use of a key succeeded".to_owned(),
        });
    }
    check
}

/// Counts the retirements and the revocations after whose acknowledgement a node responded to a call that they forbid.
fn checked_changes(history: &[Operation]) -> (usize, usize) {
    let (mut retired_ns, mut revoked_ns) = (HashMap::new(), HashMap::new());
    let (mut keys, mut tokens) = (HashSet::new(), HashSet::new());
    // The history is in order of invocation, so a change precedes the calls that it forbids.
    for operation in history {
        let (Some(response), Some(completed_ns)) = (operation.response(), operation.completed_ns) else {
            continue;
        };
        let is_earlier =
            |time_ns: Option<&u64>| time_ns.is_some_and(|time_ns| *time_ns < operation.invoked_ns);
        match operation.call {
            Call::Transit(TransitCall::Retire { key }) if *response == NodeResponse::Done => {
                retired_ns.insert(key, completed_ns);
            }
            Call::RevokeToken { token } if *response == NodeResponse::Done => {
                revoked_ns.insert(token, completed_ns);
            }
            Call::Transit(TransitCall::Decrypt { key, version, .. })
                if version == RETIRED_VERSION && is_earlier(retired_ns.get(&key)) =>
            {
                keys.insert(key);
            }
            _ => {}
        }
        if let Some((_, token)) = operation.call.key_use()
            && is_earlier(revoked_ns.get(&token))
        {
            tokens.insert(token);
        }
    }
    (keys.len(), tokens.len())
}

/// Returns the retirements that may have happened, by key. A client retires each key once.
fn retirements(history: &[Operation]) -> HashMap<u64, &Operation> {
    let retirements = history
        .iter()
        .filter_map(|operation| match (&operation.call, &operation.outcome) {
            (_, Outcome::Fail { .. }) => None,
            (Call::Transit(TransitCall::Retire { key }), _) => Some((*key, operation)),
            _ => None,
        });
    retirements.collect()
}

/// The windows that the audit log shows. A position is an index into the log.
struct Windows<'a> {
    first_entries: HashMap<Window<'a>, usize>,
    timeline: Timeline,
}

#[derive(PartialEq, Eq, Hash)]
struct Window<'a> {
    accessor: &'a str,
    node: String,
    key: String,
    version: u32,
    operation: &'a str,
}

impl<'a> Windows<'a> {
    fn of(history: &[Operation], audit: &'a [AuditEntry]) -> Self {
        let mut first_entries = HashMap::new();
        for (position, entry) in audit.iter().enumerate() {
            if let Some(window) = Window::opened_by(entry) {
                first_entries.entry(window).or_insert(position);
            }
        }
        Self {
            first_entries,
            timeline: Timeline::of(history, audit),
        }
    }

    /// Whether the window's entry precedes those of all requests that started after the use had completed. If it does
    /// not, it was committed after the use.
    fn was_opened_before(&self, operation: &'a Operation, key: u64, version: u32) -> bool {
        let window = Window {
            accessor: accessor(&operation.principal),
            node: format!("node-{}", operation.node + 1),
            key: TransitCall::key_name(key),
            version,
            operation: operation.call.name(),
        };
        self.first_entries
            .get(&window)
            .is_some_and(|position| *position < self.timeline.first_position_after(operation))
    }
}

impl<'a> Window<'a> {
    fn opened_by(entry: &'a AuditEntry) -> Option<Self> {
        let detail = entry.detail.as_deref()?;
        if entry.action != "use" || entry.outcome != "done" || !detail.ends_with(OPENS_WINDOW) {
            return None;
        }
        Some(Self {
            accessor: accessor(entry.principal.as_deref()?),
            node: entry.node.clone()?,
            // A key's secret is `NAME/RANDOM-ID`.
            key: entry.secret.as_deref()?.split_once('/')?.0.to_owned(),
            version: entry.version?,
            operation: detail.split_once(',')?.0,
        })
    }
}

/// A token's principal ends with its accessor.
pub(super) fn accessor(principal: &str) -> &str {
    principal.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{
        audit::test_records::entry_for,
        test_history::{completed_operation, unknown_operation, value},
    };

    const RETIRE: Call = Call::Transit(TransitCall::Retire { key: 5 });

    fn decryption(id: usize, version: u32, from_ms: u64, response: NodeResponse) -> Operation {
        let (key, token, value) = (5, 1, 7);
        let call = Call::Transit(TransitCall::Decrypt {
            key,
            token,
            version,
            value,
        });
        Operation {
            principal: "token:token/a".to_owned(),
            ..completed_operation(id, call, from_ms, from_ms + 5, response)
        }
    }

    fn opening_entry(operation: &Operation) -> AuditEntry {
        AuditEntry {
            secret: Some("key-5/f00".to_owned()),
            detail: Some("decrypt, 1 item; opens a window".to_owned()),
            ..entry_for(operation, "use", "done", Some(1))
        }
    }

    #[test]
    fn a_use_needs_an_entry_for_its_token_node_version_and_operation() {
        let history = [
            decryption(0, 1, 0, value(1, 7)),
            decryption(1, 1, 10, value(1, 7)),
        ];
        let findings = |change: fn(&mut AuditEntry)| {
            let mut entry = opening_entry(&history[0]);
            change(&mut entry);
            check(&history, &[entry]).findings.len()
        };
        assert_eq!(findings(|_| {}), 0);
        let changes: [fn(&mut AuditEntry); 7] = [
            |entry| entry.principal = Some("token:token/b".to_owned()),
            |entry| entry.node = Some("node-2".to_owned()),
            |entry| entry.secret = Some("key-6/f00".to_owned()),
            |entry| entry.version = Some(2),
            |entry| entry.outcome = "refused".to_owned(),
            |entry| entry.detail = Some("encrypt, 1 item; opens a window".to_owned()),
            |entry| entry.detail = Some("decrypt, 2 items; counts earlier calls".to_owned()),
        ];
        for change in changes {
            assert_eq!(findings(change), 2);
        }
    }

    #[test]
    fn calls_without_a_successful_use_are_inconclusive() {
        let verdict = |history: &[Operation]| check(history, &[]).verdict;
        assert_eq!(verdict(&[]), Verdict::Valid);
        assert_eq!(
            verdict(&[decryption(0, 1, 0, NodeResponse::Denied)]),
            Verdict::Unknown
        );
        assert_eq!(verdict(&[decryption(0, 1, 0, value(1, 8))]), Verdict::Invalid);
    }

    #[test]
    fn a_change_is_checked_only_by_a_call_after_its_acknowledgement() {
        let counts = |change: Call, from_ms: u64, response: NodeResponse| {
            let change = completed_operation(0, change, 20, 30, NodeResponse::Done);
            checked_changes(&[change, decryption(1, 1, from_ms, response)])
        };
        assert_eq!(counts(RETIRE, 25, NodeResponse::Retired), (0, 0));
        assert_eq!(counts(RETIRE, 31, NodeResponse::Retired), (1, 0));
        assert_eq!(
            counts(Call::RevokeToken { token: 1 }, 31, NodeResponse::Denied),
            (0, 1)
        );
    }

    #[test]
    fn an_entry_that_was_committed_after_the_use_is_caught() {
        let rotation = Call::Transit(TransitCall::Rotate { key: 5 });
        let history = [
            decryption(0, 1, 0, value(1, 7)),
            completed_operation(1, rotation, 10, 15, NodeResponse::Done),
            decryption(2, 1, 20, value(1, 7)),
        ];
        let findings = |audit: &[AuditEntry]| check(&history, audit).findings.len();
        let rotation_entry = entry_for(&history[1], "put", "done", Some(2));
        assert_eq!(findings(&[opening_entry(&history[0]), rotation_entry.clone()]), 0);
        assert_eq!(findings(&[rotation_entry, opening_entry(&history[0])]), 1);
        // A later use's entry does not cover an earlier use.
        assert_eq!(findings(&[opening_entry(&history[2])]), 1);
    }

    #[test]
    fn a_version_decrypts_until_it_is_retired_and_never_afterwards() {
        let first_use = decryption(0, 1, 0, value(1, 7));
        let is_valid = |retirement: &Operation, version, from_ms, response| {
            let history = [
                first_use.clone(),
                retirement.clone(),
                decryption(2, version, from_ms, response),
            ];
            check(&history, &[opening_entry(&first_use)]).findings.is_empty()
        };
        let acknowledged = completed_operation(1, RETIRE, 20, 30, NodeResponse::Done);
        assert!(is_valid(&acknowledged, 1, 25, value(1, 7)));
        assert!(!is_valid(&acknowledged, 1, 31, value(1, 7)));
        assert!(is_valid(&acknowledged, 1, 25, NodeResponse::Retired));
        assert!(!is_valid(&acknowledged, 1, 10, NodeResponse::Retired));
        assert!(!is_valid(&acknowledged, 2, 31, NodeResponse::Retired));
        assert!(!is_valid(&acknowledged, 1, 10, value(1, 8)));
        let text = "400: key not found".to_owned();
        assert!(!is_valid(&acknowledged, 1, 10, NodeResponse::Foreign { text }));
        let unacknowledged = unknown_operation(1, RETIRE, 20);
        assert!(is_valid(&unacknowledged, 1, 5_000, value(1, 7)));
        assert!(is_valid(&unacknowledged, 1, 5_000, NodeResponse::Retired));
    }
}
