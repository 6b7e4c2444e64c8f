//! Authenticates the nodes before a device sends its auth key: by a CA file, a CA fingerprint or the system's CAs.

use crate::{
    CliError,
    connection::{ClusterSettings, Sourced, SourcedParser, given_trust},
};
use clap::{Args, builder::PathBufValueParser};
use conclave_client::{
    ClientError,
    connector::{Trust, is_untrusted},
};
use conclave_files::{fingerprint::Fingerprint, pem};
use conclave_pki::certificate_pem;
use std::{path::PathBuf, str::FromStr, time::Duration};

/// The options that identify the nodes' CA.
#[derive(Args, Debug)]
pub(super) struct TrustOptions {
    /// PEM file of the CA that signs the nodes' API certificates. The auth key is sent only to a server that
    /// it verifies. Default: the system's CAs
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE", value_parser = SourcedParser(PathBufValueParser::new()))]
    ca: Option<Sourced<PathBuf>>,
    /// SHA-256 fingerprint of that CA's certificate, in place of --ca or to select one certificate from it.
    /// An operator gets it with `conclave login --print-command`
    #[arg(long, env = "CONCLAVE_CA_SHA256", value_name = "HEX", value_parser = SourcedParser(Fingerprint::from_str))]
    ca_sha256: Option<Sourced<Fingerprint>>,
}

impl TrustOptions {
    /// Whether either option was given.
    pub(super) fn is_given(&self) -> bool {
        self.ca.is_some() || self.ca_sha256.is_some()
    }

    /// Returns the trusted certificates as PEM, or `None` for the system's CAs. Without a file, it first verifies a
    /// server, so that a wrong CA stops the device's service instead of counting as an outage.
    pub(super) async fn ca_certificates(
        &self,
        servers: &[String],
        timeout: Duration,
    ) -> Result<Option<String>, CliError> {
        // --ca hides CONCLAVE_CA_SHA256. But --ca-sha256 selects from CONCLAVE_CA, on which devices with an external CA depend.
        let has_file_option = self.ca.as_ref().is_some_and(|file| file.is_from_option);
        let fingerprint = self.ca_sha256.as_ref();
        let fingerprint = fingerprint.filter(|fingerprint| fingerprint.is_from_option || !has_file_option);
        let trust = given_trust(
            self.ca.as_ref().map(|file| file.value.as_path()),
            fingerprint.map(|fingerprint| fingerprint.value),
        );
        let trust = trust.map_err(|error| CliError::Invalid(error.to_string()))?;
        let settings = ClusterSettings::new(servers.to_vec(), trust.unwrap_or(Trust::System), timeout);
        if self.ca.is_none() {
            // A fingerprint becomes the device's CA file.
            let client = settings.client_routed_as(self.is_given())?;
            client.authorities().await.map_err(|error| self.explain(error))?;
        }
        let certificates = match &settings.trust {
            Trust::System => return Ok(None),
            Trust::File(path) => {
                pem::certificates(path).map_err(|error| CliError::Invalid(error.to_string()))?
            }
            Trust::Fingerprint(ca) => ca.certificate().cloned().into_iter().collect(),
        };
        let certificates = certificates.iter();
        Ok(Some(
            certificates
                .map(|certificate| certificate_pem(certificate))
                .collect(),
        ))
    }

    fn explain(&self, error: ClientError) -> CliError {
        let message = match &error {
            ClientError::Unavailable(reason) if is_untrusted(&error) => {
                format!("the key was not sent: {reason}")
            }
            _ => return error.into(),
        };
        match self.is_given() {
            true => ClientError::Denied(message).into(),
            false => CliError::Usage(message),
        }
    }
}
