//! Finds the imported tokens and secret IDs that are no longer valid at the source. The ledger has their accessors, so
//! this needs no credentials file.
//!
//! They are reported, never revoked: the source cannot tell a revoked credential from one that expired there because its
//! application already uses Conclave, and a revocation cannot be undone.

use super::{ledger::Record, namespace::NamespaceCopy, options::Choice};
use crate::{
    report::{Kind, Status, api_command},
    server::{Server, encode_path, full_path},
    snapshot::Object,
};
use conclave_client::ClientError;
use conclave_types::shell::shell_word;
use conclave_vault_client::Reason;
use futures::{StreamExt, TryStreamExt, stream};
use serde::de::IgnoredAny;
use serde_json::json;

/// The stored value of [`Record::kept`] for a credential that the operator accepted.
const ACCEPTED: &str = "accepted";
pub(super) const INVALID_IN_FILE: &str = "it is not valid at the source; remove it from the credentials file";

/// A token or secret ID that an import registered.
struct ImportedCredential {
    /// The AppRole role of a secret ID. `None` for a token.
    role: Option<Object>,
    /// Its path in the report. With `#` in front, it is its key in the ledger.
    label: String,
    source_accessor: String,
    record: Record,
}

impl NamespaceCopy<'_> {
    pub(super) async fn report_revoked_credentials(&mut self) -> Result<(), ClientError> {
        let credentials = self.imported_credentials();
        self.start_step("checking", "imported credentials", credentials.len());
        let copy = &*self;
        let checks = stream::iter(credentials).map(|credential| async move {
            copy.run.progress.check()?;
            let problem = copy.credential_problem(&credential).await?;
            copy.run.progress.tick();
            Ok::<_, ClientError>(problem.map(|problem| (credential, problem)))
        });
        let problems: Vec<_> = checks
            .buffer_unordered(copy.run.options.concurrency)
            .try_collect()
            .await?;
        for (credential, (status, detail)) in problems.into_iter().flatten() {
            let status = self.keep_if_accepted(&credential.label, credential.record, status);
            self.report
                .record(Kind::Credential, credential.label, status, detail);
        }
        self.ledger.save().await
    }

    /// The result for a credential of the credentials file that the source does not accept. `local_accessor` is its accessor
    /// if it is valid in Conclave. `role` is that of a secret ID.
    pub(super) fn invalid_at_source(
        &mut self,
        role: Option<&Object>,
        local_accessor: Option<&str>,
    ) -> (Status, String) {
        const ENDED: &str = "it is no longer valid at the source";
        let Some(accessor) = local_accessor else {
            return (Status::Rejected, INVALID_IN_FILE.to_owned());
        };
        let command = revoke_command(&self.source.path, role, accessor);
        // `--keep` names it as the ledger does, because its position in the file can change.
        let imported_credential = self
            .ledger
            .below("#")
            .find(|(_, record)| record.local_accessor.as_deref() == local_accessor)
            .map(|(label, record)| (label.to_owned(), record.clone()));
        let Some((label, record)) = imported_credential else {
            return (
                Status::StillActive,
                format!("{ENDED}; revoke it in Conclave: {command}"),
            );
        };
        let status = self.keep_if_accepted(&label, record, Status::StillActive);
        (
            status,
            format!(
                "{ENDED}; accept that with --keep {}, or revoke it in Conclave: {command}",
                shell_word(&label)
            ),
        )
    }

    /// The status of a credential with a problem: `Kept` if the operator accepts it in this run or did so before.
    fn keep_if_accepted(&mut self, label: &str, mut record: Record, status: Status) -> Status {
        let is_chosen = self.run.options.choices.of(label) == Some(Choice::Keep);
        if !is_chosen && record.kept.is_none() {
            return status;
        }
        // Without an answer from the source, there is nothing to accept permanently.
        if status == Status::StillActive {
            record.kept = Some(ACCEPTED.to_owned());
            self.ledger.set(format!("#{label}"), Some(record));
        }
        Status::Kept
    }

    /// Those of this namespace, except the ones that this run has looked up by value.
    fn imported_credentials(&self) -> Vec<ImportedCredential> {
        let mut directories = vec![(None, full_path(&self.source.path, "auth/token/"))];
        for (path, mount) in self
            .destination
            .auth_mounts
            .iter()
            .filter(|(_, mount)| mount.engine == "approle")
        {
            directories.extend(mount.roles.keys().map(|name| {
                let role = Object::Role {
                    mount: path.clone(),
                    directory: "role".to_owned(),
                    name: name.clone(),
                };
                let directory = format!("{}/secret-id/", self.key(&role));
                (Some(role), directory)
            }));
        }
        let mut credentials = Vec::new();
        for (role, directory) in directories {
            for (accessor, record) in self.ledger.below(&format!("#{directory}")) {
                let local_accessor = record.local_accessor.as_ref();
                if !local_accessor.is_some_and(|accessor| self.checked_accessors.contains(accessor)) {
                    credentials.push(ImportedCredential {
                        role: role.clone(),
                        label: format!("{directory}{accessor}"),
                        source_accessor: accessor.to_owned(),
                        record: record.clone(),
                    });
                }
            }
        }
        credentials
    }

    /// `None` if the credential is valid at the source, or has ended in Conclave too.
    async fn credential_problem(
        &self,
        credential: &ImportedCredential,
    ) -> Result<Option<(Status, String)>, ClientError> {
        let is_valid_at_source = match &credential.role {
            _ if self.is_deleted => Some(false),
            Some(role) if role.get(&self.source).is_none() => self.is_gone_at_source(role).then_some(false),
            _ => {
                credential
                    .is_valid(&self.source_server, &credential.source_accessor)
                    .await?
            }
        };
        if is_valid_at_source == Some(true) || !self.may_be_active(credential).await? {
            return Ok(None);
        }
        Ok(Some(match is_valid_at_source {
            None => {
                let path = accessor_path(credential.role.as_ref(), "lookup");
                let detail = format!(
                    "it may have been revoked at the source; the source token needs `update` on {path}"
                );
                (Status::Unreadable, detail)
            }
            Some(_) => (Status::StillActive, credential.advice(&self.source.path)),
        }))
    }

    /// Without its accessor in Conclave, a credential has certainly ended only if no other of its kind is left.
    async fn may_be_active(&self, credential: &ImportedCredential) -> Result<bool, ClientError> {
        let server = &self.destination_server;
        if let Some(accessor) = &credential.record.local_accessor {
            return Ok(credential.is_valid(server, accessor).await? != Some(false));
        }
        let directory = match &credential.role {
            Some(role) => format!("{}/secret-id", role.url_path()?),
            None => "sys/leases/lookup/auth/token/import".to_owned(),
        };
        Ok(!server.list(&directory, "").await?.names.is_empty())
    }
}

impl ImportedCredential {
    /// `None` if the server's token may not look it up.
    async fn is_valid(&self, server: &Server, accessor: &str) -> Result<Option<bool>, ClientError> {
        let Some(path) = encode_path(&accessor_path(self.role.as_ref(), "lookup")) else {
            return Ok(None);
        };
        match server
            .query_unless::<IgnoredAny>(
                &path,
                &json!({ accessor_field(self.role.as_ref()): accessor }),
                Reason::TokenNotFound,
            )
            .await
        {
            Ok(data) => Ok(Some(data.is_some())),
            Err(ClientError::Invalid(_)) => Ok(Some(false)),
            Err(ClientError::Denied(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn advice(&self, namespace: &str) -> String {
        const ENDED: &str = "it was revoked or has expired at the source";
        let Some(accessor) = &self.record.local_accessor else {
            return format!(
                "{ENDED}, and may still be valid in Conclave, where an older import did not record its accessor; revoke it \
                 by its value, then accept this with --keep"
            );
        };
        let command = revoke_command(namespace, self.role.as_ref(), accessor);
        format!("{ENDED}; accept that with --keep, or revoke it in Conclave: {command}")
    }
}

/// The path that looks up or revokes a secret ID of `role`, or otherwise a token, by its accessor.
fn accessor_path(role: Option<&Object>, verb: &str) -> String {
    match role {
        Some(role) => format!("{}/secret-id-accessor/{verb}", role.path()),
        None => format!("auth/token/{verb}-accessor"),
    }
}

fn accessor_field(role: Option<&Object>) -> &'static str {
    match role {
        Some(_) => "secret_id_accessor",
        None => "accessor",
    }
}

fn revoke_command(namespace: &str, role: Option<&Object>, accessor: &str) -> String {
    let path = accessor_path(role, if role.is_some() { "destroy" } else { "revoke" });
    let field = format!("{}={accessor}", accessor_field(role));
    format!(
        "{} {}",
        api_command("write", namespace, &path),
        shell_word(&field)
    )
}
