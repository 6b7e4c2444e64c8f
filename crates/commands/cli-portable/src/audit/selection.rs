//! The filter options that the audit commands and the reports share.

use crate::CliError;
use clap::Args;
use conclave_cli_io::period::Period;
use conclave_proto::audit_search::AuditSelection;

/// All filters.
#[derive(Args, Debug)]
pub struct SelectionArgs {
    /// Only this secret: NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    #[command(flatten)]
    mounts: MountArgs,
    #[command(flatten)]
    period: Period,
    #[command(flatten)]
    entries: EntryFilterArgs,
}

/// The options that select mounts.
#[derive(Args, Debug)]
pub(crate) struct MountArgs {
    /// Only this KV, transit, PKI or SSH mount, by path (team/), pattern or accessor. Deleted mounts count too
    #[arg(long, value_name = "PATH", conflicts_with = "all_mounts")]
    mount: Option<String>,
    /// Only this namespace, by path or pattern. Without --mount, all its mounts
    #[arg(long, value_name = "PATH")]
    namespace: Option<String>,
    /// All mounts of all namespaces, or of --namespace and its descendants
    #[arg(long)]
    all_mounts: bool,
}

/// The options that select callers, actions and results.
#[derive(Args, Debug)]
pub(crate) struct EntryFilterArgs {
    /// Only this identity, with the tokens that it created: a person's or application's name, user:NAME, role:NAME, entity:NAME, entity:ID,
    /// device:NAME, key:NAME or tag:NAME. Also accepts a principal or a token's accessor
    #[arg(long)]
    identity: Option<String>,
    /// Only callers that logged in at this auth mount, such as userpass/
    #[arg(long, value_name = "PATH")]
    auth_mount: Option<String>,
    /// Only this principal: uri:…, email:…, dns:…, cn:…, device:…, tailscale:…, token:…, key:…, jwt:… or dev;
    /// * matches anything
    #[arg(long)]
    principal: Option<String>,
    /// Only these actions, separated by commas, such as get, info, list, put, create-version, activate,
    /// delete-version, delete, login, grant, redeem, revoke, configure, audit-read, operate, or use for a key
    #[arg(long, value_delimiter = ',')]
    action: Vec<String>,
    /// Only this outcome, such as done, not-found, denied or refused
    #[arg(long)]
    outcome: Option<String>,
    /// Only this API: conclave, setec, vault, crud, scaleway or tailscale
    #[arg(long)]
    api: Option<String>,
    /// Only this subject, as named by the identity provider or the certificate
    #[arg(long)]
    subject: Option<String>,
    /// Only this purpose, such as read, write, rotate, delete, destroy_versions, undelete, read_metadata or
    /// owner_update
    #[arg(long)]
    purpose: Option<String>,
    /// Only this authorization result: permit, deny, or indeterminate if no decision was available
    #[arg(long)]
    effect: Option<String>,
}

impl SelectionArgs {
    /// The selection, for a command that accepts one `--secret`.
    pub(crate) fn selection(&self) -> Result<AuditSelection, CliError> {
        if self.secret.len() > 1 {
            return Err(CliError::Usage(
                "--secret can be given only once here; a pattern such as 'prod/*' selects several secrets"
                    .to_owned(),
            ));
        }
        self.selection_of(self.secret.first())
    }

    /// One selection per `--secret`, or one without a secret. They differ in nothing else.
    pub fn selections(&self) -> Result<Vec<AuditSelection>, CliError> {
        if self.secret.is_empty() {
            return Ok(vec![self.selection_of(None)?]);
        }
        let secrets = self.secret.iter();
        secrets.map(|secret| self.selection_of(Some(secret))).collect()
    }

    fn selection_of(&self, secret: Option<&String>) -> Result<AuditSelection, CliError> {
        let mut selection = AuditSelection::default();
        selection.secret = secret.cloned();
        (selection.since_ms, selection.until_ms) = (self.period.since_ms(), self.period.until_ms());
        let period = selection.since_ms.zip(selection.until_ms);
        if period.is_some_and(|(since_ms, until_ms)| since_ms >= until_ms) {
            return Err(CliError::Usage("--until must be later than --since".to_owned()));
        }
        self.mounts.apply(&mut selection);
        self.entries.apply(&mut selection);
        Ok(selection)
    }
}

impl MountArgs {
    /// Copies the options into `selection`.
    pub(crate) fn apply(&self, selection: &mut AuditSelection) {
        selection.mount.clone_from(&self.mount);
        selection.namespace.clone_from(&self.namespace);
        selection.all_mounts = self.all_mounts;
    }
}

impl EntryFilterArgs {
    /// Copies the options into `selection`.
    pub(crate) fn apply(&self, selection: &mut AuditSelection) {
        selection.identity.clone_from(&self.identity);
        selection.auth_mount.clone_from(&self.auth_mount);
        selection.principal.clone_from(&self.principal);
        selection.actions.clone_from(&self.action);
        selection.outcome.clone_from(&self.outcome);
        selection.api.clone_from(&self.api);
        selection.subject.clone_from(&self.subject);
        selection.purpose.clone_from(&self.purpose);
        selection.effect.clone_from(&self.effect);
    }
}
