//! Reads the client CA bundle, and checks that it is separate from the node CA.
//!
//! A CA that may sign for clients must not be able to sign for nodes, or the reverse. A bundle holds several
//! certificates, and one key may appear in several of them, so the check compares every public key of both
//! bundles. A CA in one bundle must not have issued a CA in the other either, because trusting the issuer
//! means trusting what the lower CA signs. A chain whose intermediate is in neither bundle cannot be
//! detected.

use super::TlsSection;
use conclave_files::{
    certificate::{CertificateInfo, is_signed_by},
    pem,
};
use rustls_pki_types::CertificateDer;
use std::{collections::BTreeSet, path::Path};

/// The CA certificates that client certificates are verified against.
pub struct ClientCaBundle {
    pub certificates: Vec<CertificateDer<'static>>,
    /// One warning for each item in the file that was skipped. Each begins with the file's path.
    pub remarks: Vec<String>,
}

impl ClientCaBundle {
    /// Reads a bundle. Leaf certificates, as in a full chain, are skipped as long as a CA remains.
    ///
    /// # Errors
    /// The file is unusable. The message begins with its path.
    pub fn read(path: &Path) -> Result<Self, String> {
        let contents = pem::certificates_with_warnings(path).map_err(|error| error.to_string())?;
        let mut warnings: Vec<String> = contents.left_out.iter().map(ToString::to_string).collect();
        let (mut certificates, mut last_problem) = (Vec::new(), None);
        for certificate in contents.wanted {
            let Some(name) = leaf_subject(&certificate) else {
                certificates.push(certificate);
                continue;
            };
            let problem = format!(
                "{}: holds the certificate of {name}, which is no CA's",
                path.display()
            );
            warnings.push(format!("{problem}; it is left out"));
            last_problem = Some(problem);
        }
        match last_problem {
            Some(problem) if certificates.is_empty() => {
                Err(format!("{problem}; nobody could prove himself by it"))
            }
            _ => Ok(Self {
                certificates,
                remarks: warnings,
            }),
        }
    }
}

/// The subject of a leaf certificate. `None` for a CA, and for a self-signed certificate, which can be its
/// own trust anchor.
fn leaf_subject(certificate: &[u8]) -> Option<String> {
    let certificate = CertificateInfo::from_der(certificate)?;
    (!certificate.is_self_issued() && certificate.is_ca == Some(false)).then_some(certificate.subject)
}

/// Rejects node and client CA bundles that share a key or belong to one chain. An unreadable bundle is
/// reported where it is loaded, so that it does not prevent the other from being reloaded.
pub fn check_ca_separation(tls: &TlsSection) -> Result<(), String> {
    let (Some(clients), nodes) = (&tls.client_authority, &tls.node_authority) else {
        return Ok(());
    };
    let (Ok(client_bundle), Ok(node_cas)) = (ClientCaBundle::read(clients), pem::certificates(nodes)) else {
        return Ok(());
    };
    let client_cas = client_bundle.certificates;
    let shared_count = public_keys(clients, &client_cas)?
        .intersection(&public_keys(nodes, &node_cas)?)
        .count();
    if shared_count > 0 {
        return Err(format!(
            "{} and {} have {shared_count} CA in common; nodes and clients must have CAs of their own",
            clients.display(),
            nodes.display(),
        ));
    }
    for (upper, issuers, lower, subjects) in [
        (clients, &client_cas, nodes, &node_cas),
        (nodes, &node_cas, clients, &client_cas),
    ] {
        // If the names match and the signature algorithm is unknown, assume that it signed.
        if subjects.iter().any(|ca| {
            issuers
                .iter()
                .any(|issuer| is_signed_by(ca, issuer).unwrap_or(true))
        }) {
            return Err(format!(
                "a CA in {} issued one in {}; nodes and clients must have CAs of separate chains",
                upper.display(),
                lower.display(),
            ));
        }
    }
    Ok(())
}

fn public_keys(path: &Path, bundle: &[CertificateDer<'_>]) -> Result<BTreeSet<Vec<u8>>, String> {
    let keys = bundle
        .iter()
        .map(|der| Some(CertificateInfo::from_der(der)?.public_key));
    keys.collect::<Option<_>>()
        .ok_or_else(|| format!("{}: holds something that is not a certificate", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_pki::{CaKind, CertificateAuthority, Validity};
    use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair};

    fn ca_params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params
    }

    #[test]
    fn bundles_share_no_key_and_no_chain() {
        let folder = tempfile::tempdir().unwrap();
        let authority = |kind| {
            let authority = CertificateAuthority::generate(kind, "test", Validity::days(1)).unwrap();
            authority.certificate_pem().to_owned()
        };
        let (nodes, clients) = (authority(CaKind::Nodes), authority(CaKind::Clients));
        // Two certificates for the same key.
        let key = KeyPair::generate().unwrap();
        let of_key = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.self_signed(&key).unwrap().pem()
        };
        let (one, other) = (of_key("one"), of_key("other"));
        assert_ne!(one, other);
        let check = |client_bundle: &[&String], node_bundle: &[&String]| {
            let write = |name: &str, bundle: &[&String]| {
                let text: String = bundle.iter().map(|pem| format!("# a comment\n{pem}\n")).collect();
                std::fs::write(folder.path().join(name), text).unwrap();
                folder.path().join(name)
            };
            check_ca_separation(&TlsSection {
                client_authority: Some(write("clients.pem", client_bundle)),
                node_authority: write("nodes.pem", node_bundle),
                ..TlsSection::default()
            })
        };
        assert_eq!(check(&[&clients], &[&nodes]), Ok(()));
        assert_eq!(check(&[&clients, &one], &[&nodes]), Ok(()));
        for (client_bundle, node_bundle) in [
            (vec![&nodes], vec![&nodes]),
            (vec![&clients, &nodes], vec![&nodes]),
            (vec![&clients], vec![&nodes, &clients]),
            (vec![&clients, &one], vec![&other, &nodes]),
        ] {
            let error = check(&client_bundle, &node_bundle).unwrap_err();
            assert!(error.contains("in common"), "{error}");
        }
        assert_eq!(check(&[&clients], &[]), Ok(()), "refused where it is used");

        // A CA, a CA that it issued, and a CA issued by another key with the same name.
        let issuer = Issuer::new(ca_params("upper"), &key);
        let upper = ca_params("upper").self_signed(&key).unwrap().pem();
        let lower_key = KeyPair::generate().unwrap();
        let lower = ca_params("lower").signed_by(&lower_key, &issuer);
        let lower = lower.unwrap().pem();
        let namesake = ca_params("upper").self_signed(&lower_key).unwrap().pem();
        assert_eq!(check(&[&upper], &[&nodes]), Ok(()));
        assert_eq!(check(&[&upper], &[&namesake]), Ok(()));
        for (client_bundle, node_bundle) in [
            (vec![&upper], vec![&lower]),
            (vec![&lower, &clients], vec![&nodes, &upper]),
        ] {
            let error = check(&client_bundle, &node_bundle).unwrap_err();
            assert!(error.contains("separate chains"), "{error}");
        }
    }
}
