//! `--terraform-state`: the credentials and CA keys that the source does not reveal, from Terraform's state.
//!
//! | module | purpose |
//! |---|---|
//! | `state_file` | parses the two formats of a state |
//! | `resources` | what each resource of the Vault provider has |
//! | `logins` | users' passwords, secret IDs and tokens, which the source can check |
//! | `ca_keys` | the private keys of PKI and SSH mounts |
//!
//! Unlike the credentials file, a state was not written for this import. It can be stale, or belong to another Vault. So:
//! - A value only fills a gap. It replaces neither Conclave's, even with `--overwrite`, nor that of the credentials file.
//! - A value is used only for the server and the account that the state has with it.
//! - A value that cannot be used is reported, and leaves the manual step.

mod ca_keys;
mod logins;
mod resources;
mod state_file;
#[cfg(test)]
mod tests;

use super::namespace::NamespaceCopy;
use crate::{
    report::{Kind, Report, Status},
    server::full_path,
    snapshot::{Fields, Namespace, normalize::is_unset},
};
use ca_keys::CaKeys;
use resources::ResourceReader;
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeMap};
use zeroize::Zeroizing;

/// What the states of one import have.
#[derive(Default)]
pub struct TerraformState {
    /// By the path of their object in its namespace.
    credentials: BTreeMap<String, Vec<StateCredential>>,
    /// The path and the accessor of each mount.
    mounts: BTreeMap<Scope, Vec<(String, String)>>,
    ca_keys: CaKeys,
}

/// The resources that are in one namespace of one Vault. A state has neither the provider's address nor its namespace, so
/// only the accessors of their mounts tell which that is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    file: String,
    provider: String,
    /// Relative to the provider's namespace.
    namespace: String,
}

struct StateCredential {
    scope: Scope,
    /// The resource's address.
    address: String,
    field: &'static str,
    value: Zeroizing<String>,
    /// The settings that the source's object must have.
    settings: Vec<(&'static str, String)>,
    /// That of a token or secret ID, if the state has it.
    accessor: String,
    /// Why it cannot be used anywhere.
    flaw: Option<&'static str>,
    /// Its namespace, as far as that is known.
    namespace: RefCell<String>,
    usage: RefCell<Usage>,
}

/// What the run did with a credential.
#[derive(Clone, PartialEq)]
enum Usage {
    Unmatched,
    /// The source has its path, but not the mounts of its scope.
    Foreign,
    /// It is part of its object's write, if that takes place.
    Offered,
    Finished(Status, String),
}

/// A credential that may belong to an object of the source.
struct Candidate<'a> {
    credential: &'a StateCredential,
    /// Whether mount accessors prove that it was written to this namespace of this Vault.
    is_proven: bool,
}

const SECRET_ID: &str = "secret_id";
const TOKEN: &str = "token";
const FOREIGN: &str = "the state's mounts have other accessors than the source's, so it is stale or of another Vault or namespace";

impl TerraformState {
    /// Adds a state. `file` names it in the report.
    ///
    /// # Errors
    /// What is wrong with the text, of which nothing is quoted.
    pub fn add(&mut self, file: &str, text: &str) -> Result<(), String> {
        for instance in &state_file::parse(text)? {
            let scope = Scope {
                file: file.to_owned(),
                provider: instance.provider.clone(),
                namespace: instance.attributes.name("namespace"),
            };
            ResourceReader {
                state: self,
                scope,
                instance,
            }
            .read();
        }
        Ok(())
    }

    /// Reports each credential, after all objects.
    pub(super) fn report(&self, report: &mut Report) {
        report.has_terraform_state = !self.credentials.is_empty() || !self.mounts.is_empty();
        let written_paths = report.written_configurations();
        let mut foreign_files = BTreeMap::new();
        for (path, credentials) in &self.credentials {
            for credential in credentials {
                let (label, usage) = (
                    full_path(&credential.namespace.borrow(), path),
                    credential.usage.borrow(),
                );
                let (status, detail) = match &*usage {
                    Usage::Unmatched => (
                        Status::NotCopied,
                        "nothing that was imported at this path takes it",
                    ),
                    Usage::Foreign => (Status::NotCopied, FOREIGN),
                    Usage::Offered if written_paths.contains(&label) => (
                        Status::Unverified,
                        "it was not tested, and is stale if it was rotated outside Terraform; then replace it with --credentials and --overwrite",
                    ),
                    Usage::Offered => (Status::NotCopied, "its object was not written"),
                    Usage::Finished(status, detail) => (*status, detail.as_str()),
                };
                let label = format!("{label} ({} from {})", credential.field, credential.address);
                report.record(Kind::Credential, label, status, detail);
                if *usage != Usage::Unmatched {
                    *foreign_files.entry(&credential.scope.file).or_insert(true) &= *usage == Usage::Foreign;
                }
            }
        }
        for (file, _) in foreign_files.into_iter().filter(|(_, is_foreign)| *is_foreign) {
            report.record(
                Kind::Other,
                format!("--terraform-state {file}"),
                Status::Rejected,
                FOREIGN,
            );
        }
    }

    /// The credentials for a field of the source's object. `top_namespace` is that of `--namespace`.
    fn candidates(
        &self,
        source: &Namespace,
        top_namespace: &str,
        path: &str,
        field: &str,
    ) -> Vec<Candidate<'_>> {
        let credentials = self.credentials.get(path).into_iter().flatten();
        let mut candidates = Vec::new();
        for credential in credentials.filter(|credential| credential.field == field) {
            let scope = &credential.scope;
            let mut mounts = Vec::from_iter(self.mounts.get(scope).into_iter().flatten());
            let has_own_mount = mounts.iter().any(|(mount, _)| path.starts_with(mount));
            mounts.retain(|(mount, _)| !has_own_mount || path.starts_with(mount));
            let matches = mounts
                .iter()
                .filter(|(mount, accessor)| has_mount(source, mount, accessor))
                .count();
            let is_proven = matches > 0 && matches == mounts.len();
            let is_named = ["", top_namespace]
                .iter()
                .any(|parent| full_path(parent, &scope.namespace).trim_matches('/') == source.path);
            if is_proven || (matches > 0 && !has_own_mount) || (mounts.is_empty() && is_named) {
                credential.namespace.replace(source.path.clone());
                candidates.push(Candidate {
                    credential,
                    is_proven,
                });
            } else if is_named && *credential.usage.borrow() == Usage::Unmatched {
                credential.usage.replace(Usage::Foreign);
            }
        }
        candidates
    }
}

impl StateCredential {
    fn finish(&self, status: Status, detail: impl Into<String>) {
        self.usage.replace(Usage::Finished(status, detail.into()));
    }

    /// The first setting in which the source's object differs. Vault stores an LDAP URL in lowercase.
    fn different_setting(&self, source_fields: &Fields) -> Option<&'static str> {
        self.settings.iter().find_map(|(name, text)| {
            let source_text = setting_text(source_fields.get(*name));
            let is_same = *text == source_text || (*name == "url" && text.eq_ignore_ascii_case(&source_text));
            (!is_same).then_some(*name)
        })
    }
}

impl<'a> NamespaceCopy<'a> {
    /// The state's value for a secret of the object at `path` in this namespace, if Conclave lacks that secret.
    pub(super) fn state_secret(
        &self,
        path: &str,
        field: &str,
        source_fields: &Fields,
        is_missing: bool,
    ) -> Option<&'a str> {
        // The source's reviewer JWT was removed outside Terraform.
        if source_fields.get(&format!("{field}_set")) == Some(&Value::Bool(false)) {
            return None;
        }
        let credential = select(self.state_candidates(path, field), source_fields, is_missing)?.credential;
        Some(credential.value.as_str())
    }

    /// Records the result of testing the values that [`Self::state_secret`] returned. Returns false if there were none.
    pub(super) fn finish_state_secrets(&self, path: &str, status: Status, detail: &str) -> bool {
        let credentials = self
            .run
            .options
            .terraform_state
            .credentials
            .get(path)
            .into_iter()
            .flatten();
        let offered_credentials = Vec::from_iter(credentials.filter(|credential| {
            *credential.usage.borrow() == Usage::Offered && *credential.namespace.borrow() == self.source.path
        }));
        for credential in &offered_credentials {
            credential.finish(status, detail);
        }
        !offered_credentials.is_empty()
    }

    fn state_candidates(&self, path: &str, field: &str) -> Vec<Candidate<'a>> {
        let options = self.run.options;
        options
            .terraform_state
            .candidates(&self.source, &options.namespace, path, field)
    }
}

/// Offers the one value that fits the source's object. A credential that this run has rejected stays rejected.
fn select<'a>(
    mut candidates: Vec<Candidate<'a>>,
    source_fields: &Fields,
    is_missing: bool,
) -> Option<Candidate<'a>> {
    candidates.retain(|Candidate { credential, .. }| {
        let is_finished = matches!(*credential.usage.borrow(), Usage::Finished(..));
        match (credential.flaw, credential.different_setting(source_fields)) {
            _ if is_finished => {}
            // The last report before a cutover must not look as if an unverified value had been tested since.
            _ if !is_missing && !credential.settings.is_empty() => credential.finish(
                Status::Unchanged,
                "it was not needed; a value that Conclave already had was not compared with it or tested",
            ),
            _ if !is_missing => credential.finish(Status::Unchanged, ""),
            (Some(flaw), _) => credential.finish(Status::NotCopied, flaw),
            (_, Some(name)) => {
                credential.finish(Status::NotCopied, format!("the source has a different {name}"))
            }
            (None, None) => return true,
        }
        false
    });
    let value = &candidates.first()?.credential.value;
    let is_unique = candidates
        .iter()
        .all(|candidate| candidate.credential.value == *value);
    for Candidate { credential, .. } in &candidates {
        match is_unique {
            true => drop(credential.usage.replace(Usage::Offered)),
            false => credential.finish(Status::NotCopied, "another resource has a different value for it"),
        }
    }
    candidates
        .into_iter()
        .max_by_key(|candidate| candidate.is_proven)
        .filter(|_| is_unique)
}

fn has_mount(source: &Namespace, path: &str, accessor: &str) -> bool {
    let path = path.trim_end_matches('/');
    let mount = match path.strip_prefix("auth/") {
        Some(path) => source.auth_mounts.get(path),
        None => source.secret_mounts.get(path),
    };
    mount.is_some_and(|mount| mount.accessor == accessor)
}

/// A setting in the form in which it is compared. A port can be a number or a string.
fn setting_text(value: Option<&Value>) -> String {
    match value.filter(|value| !is_unset(value)) {
        Some(Value::String(text)) => text.clone(),
        value => value.map(Value::to_string).unwrap_or_default(),
    }
}
