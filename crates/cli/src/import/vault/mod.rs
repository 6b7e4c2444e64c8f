//! `conclave import vault`: moves from Vault or OpenBao to the cluster.
//!
//! | file       | idea                                                                   |
//! |------------|------------------------------------------------------------------------|
//! | `server`   | Vault's API, as both sides speak it                                    |
//! | `source`   | a key/value store there: its names, what is said of them, their values |
//! | `walk`     | all its names, folder by folder, never all at once                     |
//! | `undelete` | deleted versions with their values: undeleted there for a moment       |
//! | `here`     | the same store in the cluster, made if it is not there                 |
//! | `rights`   | AppRole mounts and roles, by way of `policies`, `accessors`, `identity` |
//! | `inventory`| everything at the source that is not copied                            |

mod accessors;
mod here;
mod identity;
mod inventory;
mod policies;
mod rights;
mod server;
mod source;
mod undelete;
mod walk;

use super::{
    all::{at_once, copy_all},
    into::{Destination, ONLY_HERE},
    key,
    report::{Imported, Outcome, Report},
};
use crate::{Failure, connection::Connection, output::Format};
use clap::Args;
use conclave_client::KeyedClient;
use futures::StreamExt;
use here::{Here, Store};
use inventory::ImportScope;
use server::Server;
use source::Source;
use std::path::PathBuf;
use undelete::Undeletions;
use walk::Found;

/// Copies a key/value store of Vault or OpenBao: each version of each secret under its number and in its state, with custom
/// metadata and the rules for versions. Then the policies, and the roles of AppRole, that the token may see. Nothing changes
/// there, so that of a deleted version only the number is copied, unless --undelete is given. It can be broken off at any time.
/// The report names everything else at the source, and a role that would grant more here is left out (exit code 5).
///
/// Run again it copies what changed in the secrets there; what was changed here stays, and is named. Old versions go here as
/// max_versions dropped them there, and a changed value of a store without versions replaces its copy. A policy, a role or the
/// store's rules that changed there are named, and not copied again. A secret that was removed there stays here, and is not named.
///
/// Whoever has all rights here needs no more. With `put`, `create-version`, `activate` and `delete` alone secrets are copied
/// into `secret/`, and policies, roles and the store's rules are left out.
#[derive(Args, Debug)]
pub struct Vault {
    /// The server to copy from (https://host:port).
    #[arg(long, visible_alias = "from", value_name = "URL")]
    address: String,
    /// PEM file of the CA that signs that server's certificate. Default: those that this system trusts.
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// File with a token that may read there. Default: the variable VAULT_TOKEN.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The namespace there, and here: its path is the same.
    #[arg(long, value_name = "PATH", default_value = "")]
    namespace: String,
    /// The store: where the key/value engine is mounted.
    #[arg(long, value_name = "PATH", default_value = "secret")]
    mount: String,
    /// The store here, if its path is to be another. Policies and roles are left out then, for they name the path.
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Leave policies and roles out.
    #[arg(long)]
    only_secrets: bool,
    /// Copy deleted versions with their values: each is undeleted there for the moment in which it is read, and this folder holds
    /// which ones, so that they are deleted again even if the import is broken off: by the next one with the same folder. The
    /// token has to be allowed that. Where a version's number was copied without its value before, it is too late.
    #[arg(long, value_name = "DIR")]
    undelete: Option<PathBuf>,
    /// How many secrets are copied at a time. Fewer spare the server.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = at_once())]
    at_once: usize,
    /// Speak with a server on another machine without TLS. Everybody on the way can read the secrets.
    #[arg(long)]
    allow_http: bool,
    /// Only say what would be copied, and what differs.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// What errors and the summary call it.
const SERVER: &str = "the server";
const WITHOUT_VALUES: &str = "Values of versions that are deleted there were not copied, and a number that is here without its value \
                              stays so. A first import with --undelete copies them too.";
const WITHOUT_RULES: &str = "The store's max_versions, cas_required and delete_version_after were left out";
const SET_RULES: &str =
    "Set them here before programs write: a write destroys the versions beyond max_versions.";

impl Vault {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let Some(folder) = &self.undelete else {
            return self.copy(format, None).await;
        };
        let store = here::full_path(&self.namespace, self.mount.trim_matches('/'));
        let store = format!("{}/{store}", self.address.trim_end_matches('/'));
        let undeletions = Undeletions::open(folder, store)?;
        let ended = self.copy(format, Some(undeletions.clone())).await;
        // However it ended.
        let told = undeletions.tell_left(format);
        ended.and(told)
    }

    async fn copy(&self, format: Format, undeletions: Option<Undeletions>) -> Result<(), Failure> {
        let token = key::read(self.token_file.as_deref(), "--token-file", "VAULT_TOKEN")?;
        let (authority, timeout) = (self.from_ca.as_deref(), self.connection.timeout());
        let http = KeyedClient::of_server(&self.address, authority, self.allow_http, timeout)?;
        let server = Server::new(http, &token, &self.namespace)?;
        let client = self.connection.client()?;
        let mut source = Source::open(server.clone(), &self.namespace, &self.mount).await?;

        let mut report = Report::new(format, SERVER, self.dry_run);
        let mount = self.mount.trim_matches('/');
        if let Some(undeletions) = undeletions {
            source
                .copy_deleted(undeletions, self.dry_run, &mut report)
                .await?;
        }
        let to = self.to.as_deref().map_or(mount, |to| to.trim_matches('/'));
        let here = Here::open(&client, &self.namespace).await?;
        let store = match &here {
            Some(here) => here.make_store(&source, to, self.dry_run, &mut report).await?,
            None => Store::Found,
        };
        match &source.rules {
            None => report.note(format!("{WITHOUT_RULES}: the token may not read {mount}/config there. {SET_RULES}")),
            Some(rules) if here.is_none() && !rules.are_none() => report.note(format!(
                "{WITHOUT_RULES}: copying them needs `operate`, and all rights on all secrets, here. {SET_RULES}"
            )),
            Some(_) => {}
        }
        let mut scope = ImportScope {
            mount,
            has_policies_and_roles: false,
        };
        let mut mount_tables = None;
        if !self.only_secrets {
            match &here {
                Some(here) if to == mount => {
                    let (mounts, _) = mount_tables.insert(server.all_mounts().await?);
                    rights::copy(&server, mounts, here, self.dry_run, &mut report).await?;
                    scope.has_policies_and_roles = true;
                }
                Some(_) => report.note(format!(
                    "Policies and roles were left out: they name {mount}/, which is another store here."
                )),
                None => report.note(
                    "Policies and roles were left out: copying them needs `operate`, and all rights on all secrets, here.",
                ),
            }
        }
        if let Some(here) = here {
            here.close().await;
        }
        let mut destination = Destination::new(client, here::full_path(&self.namespace, to), self.dry_run);
        destination.is_missing = store == Store::Missing;
        let (from, to) = (&source, &destination);
        let copies = walk::all(from, &to.is_stopped).map(|found| async move {
            match found? {
                Found::Secret(name) => from.copy(&name, to).await,
                Found::Hidden(folder) => Ok(Imported::secret(folder, Outcome::Unreadable)),
            }
        });
        let copies = copies.buffer_unordered(self.at_once);
        let mut ended = copy_all(copies, &destination.is_stopped, &mut report, format).await?;
        if destination.is_stopped.into_inner() {
            report.break_off(0);
        } else if ended.is_ok() {
            ended = inventory::report_not_copied(&server, mount_tables, &scope, &mut report)
                .await
                .map_err(Failure::from);
        }
        if self.undelete.is_none() && report.has_only_numbers() {
            report.note(WITHOUT_VALUES);
        }
        if store == Store::Found {
            report.note(ONLY_HERE);
        }
        report.finish(ended)
    }
}
