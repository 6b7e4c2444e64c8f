//! Authenticates the nodes before a device sends its auth key, by a CA file or a CA fingerprint.

use crate::CliError;
use clap::Args;
use conclave_client::{Client, ClientError};
use conclave_files::fingerprint::Fingerprint;
use conclave_files::pem;
use conclave_pki::certificate_pem;
use std::{path::PathBuf, time::Duration};

/// The options that identify the nodes' CA.
#[derive(Args, Debug)]
pub(super) struct TrustOptions {
    /// PEM file of the CA that signs the nodes' API certificates. The auth key is sent only to a server that
    /// it verifies
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// SHA-256 fingerprint of that CA's certificate, in place of --ca or to select one certificate from it.
    /// To get it: `openssl x509 -in ca.pem -noout -fingerprint -sha256`
    #[arg(long, value_name = "HEX")]
    ca_sha256: Option<Fingerprint>,
}

impl TrustOptions {
    /// Whether either option was given.
    pub(super) fn is_given(&self) -> bool {
        self.ca.is_some() || self.ca_sha256.is_some()
    }

    /// Returns the trusted certificates as PEM. With only a fingerprint, they are fetched from a server
    /// without sending any credential.
    pub(super) async fn ca_certificates(
        &self,
        servers: &[String],
        timeout: Duration,
    ) -> Result<String, CliError> {
        let certificates = match (&self.ca, &self.ca_sha256) {
            (Some(path), _) => {
                pem::certificates(path).map_err(|error| CliError::Invalid(error.to_string()))?
            }
            (None, Some(_)) => {
                let response = Client::of_anybody(servers, timeout)?.authorities().await?;
                let ca_bundle = response.authorities.unwrap_or_default();
                pem::parse_certificates(&ca_bundle).unwrap_or_default()
            }
            (None, None) => {
                let message = "cannot verify the nodes: pass --ca (their CA's PEM file) or --ca-sha256 (its \
                     fingerprint); nothing was sent";
                return Err(CliError::Usage(message.into()));
            }
        };
        let trusted_bundle: String = certificates
            .iter()
            .filter(|certificate| {
                self.ca_sha256
                    .is_none_or(|fingerprint| fingerprint == Fingerprint::of(certificate))
            })
            .map(|certificate| certificate_pem(certificate))
            .collect();
        match (&self.ca, trusted_bundle.is_empty()) {
            (_, false) => Ok(trusted_bundle),
            (Some(path), true) => {
                let path = path.display();
                let message = format!("{path}: no certificate in it has the fingerprint of --ca-sha256");
                Err(CliError::Invalid(message))
            }
            (None, true) => {
                let message = "the server has no CA with the fingerprint of --ca-sha256, so it belongs to another \
                     cluster or the connection is intercepted; the key was not sent. If an external CA \
                     signs the API certificate, pass its file with --ca";
                Err(ClientError::Denied(message.into()).into())
            }
        }
    }
}
