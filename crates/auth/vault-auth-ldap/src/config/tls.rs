//! The TLS settings of a mount.

use super::{Config, Server};
use conclave_files::pem;
use conclave_outbound::ServerTrust;
use conclave_vault::errors::{VaultError, invalid};
use rustls::{
    ClientConfig,
    crypto::ring,
    version::{TLS12, TLS13},
};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Vault's names, in ascending order.
pub(super) const VERSIONS: &[&str] = &["tls10", "tls11", "tls12", "tls13"];

/// How well a connection protects passwords, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Protection {
    Unencrypted,
    Unverified,
    Verified,
}

impl Config {
    pub(crate) fn protection(&self, server: &Server) -> Protection {
        match (server.is_ldaps || self.uses_start_tls, self.skips_verification) {
            (false, _) => Protection::Unencrypted,
            (true, true) => Protection::Unverified,
            (true, false) => Protection::Verified,
        }
    }

    pub(crate) fn tls(&self) -> Result<ClientConfig, VaultError> {
        let allowed_range = self.tls_min_version.as_str()..=self.tls_max_version.as_str();
        if allowed_range.is_empty() {
            return Err(invalid(
                "'tls_max_version' must be greater than or equal to 'tls_min_version'",
            ));
        }
        let versions = [("tls12", &TLS12), ("tls13", &TLS13)].into_iter();
        let versions: Vec<_> = versions
            .filter_map(|(name, version)| allowed_range.contains(&name).then_some(version))
            .collect();
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_protocol_versions(&versions)
            .map_err(|_| VaultError::field("tls_max_version", "versions before TLS 1.2 are not supported"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.trust()?));
        match (self.client_certificate.trim(), self.client_key.0.trim()) {
            ("", "") => Ok(builder.with_no_client_auth()),
            ("", _) | (_, "") => Err(invalid("both client_tls_cert and client_tls_key must be set")),
            (chain, key) => {
                let chain = pem::parse_certificates(chain)
                    .map_err(|error| VaultError::field("client_tls_cert", error))?;
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
                    VaultError::field("client_tls_key", "it is not an unencrypted private key in PEM")
                })?;
                builder.with_client_auth_cert(chain, key).map_err(|error| {
                    VaultError::field(
                        "client_tls_key",
                        format!("it cannot be used with client_tls_cert: {error}"),
                    )
                })
            }
        }
    }

    fn trust(&self) -> Result<ServerTrust, VaultError> {
        let trust = match self.ca_certificates.trim() {
            "" => ServerTrust::system(),
            text => pem::parse_certificates(text)
                .and_then(ServerTrust::only)
                .map_err(|error| VaultError::field("certificate", error))?,
        };
        Ok(if self.skips_verification {
            ServerTrust::unverified()
        } else {
            trust
        })
    }
}
