//! Adds up audit entries to the rows of the `exposure` report.

mod passwords;

use super::{
    EngineState, ExposureOptions,
    accounts::{self, AccountState},
    acme,
    certificates::{self, CredentialState},
    connections::{self, ConnectionChecks},
    credential_entries::{credential_name, issued_principal, spent_wrapping_token},
    descendants::Descendants,
    keys,
    oidc_clients::{self, SecretChanges},
    rotation::Assessor,
};
use crate::{ReportError, ReportOutput, current_state::CurrentSecret, read_scan::request_times_ms};
use conclave_audit::{CertificateDetails, PlainRecord, action_name, redact_tokens};
use conclave_audit_search::{FoundEntry, LogSnapshot, MountDirectory, Selector};
use conclave_certificates::ChainCheck;
use conclave_cluster::model::{Action, LeaseId, SecretId, Version};
use conclave_proto::{
    audit_search::AuditCoverage,
    bundle::ExportReceipt,
    reports::{CredentialStatus, ExposureKind, ExposureRow, StatusReason},
};
use conclave_service::{keys::key_of_secret, mounts::is_key_store};
use conclave_types::{
    audit_details, calendar,
    name::{FullName, StorePath},
    shell::namespace_option,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    mem,
};

/// The rows that are not written yet, and the totals of those that are.
pub(super) struct Tally<'a> {
    snapshot: &'a LogSnapshot,
    mounts: &'a MountDirectory,
    /// The successful revocations of all callers.
    revocations: Selector,
    descendants: &'a Descendants,
    chains: Option<&'a ChainCheck>,
    engines: Option<&'a dyn EngineState>,
    /// For the mounts that were read so far.
    revoked_ssh_issuers: HashMap<StorePath, HashSet<String>>,
    assessor: Assessor<'a>,
    assesses_writes: bool,
    pub(super) connections: ConnectionChecks,
    rows: BTreeMap<RowKey, Requests>,
    /// The number of times that rows were written early, to bound memory.
    early_batches: u64,
    totals: Totals,
}

#[derive(Default)]
struct Totals {
    reads: u64,
    reads_to_rotate: u64,
    reads_not_permitted: u64,
    reads_destroyed: u64,
    /// The reads that count as replaced only because their unchanged fields are marked as not secret.
    reads_cleared_by_marks: u64,
    credentials_to_revoke: u64,
    has_backup: bool,
    key_uses: u64,
    certificates_to_revoke: u64,
}

/// What the entries of one row have in common. The order of the fields is the order of the rows.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    kind: ExposureKind,
    path: Option<String>,
    version: Option<Version>,
    action: Action,
    secret: Option<SecretId>,
    /// The subject, if the other fields do not identify it.
    subject: Option<String>,
}

struct Requests {
    name: Option<FullName>,
    count: u64,
    first_ms: u64,
    last_ms: u64,
    /// The caller and the detail of the last request.
    principal: String,
    detail: Option<String>,
    /// For credentials: the number of entries whose lease is still valid, and whether one names no lease.
    valid_leases: u64,
    has_unknown_lease: bool,
    /// For logins: the arguments of `conclave token revoke` for the first valid tokens.
    valid_tokens: Vec<String>,
    /// For a certificate or an account: how to revoke it.
    explanation: Option<String>,
    /// Whether it is a database or AWS credential.
    is_account: bool,
    /// Whether it is the secret of an OIDC client.
    is_client_secret: bool,
}

/// The maximum number of rows in memory.
const BATCH_ROWS_MAX: usize = 200_000;
/// The maximum number of tokens that the row of logins names.
const NAMED_TOKENS_MAX: usize = 10;
/// The detail of a write to a cubbyhole. Its entries are leases, so a first write is audited as `grant`.
const CUBBYHOLE_ENTRY: &str = "cubbyhole entry";
/// How the details of the records that accompany an API key start.
const KEY_BOOKKEEPING: [&str; 2] = [audit_details::KEY_TRACE, "reminder of API key"];

impl<'a> Tally<'a> {
    pub(super) fn new(
        snapshot: &'a LogSnapshot,
        mounts: &'a MountDirectory,
        revocations: Selector,
        descendants: &'a Descendants,
        assessor: Assessor<'a>,
        options: &'a ExposureOptions,
    ) -> Self {
        Self {
            snapshot,
            mounts,
            revocations,
            descendants,
            chains: options.chains.as_ref(),
            assessor,
            assesses_writes: options.assesses_writes,
            connections: ConnectionChecks::default(),
            engines: options.engines.as_deref(),
            revoked_ssh_issuers: HashMap::new(),
            rows: BTreeMap::new(),
            early_batches: 0,
            totals: Totals::default(),
        }
    }

    /// Counts a successful request, unless it neither discloses nor changes anything.
    pub(super) fn add(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let entry = &hit.entry;
        if let Some(certificate) = details
            .certificate
            .as_deref()
            .filter(|_| entry.action == Action::Use)
        {
            return self.add_certificate(hit, details, certificate, output);
        }
        if let Some((id, store)) = acme::created_key(hit, details).zip(details.store_path()) {
            let state = self
                .descendants
                .binding_keys
                .assess(self.snapshot, self.mounts, &store, id)?;
            // Offboarding also needs the row of the operation, which follows.
            self.add_mount_credential(hit, details, &store, state);
        }
        if let Some(state) = accounts::assess(self.snapshot, hit, details)? {
            return self.add_account(hit, details, state, output);
        }
        if let Some(path) = oidc_clients::signed_in_client(entry.action, details) {
            return self.add_oidc_client(hit, details, ExposureKind::Credential, path, output);
        }
        if let Some(path) = oidc_clients::disclosed_client(entry.action, details) {
            return self.add_oidc_client(hit, details, ExposureKind::Read, path, output);
        }
        // An export leaves a receipt for each of its secrets. They share one row.
        let receipt = details.detail.as_deref().and_then(ExportReceipt::from_detail);
        let receipt = receipt.filter(|_| entry.action == Action::AuditRead);
        let name = details.full_name().filter(|_| receipt.is_none());
        if let Some(name) = name.as_ref().filter(|_| entry.action == Action::Use)
            && let Some(key_name) = connection_key(name)
        {
            self.connections
                .add_use(self.mounts.mount_path(&name.store_path()), key_name);
        }
        let wrapping_tokens = &self.descendants.wrapping_tokens;
        let spent_token = spent_wrapping_token(hit, details);
        let wrapped_credential = spent_token.and_then(|accessor| wrapping_tokens.credential_in(accessor));
        let (credential, lease) = match wrapped_credential {
            Some(credential) => (Some(credential.name.clone()), credential.lease),
            None => (credential_name(hit, details), entry.lease),
        };
        let kind = match (spent_token, wrapped_credential) {
            (_, Some(_)) => Some(ExposureKind::Credential),
            (Some(_), None) => Some(ExposureKind::Change),
            (None, None) => kind_of(entry.action, details.detail.as_deref(), credential.is_some()),
        };
        let Some(kind) = kind.filter(|_| !is_bookkeeping(hit, details)) else {
            return Ok(());
        };
        let is_valid = match kind {
            ExposureKind::Credential => self.is_valid(lease)?,
            _ => None,
        };
        let detail = match (entry.action, &receipt) {
            // All logins share a row.
            (Action::Login, _) => None,
            (_, Some(receipt)) => Some(receipt.selection.description.as_str()),
            (Action::Use, _) => entry.key_use().map(|key_use| key_use.operation.as_str()),
            (_, None) => credential.as_deref().or(details.detail.as_deref()),
        };
        // A change of several versions lists them in its detail.
        let is_named_by_detail = name.is_none()
            || entry.action == Action::Use
            || (kind == ExposureKind::Change && entry.version.is_none());
        let path = match &name {
            Some(name) => Some(self.mounts.path_of(name)),
            None if receipt.is_some() => None,
            None => details.store_path().map(|store| self.mounts.mount_path(&store)),
        };
        let key = RowKey {
            kind,
            path,
            version: entry.version.filter(|_| name.is_some()),
            action: entry.action,
            secret: hit.secret.filter(|_| name.is_some()),
            subject: detail.filter(|_| is_named_by_detail).map(str::to_owned),
        };
        let requests = self.rows.entry(key).or_insert_with(|| Requests::new(name));
        requests.add(hit, details, detail, is_valid);
        self.bound_rows(output)
    }

    /// Counts the signature of a certificate as a credential. It is logged before the certificate is returned, stored or not.
    fn add_certificate(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        certificate: &CertificateDetails,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let Some(store) = details.store_path().filter(|_| !certificate.is_continuation) else {
            return Ok(());
        };
        let revoked_ssh_issuers = self.revoked_ssh_issuers.entry(store.clone()).or_insert_with(|| {
            let mount = self.mounts.get(&store).and_then(|mount| mount.live.as_ref());
            let issuers = self
                .engines
                .zip(mount)
                .map(|(engines, mount)| engines.revoked_ssh_issuers(mount));
            issuers
                .map(|issuers| output.block_on(issuers))
                .unwrap_or_default()
        });
        let state = certificates::assess(
            self.snapshot,
            self.mounts,
            self.chains,
            revoked_ssh_issuers,
            &store,
            certificate,
        )?;
        self.add_mount_credential(hit, details, &store, state);
        self.bound_rows(output)
    }

    fn add_mount_credential(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        store: &StorePath,
        state: CredentialState,
    ) {
        let key = RowKey {
            kind: ExposureKind::Credential,
            path: Some(self.mounts.mount_path(store)),
            version: None,
            action: hit.entry.action,
            secret: None,
            subject: Some(state.description.clone()),
        };
        let requests = self.rows.entry(key).or_insert_with(|| Requests::new(None));
        requests.add(hit, details, Some(&state.description), state.is_valid);
        requests.explanation = state.explanation;
    }

    /// Counts a database or AWS credential.
    fn add_account(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        state: AccountState,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let key = RowKey {
            kind: ExposureKind::Credential,
            path: details.store_path().map(|store| self.mounts.mount_path(&store)),
            version: None,
            action: Action::Grant,
            secret: None,
            subject: Some(state.description.clone()),
        };
        self.connections
            .add_account(key.path.clone(), &state.description, || {
                let results = self
                    .engines
                    .map(|engines| output.block_on(engines.reconciliations()));
                results.unwrap_or_default()
            });
        let requests = self.rows.entry(key).or_insert_with(|| Requests::new(None));
        requests.add(hit, details, Some(&state.description), Some(state.is_valid));
        requests.explanation = state.explanation.or(requests.explanation.take());
        requests.is_account = true;
        self.bound_rows(output)
    }

    /// Counts a sign-in to an application, whose session is unknown here, or a read of its client secret.
    fn add_oidc_client(
        &mut self,
        hit: &FoundEntry,
        details: &PlainRecord,
        kind: ExposureKind,
        path: String,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let key = RowKey {
            kind,
            path: Some(path),
            version: None,
            action: hit.entry.action,
            secret: None,
            subject: None,
        };
        let requests = self.rows.entry(key).or_insert_with(|| Requests::new(None));
        requests.is_client_secret = kind == ExposureKind::Read;
        let detail = if requests.is_client_secret {
            "client secret"
        } else {
            "session at the application"
        };
        requests.add(hit, details, Some(detail), None);
        requests.explanation =
            Some(oidc_clients::SESSION_EXPLANATION.to_owned()).filter(|_| !requests.is_client_secret);
        self.bound_rows(output)
    }

    /// The changes of client secrets since the first read of one.
    fn client_secret_changes(&self, output: &mut ReportOutput) -> Result<SecretChanges, ReportError> {
        let reads = self.rows.values().filter(|requests| requests.is_client_secret);
        match reads.map(|requests| requests.last_ms).min() {
            Some(since_ms) => {
                let requests = self.revocations.with_period(Some(since_ms), None);
                SecretChanges::find(self.snapshot, &requests, output)
            }
            None => Ok(SecretChanges::default()),
        }
    }

    /// The connections that were rotated after the first write of one.
    fn rotated_connections(&self, output: &mut ReportOutput) -> Result<BTreeSet<SecretId>, ReportError> {
        let writes = self.rows.iter().filter(|(key, requests)| {
            key.action == Action::Put && requests.name.as_ref().and_then(connection_key).is_some()
        });
        let Some(since_ms) = writes.map(|(_, requests)| requests.first_ms).min() else {
            return Ok(BTreeSet::new());
        };
        connections::find_rotated(
            self.snapshot,
            &self.revocations.with_period(Some(since_ms), None),
            output,
        )
    }

    /// Marks the accounts as unknown whose leases have ended, but that may still be usable.
    fn mark_doubtful_accounts(&mut self, output: &mut ReportOutput) -> Result<(), ReportError> {
        let has_ended = |requests: &Requests| requests.is_account && requests.valid_leases == 0;
        let ended_accounts = self.rows.values().filter(|requests| has_ended(requests));
        let Some(since_ms) = ended_accounts.map(|requests| requests.first_ms).min() else {
            return Ok(());
        };
        let revocations = self.revocations.with_period(Some(since_ms), None);
        let abandoned_accounts = accounts::find_abandoned(self.snapshot, &revocations, output)?;
        for (key, requests) in self.rows.iter_mut().filter(|(_, requests)| has_ended(requests)) {
            let Some(account) = key.path.clone().zip(key.subject.clone()) else {
                continue;
            };
            requests.explanation = match abandoned_accounts.contains(&account) {
                true => Some(accounts::ABANDONED_EXPLANATION.to_owned()),
                false => self.connections.doubt(
                    &account.0,
                    &account.1,
                    calendar::to_date_ms(self.snapshot.view().time_ms()),
                ),
            };
            requests.has_unknown_lease = requests.explanation.is_some();
        }
        Ok(())
    }

    fn bound_rows(&mut self, output: &mut ReportOutput) -> Result<(), ReportError> {
        if self.rows.len() >= BATCH_ROWS_MAX {
            self.early_batches += 1;
            self.write_rows(output)?;
        }
        Ok(())
    }

    /// Writes the remaining rows, and returns the notices of the summary.
    pub(super) fn finish(
        mut self,
        coverage: &AuditCoverage,
        output: &mut ReportOutput,
    ) -> Result<Vec<String>, ReportError> {
        if self.rows.is_empty() && self.early_batches == 0 {
            // A misspelled name must not look like a harmless identity.
            let notice = match coverage.has_gaps() {
                true => "What the identity did is unknown: nothing matches, but the result is incomplete.",
                false => "No read, change or login matches. Check the identity's spelling and the period.",
            };
            return Ok(vec![notice.to_owned()]);
        }
        self.write_rows(output)?;
        let mut notices = self.totals.notices(coverage.has_gaps());
        if let Some(reason) = self.assessor.stop_reason() {
            notices.push(format!(
                "Some secrets were not compared, and count as not replaced: {reason}."
            ));
        }
        if self.early_batches > 0 {
            notices.push(format!(
                "Rows are sorted and added up in batches of {BATCH_ROWS_MAX}, so a version can appear more than \
                 once."
            ));
        }
        Ok(notices)
    }

    /// Whether a lease is valid now. `None` if the entry names none.
    fn is_valid(&self, lease: Option<LeaseId>) -> Result<Option<bool>, ReportError> {
        let view = self.snapshot.view();
        let current = lease.map(|lease| view.lease(lease, view.time_ms())).transpose()?;
        Ok(current.map(|current| current.is_some_and(|current| current.is_living)))
    }

    fn write_rows(&mut self, output: &mut ReportOutput) -> Result<(), ReportError> {
        self.mark_doubtful_accounts(output)?;
        let secret_changes = self.client_secret_changes(output)?;
        let rotated_connections = self.rotated_connections(output)?;
        for (key, requests) in mem::take(&mut self.rows) {
            let client_path = key.path.clone().filter(|_| requests.is_client_secret);
            let mut row = self.row(key, requests, &rotated_connections, output)?;
            if let Some(path) = client_path {
                secret_changes.assess(&path, row.last_ms, &mut row);
            }
            // Callers compare these with the times of audit entries.
            [row.first_ms, row.last_ms] = [row.first_ms, row.last_ms].map(calendar::recorded_date_ms);
            self.totals.add(&row);
            output.row(&row)?;
            output.keep_alive()?;
        }
        Ok(())
    }

    fn row(
        &mut self,
        key: RowKey,
        requests: Requests,
        rotated_connections: &BTreeSet<SecretId>,
        output: &mut ReportOutput,
    ) -> Result<ExposureRow, ReportError> {
        let current = match (key.secret, &requests.name) {
            (Some(id), _) => CurrentSecret::by_id(self.snapshot, id)?,
            (None, Some(name)) => CurrentSecret::by_name(self.snapshot, name)?,
            (None, None) => None,
        };
        let mut row = ExposureRow::default();
        // Without the secret's ID, the version could be that of a later secret with the same name.
        let is_assessed_write = self.assesses_writes
            && key.secret.is_some()
            && matches!(key.action, Action::Put | Action::CreateVersion);
        match (key.kind, &requests.name, key.version) {
            (_, Some(name), Some(version)) if is_key(name) => {
                if keys::reveals_key(key.action, requests.detail.as_deref()) {
                    let is_rotated = key.secret.is_some_and(|id| rotated_connections.contains(&id));
                    keys::assess(
                        self.snapshot,
                        &name.store,
                        current.as_ref(),
                        version,
                        is_rotated,
                        &mut row,
                    )?;
                } else if matches!(key.action, Action::Use | Action::Put) {
                    row.explanation = Some(keys::NOT_REVEALED.to_owned());
                }
            }
            (_, Some(name), Some(version)) if is_key_store(&name.store) => {
                if passwords::reveals_password(key.action, requests.detail.as_deref()) {
                    passwords::assess(self.snapshot, current.as_ref(), version, &mut row);
                } else if matches!(key.action, Action::Use | Action::Put) {
                    row.explanation = Some("the password was not revealed".to_owned());
                }
            }
            (kind, Some(name), Some(version)) if kind == ExposureKind::Read || is_assessed_write => {
                let assessment = self.assessor.version(name, current.as_ref(), version, output)?;
                assessment.write_to(&mut row);
            }
            (ExposureKind::Read, Some(_), None) => {
                let assessment = self
                    .assessor
                    .unwrapped(current.as_ref(), requests.last_ms, output)?;
                assessment.write_to(&mut row);
            }
            (ExposureKind::Credential, ..) => {
                row.credential_status = Some(requests.credential_status());
                let has_valid_logins = key.action == Action::Login && requests.valid_leases > 0;
                let logins = has_valid_logins.then(|| requests.describe_valid_tokens());
                row.explanation = logins.or_else(|| requests.explanation.clone());
            }
            _ => {}
        }
        let renamed_secret = current.filter(|secret| Some(&secret.name) != requests.name.as_ref());
        row.current_path = renamed_secret.map(|secret| self.mounts.redacted_path_of(&secret.name));
        row.printed_name = requests
            .name
            .as_ref()
            .map(|name| self.mounts.printed_name_of(name));
        row.kind = key.kind;
        row.action = action_name(key.action).to_owned();
        // The key has the real path, so that two redacted names do not share a row.
        row.path = key.path.map(|path| redact_tokens(&path).into_owned());
        row.version = key.version.map(Version::get);
        row.count = requests.count;
        row.first_ms = requests.first_ms;
        row.last_ms = requests.last_ms;
        row.principal = requests.principal;
        row.detail = requests.detail.map(|detail| redact_tokens(&detail).into_owned());
        Ok(row)
    }
}

impl Requests {
    fn new(name: Option<FullName>) -> Self {
        Self {
            name,
            count: 0,
            first_ms: u64::MAX,
            last_ms: 0,
            principal: String::new(),
            detail: None,
            valid_leases: 0,
            has_unknown_lease: false,
            valid_tokens: Vec::new(),
            explanation: None,
            is_account: false,
            is_client_secret: false,
        }
    }

    fn add(&mut self, hit: &FoundEntry, details: &PlainRecord, detail: Option<&str>, is_valid: Option<bool>) {
        let entry = &hit.entry;
        self.valid_leases += u64::from(is_valid == Some(true));
        self.has_unknown_lease |= is_valid.is_none();
        if entry.action == Action::Login
            && is_valid == Some(true)
            && self.valid_tokens.len() < NAMED_TOKENS_MAX
        {
            self.valid_tokens.extend(revocation_arguments(details));
        }
        self.count += u64::from(entry.attempts);
        let (first_ms, last_ms) = request_times_ms(entry);
        self.first_ms = self.first_ms.min(first_ms);
        if last_ms >= self.last_ms {
            self.last_ms = last_ms;
            self.principal.clone_from(&details.principal);
            self.detail = detail.map(str::to_owned);
        }
    }

    /// How many tokens of these logins are valid, and how to revoke them.
    fn describe_valid_tokens(&self) -> String {
        let count = format!("tokens still valid: {}", self.valid_leases);
        if self.valid_tokens.is_empty() {
            return count;
        }
        let rest = match self.valid_leases > self.valid_tokens.len() as u64 {
            true => "; then repeat the report for the others",
            false => "",
        };
        format!(
            "{count}; run `conclave token revoke` with each of: {}{rest}",
            self.valid_tokens.join(", ")
        )
    }

    fn credential_status(&self) -> CredentialStatus {
        match (self.valid_leases, self.has_unknown_lease) {
            (0, false) => CredentialStatus::Invalid,
            (0, true) => CredentialStatus::Unknown,
            _ => CredentialStatus::Valid,
        }
    }
}

/// The arguments with which `conclave token revoke` revokes the token of a login.
fn revocation_arguments(details: &PlainRecord) -> Option<String> {
    let identity = details.identity.as_ref()?;
    let accessor = identity.issued_accessor()?;
    let option = namespace_option(identity.auth_namespace.as_deref().unwrap_or_default());
    Some(format!("{accessor}{option}"))
}

impl Totals {
    fn add(&mut self, row: &ExposureRow) {
        self.reads += u64::from(row.kind == ExposureKind::Read);
        self.reads_to_rotate += u64::from(row.kind == ExposureKind::Read && row.must_rotate);
        self.reads_not_permitted += u64::from(row.reason == Some(StatusReason::NotPermitted));
        self.reads_destroyed += u64::from(row.reason == Some(StatusReason::VersionDestroyed));
        self.reads_cleared_by_marks += u64::from(!row.must_rotate && !row.non_secret_fields.is_empty());
        let must_revoke = row.credential_status.is_some_and(CredentialStatus::must_revoke);
        let is_use = row.action == action_name(Action::Use);
        self.credentials_to_revoke += u64::from(must_revoke);
        self.certificates_to_revoke += u64::from(must_revoke && is_use);
        self.key_uses += u64::from(is_use && row.kind != ExposureKind::Credential);
        self.has_backup |= row.kind == ExposureKind::Backup;
    }

    fn notices(&self, has_gaps: bool) -> Vec<String> {
        let count = |count: u64| match count {
            0 if has_gaps => "unknown".to_owned(),
            _ if has_gaps => format!("at least {count}"),
            _ => count.to_string(),
        };
        let mut notices = vec![format!(
            "Versions read: {}. Not known to be replaced, so that they must be rotated: {}.",
            count(self.reads),
            count(self.reads_to_rotate)
        )];
        let counts = [
            (
                self.reads_not_permitted,
                "Versions that were not compared, because you may not read them",
            ),
            (
                self.reads_destroyed,
                "Versions that cannot be compared, because they are destroyed",
            ),
            (
                self.reads_cleared_by_marks,
                "Versions that count as replaced because their unchanged fields are marked not secret",
            ),
            (
                self.credentials_to_revoke,
                "Rows of credentials that must be revoked",
            ),
            (
                self.certificates_to_revoke,
                "Certificates among them, each with its command",
            ),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        notices.extend(counts.map(|(count, text)| format!("{text}: {count}.")));
        if self.key_uses > 0 {
            let notice = "It used keys without receiving them, which calls for no rotation. It may still have what it decrypted, \
                          and what it signed stays valid. For a use, TIMES is a count of calls, of which a batch is one.";
            notices.push(notice.to_owned());
        }
        if self.has_backup {
            let notice =
                "It took a backup. Together with the seal key, that discloses every secret of that time.";
            notices.push(notice.to_owned());
        }
        notices
    }
}

/// Whether an entry only accompanies another one that describes the request.
fn is_bookkeeping(hit: &FoundEntry, details: &PlainRecord) -> bool {
    let detail = details.detail.as_deref().filter(|_| details.name.is_none());
    let is_of_key =
        detail.is_some_and(|detail| KEY_BOOKKEEPING.iter().any(|start| detail.starts_with(start)));
    let may_be_internal = hit.entry.action != Action::AuditRead && issued_principal(details).is_none();
    is_of_key || (may_be_internal && hit.entry.is_internal())
}

/// The kind of row for an entry. `None` for a request that neither discloses a value nor changes anything.
fn kind_of(action: Action, detail: Option<&str>, creates_credential: bool) -> Option<ExposureKind> {
    Some(match action {
        Action::Get => ExposureKind::Read,
        Action::Grant if detail == Some(CUBBYHOLE_ENTRY) => ExposureKind::Change,
        Action::Grant | Action::Login => ExposureKind::Credential,
        Action::Operate if creates_credential => ExposureKind::Credential,
        Action::Operate if detail == Some(audit_details::BACKUP) => ExposureKind::Backup,
        Action::Operate | Action::Use => ExposureKind::Operation,
        Action::AuditRead if detail.is_some_and(|detail| detail.starts_with(audit_details::AUDIT_EXPORT)) => {
            ExposureKind::Export
        }
        Action::AuditRead => ExposureKind::AuditRead,
        Action::Put
        | Action::CreateVersion
        | Action::Activate
        | Action::DeleteVersion
        | Action::Delete
        | Action::Restore
        | Action::Move
        | Action::Configure
        | Action::Reseal
        | Action::Refill
        | Action::Revoke => ExposureKind::Change,
        Action::Info | Action::List | Action::Prune | Action::Redeem | Action::Renew => return None,
    })
}

/// The name of the connection's key whose versions a secret has, such as `config/shop`.
fn connection_key(name: &FullName) -> Option<&str> {
    let (key_name, _) = key_of_secret(name.name.as_str())?;
    keys::is_connection_store(&name.store).then_some(key_name)
}

/// Whether a secret has the versions of a key. A mount with keys can also have other secrets, such as passwords.
fn is_key(name: &FullName) -> bool {
    is_key_store(&name.store) && key_of_secret(name.name.as_str()).is_some()
}
