//! `conclave pki revocation settle`: ends the withholding of revocation lists in all mounts.

use crate::{
    Engine, Mount,
    krl::{KRL_MAGIC, MountKrl},
    published::{id_of, list_signers},
    read_start,
    revocation::{read_lists, read_status, send_list, withheld_issuers},
    revoke::{NAMESPACES_MAX, read_certificate},
};
use clap::Args;
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line, table},
};
use conclave_client::ClientError;
use conclave_proto::kinds::EngineKind;
use conclave_vault_client::objects::MountTable;
use conclave_x509::{Certificate, Crl};
use serde::Serialize;
use serde_json::json;
use std::{
    cmp::Reverse,
    collections::HashSet,
    path::{Path, PathBuf},
};

/// Settle the lists of all PKI and SSH mounts after a restore or failover
///
/// It imports each list into the mount that published it, in all namespaces or in those from --namespace down, and fails while
/// any list is still withheld. In each namespace, a token needs `list` on sys/namespaces, `read` on sys/mounts, and what
/// `status`, `import` and `confirm` need.
#[derive(Args, Debug)]
pub struct Settle {
    /// The last CRLs and KRLs that were published before the restore or failover
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Confirm that the remaining lists have lost no revocation
    #[arg(long)]
    confirm_rest: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// A list from one of the files.
struct SavedList<'a> {
    path: &'a Path,
    bytes: Vec<u8>,
    /// `None` for a KRL.
    crl: Option<Crl>,
    number: (u128, u64),
    is_imported: bool,
    rejection: Option<String>,
    /// Whether a mount took it for its own.
    has_publisher: bool,
    /// Why another mount did not.
    objection: Option<String>,
}

/// What happened in one mount.
#[derive(Serialize)]
struct Outcome {
    /// From the session's namespace, with a final slash.
    mount: String,
    engine: &'static str,
    #[serde(skip)]
    kinds: (Engine, EngineKind),
    lists: u64,
    added: u64,
    confirmed: bool,
    /// Whether an imported CA's earlier revocations are unknown, which `--confirm-rest` does not change.
    unknown_before_import: bool,
    /// The issuers whose lists are still withheld. `None`: unknown, after an error.
    withheld: Option<Vec<String>>,
}

impl Settle {
    pub async fn run(&self, format: Format) -> Result<(), CliError> {
        let mut lists = Vec::new();
        for path in &self.files {
            lists.extend(SavedList::read_all(path)?);
        }
        // An import can start the publication, so an older copy must not come first.
        lists.sort_by_key(|list| Reverse(list.number));
        lists.dedup_by(|list, previous| list.bytes == previous.bytes);
        let scope = match self.scope.is_explicit() {
            true => self.scope.clone(),
            false => NamespaceArgs::root(self.scope.connection.clone()),
        };
        VaultSession::run(&scope, format, async |session| {
            self.settle(session, &mut lists, format).await
        })
        .await
    }

    async fn settle(
        &self,
        session: &VaultSession,
        lists: &mut [SavedList<'_>],
        format: Format,
    ) -> Result<(), CliError> {
        let mut problems = Vec::new();
        let mut outcomes = find_mounts(session, &mut problems).await?;
        for outcome in &mut outcomes {
            // One mount's failure must not keep the lists of the others withheld.
            if let Err(error) = outcome.import(session, lists).await {
                problems.push(format!("{}: {error}", outcome.mount));
            }
        }
        for list in lists.iter().filter(|list| !list.has_publisher) {
            if let Some(objection) = &list.objection {
                format.warn(&format!("{}: {objection}", list.path.display()));
            }
        }
        problems.extend(
            lists
                .iter()
                .filter(|list| !list.is_imported)
                .map(SavedList::problem),
        );
        let mut waiting: Vec<&mut Outcome> = outcomes
            .iter_mut()
            .filter(|outcome| outcome.is_withheld())
            .collect();
        let names: Vec<String> = waiting.iter().map(|outcome| outcome.mount.clone()).collect();
        let names = names.join(", ");
        // A list that was not imported may have the revocations that a confirmation would give up.
        if self.confirm_rest && problems.is_empty() && !waiting.is_empty() {
            self.confirmation.require(&format!(
                "Confirm that no revocation of {names} is missing? A certificate that was revoked after the backup is then valid again."
            ))?;
            for outcome in &mut waiting {
                if let Err(error) = outcome.confirm(session).await {
                    problems.push(format!("{}: {error}", outcome.mount));
                }
            }
        } else if !waiting.is_empty() {
            problems.push(format!(
                "lists are still withheld in {names}; give their last published ones, or run it again with --confirm-rest and without files"
            ));
        }
        format.print(&json!({"mounts": outcomes}), || {
            let rows: Vec<_> = outcomes.iter().map(Outcome::row).collect();
            table(["MOUNT", "LISTS", "ADDED", "STATE"], &rows)
        })?;
        // Even a root's own CRL may have been fetched before its revocation.
        if outcomes.iter().any(|outcome| outcome.kinds.0 == Engine::Pki) {
            format.warn(
                "a root's revocation is recovered only from its own CRL, fetched after that revocation from release 0.5 or later. \
                 Any other root that you revoked after the backup is trusted again until you repeat that; \
                 `conclave pki issuer list` shows its state",
            );
        }
        match problems.is_empty() {
            true => Ok(()),
            false => Err(CliError::Other(problems.join("\n"))),
        }
    }
}

/// The PKI and SSH mounts of the session's namespace and its descendants.
async fn find_mounts(session: &VaultSession, problems: &mut Vec<String>) -> Result<Vec<Outcome>, CliError> {
    let (mut namespaces, mut outcomes) = (vec![String::new()], Vec::new());
    for _ in 0..NAMESPACES_MAX {
        let Some(namespace) = namespaces.pop() else { break };
        let read = async {
            let children = session.list(&format!("{namespace}sys/namespaces")).await?;
            namespaces.extend(children.iter().map(|child| format!("{namespace}{child}")));
            session
                .send(VaultRequest::read(&format!("{namespace}sys/mounts")))
                .await?
                .data::<MountTable>()
        };
        let mounts = match read.await {
            Err(error) if error.is_denied() && !namespace.is_empty() => {
                problems.push(format!("{namespace}: {error}"));
                continue;
            }
            result => result?,
        };
        for (path, entry) in mounts {
            let kinds = match EngineKind::parse(&entry.kind) {
                Some(kind @ EngineKind::Pki) => (Engine::Pki, kind),
                Some(kind @ EngineKind::Ssh) => (Engine::Ssh, kind),
                _ => continue,
            };
            outcomes.push(Outcome {
                mount: format!("{namespace}{path}"),
                engine: kinds.1.name(),
                kinds,
                lists: 0,
                added: 0,
                confirmed: false,
                unknown_before_import: false,
                withheld: None,
            });
        }
    }
    if let Some(next) = namespaces.last() {
        problems.push(format!(
            "stopped before {next}, after {NAMESPACES_MAX} namespaces; settle the others with --namespace"
        ));
    }
    outcomes.sort_by(|first, second| first.mount.cmp(&second.mount));
    Ok(outcomes)
}

/// The certificates of the issuers whose keys a mount has.
async fn signers(mount: &Mount<'_>) -> Result<Vec<Certificate>, CliError> {
    let mut certificates = Vec::new();
    for issuer in &list_signers(mount).await? {
        let path = mount.route(&format!("issuer/{}/json", id_of(issuer)));
        certificates.extend(read_certificate(mount.session, &path).await?);
    }
    Ok(certificates)
}

impl<'a> SavedList<'a> {
    fn read_all(path: &'a Path) -> Result<Vec<Self>, CliError> {
        let invalid = |reason: &str| CliError::Invalid(format!("{}: {reason}", path.display()));
        let engine = if read_start(path)?.starts_with(KRL_MAGIC) {
            Engine::Ssh
        } else {
            Engine::Pki
        };
        let mut lists = Vec::new();
        for bytes in read_lists(engine, path)? {
            let (number, crl) = if engine == Engine::Pki {
                let crl = Crl::from_der(&bytes).map_err(|error| invalid(&error.to_string()))?;
                ((crl.number_prefix, crl.number.unwrap_or(0)), Some(crl))
            } else if let Some(krl) = MountKrl::parse(&bytes) {
                ((0, krl.version), None)
            } else {
                return Err(invalid(
                    "no mount published this KRL; add it to one with `conclave ssh revocation import`",
                ));
            };
            lists.push(Self {
                path,
                bytes,
                crl,
                number,
                is_imported: false,
                rejection: None,
                has_publisher: false,
                objection: None,
            });
        }
        Ok(lists)
    }

    fn problem(&self) -> String {
        let list = self
            .crl
            .as_ref()
            .map_or_else(|| "KRL".to_owned(), |crl| format!("CRL of {}", crl.issuer));
        let reason = self.rejection.as_deref().unwrap_or(
            "if its issuer is newer than the backup, its key is lost; revoke that issuer at its parent, and \
             revoke any root again that you had revoked since the backup",
        );
        format!("{}: no mount accepted the {list}: {reason}", self.path.display())
    }
}

impl Outcome {
    fn open<'a>(&'a self, session: &'a VaultSession) -> Mount<'a> {
        Mount {
            session,
            path: self.mount.trim_end_matches('/'),
            engine: self.kinds.1,
        }
    }

    fn is_withheld(&self) -> bool {
        self.withheld.as_ref().is_some_and(|issuers| !issuers.is_empty())
    }

    async fn import(&mut self, session: &VaultSession, lists: &mut [SavedList<'_>]) -> Result<(), CliError> {
        let engine = self.kinds.0;
        let certificates = match engine == Engine::Pki && !lists.is_empty() {
            true => signers(&self.open(session)).await?,
            false => Vec::new(),
        };
        let (path, mut printed) = (self.mount.clone(), HashSet::new());
        let mut warn = |warning: &str| {
            if printed.insert(warning.to_owned()) {
                session.warn(&format!("{path}: {warning}"));
            }
        };
        let mut unsettled = Vec::new();
        for (index, list) in lists.iter_mut().enumerate() {
            let signer = match &list.crl {
                Some(crl) => certificates.iter().position(|signer| crl.is_signed_by(signer)),
                // A mount rejects another's KRL.
                None => (engine == Engine::Ssh && !list.is_imported).then_some(0),
            };
            if signer.is_none() {
                continue;
            }
            let result = send_list(&self.open(session), engine, &list.bytes, None, &mut warn).await;
            match result {
                Ok(response) => {
                    list.is_imported = true;
                    let may_settle_later = response.import.may_be_missing && !response.is_foreign;
                    unsettled.extend(may_settle_later.then_some((index, signer)));
                    self.lists += 1;
                    self.added += response.import.added;
                    list.has_publisher |= !response.is_foreign;
                    list.objection = response.import.warning.or(list.objection.take());
                }
                Err(error) => match error.client_error() {
                    Some(ClientError::Invalid(reason)) if engine == Engine::Ssh => {
                        list.rejection = Some(reason.clone())
                    }
                    _ => return Err(error),
                },
            }
        }
        // Several restores are settled oldest first, so each list but an issuer's oldest gets a second turn.
        let mut seen_signers = HashSet::new();
        for (index, signer) in unsettled.into_iter().rev() {
            if !seen_signers.insert(signer) {
                send_list(&self.open(session), engine, &lists[index].bytes, None, &mut warn).await?;
            }
        }
        let status = read_status(&self.open(session)).await?;
        self.unknown_before_import = status.lists.iter().any(|list| list.import_time.is_some());
        self.withheld = Some(withheld_issuers(status));
        Ok(())
    }

    async fn confirm(&mut self, session: &VaultSession) -> Result<(), CliError> {
        let path = format!("{}{}/confirm", self.mount, self.kinds.0.list());
        // An older node warns about the field, but has only restores to confirm.
        session
            .send_quietly(VaultRequest::write(&path, &json!({"only": "restore"})).idempotent())
            .await?;
        (self.confirmed, self.withheld) = (true, Some(Vec::new()));
        Ok(())
    }

    fn row(&self) -> [String; 4] {
        let state = match self.withheld.as_deref() {
            None => "unknown".to_owned(),
            Some([]) if self.unknown_before_import => "published, unknown before import".to_owned(),
            Some([]) if self.confirmed => "confirmed".to_owned(),
            Some([]) => "published".to_owned(),
            Some(issuers) => format!("withheld {}", issuers.join(", ")),
        };
        [
            one_line(&self.mount),
            self.lists.to_string(),
            self.added.to_string(),
            one_line(state.trim_end()),
        ]
    }
}
