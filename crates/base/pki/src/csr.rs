//! Certificate signing requests (CSRs): creating one for a new key pair, and verifying one. Only the public
//! key is taken from a CSR; the CA decides the certificate's names and usages.

use conclave_files::pem::parse_blocks;
use rcgen::{
    CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384,
    PKCS_ED25519, PublicKeyData, SubjectPublicKeyInfo,
};
use x509_parser::{
    certification_request::X509CertificationRequest, oid_registry::OID_SIG_ED25519, prelude::FromDer,
};
use zeroize::Zeroizing;

/// A key pair that needs a certificate. Only its CSR is sent to the CA.
pub struct NewKeyPair(KeyPair);

/// The public key of a verified CSR, whose sender has the private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsrPublicKey {
    key: SubjectPublicKeyInfo,
    der: Vec<u8>,
}

/// Why a CSR was rejected. The messages are sent to the requester.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CsrError {
    /// The input is not a complete CSR in PEM.
    #[error("it is not a PEM certificate request (PKCS #10)")]
    Malformed,
    /// The key's algorithm is not supported, as with RSA.
    #[error("its key must be Ed25519, P-256 or P-384")]
    Algorithm,
    /// The signature does not prove possession of the key.
    #[error("its signature does not match its key")]
    Signature,
}

impl NewKeyPair {
    /// Generates a P-256 key pair.
    pub fn generate() -> Result<Self, rcgen::Error> {
        KeyPair::generate().map(Self)
    }

    /// Parses a stored private key.
    pub fn from_pem(private_key_pem: &str) -> Result<Self, rcgen::Error> {
        KeyPair::from_pem(private_key_pem).map(Self)
    }

    /// The private key (PKCS #8).
    pub fn private_key_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.serialize_pem())
    }

    /// A CSR (PKCS #10) for this key, with an empty subject.
    pub fn request_pem(&self) -> Result<String, rcgen::Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.serialize_request(&self.0)?.pem()
    }
}

impl CsrPublicKey {
    /// Parses a CSR in PEM and verifies its signature.
    pub fn of_request(pem: &str) -> Result<Self, CsrError> {
        let request = parse_blocks(pem, &["CERTIFICATE REQUEST"]).into_iter().next();
        let (_, request) = request.and_then(Result::ok).ok_or(CsrError::Malformed)?;
        let (rest, request) =
            X509CertificationRequest::from_der(&request).map_err(|_| CsrError::Malformed)?;
        if !rest.is_empty() {
            return Err(CsrError::Malformed);
        }
        let key = request.certification_request_info.subject_pki.raw;
        let key = SubjectPublicKeyInfo::from_der(key).map_err(|_| CsrError::Algorithm)?;
        let is_edwards = key.algorithm() == &PKCS_ED25519;
        if !is_edwards && ![&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384].contains(&key.algorithm()) {
            return Err(CsrError::Algorithm);
        }
        // Verification uses the algorithm that the signature names, so that must match the key's type.
        if is_edwards != (request.signature_algorithm.algorithm == OID_SIG_ED25519) {
            return Err(CsrError::Signature);
        }
        request.verify_signature().map_err(|_| CsrError::Signature)?;
        let der = key.subject_public_key_info();
        Ok(Self { key, der })
    }

    /// The key to put into the certificate.
    pub fn public_key(&self) -> &SubjectPublicKeyInfo {
        &self.key
    }

    /// The key in canonical form: a `SubjectPublicKeyInfo` in DER.
    pub fn der(&self) -> &[u8] {
        &self.der
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, prelude::BASE64_STANDARD};
    use rcgen::{BasicConstraints, CustomExtension, IsCa};
    use rustls_pki_types::{CertificateSigningRequestDer, pem::PemObject};

    fn request(key: &KeyPair, params: CertificateParams) -> String {
        params.serialize_request(key).unwrap().pem().unwrap()
    }

    #[test]
    fn only_the_key_is_taken_from_a_csr() {
        for algorithm in [&PKCS_ED25519, &PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let unknown = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
            params.custom_extensions = vec![unknown];
            for params in [CertificateParams::default(), params] {
                let read = CsrPublicKey::of_request(&request(&key, params)).unwrap();
                assert_eq!(read.der(), key.subject_public_key_info());
            }
        }
    }

    #[test]
    fn a_key_pair_round_trips_through_pem() {
        let key_pair = NewKeyPair::generate().unwrap();
        let again = NewKeyPair::from_pem(&key_pair.private_key_pem()).unwrap();
        let key = |pair: &NewKeyPair| CsrPublicKey::of_request(&pair.request_pem().unwrap()).unwrap();
        assert_eq!(key(&key_pair), key(&again));
        assert_ne!(key(&key_pair), key(&NewKeyPair::generate().unwrap()));
    }

    #[test]
    fn a_csr_without_proof_of_the_key_is_rejected() {
        let pem = request(&KeyPair::generate().unwrap(), CertificateParams::default());
        let mut der = CertificateSigningRequestDer::from_pem_slice(pem.as_bytes())
            .unwrap()
            .to_vec();
        let written = |der: &[u8]| {
            let body = BASE64_STANDARD.encode(der);
            format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n")
        };
        assert!(CsrPublicKey::of_request(&written(&der)).is_ok());
        let longer = [&der[..], b"\0"].concat();
        assert_eq!(
            CsrPublicKey::of_request(&written(&longer)),
            Err(CsrError::Malformed)
        );
        *der.last_mut().unwrap() ^= 1;
        assert_eq!(CsrPublicKey::of_request(&written(&der)), Err(CsrError::Signature));
        for other in ["", "a", &pem.replace(" REQUEST", "")] {
            assert_eq!(CsrPublicKey::of_request(other), Err(CsrError::Malformed));
        }
    }

    #[test]
    fn rsa_is_rejected_as_an_unsupported_algorithm() {
        assert_eq!(CsrPublicKey::of_request(RSA), Err(CsrError::Algorithm));
    }

    /// `openssl req -new -newkey rsa:2048 -nodes -subj /CN=a`
    const RSA: &str = "\
-----BEGIN CERTIFICATE REQUEST-----\n\
MIICUTCCATkCAQAwDDEKMAgGA1UEAwwBYTCCASIwDQYJKoZIhvcNAQEBBQADggEP\n\
ADCCAQoCggEBAKdboPf+gJ4+mT4tLRcZ7AMtjgVe2ZtDP5ygf7h7EcALK6yglxBh\n\
sgNlKEBU3vBqzshlSN6BhuiCu0rfRvhXkPE+zGEAGkznW0xKO2PBwu6NJjuYVsWu\n\
5CKeDdyAUnXppikcEHng2LTiFz1iinQo1t6W8rE1f4EsdhtomgYwTbC7giLEx/aC\n\
bQOh7auqYCb5HQl6/JboeoBYaAo1bDoSyENxteHaOkF9XCeoa7AC4Njr7qNESSl2\n\
6yMmsaXfQFEqi8GQcBfwULNT5Z5MDzgw/+GpvzjdR6he+ZmXxUHwGwTToti6PWux\n\
BswRc+Z2JFUf6GXqrda+0ASljTo7k/SA2xMCAwEAAaAAMA0GCSqGSIb3DQEBCwUA\n\
A4IBAQAC74Rb0d5VbCJVdgMP95BBOYR2/Nh/t5tA622mtPzOnoFiRqxIys2MvDXv\n\
TlpAAEFkebNg5+CiyJLDoRGtshdbkbtOrzVrGPEPA1E7YtLqrymez9NLtJEYsxO4\n\
G9Xq5WxvQzHub3YpOHZ/Gpe+5iWccbU3mAtpkqsYXJmEsFfDPRm2EVb5ir/xDu43\n\
U/e+HZHuiM1fqRE2wCr0bzk5moSL2OELLbcvlVM+lnpsuj5iUswzAsXhyFhc7btD\n\
dyDpvIDZbCyI3qzO8WM3Ue9QTQZg65cn2vaITFcRXWa+3gH4p3UX1Sn2PqQEcRAw\n\
QPflKhMnethON8B82aap5pCDu3PT\n\
-----END CERTIFICATE REQUEST-----\n";
}
