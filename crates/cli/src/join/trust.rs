//! By what a machine knows the nodes before it sends its key to one: a CA that it was given, or the digest of one.

use crate::Failure;
use clap::Args;
use conclave_client::{Client, ClientError};
use conclave_files::pem;
use conclave_pki::certificate_pem;
use conclave_raft::transport::certificates::Fingerprint;
use std::{path::PathBuf, time::Duration};

/// The nodes' CA.
#[derive(Args, Debug)]
pub struct Trust {
    /// PEM file of the CA that signs the nodes' API certificates. The key is sent to no other server.
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// SHA-256 fingerprint of that CA's certificate, in place of the file, or for one of its certificates: `openssl x509
    /// -in ca.pem -noout -fingerprint -sha256`
    #[arg(long, value_name = "HEX")]
    ca_sha256: Option<Fingerprint>,
}

impl Trust {
    /// Whether anything was said.
    pub fn is_given(&self) -> bool {
        self.ca.is_some() || self.ca_sha256.is_some()
    }

    /// The certificates by PEM. Where only the digest is known, a server is asked for them, and nothing is sent to it.
    pub async fn authorities(&self, servers: &[String], timeout: Duration) -> Result<String, Failure> {
        let certificates = match (&self.ca, &self.ca_sha256) {
            (Some(path), _) => {
                pem::certificates(path).map_err(|fault| Failure::Invalid(fault.to_string()))?
            }
            (None, Some(_)) => {
                let told = Client::of_anybody(servers, timeout)?.authorities().await?;
                let told = told.authorities.unwrap_or_default();
                pem::parse_certificates(&told).unwrap_or_default()
            }
            (None, None) => {
                let message = "by what are the nodes to be known? Give --ca (their CA's PEM file) or --ca-sha256 (its \
                               fingerprint); nothing was sent";
                return Err(Failure::Usage(message.into()));
            }
        };
        let meant: String = certificates
            .iter()
            .filter(|found| self.ca_sha256.is_none_or(|meant| meant == Fingerprint::of(found)))
            .map(|found| certificate_pem(found))
            .collect();
        match (&self.ca, meant.is_empty()) {
            (_, false) => Ok(meant),
            (Some(path), true) => {
                let path = path.display();
                let message = format!("{path}: no certificate in it has the fingerprint of --ca-sha256");
                Err(Failure::Invalid(message))
            }
            (None, true) => {
                let message = "the server has no CA with the fingerprint of --ca-sha256: it is another cluster's, or \
                               somebody stands between; the key was not sent. Where another authority signs the \
                               API's certificate, give its file with --ca";
                Err(ClientError::Denied(message.into()).into())
            }
        }
    }
}
