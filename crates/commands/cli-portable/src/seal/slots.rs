//! `conclave seal list`, `test`, `create` and `delete`.

use super::{DISKS_KEEP_OLD_KEYRING, init::read_pgp_key, unseal::read_keys};
use crate::{
    CliError,
    connection::Connection,
    input::Confirmation,
    output::{Format, print_stderr, table, write_line},
    progress::Progress,
};
use clap::{Args, value_parser};
use conclave_cli_io::if_exists::IfExists;
use conclave_client::{Client, ClientError};
use conclave_files::durable;
use conclave_proto::{
    messages::Status,
    seal_slots::{
        AddSlot, KeysEntered, RemoveSlot, SHARES_SLOT, SealSlots, SlotChange, SlotState, TestUnsealKeys,
        UnsealKeysTest,
    },
};
use conclave_types::{credential, plaintext};
use conclave_vault_client::Phrase;
use serde_json::json;
use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::Zeroizing;

/// A node that is down must not delay the command for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Added to the timeout, because a node waits for the members' checks and for the keys.
pub(crate) const KEY_TIMEOUT: Duration = Duration::from_secs(30);

// No doc comment: the subcommand has the description.
#[derive(Args, Debug)]
pub(super) struct Test {
    /// Also check that unseal keys are the current ones and decrypt the keyring. They are read from FILE, one per line ("-" is
    /// standard input), or without FILE at a hidden prompt. Exits with 5 for a wrong key, and with 6 while more are needed
    #[arg(long, value_name = "FILE")]
    unseal_keys: Option<Option<PathBuf>>,
    #[command(flatten)]
    connection: Connection,
}

// No doc comment: the subcommand has the description.
#[derive(Args, Debug)]
pub(super) struct Add {
    /// "file" for seal.key_file, "shares" for new unseal keys, or a NAME from the nodes' configuration, such as
    /// [seal.transit.NAME]
    name: String,
    /// For "shares": how many unseal keys to create. Default: 5
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u8).range(1..))]
    key_shares: Option<u8>,
    /// For "shares": how many of them open the slot. Default: 3
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u8).range(1..))]
    key_threshold: Option<u8>,
    /// For "shares": encrypt an unseal key for this public key from `gpg --export`. Give one for each share
    #[arg(long, value_name = "FILE")]
    pgp_key: Vec<PathBuf>,
    /// For "shares": write the unseal keys to this new file, one per line and with mode 0600, instead of printing them
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// For "shares": enter new unseal keys that were encrypted with --pgp-key. The slot is added at the threshold
    #[arg(long, conflicts_with_all = ["key_shares", "key_threshold", "pgp_key", "output"])]
    verify: bool,
    #[command(flatten)]
    approval: Approval,
    #[command(flatten)]
    connection: Connection,
}

// No doc comment: the subcommand has the description.
#[derive(Args, Debug)]
pub(super) struct Remove {
    /// The slot's name in `conclave seal list`
    name: String,
    #[command(flatten)]
    approval: Approval,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args, Debug)]
struct Approval {
    /// Read unseal keys from this file, one per line ("-" is standard input). Default: a hidden prompt on a terminal
    #[arg(long, value_name = "FILE")]
    unseal_keys: Option<PathBuf>,
}

pub(super) async fn list(connection: &Connection, format: Format) -> Result<(), CliError> {
    show(&connection.client()?.seal_slots().await?, format)
}

impl Test {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let Some(file) = &self.unseal_keys else {
            return test_members(&self.connection, format).await;
        };
        let node = first_unsealed_node(&self.connection).await?;
        if let Some(pending) = test_unseal_keys(&node, file.as_deref()).await? {
            return Err(pending_error(
                pending,
                "the test is not complete",
                "test --unseal-keys",
                format,
            ));
        }
        if format == Format::Text {
            write_line("the unseal keys are the current ones, and decrypt the keyring")?;
        }
        test_members(&self.connection, format).await
    }
}

/// Sends the keys in the file, or those entered at a prompt, to one node. Returns the progress if more are needed.
pub(crate) async fn test_unseal_keys(
    node: &Client,
    file: Option<&Path>,
) -> Result<Option<KeysEntered>, CliError> {
    let send = async |keys: Vec<String>| {
        let mut request = TestUnsealKeys::default();
        request.unseal_keys = keys;
        node.test_unseal_keys(&request).await
    };
    Ok(submit_keys(file, send, |test: &UnsealKeysTest| test.pending)
        .await?
        .pending)
}

async fn test_members(connection: &Connection, format: Format) -> Result<(), CliError> {
    let client = connection.client()?;
    let progress = Progress::start(format, "checking the seal slots on every member".into());
    let seal = client
        .with_timeout(client.timeout() + KEY_TIMEOUT)
        .test_seal_slots()
        .await?;
    drop(progress);
    show(&seal, format)?;
    let mut problems = Vec::new();
    for member in &seal.members {
        if member.checked_ms.is_none() {
            problems.push(format!("{} did not respond, or is sealed", member.name));
        }
        for check in member.checks.iter().filter(|check| check.error.is_some()) {
            problems.push(format!("{} cannot use {}", member.name, check.slot));
        }
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(ClientError::Unavailable(problems.join("; ")).into()),
    }
}

impl Add {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let is_shares = self.name == SHARES_SLOT;
        let has_share_options = self.key_shares.or(self.key_threshold).is_some()
            || !self.pgp_key.is_empty()
            || self.output.is_some();
        if !is_shares && (has_share_options || self.verify) {
            let message = "--key-shares, --key-threshold, --pgp-key, --output and --verify are only for the slot \"shares\"";
            return Err(CliError::Usage(message.into()));
        }
        if is_shares && !self.verify && self.approval.unseal_keys.is_some() {
            return Err(CliError::Usage(
                "add --verify to enter the new unseal keys".into(),
            ));
        }
        let node = first_unsealed_node(&self.connection).await?;
        if is_shares && !self.verify {
            return self.create_shares(&node, format).await;
        }
        let change = self
            .approval
            .submit(async |keys| node.add_seal_slot(&self.request(keys)).await)
            .await?;
        let verify = if self.verify { " --verify" } else { "" };
        finish(&change, &format!("create {}{verify}", self.name), format)
    }

    fn request(&self, unseal_keys: Vec<String>) -> AddSlot {
        let mut request = AddSlot::default();
        (request.name, request.unseal_keys) = (self.name.clone(), unseal_keys);
        request
    }

    /// The slot is added only after the keys are in the user's hands.
    async fn create_shares(&self, node: &Client, format: Format) -> Result<(), CliError> {
        let mut request = self.request(Vec::new());
        request.shares = Some(self.key_shares.unwrap_or(5));
        request.threshold = Some(self.key_threshold.unwrap_or(3));
        request.pgp_keys = self
            .pgp_key
            .iter()
            .map(|path| read_pgp_key(path))
            .collect::<Result<_, _>>()?;
        let shares_response = node.add_seal_slot(&request).await?;
        deliver(&shares_response.unseal_keys, self.output.as_deref(), format)?;
        if !self.pgp_key.is_empty() {
            format.print_stderr("Each holder decrypts their key with `base64 -d | gpg -dq`.");
            return finish(&shares_response, "create shares --verify", format);
        }
        let confirmation = node
            .add_seal_slot(&self.request(shares_response.unseal_keys.clone()))
            .await;
        let confirmation = confirmation.inspect_err(|_| {
            print_stderr("Keep the unseal keys if `conclave seal list` shows the slot \"shares\". Otherwise discard them.");
        })?;
        format.print_stderr("Give each unseal key to its holder. From now on, a threshold of them must approve every change of the slots.");
        finish(&confirmation, "create shares --verify", format)
    }
}

/// Writes new unseal keys to a new file, or to standard output. Unlike with other output, a closed pipe is an error.
fn deliver(keys: &[String], output: Option<&Path>, format: Format) -> Result<(), CliError> {
    let to_error =
        |name: &str, error: io::Error| CliError::Other(format!("{name}: {error}; no slot was added"));
    let Some(path) = output.filter(|path| *path != Path::new("-")) else {
        let mut out = io::stdout().lock();
        let write_result = match format {
            Format::Json => {
                let line = plaintext::json(&std::collections::BTreeMap::from([("unseal_keys", keys)]));
                out.write_all(&line).and_then(|()| writeln!(out))
            }
            Format::Text => (1..)
                .zip(keys)
                .try_for_each(|(number, key): (u32, _)| writeln!(out, "Unseal key {number}: {key}")),
        };
        return write_result
            .and_then(|()| out.flush())
            .map_err(|error| to_error("standard output", error));
    };
    write_keys(path, keys).map_err(|error| to_error(&path.display().to_string(), error))
}

/// Writes unseal keys to a new file, one per line.
pub(crate) fn write_keys(path: &Path, keys: &[String]) -> io::Result<()> {
    let lines: Vec<&str> = keys.iter().map(String::as_str).chain([""]).collect();
    durable::create_new(path, Zeroizing::new(lines.join("\n")).as_bytes(), 0o600)
}

impl Remove {
    /// The released spelling has no `if_exists`, and reports a missing slot as an invalid request.
    pub(super) async fn run(self, if_exists: Option<IfExists>, format: Format) -> Result<(), CliError> {
        let name = &self.name;
        let node = first_unsealed_node(&self.connection).await?;
        let seal = node.seal_slots().await?;
        let remaining: Vec<_> = seal.slots.iter().filter(|slot| slot.name != *name).collect();
        let is_listed = remaining.len() < seal.slots.len();
        let consequence = match remaining.as_slice() {
            _ if !is_listed => "",
            [only] if only.kind == SHARES_SLOT => {
                " Key holders must then unseal each node after every start."
            }
            [only] if only.kind != "file" => {
                " One slot remains: if its key is lost, so are the cluster and its new backups."
            }
            _ => "",
        };
        self.confirmation.require(&format!(
            "Remove the seal slot {name}? Its key will no longer unseal a node or open new backups.{consequence}"
        ))?;
        let remove = async |keys: Vec<String>| {
            let mut request = RemoveSlot::default();
            (request.name, request.unseal_keys) = (name.clone(), keys);
            node.remove_seal_slot(&request).await
        };
        // The list may be stale, so it only explains the node's rejection.
        let change = match (self.approval.submit(remove).await, if_exists) {
            (Err(CliError::Client(ClientError::Invalid(_))), Some(if_exists)) if !is_listed => {
                let message = format!("there is no seal slot named {name}; `conclave seal list` shows them");
                return if_exists.on_missing(ClientError::NotFound(message).into(), format);
            }
            (response, _) => response?,
        };
        finish(&change, &format!("delete {name}"), format)?;
        if matches!(remaining.as_slice(), [only] if only.kind == SHARES_SLOT) {
            format.print_stderr("Warning: the nodes no longer unseal automatically.");
        }
        let remedy = match remaining.iter().any(|slot| slot.kind == SHARES_SLOT) {
            true => "run `conclave seal replace-keys --after-leak`",
            false => "run `conclave seal rotate --after-leak`",
        };
        format.print_stderr(&format!(
            "Earlier backups still open only with the slots that they had, so take a new backup. {DISKS_KEEP_OLD_KEYRING} first {remedy}."
        ));
        Ok(())
    }
}

impl Approval {
    async fn submit(
        &self,
        send: impl AsyncFn(Vec<String>) -> Result<SlotChange, ClientError>,
    ) -> Result<SlotChange, CliError> {
        submit_keys(self.unseal_keys.as_deref(), send, |change: &SlotChange| {
            change.pending
        })
        .await
    }
}

/// Sends a request with the keys in the file. Without a file, on a terminal, it prompts for as many keys as the user has.
async fn submit_keys<T>(
    file: Option<&Path>,
    send: impl AsyncFn(Vec<String>) -> Result<T, ClientError>,
    pending: fn(&T) -> Option<KeysEntered>,
) -> Result<T, CliError> {
    if let Some(path) = file {
        let text = read_keys(Some(path).filter(|path| *path != Path::new("-")))?;
        let keys = text.lines().map(credential::trim).filter(|key| !key.is_empty());
        let response = send(keys.map(str::to_owned).collect()).await;
        return Ok(response.map_err(|error| match error {
            // The error's own prefix says the same.
            ClientError::Invalid(reason) => {
                ClientError::Invalid(reason.trim_start_matches("invalid request: ").to_owned())
            }
            error => error,
        })?);
    }
    let mut latest = send(Vec::new()).await?;
    while let Some(KeysEntered {
        progress, threshold, ..
    }) = pending(&latest).filter(|_| io::stdin().is_terminal())
    {
        let prompt = format!(
            "Unseal key {} of {threshold} (Enter to stop): ",
            progress.saturating_add(1)
        );
        let key = Zeroizing::new(rpassword::prompt_password(prompt)?);
        if credential::trim(&key).is_empty() {
            break;
        }
        match send(vec![credential::trim(&key).to_owned()]).await {
            // A typing error is easy at a hidden prompt.
            Err(ClientError::Invalid(reason)) if Phrase::InvalidRequest.is_in(&reason) => {
                print_stderr(&reason)
            }
            response => latest = response?,
        }
    }
    Ok(latest)
}

/// The node that collects the unseal keys. Every key holder gets the same one from the same addresses.
async fn first_unsealed_node(connection: &Connection) -> Result<Client, CliError> {
    let client = connection.client()?;
    let mut position = 0;
    while position + 1 < client.addresses().len() {
        let health = client
            .at(position)
            .with_timeout(client.timeout().min(LIST_TIMEOUT))
            .seal_status()
            .await;
        match health {
            Ok(status) if status.sealed => position += 1,
            Err(ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_)) => position += 1,
            _ => break,
        }
    }
    Ok(client.at(position).with_timeout(client.timeout() + KEY_TIMEOUT))
}

/// Shows the slots, or fails if the change awaits more unseal keys.
fn finish(change: &SlotChange, command: &str, format: Format) -> Result<(), CliError> {
    let Some(pending) = change.pending else {
        return format.print(&change.seal, || summarize_slots(&change.seal, true).join("\n"));
    };
    Err(pending_error(pending, "nothing was changed yet", command, format))
}

/// The error of a command that awaits more unseal keys. With `--json`, the progress is printed first.
fn pending_error(pending: KeysEntered, state: &str, command: &str, format: Format) -> CliError {
    if let Err(error) = format.print(&json!({"pending": pending}), String::new) {
        return error;
    }
    ClientError::Unavailable(format!(
        "{state}, with {} of {} unseal keys; within an hour, the next key holder runs `conclave seal {command}` with the same \
         addresses",
        pending.progress, pending.threshold
    ))
    .into()
}

fn show(seal: &SealSlots, format: Format) -> Result<(), CliError> {
    if format == Format::Json {
        return format.print(seal, String::new);
    }
    let members_where = |name: &str, state: SlotState| {
        let members = seal.members.iter();
        let members = members.filter(|member| {
            member
                .checks
                .iter()
                .any(|check| check.slot == name && check.state == state)
        });
        let names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
        if names.is_empty() {
            "-".to_owned()
        } else {
            names.join(",")
        }
    };
    let mut rows = Vec::new();
    for slot in &seal.slots {
        let openers = match slot.threshold.zip(slot.shares) {
            Some((threshold, shares)) => format!("{threshold} of {shares} unseal keys"),
            None => members_where(&slot.name, SlotState::Usable),
        };
        let failing_members = members_where(&slot.name, SlotState::Failed);
        rows.push([
            slot.name.clone(),
            slot.kind.clone(),
            slot.key_id.clone(),
            openers,
            failing_members,
        ]);
    }
    write_line(&table(["SLOT", "KIND", "KEY", "OPENED-BY", "FAILS-ON"], &rows))?;
    for member in &seal.members {
        let unreported_warning = format!("{} has not reported", member.name);
        if member.checked_ms.is_none()
            && !seal
                .warnings
                .iter()
                .any(|warning| warning.starts_with(&unreported_warning))
        {
            write_line(&format!(
                "{unreported_warning}; `conclave seal test` asks every member"
            ))?;
        }
        for check in member
            .checks
            .iter()
            .filter(|check| check.state == SlotState::NotAdded)
        {
            let result = check.error.as_deref().unwrap_or("it works");
            write_line(&format!(
                "{} has the key {} configured: {result}",
                member.name, check.slot
            ))?;
        }
    }
    summarize_slots(seal, false)
        .iter()
        .try_for_each(|line| write_line(line))
}

/// One line with the slots' names if `with_names`, and one for each warning.
pub(crate) fn summarize_slots(seal: &SealSlots, with_names: bool) -> Vec<String> {
    let names: Vec<&str> = seal.slots.iter().map(|slot| slot.name.as_str()).collect();
    let names = with_names.then(|| format!("seal slots: {}", names.join(", ")));
    let warnings = seal.warnings.iter().map(|warning| format!("Warning: {warning}"));
    names.into_iter().chain(warnings).collect()
}

/// Returns the slots for `status` and `doctor`, from an unsealed node if there is one: only it can read the members' reports.
/// `None` if the node does not report them.
pub(crate) async fn fetch_slots(
    client: &Client,
    responses: &[Result<Status, ClientError>],
) -> Option<SealSlots> {
    let unsealed_position = responses
        .iter()
        .position(|response| response.as_ref().is_ok_and(|status| !status.sealed));
    let node = client.at(unsealed_position.or_else(|| responses.iter().position(Result::is_ok))?);
    node.with_timeout(client.timeout().min(LIST_TIMEOUT))
        .seal_slots()
        .await
        .ok()
}
