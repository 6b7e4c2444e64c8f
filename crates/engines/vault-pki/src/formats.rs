//! The encodings of certificates, requests and private keys in responses.

use crate::errors::key_error;
use conclave_key_algorithms::{KeyMaterial, SecretText, encode_base64};
use conclave_vault::{
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
};
use conclave_x509::{Certificate, PrivateKeyFormat, SubjectKey, private_key_der, private_key_pem, to_pem};
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) const FORMAT: Field = field(
    "format",
    Kind::Text,
    "The response's encoding. `der` is in base64, and `pem_bundle` joins the private key, the certificate and its chain.",
)
.default_json("\"pem\"")
.one_of(&["pem", "der", "pem_bundle"]);
pub(crate) const PRIVATE_KEY_FORMAT: Field = field(
    "private_key_format",
    Kind::Text,
    "`pkcs8` returns the private key in PKCS #8. The other values return PKCS #1 or SEC 1.",
)
.default_json("\"der\"")
.one_of(&["der", "pem", "pkcs8"]);

/// The encodings that a request selects.
#[derive(Clone, Copy)]
pub(crate) struct Formats {
    encoding: Encoding,
    private_key: PrivateKeyFormat,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Pem,
    Der,
    PemBundle,
}

impl Formats {
    pub(crate) fn parse(fields: &Fields) -> Result<Self, VaultError> {
        let encoding = match fields.string(FORMAT.name)?.as_ref().map(|name| name.as_str()) {
            None | Some("pem") => Encoding::Pem,
            Some("der") => Encoding::Der,
            Some("pem_bundle") => Encoding::PemBundle,
            Some(_) => {
                let reason = r#"it must be "pem", "der" or "pem_bundle""#;
                return Err(VaultError::field(FORMAT.name, reason));
            }
        };
        let private_key = match crate::fields::text(fields, &PRIVATE_KEY_FORMAT)?.as_str() {
            "" | "der" | "pem" => PrivateKeyFormat::Traditional,
            "pkcs8" => PrivateKeyFormat::Pkcs8,
            _ => {
                let reason = r#"it must be "der", "pem" or "pkcs8""#;
                return Err(VaultError::field(PRIVATE_KEY_FORMAT.name, reason));
            }
        };
        Ok(Self {
            encoding,
            private_key,
        })
    }

    /// One certificate, never a bundle.
    pub(crate) fn certificate(self, certificate: &Certificate) -> String {
        self.encode("CERTIFICATE", certificate.as_der())
    }

    /// The response for a new certificate. `chain` starts with its issuer, and is empty for a root.
    pub(crate) fn issued(
        self,
        certificate: &Certificate,
        chain: &[&Certificate],
        key: Option<&KeyMaterial>,
    ) -> Result<ResponseData, VaultError> {
        let ca_chain: Vec<String> = chain.iter().map(|issuer| self.certificate(issuer)).collect();
        let text = self.certificate(certificate);
        let mut data = self.with_key("certificate", &text, &ca_chain, key)?;
        data.insert("issuing_ca", ca_chain.first().unwrap_or(&text).as_str());
        data.insert("serial_number", certificate.serial_number.to_string());
        data.insert("expiration", certificate.not_after);
        if !ca_chain.is_empty() {
            data.insert("ca_chain", ca_chain);
        }
        Ok(data)
    }

    /// The response for a new certificate request.
    pub(crate) fn request(self, der: &[u8], key: Option<&KeyMaterial>) -> Result<ResponseData, VaultError> {
        self.with_key("csr", &self.encode("CERTIFICATE REQUEST", der), &[], key)
    }

    fn encode(self, label: &str, der: &[u8]) -> String {
        match self.encoding {
            Encoding::Der => encode_base64(der).as_str().to_owned(),
            Encoding::Pem | Encoding::PemBundle => to_pem(label, der),
        }
    }

    /// A response with the private key, and with `text` or its bundle as the member `name`.
    fn with_key(
        self,
        name: &'static str,
        text: &str,
        chain: &[String],
        key: Option<&KeyMaterial>,
    ) -> Result<ResponseData, VaultError> {
        let mut data = ResponseData::default();
        let encode_key = |key: &KeyMaterial| match self.encoding {
            Encoding::Der => private_key_der(key, self.private_key).map(|der| encode_base64(&der)),
            Encoding::Pem | Encoding::PemBundle => private_key_pem(key, self.private_key),
        };
        let key_text = key.map(encode_key).transpose().map_err(key_error)?;
        if self.encoding == Encoding::PemBundle {
            let mut parts: Vec<&str> = key_text.iter().map(|key_text| key_text.as_str()).collect();
            parts.push(text);
            parts.extend(chain.iter().map(String::as_str));
            // `join` allocates once, so it leaves no copy of the key.
            data.insert_secret(name, SecretText::new(parts.join("\n")));
        } else {
            data.insert(name, text);
        }
        if let Some((key, key_text)) = key.zip(key_text) {
            let kind = SubjectKey::of(key).map_err(key_error)?.kind();
            data.insert("private_key_type", kind.map(|kind| kind.name()));
            data.insert_secret("private_key", key_text);
        }
        Ok(data)
    }
}

/// The `data` of a response that can have a private key, which is wiped when it is dropped.
#[derive(Default, Serialize)]
#[serde(transparent)]
pub(crate) struct ResponseData(BTreeMap<&'static str, Member>);

enum Member {
    Public(Value),
    Secret(SecretText),
}

impl ResponseData {
    pub(crate) fn insert(&mut self, name: &'static str, value: impl Into<Value>) {
        self.0.insert(name, Member::Public(value.into()));
    }

    pub(crate) fn insert_secret(&mut self, name: &'static str, text: SecretText) {
        self.0.insert(name, Member::Secret(text));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Public(value) => value.serialize(serializer),
            Self::Secret(text) => serializer.serialize_str(text),
        }
    }
}
