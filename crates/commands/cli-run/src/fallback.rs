//! The options of `run --fallback`, and the messages about its file. `conclave-client` decides when the file is used.

use crate::{CliError, output::Format, selection::Selection, session::Session, stores::Stores, units};
use clap::Args;
use conclave_client::{Client, Fallback, FallbackFile, Snapshot, store::NamedValue};
use conclave_env::names::Objects;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, mem,
    path::PathBuf,
    time::Duration,
};

const MAX_AGE_MAX_S: u64 = 365 * 86_400;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(next_help_heading = "Fallback", next_help_heading(None::<&str>))]
pub(crate) struct FallbackArgs {
    /// Keep the secrets in this encrypted file, and start from it if no node can be reached or none has a quorum. A denial
    /// deletes it
    #[arg(
        long,
        value_name = "FILE",
        requires_all = ["fallback_key_file", "fallback_max_age_s"],
        conflicts_with = "credentials"
    )]
    fallback: Option<PathBuf>,
    /// The file with its key, as age-keygen writes it. On the same disk, a key protects little
    #[arg(long, value_name = "FILE", requires = "fallback")]
    fallback_key_file: Option<PathBuf>,
    /// Create the key file if it does not exist
    #[arg(long, requires = "fallback")]
    fallback_create_key: bool,
    /// Use the file for this long after the cluster last confirmed its values, such as 24h. Without --watch, only a start
    /// confirms them. A revocation can take as long to reach a disconnected host
    #[arg(long = "fallback-max-age", value_name = "DURATION", requires = "fallback", value_parser = units::seconds(1..=MAX_AGE_MAX_S))]
    fallback_max_age_s: Option<u64>,
    /// Use the file when no node has been ready for this long. Default: 2s
    #[arg(long = "fallback-timeout", value_name = "DURATION", requires = "fallback", value_parser = units::seconds(1..=86_400))]
    fallback_timeout_s: Option<u64>,
    /// Also use the file while the nodes are sealed, although an operator may have sealed them to stop access
    #[arg(long, requires = "fallback")]
    fallback_when_sealed: bool,
}

/// The fallback file of a run.
pub(crate) struct RunFallback {
    pub file: FallbackFile,
    path: PathBuf,
    format: Format,
    /// The last warning, which is not repeated until the file has been written.
    warning: Option<String>,
    /// Whether a denial has been reported, and the file has not been written since.
    is_revoked: bool,
    /// Whether the last save left a file.
    has_file: bool,
    /// Whether a login was rejected, or may have been. The old token may still read, but must not write the file again.
    pub needs_login: bool,
}

impl FallbackArgs {
    /// Reads the key. Returns `None` without `--fallback`. No request is sent.
    pub(crate) fn open(
        &self,
        session: &mut Session<'_>,
        selection: &Selection,
        is_literal: bool,
        format: Format,
    ) -> Result<Option<RunFallback>, CliError> {
        let (Some(path), Some(key_path), Some(max_age_s)) =
            (&self.fallback, &self.fallback_key_file, self.fallback_max_age_s)
        else {
            return Ok(None);
        };
        if self.fallback_create_key {
            Fallback::create_key(key_path)?;
        }
        let mut settings = Fallback::new(path, key_path, Duration::from_secs(max_age_s));
        settings.is_used_when_sealed = self.fallback_when_sealed;
        if let Some(timeout_s) = self.fallback_timeout_s {
            settings.timeout = Duration::from_secs(timeout_s);
        }
        let role = session.describe_role()?;
        let file = FallbackFile::open(&settings, session.client(), role, describe(selection, is_literal))?;
        Ok(Some(RunFallback {
            file,
            path: settings.path,
            format,
            warning: None,
            is_revoked: false,
            has_file: false,
            needs_login: false,
        }))
    }
}

impl RunFallback {
    /// Says why the values come from the file, and whether the program can start with them.
    pub(crate) fn report_use(&self, reason: &str, age: Duration, is_usable: bool) {
        let age_s = age.as_secs();
        let outcome = match is_usable {
            true => "so the program starts",
            false => "and the program cannot start",
        };
        self.format.warn(&format!(
            "{reason}, {outcome} from the fallback file {}, which is {}h{}m{}s old",
            self.path.display(),
            age_s / 3_600,
            age_s / 60 % 60,
            age_s % 60
        ));
    }

    pub(crate) fn save(&mut self, snapshot: &Snapshot<&NamedValue>) {
        if self.needs_login {
            return;
        }
        let warning = self.file.save(snapshot).err();
        self.has_file = warning.is_none() || self.exists();
        if warning.is_none() && mem::take(&mut self.is_revoked) {
            let path = self.path.display();
            self.format
                .warn(&format!("the fallback file {path} was written again"));
        }
        self.warn(warning);
    }

    /// Takes the place of [`Self::save`] for values that the program cannot use. The previous file stays without a new
    /// confirmation, but only if the cluster shows that all its versions are still readable, with the same limits.
    pub(crate) async fn keep_previous(
        &mut self,
        client: &Client,
        stores: &Stores,
        current: &BTreeMap<String, NamedValue>,
    ) {
        let Some(stored_secrets) = self.file.stored_secrets() else {
            return;
        };
        for stored in &stored_secrets {
            let result = match current.get(&stored.name) {
                Some(fresh) if fresh.mount_id != stored.mount_id => Ok(false),
                Some(fresh) if fresh.version == stored.version => Ok(fresh.limits == stored.limits),
                Some(_) => stores.is_still_readable(client, stored).await,
                None => Ok(false),
            };
            let problem = match result {
                Ok(true) => continue,
                Ok(false) => "is gone or has new limits".to_owned(),
                Err(error) => format!("cannot be checked: {error}"),
            };
            let (name, version) = (&stored.name, stored.version);
            return self.delete(&format!(
                "the current values cannot be used, and the stored version {version} of {name:?} {problem}"
            ));
        }
        let path = self.path.display();
        self.warn(Some(format!(
            "the current values cannot be used, so the fallback file {path} keeps the previous ones until it is too old"
        )));
    }

    /// Whether the file has gone since the last save, as it does when another start is denied.
    pub(crate) fn was_deleted_elsewhere(&self) -> bool {
        self.has_file && !self.exists()
    }

    /// Stops writing the file until a login succeeds.
    pub(crate) fn await_login(&mut self) {
        self.file.forget_last_write();
        (self.has_file, self.is_revoked, self.needs_login) = (false, true, true);
        let path = self.path.display();
        self.warn(Some(format!(
            "the fallback file {path} has gone, and is written again only after a new login"
        )));
    }

    /// A file that cannot be removed is emptied.
    fn exists(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|file| file.len() > 0)
    }

    /// Deletes the file, and tells the user why.
    pub(crate) fn delete(&mut self, reason: &str) {
        self.has_file = false;
        if let Some(clause) = self.file.delete() {
            self.is_revoked = true;
            self.warn(Some(format!("{reason}; {clause}")));
        }
    }

    fn warn(&mut self, warning: Option<String>) {
        if let Some(message) = &warning
            && warning != self.warning
        {
            self.format.warn(message);
        }
        self.warning = warning;
    }
}

/// All that decides which secrets are read. How they become variables and files can change without a new read.
fn describe(selection: &Selection, is_literal: bool) -> serde_json::Value {
    let prefixes = selection.prefixes().into_iter();
    let prefixes = prefixes.map(|(prefix, objects)| (prefix, objects == Objects::Split));
    json!({
        "location": selection.stores.base,
        "literal": is_literal,
        "secrets": selection.named_secrets(),
        "prefixes": BTreeSet::from_iter(prefixes),
        "excluded": BTreeSet::from_iter(&selection.excluded),
    })
}
