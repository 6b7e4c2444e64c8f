//! `conclave ssh ca-keys` and `krl`, which hosts run on a timer and without a token. After any failure the file is unchanged.

use crate::files;
use clap::Args;
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, output::Format, replacement::Replacement};
use conclave_cli_pki::{Engine, Mount, MountArgs, MountKrl, protect_private_key, read_start};
use conclave_client::ClientError;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Print or save the CA keys that hosts and users should trust
///
/// The result has all issuers of the mount, for sshd's TrustedUserCAKeys. It needs no token.
#[derive(Args, Debug)]
pub(crate) struct CaKeys {
    /// Replace this file atomically, instead of printing the keys
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    /// Print lines for known_hosts that trust the keys for these hosts, such as '*.example.com'
    #[arg(long, value_name = "PATTERN", conflicts_with = "file")]
    known_hosts: Option<String>,
    #[command(flatten)]
    mount: MountArgs,
}

/// Save the key revocation list, for sshd's RevokedKeys
///
/// The file is replaced atomically, and only by a complete list. sshd reads it at each login. It needs no token.
#[derive(Args, Debug)]
pub(crate) struct Krl {
    /// The file to replace
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    replacement: Replacement,
    /// Replace the file even if this mount did not publish it. Its revocations are then lost
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    mount: MountArgs,
}

impl CaKeys {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let prefix = match self.known_hosts.as_deref() {
            Some(pattern) if pattern.is_empty() || pattern.contains(char::is_whitespace) => {
                return Err(CliError::Usage(
                    "--known-hosts takes patterns with commas between them, and no spaces".to_owned(),
                ));
            }
            Some(pattern) => format!("@cert-authority {pattern} "),
            None => String::new(),
        };
        let text = String::from_utf8(fetch(&self.mount, "public_keys", format).await?).unwrap_or_default();
        if text.is_empty() || !text.lines().all(files::is_key_line) {
            return Err(CliError::Other(
                "the response is not a list of public keys".to_owned(),
            ));
        }
        let lines: Vec<String> = text.lines().map(|key| format!("{prefix}{key}")).collect();
        let path = self.file.as_deref().unwrap_or(Path::new("-"));
        protect_private_key(path)?;
        self.replacement.ask_on_terminal(path)?;
        let summary = format!("{} has the keys of all issuers: {}.", path.display(), lines.len());
        let content = lines.join("\n") + "\n";
        files::publish(
            path,
            content.as_bytes(),
            format,
            &json!({ "public_keys": lines }),
            summary,
        )
    }
}

impl Krl {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        protect_private_key(&self.file)?;
        let list = fetch(&self.mount, "krl", format).await?;
        let krl =
            MountKrl::parse(&list).ok_or_else(|| CliError::Other("the response is not a KRL".to_owned()))?;
        let (name, present) = (self.file.display(), read_start(&self.file)?);
        if !self.force
            && !present.is_empty()
            && MountKrl::parse(&present).is_none_or(|present| present.mount_tag != krl.mount_tag)
        {
            return Err(CliError::Invalid(format!(
                "{name} is not a KRL of this mount, so replacing it could lose revocations; --force replaces it"
            )));
        }
        if !self.force {
            self.replacement.ask_on_terminal(&self.file)?;
        }
        let keys = krl.key_count();
        let certificates = krl.entries.saturating_sub(keys);
        let mut summary = format!("{name} is current. Revoked certificates: {certificates}.");
        if keys > 0 {
            summary = format!("{summary} Revoked keys: {keys}.");
        }
        let json = json!({"file": self.file.to_string_lossy(), "revoked": krl.entries});
        files::publish(&self.file, &list, format, &json, summary)
    }
}

async fn fetch(mount: &MountArgs, route: &str, format: Format) -> Result<Vec<u8>, CliError> {
    let read =
        async |mount: &Mount<'_>| match mount.session.send(VaultRequest::read(&mount.route(route))).await {
            Ok(response) => Ok(response.body().to_vec()),
            Err(
                CliError::Client(ClientError::NotFound(reason))
                | CliError::Rejected(_, ClientError::NotFound(reason)),
            ) => Err(ClientError::NotFound(format!(
                "there is no ssh mount with a CA at {mount}, or all its issuers are revoked: {reason}"
            ))
            .into()),
            Err(error) => Err(error),
        };
    mount.select(Engine::Ssh).run_without_token(format, read).await
}
