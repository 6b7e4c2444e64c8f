//! `conclave ssh issuer import`. The KRL is sent before the key, so hosts are never offered the CA without its revocations.

use crate::files;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{ArgGroup, Args};
use conclave_cli_admin::text::{file_name, read_text};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, output::Format};
use conclave_cli_pki::{
    Engine, ISSUER, Mount, MountArgs, enable_mount, parse_issuer_name, read_key_pair, read_krl,
};
use conclave_client::ClientError;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::PathBuf;
use zeroize::Zeroizing;

const OPENSSH_LABEL: &str = "BEGIN OPENSSH PRIVATE KEY-----";
/// The size of an Ed25519 public key, which is the shortest.
const KEY_BYTES_MIN: usize = 32;
/// What precedes the public key in OpenSSH's format, if the private key is not encrypted.
const UNENCRYPTED_HEADER: &[u8] = b"openssh-key-v1\0\0\0\0\x04none\0\0\0\x04none\0\0\0\0\0\0\0\x01";

/// Import an existing CA with its KRL
///
/// It creates the mount if needed, as `setup` does. Repeat it after a failure. A token needs `update` on krl/import, revoke-key,
/// issuers/import/NAME and krl/confirm.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("history").required(true)))]
pub(crate) struct Import {
    /// Its name
    name: String,
    /// Its private key: OpenSSH's without a passphrase, PEM, DER or PKCS #12. The public key must be in FILE.pub
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The KRL that hosts have as RevokedKeys
    #[arg(long, value_name = "FILE", group = "history")]
    krl: Option<PathBuf>,
    /// Confirm that none of its certificates is revoked, instead of --krl
    #[arg(long, group = "history")]
    nothing_revoked: bool,
    /// Read the key's password from this file, or "-" for standard input. Default: ask
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Make it the default issuer. A mount's first issuer always is
    #[arg(long)]
    default: bool,
    #[command(flatten)]
    mount: MountArgs,
}

#[derive(Serialize)]
struct KeyImport<'a> {
    private_key: &'a str,
    public_key: String,
    set_default: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ImportedKrl {
    entries: u64,
    needs_confirmation: bool,
}

#[derive(Deserialize, Serialize)]
struct ImportedIssuer {
    issuer_id: String,
    issuer_name: String,
    fingerprint: String,
    is_default: bool,
    #[serde(default, skip_serializing)]
    awaits_krl: bool,
    #[serde(skip_deserializing)]
    revocations: u64,
}

impl Import {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let (private_key, public_key) = self.read_keys()?;
        let key = KeyImport {
            private_key: &private_key,
            public_key,
            set_default: self.default,
        };
        let krl = self.krl.as_deref().map(read_krl).transpose()?;
        let work =
            async |mount: &Mount<'_>, name: &str| import(mount, name, &key, krl.as_deref(), format).await;
        self.mount
            .select(Engine::Ssh)
            .run_named(ISSUER, &self.name, format, work)
            .await
    }

    /// Reads the private and the public key. They are compared here, because the KRL's entries cannot be taken back.
    fn read_keys(&self) -> Result<(Zeroizing<String>, String), CliError> {
        let (name, mut public_path) = (file_name(&self.file), self.file.clone());
        public_path.as_mut_os_string().push(".pub");
        let (private_key, derived_key) = match read_text(&self.file) {
            Ok(text) if starts_with(&text, UNENCRYPTED_HEADER) => (text, None),
            Ok(text) if text.contains(OPENSSH_LABEL) => {
                return Err(CliError::Invalid(format!(
                    "{name} is encrypted; remove the passphrase from a copy: ssh-keygen -p -N '' -f COPY"
                )));
            }
            _ => read_key_pair(&self.file, self.password_file.as_deref())
                .map(|(text, key)| (text, Some(key)))?,
        };
        if !public_path.exists() {
            return Err(CliError::Invalid(format!(
                "{name}.pub does not exist; copy it from a host's TrustedUserCAKeys, or print it with `ssh-keygen -y`"
            )));
        }
        let public_key = files::read_line(&public_path, "public key")?;
        let blob = key_blob(&public_key);
        let is_pair = match derived_key {
            // OpenSSH's encoding ends with the point or the modulus, which X.509's has too.
            Some(key) => key
                .as_der()
                .windows(KEY_BYTES_MIN)
                .any(|part| blob.ends_with(part)),
            None => starts_with(
                &private_key,
                &[UNENCRYPTED_HEADER, &(blob.len() as u32).to_be_bytes(), &blob].concat(),
            ),
        };
        match is_pair {
            true => Ok((private_key, public_key)),
            false => Err(CliError::Invalid(format!(
                "{name}.pub is not the public key of {name}"
            ))),
        }
    }
}

/// Whether the key is in OpenSSH's format and starts with these bytes. It compares base64, so that no secret is copied.
fn starts_with(private_key: &str, start: &[u8]) -> bool {
    let expected = BASE64_STANDARD.encode(&start[..start.len() / 3 * 3]);
    private_key.split_once(OPENSSH_LABEL).is_some_and(|(_, body)| {
        body.split_whitespace()
            .flat_map(str::bytes)
            .take(expected.len())
            .eq(expected.bytes())
    })
}

/// The bytes of a public key's line; empty if it is malformed.
fn key_blob(line: &str) -> Vec<u8> {
    let encoded = line.split_whitespace().nth(1).unwrap_or_default();
    BASE64_STANDARD.decode(encoded).unwrap_or_default()
}

async fn import(
    mount: &Mount<'_>,
    name: &str,
    key: &KeyImport<'_>,
    krl: Option<&[u8]>,
    format: Format,
) -> Result<(), CliError> {
    let (session, key_path) = (mount.session, mount.object_route("issuers/import", name)?);
    parse_issuer_name(name).map_err(|reason| CliError::Usage(format!("{name:?}: {reason}")))?;
    let is_new_mount = enable_mount(mount).await?;
    match session
        .send(VaultRequest::read(
            &mount.route(&format!("issuer/{name}/public_key")),
        ))
        .await
    {
        Ok(response) if key_blob(&String::from_utf8_lossy(response.body())) != key_blob(&key.public_key) => {
            return Err(CliError::Invalid(format!(
                "another issuer of {mount} has the name {name}"
            )));
        }
        Err(error) if !error.is_not_found() => return Err(error),
        _ => {}
    }
    let mut list = ImportedKrl::default();
    if let Some(krl) = krl {
        let fields = json!({"krl": BASE64_STANDARD.encode(krl), "public_key": key.public_key});
        let request = VaultRequest::write(&mount.route("krl/import"), &fields);
        let result = session.send(request.long_running()).await;
        undo_mount_if_rejected(mount, is_new_mount, result.as_ref().err()).await;
        list = result?.data()?;
    }
    let result = session
        .send(VaultRequest::write(&key_path, key).idempotent())
        .await;
    undo_mount_if_rejected(mount, is_new_mount && list.entries == 0, result.as_ref().err()).await;
    if result.is_err() && list.entries > 0 {
        session.warn("the KRL is imported, but the key is not; correct the error, and repeat the command");
    }
    let mut issuer: ImportedIssuer = result?.data()?;
    // A node of release 0.4 never sets this, and would take the request for the confirmation of a restore.
    if issuer.awaits_krl && list.needs_confirmation {
        let label = match issuer.issuer_name.as_str() {
            "" => issuer.issuer_id.as_str(),
            name => name,
        };
        let command = mount.command(&format!("revocation confirm --issuer {label} --only import"));
        session.warn(&format!("to confirm the import, run `{command}`"));
    } else if issuer.awaits_krl {
        let request = VaultRequest::write(
            &mount.route("krl/confirm"),
            &json!({"issuer_ref": issuer.issuer_id}),
        );
        session.send(request.idempotent()).await?;
    }
    session.warn(
        "its earlier certificates are not in the inventory, so reports and offboarding miss them; revoke them by file, key or key ID",
    );
    issuer.revocations = list.entries;
    let label = if issuer.issuer_name.is_empty() {
        &issuer.issuer_id
    } else {
        &issuer.issuer_name
    };
    format.print(&issuer, || {
        format!(
            "The issuer {} is imported{}. Revocations: {}.\nOn each host, run `{}` on a timer, and make FILE its only RevokedKeys.",
            mount.printed(label),
            if issuer.is_default {
                ", and is the default"
            } else {
                ""
            },
            issuer.revocations,
            mount.command("krl FILE")
        )
    })
}

/// Disables the mount that this command enabled, unless a concurrent command has given it an issuer.
async fn undo_mount_if_rejected(mount: &Mount<'_>, is_new: bool, error: Option<&CliError>) {
    let error = error.and_then(CliError::client_error);
    if !is_new || !matches!(error, Some(ClientError::Invalid(_) | ClientError::Denied(_))) {
        return;
    }
    let (session, path) = (mount.session, format!("sys/mounts/{}", mount.path));
    let keys = session
        .send(VaultRequest::read(&mount.route("public_keys")))
        .await;
    if !keys.is_err_and(|error| error.is_not_found())
        || session.send(VaultRequest::delete(&path)).await.is_err()
    {
        session.warn(&format!("{mount} was created, and stays"));
    }
}
