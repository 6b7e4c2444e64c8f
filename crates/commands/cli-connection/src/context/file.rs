//! The contexts file: the clusters that a user works with, and the credential for each.
//!
//! ```toml
//! current = "prod"
//!
//! [contexts.prod]
//! addresses = ["https://node-1.example.org:8200"]
//! ca = "/home/ada/node-ca.pem"
//! namespace = "team"
//!
//! [contexts.prod.token]
//! value = "s.…"
//! expires_at_ms = 1798300800000
//! ```

use crate::{
    CliError,
    connection::{ClusterSettings, stored_trust},
    login::LoginOptions,
    new_file::NewFile,
};
use conclave_client::connector;
use conclave_files::{durable, text};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::{Zeroize, Zeroizing};

const PATH_VARIABLE: &str = "CONCLAVE_CONTEXTS_FILE";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The location of the contexts file.
pub(crate) struct ContextsFile(PathBuf);

/// The content of the contexts file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
}

/// One cluster, and how to authenticate to it. It has a token or a client certificate, or neither.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Context {
    pub addresses: Vec<String>,
    /// A file, a fingerprint or the system's CAs; see [`stored_trust`].
    pub ca: PathBuf,
    pub namespace: Option<String>,
    /// Whether a login found that the cluster denies this host without a credential. A command that gives only addresses
    /// and a CA then has no identity of its own, which the token could replace.
    pub denies_anonymous: bool,
    /// The namespace of the last login's auth method.
    pub login_namespace: Option<String>,
    pub certificate: Option<CertificateFiles>,
    pub token: Option<StoredToken>,
    /// The options of the last login, which are the defaults of the next.
    pub login: Option<LoginOptions>,
}

/// The PEM files of a client certificate and its key.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CertificateFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// A Vault token that `conclave login` stored.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredToken {
    pub value: String,
    /// The expiry at the time of the login. It is only for messages, because the token may have been renewed.
    pub expires_at_ms: Option<u64>,
}

impl Drop for StoredToken {
    fn drop(&mut self) {
        self.value.zeroize();
    }
}

impl ContextsFile {
    /// Finds the file, which need not exist.
    pub(crate) fn locate() -> Result<Self, CliError> {
        if let Some(path) = env::var_os(PATH_VARIABLE).filter(|path| !path.is_empty()) {
            return Ok(Self(path.into()));
        }
        let missing = || {
            CliError::Usage(format!(
                "cannot find the contexts file: set HOME or {PATH_VARIABLE}"
            ))
        };
        Ok(Self(
            config_directory().ok_or_else(missing)?.join("contexts.toml"),
        ))
    }

    /// The directory that the file is in.
    pub(crate) fn directory(&self) -> &Path {
        self.0.parent().unwrap_or(Path::new(""))
    }

    /// Reads this user's contexts. A user without a home directory has none.
    pub(crate) fn read_default() -> Result<Contexts, CliError> {
        Self::locate().map_or_else(|_| Ok(Contexts::default()), |file| file.read())
    }

    /// Reads the file. A missing file has no contexts.
    pub(crate) fn read(&self) -> Result<Contexts, CliError> {
        let mode = match fs::metadata(&self.0) {
            Ok(metadata) => metadata.mode(),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Contexts::default());
            }
            Err(error) => return Err(self.file_error(&error)),
        };
        let text =
            text::read(&self.0, FILE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
        let text = Zeroizing::new(text);
        let contexts: Contexts = toml::from_str(&text).map_err(|error| self.syntax_error(&text, &error))?;
        if mode & 0o077 != 0 && contexts.contexts.values().any(|context| context.token.is_some()) {
            return Err(CliError::Invalid(format!(
                "{path} holds tokens, but other users have access to it: run `chmod 600 {path}`",
                path = self.0.display()
            )));
        }
        Ok(contexts)
    }

    /// Changes the file atomically. Concurrent commands take turns, so none loses the change of another.
    pub(crate) fn update<T>(
        &self,
        change: impl FnOnce(&mut Contexts) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let _lock = self.lock()?;
        let mut contexts = self.read()?;
        let result = change(&mut contexts)?;
        let text = toml::to_string(&contexts)
            .map_err(|error| CliError::Other(format!("{}: {error}", self.0.display())))?;
        let mut file = NewFile::begin(&self.0, 0o600)?;
        file.write_all(Zeroizing::new(text).as_bytes())?;
        file.finish()?;
        Ok(result)
    }

    /// Fails if the file's directory is not writable. A login checks this before it obtains a token.
    pub(crate) fn check_writable(&self) -> Result<(), CliError> {
        self.lock().map(drop)
    }

    /// Locks a file next to this one, which is itself replaced by every change.
    fn lock(&self) -> Result<File, CliError> {
        let lock = || -> io::Result<File> {
            durable::create_directories(self.directory(), 0o700)?;
            let mut path = self.0.clone().into_os_string();
            path.push(".lock");
            let file = File::options().create(true).append(true).mode(0o600).open(path)?;
            file.lock()?;
            Ok(file)
        };
        lock().map_err(|error| self.file_error(&error))
    }

    fn file_error(&self, error: &io::Error) -> CliError {
        CliError::Other(format!("{}: {error}", self.0.display()))
    }

    /// The parser's own message is not used, because it quotes the line, which may hold a token.
    fn syntax_error(&self, text: &str, error: &toml::de::Error) -> CliError {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        CliError::Invalid(format!(
            "{}, line {line}: invalid TOML or an unknown key; correct the file, or delete it and log in again",
            self.0.display()
        ))
    }
}

impl Contexts {
    /// The context with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, CliError> {
        self.contexts.get(name).ok_or_else(|| {
            CliError::Usage(format!(
                "there is no context {name:?}: see `conclave context list`, or create it with `conclave login --context {name}`"
            ))
        })
    }

    /// The current context and its name.
    pub(crate) fn current_context(&self) -> Option<(&String, &Context)> {
        self.contexts.get_key_value(self.current.as_ref()?)
    }
}

impl Context {
    /// The settings of a client without a certificate.
    pub(crate) fn settings(&self, timeout: Duration) -> ClusterSettings {
        ClusterSettings::new(self.addresses.clone(), stored_trust(&self.ca), timeout)
    }

    /// Whether each of these addresses is one of the context's. Only those may receive its credential.
    pub(crate) fn has_addresses(&self, addresses: &[String]) -> bool {
        match (
            normalize_addresses(&self.addresses),
            normalize_addresses(addresses),
        ) {
            (Ok(context_addresses), Ok(others)) => {
                others.iter().all(|address| context_addresses.contains(address))
            }
            _ => false,
        }
    }

    /// Replaces the addresses. If one is new, the token is removed and returned, so that it is never sent there. An AWS
    /// login is forgotten too, because the new server could pass a request with the old server ID on to the old one.
    pub(crate) fn set_addresses(&mut self, addresses: &[String]) -> Result<Option<StoredToken>, CliError> {
        let has_new_address = !self.has_addresses(addresses);
        self.addresses = normalize_addresses(addresses)?;
        self.denies_anonymous &= !has_new_address;
        self.login
            .take_if(|login| has_new_address && login.signs_implicitly());
        Ok(self.token.take_if(|_| has_new_address))
    }
}

/// The directory of this user's settings, which need not exist. `None` for a user without a home directory.
pub fn config_directory() -> Option<PathBuf> {
    let absolute = |variable| {
        let path = env::var_os(variable).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    let directory = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
    Some(directory?.join("conclave"))
}

/// Writes each address as `https://host:port`, so that addresses can be compared.
fn normalize_addresses(addresses: &[String]) -> Result<Vec<String>, CliError> {
    let urls = connector::base_urls(addresses)?;
    Ok(urls
        .iter()
        .map(|url| url.origin().ascii_serialization())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn logged_in() -> Context {
        Context {
            addresses: vec!["https://a:1".into(), "https://b:2".into()],
            denies_anonymous: true,
            token: Some(StoredToken {
                value: "s.private".into(),
                expires_at_ms: None,
            }),
            ..Context::default()
        }
    }

    fn add(file: &ContextsFile, name: &str) {
        let added = file.update(|all| Ok(all.contexts.insert(name.to_owned(), logged_in())));
        assert!(added.unwrap().is_none());
    }

    #[test]
    fn tokens_are_stored_and_read_only_with_a_private_mode() {
        let directory = tempfile::tempdir().unwrap();
        let file = ContextsFile(directory.path().join("new/contexts.toml"));
        assert!(file.read().unwrap().contexts.is_empty());
        add(&file, "a.b");
        assert_eq!(fs::metadata(&file.0).unwrap().mode() & 0o777, 0o600);
        let contexts = file.read().unwrap();
        assert_eq!(
            contexts.get("a.b").unwrap().token.as_ref().unwrap().value,
            "s.private"
        );
        fs::set_permissions(&file.0, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(file.read().err().unwrap().to_string().contains("chmod 600"));
    }

    #[test]
    fn concurrent_changes_are_all_stored() {
        let directory = tempfile::tempdir().unwrap();
        let file = &ContextsFile(directory.path().join("contexts.toml"));
        std::thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || add(file, &number.to_string()));
            }
        });
        assert_eq!(file.read().unwrap().contexts.len(), 8);
    }

    #[test]
    fn a_syntax_error_names_the_line_without_quoting_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = ContextsFile(directory.path().join("contexts.toml"));
        fs::write(&file.0, "[contexts.a]\ntoken = \"s.private\"\n").unwrap();
        let error = file.read().err().unwrap().to_string();
        assert!(
            error.contains("line 2") && !error.contains("s.private"),
            "{error}"
        );
    }

    #[test]
    fn a_new_address_removes_the_token() {
        let mut context = logged_in();
        assert!(context.set_addresses(&["A:1/".into()]).unwrap().is_none());
        assert!(context.token.is_some() && context.denies_anonymous);
        assert!(
            context
                .set_addresses(&["a:1".into(), "a:2".into()])
                .unwrap()
                .is_some()
        );
        assert!(context.token.is_none() && !context.denies_anonymous);
    }
}
