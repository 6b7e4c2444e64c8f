//! Tests that span the crate, and their fixtures. The only private key in them was made for these tests.

mod bad_input;
mod chains;
mod constraints;
mod values;
mod vault;

use crate::{
    BasicConstraints, Certificate, CertificateTemplate, Extensions, KeyUsage, PemBundle, Result,
    SerialNumber, SignatureAlgorithm, Subject, SubjectKey,
};
use conclave_key_algorithms::{KeyError, KeyMaterial, KeySpec, KeyType};

pub(crate) const VAULT_BUNDLE: &str = include_str!("vault.pem");
/// OpenSSL's request about Vault's leaf, with a nonce.
pub(crate) const OCSP_REQUEST: &str = "MHoweDBRME8wTTAJBgUrDgMCGgUABBREGbIN9SpWOV9ZuYCy6JToMoRvkwQUuqr3BaYVWpQwV6l+D+YegTbD6/QCFFZ1Xw8uOyCLfoDNjVgsWuRo9wzsoiMwITAfBgkrBgEFBQcwAQIEEgQQtECNVqx5mmN8DyS8NZB4hw==";
const ALGORITHM: SignatureAlgorithm = SignatureAlgorithm::Ed25519;

/// One of the requests that OpenSSL made.
pub(crate) fn request_pem(name: &str) -> &'static str {
    let mut requests = include_str!("requests.pem").split("# ");
    requests
        .find_map(|text| text.strip_prefix(name)?.strip_prefix('\n'))
        .expect("the request exists")
}

/// Vault's root, and its leaf.
pub(crate) fn vault_certificates() -> (Ca, Certificate) {
    let PemBundle {
        certificates,
        mut keys,
    } = PemBundle::parse(VAULT_BUNDLE).expect("a bundle");
    let [certificate, leaf] = <[Certificate; 2]>::try_from(certificates).expect("two certificates");
    (
        Ca {
            certificate,
            key: keys.remove(0),
        },
        leaf,
    )
}

pub(crate) struct Ca {
    pub(crate) certificate: Certificate,
    pub(crate) key: KeyMaterial,
}

impl Ca {
    /// A root if there is no parent.
    fn new(name: &str, parent: Option<&Self>, change: impl FnOnce(&mut Extensions)) -> Self {
        let key = KeyMaterial::generate(KeySpec::of(KeyType::Ed25519)).unwrap();
        let mut template = template(name, SubjectKey::of(&key).unwrap());
        template.extensions.key_usage = KeyUsage::CERT_SIGN | KeyUsage::CRL_SIGN;
        template.extensions.basic_constraints = ca_with_length(None);
        change(&mut template.extensions);
        let certificate = match parent {
            Some(parent) => parent.sign(&template),
            None => template
                .prepare_self_signed(ALGORITHM)
                .unwrap()
                .sign(&key)
                .unwrap(),
        };
        Self { certificate, key }
    }

    fn sign(&self, template: &CertificateTemplate) -> Certificate {
        template
            .prepare(&self.certificate, ALGORITHM)
            .unwrap()
            .sign(&self.key)
            .unwrap()
    }

    /// A leaf for this CA's own key, which spares generating one.
    fn leaf(&self, name: &str) -> CertificateTemplate {
        template(name, self.certificate.public_key.clone())
    }
}

fn template(name: &str, public_key: SubjectKey) -> CertificateTemplate {
    CertificateTemplate {
        serial_number: SerialNumber::random().unwrap(),
        subject: Subject {
            common_name: name.into(),
            ..Subject::default()
        }
        .to_name(),
        public_key,
        not_before: 1_800_000_000,
        not_after: 1_900_000_000,
        extensions: Extensions::default(),
    }
}

fn ca_with_length(max_path_length: Option<u32>) -> Option<BasicConstraints> {
    Some(BasicConstraints {
        is_ca: true,
        max_path_length,
    })
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|text| (*text).to_owned()).collect()
}

#[track_caller]
fn assert_rejected<T>(result: Result<T>, reason: &str) {
    match result {
        Err(KeyError::Invalid(message)) => assert!(message.contains(reason), "{message:?} lacks {reason:?}"),
        Err(error) => panic!("{error:?} instead of {reason:?}"),
        Ok(_) => panic!("accepted instead of {reason:?}"),
    }
}
