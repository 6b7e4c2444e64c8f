//! `conclave ssh revoke`.

use crate::files;
use clap::{ArgGroup, Args};
use conclave_cli_admin::text::{file_name, in_namespace};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, input::Confirmation, output::Format};
use conclave_cli_pki::{Engine, ISSUER, Mount, MountArgs, visible_mounts};
use conclave_client::ClientError;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Revoke a certificate, a key or a key ID, permanently
///
/// Without --mount and --issuer, a certificate is revoked in every SSH mount of the namespace that knows it or its CA. A host
/// rejects it once it has run `conclave ssh krl`. Open sessions continue. A token needs `update` on revoke, or on revoke-key
/// for --key and --key-id.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("target").required(true)))]
pub(crate) struct Revoke {
    /// The certificate's file. It need not be in the inventory, if an issuer's key has signed it
    #[arg(value_name = "FILE", group = "target")]
    file: Option<PathBuf>,
    /// The serial number, as the inventory shows it or as sshd logs it. If it could be either, write it like 0x2a
    #[arg(long, value_name = "NUMBER", group = "target")]
    serial: Option<String>,
    /// Revoke this public key and all its certificates
    #[arg(long, value_name = "FILE", group = "target")]
    key: Option<PathBuf>,
    /// Revoke all certificates with this key ID, of every CA unless --issuer is given
    #[arg(long, value_name = "ID", group = "target")]
    key_id: Option<String>,
    /// The name or ID of its issuer, if the serial number is not in the inventory. It then stays in the KRL permanently
    #[arg(long, value_name = "ISSUER", conflicts_with_all = ["file", "key"])]
    issuer: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    mount: MountArgs,
}

impl Revoke {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let (subject, mut fields) = self.target()?;
        let work = async |mount: &Mount<'_>, issuer: Option<&str>| {
            if let Some(issuer) = issuer {
                fields["issuer_ref"] = issuer.into();
            }
            let is_certificate = self.key.is_none() && self.key_id.is_none();
            // Every mount with an imported CA can have a short number.
            let is_unique = self
                .serial
                .as_ref()
                .is_none_or(|serial| serial.len() > "0xffffffff".len());
            let paths = match is_certificate && is_unique && self.mount.mount.is_none() && issuer.is_none() {
                true => candidates(mount).await?,
                false => vec![mount.route("")],
            };
            let place = paths.join(" or ") + &in_namespace(mount.session);
            self.confirmation.require(&format!(
                "Revoke the {subject} of {place}? That cannot be undone."
            ))?;
            if is_certificate {
                return self.revoke_certificate(mount, paths, &fields, format).await;
            }
            let request = VaultRequest::write(&mount.route("revoke-key"), &fields).long_running();
            let result: Value = mount.session.send(request).await?.data()?;
            format.print(&result, || {
                format!("The {subject} is revoked in {mount}, with all its certificates.")
            })
        };
        self.mount
            .select(Engine::Ssh)
            .run_with_option(ISSUER, self.issuer.as_deref(), format, work)
            .await
    }

    /// What is revoked, in words and as the request's fields.
    fn target(&self) -> Result<(String, Value), CliError> {
        let (subject, field, value) = match (&self.file, &self.key, &self.key_id) {
            (Some(path), ..) => (
                format!("certificate in {}", file_name(path)),
                "certificate",
                files::read_line(path, "certificate")?,
            ),
            (_, Some(path), _) => (
                format!("key in {}", file_name(path)),
                "public_key",
                files::read_line(path, "public key")?,
            ),
            (.., Some(key_id)) => (format!("key ID {key_id:?}"), "key_id", key_id.clone()),
            _ => {
                let serial = self.serial.clone().unwrap_or_default();
                (format!("certificate {serial}"), "serial_number", serial)
            }
        };
        Ok((subject, json!({ field: value })))
    }

    async fn revoke_certificate(
        &self,
        selected: &Mount<'_>,
        candidates: Vec<String>,
        fields: &Value,
        format: Format,
    ) -> Result<(), CliError> {
        let (mut paths, mut result, mut errors) = (Vec::<String>::new(), Value::Null, Vec::new());
        for path in candidates {
            let request = VaultRequest::write(&format!("{path}revoke"), fields).idempotent();
            match selected.session.send(request).await {
                Ok(response) => {
                    result = response.data()?;
                    paths.push(path);
                }
                // A mount rejects a certificate that is not its own.
                Err(error)
                    if matches!(
                        error.client_error(),
                        Some(ClientError::Invalid(_) | ClientError::Denied(_))
                    ) =>
                {
                    errors.push((path, error));
                }
                Err(error) => {
                    if !paths.is_empty() {
                        selected.session.warn(&format!(
                            "it is revoked in {}, but {path} failed",
                            paths.join(" and ")
                        ));
                    }
                    return Err(error);
                }
            }
        }
        let failure = paths.is_empty().then(|| errors.remove(0).1);
        for (path, _) in errors.iter().filter(|(_, error)| error.is_denied()) {
            selected.session.warn(&format!(
                "{path} was not checked, because you may not revoke there"
            ));
        }
        failure.map_or(Ok(()), Err)?;
        if let Some(serial) = &self.serial {
            result = json!({"serial_number": serial, "revoked": true, "revocation_time": result["revocation_time_rfc3339"]});
        }
        result["mounts"] = json!(paths);
        let serial = result["serial_number"].as_str().unwrap_or_default();
        // Digits alone would be read as decimal, and `--serial` would reject them.
        let is_ambiguous = self.file.is_some() && serial.parse::<u64>().is_ok_and(|number| number > 9);
        let serial = format!("{}{serial}", if is_ambiguous { "0x" } else { "" });
        format.print(&result, || match paths == [selected.route("")] {
            true => format!("The certificate {serial} is revoked."),
            false => format!("The certificate {serial} is revoked in {}.", paths.join(" and ")),
        })
    }
}

/// The paths of the mounts that may know the certificate, the selected one first. There is at least one.
async fn candidates(selected: &Mount<'_>) -> Result<Vec<String>, CliError> {
    let own_path = selected.route("");
    let mut paths = visible_mounts(selected.session, "", selected.engine).await?;
    paths.sort_by_key(|path| *path != own_path);
    Ok(if paths.is_empty() { vec![own_path] } else { paths })
}
