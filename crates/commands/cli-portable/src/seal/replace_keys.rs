//! `conclave seal replace-keys`: a rekey with verification, which resumes after an interruption.

mod attempt;
mod journal;

use super::{SAVE_AUDIT_KEYS, init::read_pgp_key, query_seal, read_keys, test_unseal_keys};
use crate::{CliError, connection::Connection, output::Format};
use attempt::{Attempt, INIT_PATH};
use clap::{Args, value_parser};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultResponse, VaultSession};
use conclave_client::{Client, ClientError};
use conclave_proto::seal_slots::SHARES_SLOT;
use journal::Journal;
use serde_json::json;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

// No doc comment: the subcommand has the description.
#[derive(Args, Debug)]
pub(super) struct ReplaceKeys {
    /// Write the new keys to this new file, one per line and with mode 0600
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Read keys from this file, one per line ("-" is standard input). Default: a hidden prompt
    #[arg(long, value_name = "FILE")]
    unseal_keys: Option<PathBuf>,
    /// How many keys to create. Default: one for each --pgp-key, or as many as now
    #[arg(long, value_name = "COUNT", requires = "output", value_parser = value_parser!(u8).range(1..))]
    key_shares: Option<u8>,
    /// How many of them open the cluster. Default: as many as now
    #[arg(long, value_name = "COUNT", requires = "output", value_parser = value_parser!(u8).range(1..))]
    key_threshold: Option<u8>,
    /// Encrypt a new key for this public key from `gpg --export`. The holders must then enter their new keys
    #[arg(long, value_name = "FILE", requires = "output")]
    pgp_key: Vec<PathBuf>,
    /// Also replace the keys for data, digests and signatures, which leaked keys could decrypt
    #[arg(long, requires = "output")]
    after_leak: bool,
    /// Show the plan, and change nothing
    #[arg(long, requires = "output")]
    dry_run: bool,
    /// Cancel the replacement that is in progress. The current keys stay valid
    #[arg(long, conflicts_with_all = ["output", "unseal_keys", "key_shares", "key_threshold", "pgp_key", "after_leak", "dry_run"])]
    cancel: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ReplaceKeys {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        match self.output.as_deref() {
            Some(output) if output == Path::new("-") => Err(CliError::Usage(
                "--output must be a file, so that the new keys cannot be lost".into(),
            )),
            Some(output) => self.replace(Journal::open(output)?, format).await,
            None if self.cancel => self.cancel_attempt(format).await,
            None => self.enter_as_holder(format).await,
        }
    }

    async fn replace(&self, mut journal: Journal, format: Format) -> Result<(), CliError> {
        let pgp_keys: Vec<String> = self
            .pgp_key
            .iter()
            .map(|path| read_pgp_key(path))
            .collect::<Result<_, _>>()?;
        let options = json!([self.key_shares, self.key_threshold, pgp_keys, self.after_leak]);
        let mut attempt = Attempt::find(&self.connection.client()?, &journal.state.nonce).await?;
        let is_own = attempt.status.started && attempt.status.nonce == journal.state.nonce;
        let has_new_keys = !journal.candidates().is_empty();
        if (is_own || has_new_keys) && journal.state.options != options {
            return Err(CliError::Usage(
                "this replacement was started with other options; repeat those, or run `conclave seal \
                 replace-keys --cancel` and use another --output"
                    .into(),
            ));
        }
        let slots = attempt.node.seal_slots().await?.slots;
        let slot = slots.iter().find(|slot| slot.kind == SHARES_SLOT);
        let slot =
            slot.ok_or_else(|| CliError::Invalid("the cluster has no recovery or unseal keys".into()))?;
        let default_shares = u8::try_from(pgp_keys.len())
            .ok()
            .filter(|count| *count > 0)
            .or(slot.shares);
        let (shares, threshold) = self
            .key_shares
            .or(default_shares)
            .zip(self.key_threshold.or(slot.threshold))
            .unwrap_or_default();
        if threshold > shares {
            return Err(CliError::Usage(format!(
                "--key-threshold ({threshold}) cannot be more than --key-shares ({shares})"
            )));
        }
        let plan = format!(
            "Plan:\n  1. Enter {} current keys.\n  2. Write {shares} new keys to {}.\n  3. Enter {threshold} of them. Only then do they replace the current keys{}.",
            attempt.status.required,
            journal.output.display(),
            if self.after_leak {
                ", and the keys for data, digests and signatures change too"
            } else {
                ""
            }
        );
        if self.dry_run {
            return format.print(
                &json!({"replaced": false, "shares": shares, "threshold": threshold}),
                || plan,
            );
        }
        format.print_stderr(&format!("{plan}\nAfter an interruption, repeat the command."));

        // First, because a node whose write had an unknown outcome holds on to the attempt until it is verified again.
        if is_own && attempt.is_verifying() && journal.last_key_file().exists() {
            return self
                .verify(&attempt, journal, self.unseal_keys.as_deref(), format)
                .await;
        }
        if has_new_keys && slot.key_id != journal.state.old_key_id {
            let file = self.find_keys_in_effect(&attempt.node, &journal).await?;
            return self.finish(&attempt.node, journal, &file, format).await;
        }
        let current_keys = read_key_option(self.unseal_keys.as_deref())?;
        if !is_own || attempt.is_verifying() {
            journal.require_free_names()?;
            self.cancel_unusable(&attempt, &journal, format).await?;
            let state = &mut journal.state;
            (state.options, state.old_key_id, state.nonce) = (options, slot.key_id.clone(), String::new());
            state.attempts += 1;
            journal.save()?;
            let request = json!({"secret_shares": shares, "secret_threshold": threshold, "pgp_keys": pgp_keys,
                "require_verification": true, "after_leak": self.after_leak});
            attempt.status = self
                .send(&attempt, VaultRequest::write(INIT_PATH, &request), format)
                .await?
                .data()?;
            journal.state.nonce.clone_from(&attempt.status.nonce);
            journal.save()?;
        }
        let response = attempt
            .enter(current_keys.as_ref().map(|keys| keys.as_str()), true, format)
            .await?;
        journal.store_keys(&response.keys_base64.0)?;
        attempt
            .status
            .verification_nonce
            .clone_from(&response.verification_nonce);
        self.verify(&attempt, journal, None, format).await
    }

    /// Cancels an earlier run's attempt whose nonce or new keys never reached the disk. Any other attempt is an error.
    async fn cancel_unusable(
        &self,
        attempt: &Attempt,
        journal: &Journal,
        format: Format,
    ) -> Result<(), CliError> {
        let (status, nonce) = (&attempt.status, &journal.state.nonce);
        if !status.started {
            return Ok(());
        }
        let is_unrecorded =
            journal.is_resumed && nonce.is_empty() && status.progress == 0 && !attempt.is_verifying();
        if status.nonce != *nonce && !is_unrecorded {
            return Err(CliError::Invalid(
                "another replacement is in progress; repeat the command that started it, or run \
                 `conclave seal replace-keys --cancel`"
                    .into(),
            ));
        }
        format.print_stderr("A response to the earlier run was lost, so the replacement starts again.");
        self.send(attempt, VaultRequest::delete(INIT_PATH), format)
            .await
            .map(drop)
    }

    /// Enters the new keys as they are on disk. Encrypted ones come from their holders instead.
    async fn verify(
        &self,
        attempt: &Attempt,
        journal: Journal,
        decrypted_keys: Option<&Path>,
        format: Format,
    ) -> Result<(), CliError> {
        let file = journal.last_key_file();
        format.print_stderr(&format!(
            "The new keys are in {} until they are confirmed.",
            file.display()
        ));
        let keys = if self.pgp_key.is_empty() {
            Some(read_keys(Some(&file))?)
        } else {
            format.print_stderr("Each holder decrypts their line with `base64 -d | gpg -dq`.");
            read_key_option(decrypted_keys)?
        };
        attempt
            .enter(keys.as_ref().map(|keys| keys.as_str()), true, format)
            .await?;
        self.finish(&attempt.node, journal, &file, format).await
    }

    /// Finds the file whose keys took effect without an earlier run learning of it.
    async fn find_keys_in_effect(&self, node: &Client, journal: &Journal) -> Result<PathBuf, CliError> {
        for file in journal.candidates() {
            if !self.pgp_key.is_empty() {
                return Err(CliError::Invalid(format!(
                    "the keys were already replaced, and encrypted keys cannot be tested here. Keep {} until its holders have run \
                     `conclave seal test --unseal-keys`",
                    file.display()
                )));
            }
            match test_unseal_keys(node, Some(&file)).await {
                Ok(None) => return Ok(file),
                Ok(Some(_)) | Err(CliError::Client(ClientError::Invalid(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Err(CliError::Invalid("the earlier run's keys are not this cluster's: another replacement came first, or this is another \
             cluster. No file was changed; to start again, use another --output".into()))
    }

    async fn finish(
        &self,
        node: &Client,
        journal: Journal,
        file: &Path,
        format: Format,
    ) -> Result<(), CliError> {
        let output = journal.output.display().to_string();
        journal.finish(file)?;
        format.print(&json!({"replaced": true, "output": output}), || {
            format!("replaced the keys; the new ones are only in {output}")
        })?;
        if self.after_leak && query_seal(node).await.is_ok_and(|seal| seal.is_shamir()) {
            format.warn("the other nodes seal themselves; run `conclave seal unseal` with the new keys now");
        }
        format.print_stderr("Next, give each line to a different person, delete the file, and take a backup. Earlier backups need the old keys.");
        if self.after_leak {
            format.print_stderr(SAVE_AUDIT_KEYS);
        }
        Ok(())
    }

    async fn enter_as_holder(&self, format: Format) -> Result<(), CliError> {
        let attempt = Attempt::find(&self.connection.anonymous_client()?, "").await?;
        let status = &attempt.status;
        // Without verification, the only copy of valid keys could be in a response to this command.
        if !status.verification_required {
            return Err(CliError::Usage(
                "no replacement with verification is in progress; add --output FILE to start one".into(),
            ));
        }
        format.print_stderr(&format!(
            "This replacement creates {} keys, of which {} open the cluster.",
            status.new_shares, status.new_threshold
        ));
        let keys = read_key_option(self.unseal_keys.as_deref())?;
        attempt
            .enter(keys.as_ref().map(|keys| keys.as_str()), false, format)
            .await?;
        if !attempt.is_verifying() {
            return Err(CliError::Other("another holder entered a key at the same moment, so the new keys came here and were discarded. \
                 The current keys stay valid; repeat the command that started the replacement".into()));
        }
        format.print(&json!({"replaced": true}), || {
            "replaced the keys; take a backup".to_owned()
        })
    }

    async fn cancel_attempt(&self, format: Format) -> Result<(), CliError> {
        let attempt = Attempt::find(&self.connection.client()?, "").await?;
        if !attempt.status.started {
            return Err(CliError::Invalid(
                "no node that responded has a replacement in progress".into(),
            ));
        }
        self.send(&attempt, VaultRequest::delete(INIT_PATH), format)
            .await?;
        format.print(&json!({"cancelled": true}), || {
            "cancelled the replacement; the current keys stay valid".to_owned()
        })
    }

    /// Sends a request that needs a token to the attempt's node.
    async fn send(
        &self,
        attempt: &Attempt,
        request: VaultRequest,
        format: Format,
    ) -> Result<VaultResponse, CliError> {
        VaultSession::send_to(
            &NamespaceArgs::root(self.connection.clone()),
            &attempt.node,
            format,
            request,
        )
        .await
    }
}

fn read_key_option(file: Option<&Path>) -> Result<Option<Zeroizing<String>>, CliError> {
    file.map(|path| read_keys(Some(path).filter(|path| *path != Path::new("-"))))
        .transpose()
}
