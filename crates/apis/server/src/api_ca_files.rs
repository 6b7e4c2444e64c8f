//! Finds the CA certificates with which clients verify the nodes' API certificates. Devices store them, and
//! so learn a new CA before it is used.

use conclave_config::TlsSection;
use conclave_files::{certificate::is_signed_by, pem};
use conclave_pki::certificate_pem;
use std::path::PathBuf;

/// Reads the API's CA certificates from the node's TLS files.
pub struct ApiCaFiles {
    certificate: PathBuf,
    node_ca: PathBuf,
}

impl ApiCaFiles {
    /// Uses the files of the `[tls]` section.
    pub fn new(files: &TlsSection) -> Self {
        Self {
            certificate: files.api_certificate.clone(),
            node_ca: files.node_authority.clone(),
        }
    }

    /// The CA certificates in PEM: the whole node CA bundle if it signed the API certificate, or else the
    /// root at the end of the API's own chain. `None` for any other CA, which the operator distributes to
    /// clients.
    ///
    /// The files are small and are read on every call, so a replacement takes effect without a reload.
    pub fn to_pem(&self) -> Option<String> {
        let chain = pem::certificates(&self.certificate).ok()?;
        let last = chain.last()?;
        let nodes = pem::certificates(&self.node_ca).unwrap_or_default();
        let cas = if nodes
            .iter()
            .any(|ca| is_signed_by(last, ca) == Some(true) || ca == last)
        {
            nodes
        } else if chain.len() > 1 && is_signed_by(last, last) == Some(true) {
            vec![last.clone()]
        } else {
            return None;
        };
        Some(cas.iter().map(|ca| certificate_pem(ca)).collect())
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `to_pem`")]
    pub fn by_pem(&self) -> Option<String> {
        self.to_pem()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{CaKind, CertificateAuthority, Validity};
    use std::fs;

    #[test]
    fn only_the_bundle_that_signed_the_api_certificate_is_returned() {
        let folder = tempfile::tempdir().unwrap();
        let (certificate, node_ca) = (folder.path().join("api.pem"), folder.path().join("ca.pem"));
        let make = |name| CertificateAuthority::generate(CaKind::Nodes, name, Validity::days(2)).unwrap();
        let (old, new, other) = (make("old"), make("new"), make("other"));
        let issue = |authority: &CertificateAuthority| {
            let hosts = ["localhost".to_owned()];
            authority
                .issue_api_server(&hosts, Validity::days(1))
                .unwrap()
                .certificate_pem
        };
        let bundle = format!("{}{}", old.certificate_pem(), new.certificate_pem());
        fs::write(&node_ca, format!("a remark\n{bundle}")).unwrap();
        let authorities = ApiCaFiles {
            certificate: certificate.clone(),
            node_ca,
        };
        let ca_pem_for = |api: String| {
            fs::write(&certificate, api).unwrap();
            authorities.to_pem().map(|pem| pem.replace('\r', ""))
        };
        let bundle = bundle.replace('\r', "");
        assert_eq!(ca_pem_for(issue(&old)).as_deref(), Some(&*bundle));
        assert_eq!(ca_pem_for(issue(&new)).as_deref(), Some(&*bundle));
        assert_eq!(ca_pem_for(issue(&other)), None);
        let chain = format!("{}{}", issue(&other), other.certificate_pem());
        assert_eq!(ca_pem_for(chain), Some(other.certificate_pem().replace('\r', "")));
    }
}
