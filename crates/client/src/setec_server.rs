//! A client of an upstream setec server, which authenticates callers by their tailnet address.

use super::{Client, SettingsError, settings::parse_address};
use conclave_outbound::{self as outbound, ServerTrust};
use std::{path::Path, time::Duration};

impl Client {
    /// Creates a client of an upstream setec server, which supports only the basic secret methods, such as
    /// [`Self::list`] and [`Self::get`].
    ///
    /// The server's certificate is verified with `ca_path`, or with the system's CAs if that is `None`.
    /// Proxy settings in the environment apply, because some hosts reach their tailnet only through a proxy.
    ///
    /// # Errors
    /// The address or the CA file cannot be used.
    pub fn of_setec_server(
        address: &str,
        ca_path: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, SettingsError> {
        let address = parse_address(address)?;
        let http = outbound::server_client_builder(&address, ServerTrust::from_file(ca_path)?);
        Self::from_builder(http, [address].into(), None, timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{CaKind, CertificateAuthority, Validity};
    use std::fs;

    #[test]
    fn ca_file_uses_the_tolerant_pem_reader() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("ca.pem");
        let pem = |name| {
            let authority =
                CertificateAuthority::generate(CaKind::Nodes, name, Validity::days(1)).expect("a CA");
            authority.certificate_pem().trim_end().to_owned()
        };
        let client = || Client::of_setec_server("setec.example", Some(&path), Duration::from_secs(1));
        // A byte-order mark, and two certificates without a newline between them.
        fs::write(&path, format!("\u{feff}{}{}", pem("a"), pem("b"))).expect("written");
        assert!(client().is_ok());
        fs::write(&path, "no certificate").expect("written");
        let refused = client().err().expect("it is refused").0;
        assert!(
            refused.contains("ca.pem") && refused.contains("no certificate"),
            "{refused}"
        );
    }
}
