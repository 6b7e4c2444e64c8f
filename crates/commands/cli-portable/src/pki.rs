//! `conclave pki`: the commands of `conclave-cli-pki` for PKI mounts, and the released spellings of [`tls`].

use crate::{CliError, input::Confirmation, output::Format, tls};
use clap::{Args, Command, Subcommand};
use conclave_cli_pki::{MountAction, MountArgs, Revoke, RevokedCertificate};
use conclave_files::pem;
use std::path::PathBuf;

/// Run CAs in PKI mounts, and issue their certificates
///
/// The mount is pki/ by default. For the certificates of the cluster's own nodes and clients, see `conclave tls`.
#[derive(Args, Debug)]
#[command(mut_subcommands = hide_tls_command)]
pub struct Pki {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    #[command(flatten)]
    Mount(Box<MountAction>),
    /// Revoke a certificate permanently, and put it on its mount's CRL
    ///
    /// Without --mount, it finds the mount that issued the certificate. Conclave's own logins then reject it, and for a CA all
    /// that it issued. A file without --mount or --namespace is also revoked as by `conclave tls revoke`, if you may do that.
    ///
    /// A token needs `update` on revoke, or on issuer/ID/revoke for one of the mount's own issuers.
    #[command(group(clap::ArgGroup::new("which").required(true)))]
    #[command(override_usage = "conclave pki revoke [OPTIONS] <--serial <HEX>|CERTIFICATE>")]
    Revoke {
        /// The certificate's file, in PEM or DER
        #[arg(group = "which")]
        certificate: Option<PathBuf>,
        #[arg(long, hide = true, value_name = "HEX", group = "which", conflicts_with_all = ["mount", "namespace"])]
        fingerprint: Option<String>,
        /// The certificate's serial number. See `conclave pki inventory`
        #[arg(long, value_name = "HEX", group = "which")]
        serial: Option<String>,
        /// With --serial: the name or ID of its issuer. Needed if the mount has not stored the certificate
        #[arg(long, value_name = "ISSUER", conflicts_with_all = ["certificate", "fingerprint"])]
        issuer: Option<String>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        target: Box<MountArgs>,
    },
    #[command(flatten)]
    Tls(Box<tls::Action>),
}

fn hide_tls_command(command: Command) -> Command {
    let is_hidden = command.is_hide_set() || tls::Action::has_subcommand(command.get_name());
    command.hide(is_hidden)
}

impl Pki {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::Mount(action) => action.run(format).await,
            Action::Tls(action) => action.run(Confirmation::ask_on_terminal, format).await,
            Action::Revoke {
                certificate,
                fingerprint,
                serial,
                issuer,
                yes,
                target,
            } => {
                let revoke = |certificate| Revoke {
                    certificate,
                    issuer: issuer.as_deref(),
                    mount: &target,
                    is_confirmed: yes,
                };
                if let Some(serial) = &serial {
                    return revoke(RevokedCertificate::Serial(serial)).run(format).await;
                }
                if let Some(path) = &certificate {
                    let revoke = revoke(RevokedCertificate::File(path));
                    if target.mount.is_some() || target.scope.is_explicit() {
                        return revoke.run(format).await;
                    }
                    let may_be_of_mount = tls::has_other_ca(path) || pem::certificates(path).is_err();
                    if may_be_of_mount && revoke.run_also_on_nodes(format).await? {
                        return Ok(());
                    }
                }
                tls::revoke(certificate, fingerprint, yes, &target.scope.connection, format).await
            }
        }
    }
}
