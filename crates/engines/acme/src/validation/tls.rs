//! `tls-alpn-01`, and the TLS handshake that it shares with redirects to HTTPS.

use super::{Validation, connection_problem};
use crate::{Identifier, Problem, ProblemType, sha256};
use conclave_connector::Connector;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::ring::default_provider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{net::IpAddr, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

const PROTOCOL: &[u8] = b"acme-tls/1";
/// The content of the OID 1.3.6.1.5.5.7.1.31, `acmeIdentifier`.
const EXTENSION_OID: [u8; 8] = [0x2b, 6, 1, 5, 5, 7, 1, 31];

pub(super) async fn validate(
    validation: &Validation,
    connector: &Connector,
    port: u16,
) -> Result<(), Problem> {
    let host = validation.identifier.to_string();
    let stream = connector.connect(&host, port).await;
    let stream = stream.map_err(|error| connection_problem(&format!("port {port}"), &error))?;
    let server_name = match validation.identifier {
        Identifier::Ip(address) => reverse_name(address),
        Identifier::Dns(_) => host,
    };
    let stream = handshake(stream, &server_name, PROTOCOL).await?;
    let (_, session) = stream.get_ref();
    if session.alpn_protocol() != Some(PROTOCOL) {
        return Err(ProblemType::Tls.with("the server did not negotiate the protocol acme-tls/1"));
    }
    let certificate = session.peer_certificates().and_then(<[_]>::first);
    let der = certificate.map_or(&[][..], |certificate| &certificate[..]);
    check_certificate(der, &validation.identifier, &validation.key_authorization())
}

pub(crate) fn check_certificate(
    der: &[u8],
    identifier: &Identifier,
    key_authorization: &str,
) -> Result<(), Problem> {
    let incorrect =
        |fault: &str| ProblemType::IncorrectResponse.with(format!("the server's certificate {fault}"));
    let (_, certificate) = X509Certificate::from_der(der).map_err(|_| incorrect("cannot be parsed"))?;
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.map_or(&[][..], |extension| &extension.value.general_names[..]);
    let has_name = match (names, identifier) {
        ([GeneralName::DNSName(name)], Identifier::Dns(expected)) => name.eq_ignore_ascii_case(expected),
        ([GeneralName::IPAddress(bytes)], Identifier::Ip(IpAddr::V4(address))) => **bytes == address.octets(),
        ([GeneralName::IPAddress(bytes)], Identifier::Ip(IpAddr::V6(address))) => **bytes == address.octets(),
        _ => false,
    };
    if !has_name {
        return Err(incorrect("must have the identifier as its only alternative name"));
    }
    // An OCTET STRING of 32 bytes.
    let expected_value = [vec![4, 32], sha256(key_authorization)].concat();
    let extensions = certificate.extensions().iter();
    let proofs: Vec<_> = extensions
        .filter(|extension| extension.oid.as_bytes() == EXTENSION_OID)
        .collect();
    match proofs[..] {
        [proof] if proof.critical && proof.value == expected_value => Ok(()),
        _ => Err(incorrect(
            "has no critical acmeIdentifier extension with the expected value",
        )),
    }
}

pub(super) async fn handshake(
    stream: TcpStream,
    host: &str,
    protocol: &[u8],
) -> Result<TlsStream<TcpStream>, Problem> {
    let failure = || ProblemType::Tls.with("the TLS handshake failed");
    let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default TLS versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| failure())?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await.map_err(|_| failure())
}

/// The server name for an IP address (RFC 8738, section 6).
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let octets = address.octets().into_iter().rev();
            let labels = octets.map(|octet| format!("{:x}.{:x}.", octet & 0xf, octet >> 4));
            labels.chain(["ip6.arpa".to_owned()]).collect()
        }
    }
}

/// Accepts every server. It has no trusted certificate yet, so a signature with a key of its choice would prove nothing; the
/// proof is what it sends. The usual verifiers also reject the critical `acmeIdentifier` extension.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use rcgen::{CertificateParams, CustomExtension, KeyPair};

    pub(crate) fn certificate(names: &[&str], key_authorization: &str, is_critical: bool) -> Vec<u8> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut parameters = CertificateParams::new(names).unwrap();
        let mut extension = CustomExtension::new_acme_identifier(&sha256(key_authorization));
        extension.set_criticality(is_critical);
        parameters.custom_extensions = vec![extension];
        parameters
            .self_signed(&KeyPair::generate().unwrap())
            .unwrap()
            .der()
            .to_vec()
    }

    #[test]
    fn the_certificate_needs_exactly_the_name_and_the_proof() {
        let is_valid =
            |der: Vec<u8>, name| check_certificate(&der, &Identifier::of_common_name(name), "proof").is_ok();
        assert!(is_valid(certificate(&["A.test"], "proof", true), "a.test"));
        assert!(is_valid(
            certificate(&["2001:db8::1"], "proof", true),
            "2001:db8::1"
        ));
        assert!(!is_valid(certificate(&["b.test"], "proof", true), "a.test"));
        assert!(!is_valid(
            certificate(&["a.test", "b.test"], "proof", true),
            "a.test"
        ));
        assert!(!is_valid(certificate(&["a.test"], "other", true), "a.test"));
        assert!(!is_valid(certificate(&["a.test"], "proof", false), "a.test"));
    }

    #[test]
    fn an_address_has_its_reverse_name() {
        assert_eq!(reverse_name([192, 0, 2, 1].into()), "1.2.0.192.in-addr.arpa");
        let name = reverse_name("2001:db8::1a".parse().unwrap());
        assert!(
            name.starts_with("a.1.0.0.") && name.ends_with(".8.b.d.0.1.0.0.2.ip6.arpa"),
            "{name}"
        );
    }
}
