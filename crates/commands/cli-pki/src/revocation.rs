//! Revokes certificates, and completes a mount's revocations after a restore.

use crate::{Engine, ISSUER, Mount, MountArgs, krl::KRL_MAGIC, published::list_issuers, settle::Settle};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line, table},
};
use conclave_client::ClientError;
use conclave_files::pem;
use conclave_proto::certificates::{ListImport, RevocationListStatus, RevocationStatus};
use futures::FutureExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::HashSet,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

/// Above the size of any list that a node publishes.
const KRL_BYTES_MAX: u64 = 64 << 20;

/// The response to the import of a list.
#[derive(Deserialize)]
pub(crate) struct ImportResponse {
    #[serde(flatten)]
    pub(crate) import: ListImport,
    #[serde(default)]
    withheld_issuers: Vec<String>,
    /// The mount has added its entries, but did not publish it.
    #[serde(default)]
    pub(crate) is_foreign: bool,
    /// The CRL is no longer withheld. Revocations from before its CA's import can still be missing.
    #[serde(default)]
    settled_restore: bool,
    #[serde(default)]
    issuer_id: String,
    /// The KRL is another mount's, so the import of its CA stays open.
    #[serde(default)]
    needs_confirmation: bool,
}

/// Check and complete revocations after a restore, a failover or a CA's import
///
/// Revocations after the backup are lost with a restore. So the mount then publishes no revocation list until you import the
/// last one that it published, or confirm that none is newer than the backup. The list of an imported CA is published, but is
/// incomplete until you do the same.
#[derive(Args, Debug)]
pub struct Revocations {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Settle(Settle),
    #[command(flatten)]
    InMount(SingleMountAction),
}

#[derive(Subcommand, Debug)]
enum SingleMountAction {
    /// Show whether revocations may be missing, and the last published lists
    ///
    /// A token needs `read` on revocation-status.
    Status {
        #[command(flatten)]
        mount: MountArgs,
    },
    /// Add the entries of a list that was published before the restore, or before the CA's import
    ///
    /// Take it from a verifier, a mirror or a host. A token needs `update` on crl/import, or on krl/import for SSH.
    /// Another mount's KRL also needs `list` on issuers, and must name an imported CA that awaits its KRL.
    Import {
        /// CRLs in PEM, one in DER, or an SSH KRL
        file: PathBuf,
        #[command(flatten)]
        mount: MountArgs,
    },
    /// Confirm that no revocation from after the backup, or from before a CA's import, is missing
    ///
    /// While a list is withheld, it confirms only the restore by default. A token needs `update` on crl/confirm, or on krl/confirm for SSH.
    Confirm {
        /// Only for the issuer with this name or ID. For SSH, that confirms only its import. Default: all
        #[arg(long, value_name = "ISSUER")]
        issuer: Option<String>,
        /// Confirm only this cause. For an import, a token also needs `read` on revocation-status
        #[arg(long, value_name = "CAUSE", value_parser = ["restore", "import"])]
        only: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        mount: MountArgs,
    },
}

/// Asks for confirmation, revokes the certificate that `fields` name, and prints the result.
pub async fn send_revocation(
    mount: &Mount<'_>,
    serial: &str,
    fields: &Value,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    confirmation.require(&format!(
        "Revoke the certificate {serial} of {mount}? That cannot be undone."
    ))?;
    let request = VaultRequest::write(&mount.route("revoke"), fields).idempotent();
    let response = mount.session.send(request).await?;
    // As in Vault, the response for an expired certificate has only a warning.
    let data: Value = response.data().unwrap_or_default();
    let time = data["revocation_time_rfc3339"]
        .as_str()
        .filter(|time| !time.is_empty());
    let result = json!({"serial_number": serial, "revoked": time.is_some(), "revocation_time": time});
    format.print(&result, || match time {
        Some(_) => format!("The certificate {serial} is revoked."),
        None => format!("The certificate {serial} was not revoked."),
    })
}

impl Revocations {
    pub async fn run(&self, engine: Engine, format: Format) -> Result<(), CliError> {
        match &self.action {
            Action::Settle(command) => command.run(format).boxed_local().await,
            Action::InMount(action) => action.run(engine, format).await,
        }
    }
}

impl SingleMountAction {
    async fn run(&self, engine: Engine, format: Format) -> Result<(), CliError> {
        let (Self::Status { mount } | Self::Import { mount, .. } | Self::Confirm { mount, .. }) = self;
        let issuer = match self {
            Self::Confirm { issuer, .. } => issuer.as_deref(),
            Self::Status { .. } | Self::Import { .. } => None,
        };
        let work = async |mount: &Mount<'_>, issuer: Option<&str>| match self {
            Self::Status { .. } => show_status(mount, format).await,
            Self::Import { file, .. } => import(mount, engine, file, format).await,
            Self::Confirm {
                only, confirmation, ..
            } => confirm(mount, engine, issuer, only.as_deref(), confirmation, format).await,
        };
        mount
            .select(engine)
            .run_with_option(ISSUER, issuer, format, work)
            .await
    }
}

pub(crate) async fn read_status(mount: &Mount<'_>) -> Result<RevocationStatus, CliError> {
    let request = VaultRequest::read(&mount.route("revocation-status"));
    mount.session.send(request).await?.data()
}

/// The issuer of each list that is in doubt after a restore. That of a KRL is empty.
pub(crate) fn withheld_issuers(status: RevocationStatus) -> Vec<String> {
    let lists = status.lists.into_iter();
    lists
        .filter(|list| list.restore_time.is_some())
        .map(|list| list.issuer)
        .collect()
}

/// The list that is shown under this name. Without one, all lists, because an issuer can have other names.
pub(crate) fn lists_of<'a>(
    status: &'a RevocationStatus,
    issuer: Option<&str>,
) -> Vec<&'a RevocationListStatus> {
    match status
        .lists
        .iter()
        .find(|list| Some(list.issuer.as_str()) == issuer)
    {
        Some(list) => vec![list],
        None => status.lists.iter().collect(),
    }
}

async fn show_status(mount: &Mount<'_>, format: Format) -> Result<(), CliError> {
    let status = read_status(mount).await?;
    let mut effects = Vec::new();
    // Each imported CA has its own earlier list.
    let mut confirm_command = "revocation confirm --issuer NAME --only import";
    if status.lists.iter().any(|list| list.restore_time.is_some()) {
        effects.push("Lists whose revocations may be missing are withheld");
        confirm_command = "revocation confirm --only restore";
    }
    if status.lists.iter().any(|list| list.import_time.is_some()) {
        effects.push("An imported CA's list lacks its earlier revocations");
    }
    format.print(&status, || {
        let rows: Vec<_> = status.lists.iter().map(status_row).collect();
        let text = table(
            ["ISSUER", "REVOCATIONS", "ENTRIES", "PUBLISHED", "NEXT UPDATE"],
            &rows,
        );
        match status.may_be_missing {
            false => text,
            true => format!(
                "{text}\n\n{}. Run `{}` with the last published one, or `{}`.{}",
                effects.join(". "),
                mount.command("revocation import FILE"),
                mount.command(confirm_command),
                if effects.len() > 1 {
                    " That settles the restore. Then check this status again for the import."
                } else {
                    ""
                }
            ),
        }
    })
}

fn status_row(list: &RevocationListStatus) -> [String; 5] {
    let cell = |text: Option<&str>| one_line(text.filter(|text| !text.is_empty()).unwrap_or("-"));
    [
        cell(Some(list.issuer.as_str())),
        match (list.may_be_missing, &list.restore_time) {
            (true, Some(_)) if list.import_time.is_some() => "may be missing, unknown before import",
            (true, Some(_)) => "may be missing",
            (true, None) => "unknown before import",
            (false, _) => "complete",
        }
        .to_owned(),
        cell(list.entries.map(|count| count.to_string()).as_deref()),
        cell(list.published_time.as_deref()),
        cell(list.next_update.as_deref()),
    ]
}

pub(crate) async fn send_list(
    mount: &Mount<'_>,
    engine: Engine,
    list: &[u8],
    imported_ca: Option<&str>,
    mut warn: impl FnMut(&str),
) -> Result<ImportResponse, CliError> {
    let (field, text) = (engine.list(), BASE64_STANDARD.encode(list));
    let mut fields = json!({ field: text });
    if let Some(public_key) = imported_ca {
        fields["public_key"] = json!(public_key);
    }
    let request = VaultRequest::write(&mount.route(&format!("{field}/import")), &fields);
    let response = mount.session.send_quietly(request.long_running()).await?;
    let data: ImportResponse = response.data()?;
    for warning in response.warnings() {
        // `settle` gives a CRL to every mount with its CA, so it expects that objection.
        if !data.is_foreign || data.import.warning.as_ref() != Some(&warning) {
            warn(&warning);
        }
    }
    Ok(data)
}

/// The public key of an SSH issuer that awaits its KRL, and that this KRL names.
async fn find_awaiting_ca(mount: &Mount<'_>, krl: &[u8]) -> Option<String> {
    let issuers = list_issuers(mount).await.ok()?;
    let mut awaiting = issuers.iter().filter(|issuer| issuer["awaits_krl"] == true);
    awaiting.find_map(|issuer| {
        let line = issuer["public_key"].as_str()?;
        let blob = BASE64_STANDARD.decode(line.split_whitespace().nth(1)?).ok()?;
        krl.windows(blob.len())
            .any(|part| part == blob.as_slice())
            .then(|| line.to_owned())
    })
}

/// Sends a list. Another mount's KRL is sent again as that of an imported CA, which settles no restore.
async fn send_any_list(
    mount: &Mount<'_>,
    engine: Engine,
    list: &[u8],
    format: Format,
) -> Result<ImportResponse, CliError> {
    let warn = |warning: &str| format.warn(warning);
    let result = send_list(mount, engine, list, None, warn).await;
    let error = result.as_ref().err().and_then(CliError::client_error);
    if !matches!(error, Some(ClientError::Invalid(reason)) if reason.contains("did not publish that KRL")) {
        return result;
    }
    if let Some(public_key) = find_awaiting_ca(mount, list).await {
        return send_list(mount, engine, list, Some(public_key.as_str()), warn).await;
    }
    format.warn(&format!(
        "if that is the last KRL of a CA that you imported, run `{}`",
        mount.command("issuer import NAME KEY_FILE --krl FILE")
    ));
    result
}

async fn import(mount: &Mount<'_>, engine: Engine, path: &Path, format: Format) -> Result<(), CliError> {
    let (mut is_complete, mut withheld, mut rejection) = (true, Vec::new(), None);
    let mut settled_issuers = HashSet::new();
    let mut next_command = match engine {
        Engine::Ssh => "revocation confirm --only restore",
        // Each issuer can lack revocations for either cause.
        Engine::Pki => "revocation status",
    };
    for list in read_lists(engine, path)? {
        let response = match send_any_list(mount, engine, &list, format).await {
            // The restore may have lost one of the file's issuers.
            Err(error) if matches!(error.client_error(), Some(ClientError::Invalid(_))) => {
                rejection = rejection.or(Some(error));
                continue;
            }
            response => response?,
        };
        let result = response.import;
        if response.is_foreign
            && let Some(warning) = &result.warning
        {
            format.warn(warning);
        }
        withheld = response.withheld_issuers;
        if response.needs_confirmation {
            next_command = "revocation confirm --issuer NAME --only import";
        }
        let (mut json, mut state) = (json!(result), "");
        if response.settled_restore {
            json["settled_restore"] = json!(true);
            state = " The restore is settled for this CRL.";
            settled_issuers.insert(response.issuer_id.clone());
        }
        // A restore's procedure must not fail for what the mount lacked before it.
        is_complete &= !result.may_be_missing || settled_issuers.contains(&response.issuer_id);
        format.print(&json, || {
            format!(
                "Entries in the list: {}. Added to {mount}: {}.{state}",
                result.entries, result.added
            )
        })?;
    }
    if !withheld.is_empty() {
        format.warn(&format!(
            "{mount} still withholds the CRLs of these issuers: {}; import their last ones too",
            withheld.join(", ")
        ));
    }
    if let Some(error) = rejection {
        return Err(error);
    }
    match is_complete {
        true => Ok(()),
        false => Err(CliError::Other(format!(
            "revocations may still be missing; import the list that has them, or run `{}`",
            mount.command(next_command)
        ))),
    }
}

/// The lists in a file, in their binary form.
pub(crate) fn read_lists(engine: Engine, path: &Path) -> Result<Vec<Vec<u8>>, CliError> {
    if engine == Engine::Ssh {
        return Ok(vec![read_krl(path)?]);
    }
    let lists = pem::revocation_lists(path).map_err(|error| CliError::Invalid(error.to_string()))?;
    Ok(lists.iter().map(|der| der.to_vec()).collect())
}

pub fn read_krl(path: &Path) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    let result = File::open(path).and_then(|file| file.take(KRL_BYTES_MAX + 1).read_to_end(&mut bytes));
    let reason = match result {
        Err(error) => error.to_string(),
        Ok(size_bytes) if size_bytes as u64 > KRL_BYTES_MAX => {
            format!("it has more than {KRL_BYTES_MAX} bytes")
        }
        // Any other file could be a private key.
        Ok(_) if !bytes.starts_with(KRL_MAGIC) => "it is not a KRL, as `RevokedKeys` names one".to_owned(),
        Ok(_) => return Ok(bytes),
    };
    Err(CliError::Invalid(format!("{}: {reason}", path.display())))
}

async fn confirm(
    mount: &Mount<'_>,
    engine: Engine,
    issuer: Option<&str>,
    only: Option<&str>,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    let is_for_ssh_import = engine == Engine::Ssh && issuer.is_some();
    if is_for_ssh_import && only == Some("restore") {
        return Err(CliError::Usage(
            "an SSH mount has one KRL, so confirm its restore without --issuer".to_owned(),
        ));
    }
    let mut fields = match issuer {
        None => json!({}),
        Some("") => return Err(CliError::Usage("--issuer is empty".to_owned())),
        Some(issuer) => json!({"issuer_ref": issuer}),
    };
    // A node of release 0.4 would take the request for the confirmation of a restore.
    if is_for_ssh_import
        && list_issuers(mount)
            .await?
            .iter()
            .all(|issuer| issuer["awaits_krl"].is_null())
    {
        return Err(CliError::Invalid(format!(
            "{mount} has no issuer, or its node is too old for --issuer"
        )));
    }
    if only == Some("import") {
        // Such a node also ignores this field, and reports no open import.
        let request = VaultRequest::read(&mount.route("revocation-status"));
        let status: RevocationStatus = mount.session.send_quietly(request).await?.data()?;
        if status.lists.iter().all(|list| list.import_time.is_none()) {
            return Err(CliError::Invalid(format!(
                "no import in {mount} awaits a confirmation"
            )));
        }
    }
    if let Some(cause) = only {
        fields["only"] = json!(cause);
    }
    let subject = issuer.map_or_else(|| mount.to_string(), |issuer| format!("{issuer} in {mount}"));
    let period = match only {
        Some("import") => " from before its import",
        Some(_) => " from after the backup",
        None => "",
    };
    confirmation.require(&format!(
        "Confirm that no revocation of {subject}{period} is missing? A certificate whose revocation was lost is then valid again."
    ))?;
    let path = mount.route(&format!("{}/confirm", engine.list()));
    // This is not idempotent: after it has settled a restore, a second attempt would confirm an import.
    let request = VaultRequest::write(&path, &fields);
    let status: RevocationStatus = mount.session.send(request).await?.data()?;
    // An SSH mount has one list for all its issuers.
    if is_for_ssh_import {
        let result = json!({"confirmed": true, "may_be_missing": status.may_be_missing});
        return format.print(&result, || {
            confirmation_text(mount, &subject, status.may_be_missing)
        });
    }
    let lists = lists_of(&status, issuer);
    let may_be_missing = lists
        .iter()
        .any(|list| list.import_time.is_some() || only == Some("import") && list.may_be_missing);
    for list in lists.iter().filter(|list| list.import_time.is_some()) {
        let ca = if list.issuer.is_empty() {
            "an imported CA"
        } else {
            list.issuer.as_str()
        };
        format.warn(&format!(
            "what {} in {mount} revoked before its import is still unknown",
            one_line(ca)
        ));
    }
    let result = json!({"confirmed": true, "may_be_missing": may_be_missing});
    format.print(&result, || confirmation_text(mount, &subject, may_be_missing))
}

fn confirmation_text(mount: &Mount<'_>, subject: &str, may_be_missing: bool) -> String {
    match may_be_missing {
        true => format!(
            "Confirmed for {subject}. Other revocations may be missing; run `{}`.",
            mount.command("revocation status")
        ),
        false => format!("The revocations of {subject} count as complete."),
    }
}
