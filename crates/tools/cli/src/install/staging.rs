//! The configuration directory as it will be: the files to install, and links to all others.

use super::{CONFIG_FILE, account::Account, at, plan::Plan};
use crate::{CliError, config::HAS_AUDIT_LOG, output::Format};
use conclave_cli_init::BundleKind;
use conclave_config::Config;
use conclave_files::durable;
use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink},
    path::{Path, PathBuf},
};

const NAME: &str = ".staging";
const KEYS: &str = "keys";

/// A subdirectory of the configuration directory. Dropping it removes it.
pub(super) struct Staging {
    path: PathBuf,
    destination: PathBuf,
}

impl Staging {
    pub(super) fn create(destination: &Path, plan: &Plan<'_>, account: &Account) -> Result<Self, CliError> {
        let staging = Self {
            path: destination.join(NAME),
            destination: destination.to_owned(),
        };
        staging.fill(plan, account).map_err(at(&staging.path))?;
        Ok(staging)
    }

    fn fill(&self, plan: &Plan<'_>, account: &Account) -> io::Result<()> {
        // An interrupted run leaves one.
        if self.path.exists() {
            fs::remove_dir_all(&self.path)?;
        }
        // The modes must not depend on the umask. The service can read its keys, but not add any.
        for directory in [self.path.clone(), self.path.join(KEYS)] {
            fs::create_dir(&directory)?;
            chown(&directory, None, account.gid())?;
            fs::set_permissions(&directory, Permissions::from_mode(0o750))?;
        }
        for file in &plan.files {
            let mut options = File::options();
            options.write(true).create_new(true).mode(0o600);
            let mut output = options.open(self.path.join(&file.path))?;
            match Path::new(&file.path).starts_with(KEYS) {
                true => fchown(&output, account.uid(), account.gid())?,
                false => output.set_permissions(Permissions::from_mode(0o644))?,
            }
            output.write_all(&file.content)?;
            output.sync_all()?;
        }
        link_missing(&self.destination, &self.path)?;
        link_missing(&self.destination.join(KEYS), &self.path.join(KEYS))
    }

    /// Loads the future configuration. Its data directory is the real one.
    pub(super) fn load_config(&self, account: &Account) -> Result<Config, CliError> {
        let config = account.load_config(&self.path.join(CONFIG_FILE));
        let mut config = config.map_err(|error| self.without_staging(error))?;
        if let Ok(relative_path) = config.data_dir.strip_prefix(&self.path) {
            config.data_dir = self.destination.join(relative_path);
        }
        Ok(config)
    }

    /// Runs `conclave config check` as the service, because root can read more and has other variables.
    pub(super) fn check_config(
        &self,
        account: &Account,
        kind: BundleKind,
        connects: bool,
        is_new_cluster: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let mut command = account.conclave_command()?;
        command.args(["config", "check", "--config"]);
        command.arg(self.path.join(CONFIG_FILE));
        command.args(connects.then_some("--connect"));
        command.args((connects && is_new_cluster).then_some("--new-cluster"));
        let output = command.output().map_err(|error| {
            let program = Path::new(command.get_program()).display();
            CliError::Other(format!("the node's user cannot run {program}: {error}"))
        })?;
        let [findings, summary] = [&output.stdout, &output.stderr]
            .map(|bytes| self.to_destination(&String::from_utf8_lossy(bytes)));
        let mut errors = Vec::new();
        for line in findings.lines() {
            match line.split_once(": warning: ") {
                Some((_, warning)) => format.warn(warning),
                None => errors.extend(line.split_once(": error: ").map(|(_, error)| error)),
            }
        }
        if output.status.success() {
            return Ok(());
        }
        if errors.is_empty() {
            errors.push(summary.trim());
        }
        let advice = match kind {
            BundleKind::First if errors.iter().any(|error| error.contains(HAS_AUDIT_LOG)) => {
                ". `conclave init --amend` on the workstation writes bundles with another --audit-archive. If the log is this \
                 cluster's and the other nodes still have its data, add `--skip-check archive`. If none has, add --no-start, and \
                 restore a backup"
            }
            BundleKind::First => {
                ". If a setting is wrong, `conclave init --amend` on the workstation writes new bundles"
            }
            BundleKind::Join => {
                ". If a setting or a credential is outdated, correct it in the offline directory, and repeat `conclave init add` or \
                 `conclave init replace`"
            }
            BundleKind::Renewal => "",
        };
        let message = format!(
            "{}. Nothing was installed. Correct this and repeat the command{advice}",
            errors.join("; ")
        );
        Err(match output.status.code() {
            Some(5) => CliError::Invalid(message),
            _ => CliError::Other(message),
        })
    }

    /// Moves each file into place atomically.
    pub(super) fn commit(self, plan: &Plan<'_>, account: &Account) -> Result<(), CliError> {
        let keys = self.destination.join(KEYS);
        // Without earlier keys the directory has no links, and all keys appear together.
        let has_keys = keys.try_exists().map_err(at(&keys))?;
        if has_keys && account.gid().is_some() {
            open_to_group(&keys, account.gid()).map_err(at(&keys))?;
        }
        let names = plan.files.iter().map(|file| file.path.as_str());
        let names = names.filter(|name| has_keys || !Path::new(name).starts_with(KEYS));
        for name in (!has_keys).then_some(KEYS).into_iter().chain(names) {
            let (source, path) = (self.path.join(name), self.destination.join(name));
            let sync = match source.is_dir() {
                true => durable::sync_directory(&source),
                false => Ok(()),
            };
            sync.and_then(|()| fs::rename(&source, &path))
                .and_then(|()| durable::sync_parent(&path))
                .map_err(at(&path))?;
        }
        Ok(())
    }

    /// Replaces this directory in a message by the one that the operator knows.
    fn to_destination(&self, text: &str) -> String {
        text.replace(&*self.path.to_string_lossy(), &self.destination.to_string_lossy())
    }

    fn without_staging(&self, error: CliError) -> CliError {
        match error {
            CliError::Invalid(message) => CliError::Invalid(self.to_destination(&message)),
            error => error,
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next run removes what remains.
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Lets the group enter a directory that only root can.
fn open_to_group(directory: &Path, gid: Option<u32>) -> io::Result<()> {
    let metadata = fs::metadata(directory)?;
    if metadata.uid() == 0 && metadata.mode() & 0o011 == 0 {
        chown(directory, None, gid)?;
        fs::set_permissions(directory, Permissions::from_mode(0o750))?;
    }
    Ok(())
}

/// Links each entry of `source` that `directory` lacks.
fn link_missing(source: &Path, directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(source) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let link = directory.join(entry.file_name());
        if entry.file_name() != NAME && !link.exists() {
            symlink(entry.path(), link)?;
        }
    }
    Ok(())
}
