//! Moves a whole Vault or OpenBao (`conclave import vault --all`), or one of its mounts.
//!
//! | module | purpose |
//! |---|---|
//! | `namespace` | the steps for one namespace, in order |
//! | `options`, `credentials_file` | what the operator chose and supplied |
//! | `ledger` | what earlier imports from this source wrote |
//! | `fields` | compares an object's fields, and builds its write request |
//! | `change` | decides whether an object is written, writes it and reads it back |
//! | `mounts`, `policies`, `identities`, `roles`, `quotas` | the rules for each kind of object |
//! | `offboardings` | keeps people who were disabled in Conclave locked out |
//! | `identifiers` | keeps accessors, UUIDs and namespace IDs, and reports those that change |
//! | `mapped_logins` | the configuration and mappings of LDAP and GitHub mounts |
//! | `aws_logins` | the configuration of AWS auth mounts, and what is special about their roles |
//! | `service_account` | the account with which an auth mount logs in to its directory or to AWS |
//! | `oidc` | identity tokens and the OIDC provider |
//! | `login_blocks` | the roles that must wait for an entity or a group |
//! | `blocks`, `blocked_logins` | the import blocks that Conclave enforces, and which logins get one |
//! | `login_differences` | why a login can differ although its policies are equal |
//! | `terraform` | credentials and CA keys from Terraform's state |
//! | `unsupported`, `server_settings` | features that Conclave lacks |
//! | `audit_devices` | compares audit devices, and enables none |
//! | `credentials` | passwords, secret IDs and tokens |
//! | `revoked_credentials` | imported secret IDs and tokens that have ended at the source |
//! | `secrets`, `overwritten_secrets`, `deleted_secrets`, `destroyed_versions` | the contents of KV mounts |
//! | `engines` | what the engines other than KV share |
//! | `transit` | the keys of transit mounts |
//! | `ssh` | the CA keys and roles of SSH mounts |
//! | `pki` | the issuers, keys, roles, revocations and certificates of PKI mounts |
//! | `reservations` | reserves the places of keys that stay at the source |
//! | `dynamic` | the connections, configuration and roles of database and AWS mounts |
//! | `prune` | other objects that were deleted at the source |
//! | `one_mount` | the import without `--all`, which keeps no ledger and only adds |
//!
//! Invariants:
//! - A role is written only after all that it depends on, and only if its permissions are no wider than at the source.
//! - An object is overwritten only if it is as an import left it, has its default value, or the operator said so.
//! - Every step can be repeated, so a run that was killed anywhere resumes.

mod audit_devices;
mod aws_logins;
mod blocked_logins;
mod blocks;
mod change;
mod credentials;
mod credentials_file;
mod default_mount;
mod deleted_secrets;
mod destroyed_versions;
mod dynamic;
mod engines;
mod fields;
mod identifiers;
mod identities;
mod ledger;
mod login_blocks;
mod login_differences;
mod mapped_logins;
mod mounts;
mod namespace;
mod offboardings;
mod oidc;
pub mod one_mount;
mod options;
mod overwritten_secrets;
mod pki;
mod policies;
mod prune;
mod quotas;
mod reservations;
mod revoked_credentials;
mod roles;
mod secrets;
mod server_settings;
mod service_account;
mod ssh;
mod terraform;
mod transit;
mod unsupported;

pub use credentials_file::Credentials;
pub use options::{Choices, OpenUndeleteLog, Options};
pub use policies::STOCK_DEFAULT_PATHS;
pub use terraform::TerraformState;

use crate::{
    progress::Progress,
    report::{Kind, Report, Status},
    server::{Server, encode_path, full_path},
};
use conclave_client::{Client, ClientError};
use futures::future::LocalBoxFuture;
use ledger::Ledger;
use namespace::{NamespaceCopy, PendingNamespace};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{convert::Infallible, time::Duration};

/// Copies everything that can move from `source` to the cluster, and compares the result. What happened to each object
/// is in `report`, also after an error.
///
/// # Errors
/// A server failed, or the import was interrupted.
pub fn copy_all<'a>(
    source: &'a Server,
    client: &'a Client,
    options: &'a Options<'a>,
    progress: &'a Progress<'a>,
    report: &'a mut Report,
) -> LocalBoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        let source = source.in_namespace("")?;
        let source_status = SealStatus::read(&source).await?;
        if source_status.sealed {
            return Err(ClientError::Unavailable("the source server is sealed".to_owned()));
        }
        let destination = match Server::with_temporary_root_token(client, TOKEN_PERIOD).await {
            Err(ClientError::Denied(_)) => return Err(ClientError::Denied(ADMINISTRATOR_NEEDED.to_owned())),
            destination => destination?,
        };
        let import = async {
            let run = Run {
                source: &source,
                destination: &destination,
                client,
                options,
                progress,
                source_status,
                destination_status: SealStatus::read(&destination).await?,
            };
            run.copy(report).await
        };
        let result = tokio::select! {
            result = import => result,
            never = keep_renewing(&destination) => match never {},
        };
        destination.revoke_token().await;
        result
    })
}

const TOKEN_PERIOD: &str = "1h";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10 * 60);
const ADMINISTRATOR_NEEDED: &str = "--all requires an administrator of this cluster: `operate` and every action on all \
                                    secrets, or a root token without limits";

/// What all namespaces of one import share. Both servers are in the root namespace.
struct Run<'a> {
    source: &'a Server,
    destination: &'a Server,
    client: &'a Client,
    options: &'a Options<'a>,
    progress: &'a Progress<'a>,
    source_status: SealStatus,
    destination_status: SealStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SealStatus {
    sealed: bool,
    version: String,
    cluster_id: String,
}

impl Run<'_> {
    async fn copy(&self, report: &mut Report) -> Result<(), ClientError> {
        let mut ledger = Ledger::load(self.destination, self.source_id()?, self.options.is_dry_run).await?;
        let path = self.options.namespace.trim_matches('/').to_owned();
        let exists = self.ensure_namespace(&path, report).await?;
        let first = PendingNamespace {
            path,
            exists,
            is_deleted: false,
            restrictions: unsupported::Restrictions::default(),
        };
        let (mut pending, mut quotas) = (vec![first], None);
        while let Some(namespace) = pending.pop() {
            let mut copy = NamespaceCopy::read(self, &namespace, &mut ledger, report).await?;
            pending.extend(copy.copy().await?.into_iter().rev());
            if namespace.path.is_empty() {
                quotas = Some(copy.into_quotas());
            }
        }
        // Quotas name the mounts of all namespaces, and would slow down the import itself.
        if let Some((source, destination)) = quotas {
            let mut copy = NamespaceCopy::new(self, source, destination, &mut ledger, report)?;
            copy.copy_quotas().await?;
        } else {
            report.note("Quotas are not copied with --namespace, because the root namespace holds them.");
        }
        self.options.terraform_state.report(report);
        for path in self.options.credentials.unused() {
            let reason = "the source shows nothing at this path that takes this credential; correct the path, or remove the entry from the credentials file";
            report.record(Kind::Credential, path, Status::Rejected, reason);
        }
        for option in self.options.choices.unused() {
            report.note(format!("{option} matched nothing that needs a choice."));
        }
        report.note("Leases, cubbyholes, audit devices and the server's own settings are not copied, nor are tokens that neither --credentials nor --terraform-state supplies.");
        Ok(())
    }

    /// Identifies the source in the ledger, even if its address changes.
    fn source_id(&self) -> Result<String, ClientError> {
        let id = match self.source_status.cluster_id.as_str() {
            "" => self.options.source_address.trim_end_matches('/'),
            id if id == self.destination_status.cluster_id => {
                return Err(ClientError::Invalid(
                    "--from names this cluster itself".to_owned(),
                ));
            }
            id => id,
        };
        Ok(hex::encode(&Sha256::digest(id)[..8]))
    }

    /// Creates the namespace of `--namespace` and those above it. Returns false if a dry run would have.
    async fn ensure_namespace(&self, path: &str, report: &mut Report) -> Result<bool, ClientError> {
        // A mistyped name must fail before anything is created.
        self.source.in_namespace(path)?.mounts().await?;
        let mut record = |parent: &str, name: &str| {
            let label = full_path(parent, &format!("sys/namespaces/{name}"));
            report.record(Kind::Namespace, label, Status::Created, "");
        };
        create_namespaces(self.destination, path, self.options.is_dry_run, &mut record).await
    }
}

/// Creates a namespace and those above it, and passes the parent and the name of each new one to `record`. Returns false
/// if a dry run would have created any.
async fn create_namespaces(
    destination: &Server,
    path: &str,
    is_dry_run: bool,
    record: &mut dyn FnMut(&str, &str),
) -> Result<bool, ClientError> {
    let (mut parent, mut exists) = (String::new(), true);
    for name in path.split('/').filter(|name| !name.is_empty()) {
        let invalid = || ClientError::Invalid(format!("{name:?} is not a valid namespace name"));
        let url_path = format!("sys/namespaces/{}", encode_path(name).ok_or_else(invalid)?);
        let server = destination.in_namespace(&parent)?;
        if !exists || server.read::<Value>(&url_path).await?.is_none() {
            exists = !is_dry_run;
            if exists {
                server.write(&url_path, &json!({})).await?;
            }
            record(&parent, name);
        }
        parent = full_path(&parent, name);
    }
    Ok(exists)
}

impl SealStatus {
    /// A proxy may not forward this path, so only a server that does not respond is an error.
    async fn read(server: &Server) -> Result<Self, ClientError> {
        Ok(server.get("sys/seal-status").await?.expect().unwrap_or_default())
    }

    /// The version by which a source's permissions are compared. An unknown one counts as an old Vault, which allows least.
    fn source_version(&self) -> String {
        match self.version.as_str() {
            "" => "0.0".to_owned(),
            version => version.to_owned(),
        }
    }
}

/// Errors are ignored, because the next renewal comes long before the token expires.
async fn keep_renewing(destination: &Server) -> Infallible {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let _ = destination.write("auth/token/renew-self", &json!({})).await;
    }
}
