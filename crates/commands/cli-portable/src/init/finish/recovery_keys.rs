//! Creates and verifies the recovery keys.
//!
//! Invariant: the cluster accepts keys only after they were stored and read back, and a file of keys is deleted only after other
//! keys have proven to be the cluster's. So each attempt has a file of its own: the request of a run that was killed can still take
//! effect. The file that the cluster confirms gets the final name.

use super::{Setup, at, incomplete};
use crate::{
    CliError,
    seal::{read_keys, test_unseal_keys, write_keys},
};
use conclave_client::{Client, ClientError};
use conclave_files::durable;
use conclave_proto::seal_slots::{AddSlot, SHARES_SLOT};
use conclave_types::random::random_bytes;
use std::{
    fs,
    path::{Path, PathBuf},
};

pub(super) const FILE: &str = "recovery-keys";
const UNCONFIRMED_PREFIX: &str = "recovery-keys.unconfirmed-";
/// Has the ID of the keys that were verified, so that they can be handed out and their file deleted.
const VERIFIED_MARKER: &str = "finish.recovery-keys";

impl Setup {
    /// Returns the file with the verified keys, unless they were handed out.
    pub(super) async fn ensure_recovery_keys(&self, node: &Client) -> Result<Option<PathBuf>, CliError> {
        // Unlike the list, the test is never stale, and it makes every member report on its slots.
        let mut seal = node.test_seal_slots().await?;
        if !seal.slots.iter().any(|slot| slot.kind == SHARES_SLOT) {
            self.create_recovery_keys(node).await?;
            seal = node.seal_slots().await?;
        }
        let slot = seal.slots.iter().find(|slot| slot.kind == SHARES_SLOT);
        let slot = slot.ok_or_else(|| incomplete("the cluster did not accept the recovery keys"))?;
        let (marker, files) = (self.file(VERIFIED_MARKER), self.key_files()?);
        let verified_id = fs::read_to_string(&marker).unwrap_or_default();
        if files.is_empty() && verified_id.trim() == slot.key_id {
            self.report(
                "recovery-keys",
                "verified by an earlier run, and no longer in the directory",
            )?;
            return Ok(None);
        }
        let file = self.find_current_keys(node, files).await?;
        durable::replace(&marker, format!("{}\n", slot.key_id).as_bytes(), 0o600).map_err(at(&marker))?;
        let (threshold, shares) = slot.threshold.zip(slot.shares).unwrap_or_default();
        let message = format!(
            "{threshold} of {shares} open the cluster; verified {}",
            file.display()
        );
        self.report("recovery-keys", &message)?;
        Ok(Some(file))
    }

    /// Fails if a cluster that has no recovery keys would get new ones in place of a file's.
    pub(super) fn require_no_key_file(&self) -> Result<(), CliError> {
        let path = self.file(FILE);
        if path.exists() {
            return Err(CliError::Invalid(format!(
                "the cluster has no recovery keys, but {} exists. Earlier backups may need those keys: move the file away, and \
                 repeat the command",
                path.display()
            )));
        }
        match self.options.unseal_keys {
            Some(_) => Err(CliError::Usage(
                "the cluster has no recovery keys yet; omit --unseal-keys".to_owned(),
            )),
            None => Ok(()),
        }
    }

    pub(super) fn store_unconfirmed_keys(&self, keys: &[String]) -> Result<PathBuf, CliError> {
        let suffix = u32::from_be_bytes(random_bytes());
        let path = self.file(&format!("{UNCONFIRMED_PREFIX}{suffix:08x}"));
        write_keys(&path, keys).map_err(at(&path))?;
        Ok(path)
    }

    /// The files that may have the cluster's keys. That of `--unseal-keys` hides the others.
    pub(super) fn key_files(&self) -> Result<Vec<PathBuf>, CliError> {
        if let Some(file) = &self.options.unseal_keys {
            return Ok(vec![file.clone()]);
        }
        let mut files: Vec<PathBuf> = [self.file(FILE)]
            .into_iter()
            .filter(|file| file.exists())
            .collect();
        files.extend(self.unconfirmed_files()?);
        Ok(files)
    }

    fn unconfirmed_files(&self) -> Result<Vec<PathBuf>, CliError> {
        let (directory, mut files) = (&self.directory.path, Vec::new());
        for entry in fs::read_dir(directory).map_err(at(directory))? {
            let path = entry.map_err(at(directory))?.path();
            if is_unconfirmed(&path) {
                files.push(path);
            }
        }
        Ok(files)
    }

    async fn create_recovery_keys(&self, node: &Client) -> Result<(), CliError> {
        self.require_no_key_file()?;
        let mut request = AddSlot::default();
        request.name = SHARES_SLOT.to_owned();
        (request.shares, request.threshold) =
            (Some(self.options.key_shares), Some(self.options.key_threshold));
        let file = self.store_unconfirmed_keys(&node.add_seal_slot(&request).await?.unseal_keys)?;
        (request.shares, request.threshold) = (None, None);
        request.unseal_keys = read_keys(Some(&file))?.lines().map(str::to_owned).collect();
        let result = node.add_seal_slot(&request).await;
        result.map_err(|error| incomplete(&format!("the recovery keys may not have been added: {error}")))?;
        Ok(())
    }

    /// Returns the file whose keys decrypt the keyring.
    async fn find_current_keys(&self, node: &Client, files: Vec<PathBuf>) -> Result<PathBuf, CliError> {
        let mut problems = Vec::new();
        for file in files {
            let problem = match test_unseal_keys(node, Some(&file)).await {
                Ok(None) => return self.keep_only(file),
                Ok(Some(pending)) => format!("{} keys are needed", pending.threshold),
                Err(CliError::Client(ClientError::Invalid(reason)) | CliError::Invalid(reason)) => reason,
                Err(error) => return Err(error),
            };
            problems.push(format!("{}: {problem}", file.display()));
        }
        if problems.is_empty() {
            problems.push(format!("{} does not exist", self.file(FILE).display()));
        }
        let advice = match self.file(VERIFIED_MARKER).exists() {
            true => "After a rekey, only the new keys work",
            false => {
                "If they are lost and the cluster has no secrets yet, stop all nodes, empty their data directories and start them again"
            }
        };
        Err(CliError::Invalid(format!(
            "the cluster has recovery keys, which could not be verified ({}). They were not replaced. Give a threshold of them with \
             --unseal-keys FILE. {advice}",
            problems.join("; ")
        )))
    }

    /// Gives verified keys their final name, and deletes those that the cluster never accepted.
    fn keep_only(&self, mut file: PathBuf) -> Result<PathBuf, CliError> {
        let path = self.file(FILE);
        if self.options.unseal_keys.is_some() {
            return Ok(file);
        }
        if file != path {
            if path.exists() {
                return Err(CliError::Invalid(format!(
                    "the cluster's recovery keys are in {}, but {} has others; move that file away, and repeat the command",
                    file.display(),
                    path.display()
                )));
            }
            fs::rename(&file, &path)
                .and_then(|()| durable::sync_parent(&path))
                .map_err(at(&path))?;
            file = path;
        }
        for unused_file in self.unconfirmed_files()? {
            fs::remove_file(&unused_file).map_err(at(&unused_file))?;
        }
        Ok(file)
    }
}

fn is_unconfirmed(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with(UNCONFIRMED_PREFIX))
}
