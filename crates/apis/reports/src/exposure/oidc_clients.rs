//! The OIDC provider's entries: sign-ins to applications, and reads of client secrets.

use super::credential_entries::request_path;
use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit::PlainRecord;
use conclave_audit_search::{LogSnapshot, Selector};
use conclave_cluster::model::Action;
use conclave_proto::reports::{ExposureRow, ValueStatus};
use conclave_types::shell::shell_word;
use std::collections::BTreeMap;

pub(super) const SESSION_EXPLANATION: &str =
    "only the application can end its session, and the ID token is valid until it expires";
const SIGNED_IN: &str = " signed in to oidc client ";
const CLIENT_SECRET: &str = "secret of oidc client ";
const CLIENTS_PATH: &str = "identity/oidc/client/";
const IMPORT_PATH: &str = "sys/import/oidc-client/";

/// The last change of each client's secret, by the client's path: its time, and whether the secret is certainly new or gone.
#[derive(Default)]
pub(super) struct SecretChanges(BTreeMap<String, (u64, bool)>);

/// The path of the client, from the root namespace, if the entry is a sign-in to it.
pub(super) fn signed_in_client(action: Action, details: &PlainRecord) -> Option<String> {
    details
        .identity
        .as_ref()?
        .method
        .as_deref()
        .filter(|method| *method == "oidc-provider")?;
    let detail = details.detail.as_deref().filter(|_| action == Action::Login)?;
    // A client's name has no space, and its namespace may follow.
    let name = detail.rsplit_once(SIGNED_IN)?.1.split(' ').next()?;
    let namespace = details
        .asked
        .as_ref()
        .and_then(|request| request.namespace.as_ref());
    let prefix = namespace
        .map(|namespace| format!("{namespace}/"))
        .unwrap_or_default();
    Some(format!("{prefix}{CLIENTS_PATH}{name}"))
}

/// The path of the client, from the root namespace, if the entry discloses its secret.
pub(super) fn disclosed_client(action: Action, details: &PlainRecord) -> Option<String> {
    let is_disclosure = action == Action::Get && details.detail.as_deref()?.starts_with(CLIENT_SECRET);
    request_path(details).filter(|_| is_disclosure && details.name.is_none())
}

impl SecretChanges {
    /// `requests` selects the successful requests of all callers. Only the audit log tells when a secret was replaced.
    pub(super) fn find(
        log: &LogSnapshot,
        requests: &Selector,
        output: &mut ReportOutput,
    ) -> Result<Self, ReportError> {
        let (writes, mut changes) = (
            requests.with_actions(&[Action::Put, Action::Delete]),
            BTreeMap::new(),
        );
        scan_log(log, &writes, output, 1000..1000, &mut |hit, details, _| {
            let is_about_client = details
                .detail
                .as_deref()
                .is_some_and(|detail| detail.contains("oidc client "));
            let Some(path) = request_path(details).filter(|_| is_about_client && details.name.is_none())
            else {
                return Ok(());
            };
            let (client, is_replaced) = match path.strip_suffix("/rotate-secret") {
                _ if hit.entry.action == Action::Delete => (path.clone(), true),
                // An import can bring an old secret back.
                _ if path.contains(IMPORT_PATH) => (path.replacen(IMPORT_PATH, CLIENTS_PATH, 1), false),
                Some(client) => (client.to_owned(), true),
                None => return Ok(()),
            };
            let last_change: &mut (u64, bool) = changes.entry(client).or_default();
            if hit.entry.time_ms >= last_change.0 {
                *last_change = (hit.entry.time_ms, is_replaced);
            }
            Ok(())
        })?;
        Ok(Self(changes))
    }

    /// Sets the status of the secret of the client at `path`, which was last read at `read_ms`.
    pub(super) fn assess(&self, path: &str, read_ms: u64, row: &mut ExposureRow) {
        let (status, explanation) = match self.0.get(path) {
            Some((time_ms, true)) if *time_ms > read_ms => (
                ValueStatus::Inactive,
                "the client has a new secret, or is deleted".to_owned(),
            ),
            _ => (
                ValueStatus::Unknown,
                format!(
                    "no rotation since is known: conclave api write {} --namespace root",
                    shell_word(&format!("{path}/rotate-secret"))
                ),
            ),
        };
        (row.status, row.must_rotate) = (Some(status), status.must_rotate());
        row.explanation = Some(explanation);
    }
}
