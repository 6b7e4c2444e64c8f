//! Certificates, and their serial numbers.

use super::{
    KeyAlgorithm, Result, RsaSignature, SshPublicKey, decode_line, invalid, signature,
    wire::{Reader, Writer},
};
use conclave_key_algorithms::KeyMaterial;
use conclave_types::random::random_bytes;
use std::{collections::BTreeMap, fmt, num::NonZeroU64};

/// Critical options or extensions. A flag has an empty value. OpenSSH requires the order of this map.
pub(crate) type Options = BTreeMap<String, String>;

const HEX_DIGITS_MAX: usize = 16;

/// A serial number. It is never 0, because sshd rejects every key if its KRL has that number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Serial(pub(super) NonZeroU64);

impl Serial {
    /// A number that is so large that its decimal form cannot be mistaken for a hexadecimal one.
    pub(crate) fn random() -> Self {
        const LOWEST: NonZeroU64 = NonZeroU64::new(1 << 62).expect("it is not 0");
        Self(LOWEST | u64::from_be_bytes(random_bytes()))
    }

    /// Parses hexadecimal, as Vault returns it, or more than 16 decimal digits, as sshd logs them.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.trim();
        let radix = if digits.len() > HEX_DIGITS_MAX { 10 } else { 16 };
        NonZeroU64::new(u64::from_str_radix(digits, radix).ok()?).map(Self)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:x}", self.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CertificateType {
    User = 1,
    Host = 2,
}

/// All that a certificate says.
pub(crate) struct Template {
    pub(crate) public_key: SshPublicKey,
    pub(crate) serial: Serial,
    pub(crate) certificate_type: CertificateType,
    pub(crate) key_id: String,
    pub(crate) principals: Vec<String>,
    pub(crate) valid_after_s: u64,
    pub(crate) valid_before_s: u64,
    pub(crate) critical_options: Options,
    pub(crate) extensions: Options,
    pub(crate) issuer_key: SshPublicKey,
}

impl Template {
    /// Returns the certificate. `key` is the private half of `issuer_key`.
    pub(crate) fn sign(&self, key: &KeyMaterial, rsa_signature: RsaSignature) -> Result<Vec<u8>> {
        let mut principals = Vec::new();
        for principal in &self.principals {
            principals.put_string(principal);
        }
        let mut blob = Vec::new();
        blob.put_string(self.public_key.shape.algorithm.certificate_name());
        blob.put_string(random_bytes::<32>());
        blob.extend(self.public_key.fields().rest);
        blob.put_u64(self.serial.0.get());
        blob.put_u32(self.certificate_type as u32);
        blob.put_string(&self.key_id);
        blob.put_string(principals);
        blob.put_u64(self.valid_after_s);
        blob.put_u64(self.valid_before_s);
        blob.put_string(encode_options(&self.critical_options));
        blob.put_string(encode_options(&self.extensions));
        let reserved = "";
        blob.put_string(reserved);
        blob.put_string(self.issuer_key.blob());
        let signature = signature::sign(key, &blob, rsa_signature)?;
        blob.put_string(signature);
        Ok(blob)
    }
}

fn encode_options(options: &Options) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in options {
        let mut data = Vec::new();
        if !value.is_empty() {
            data.put_string(value);
        }
        bytes.put_string(name);
        bytes.put_string(data);
    }
    bytes
}

/// What revocation needs of a certificate that a caller presents. `issuer_key` has signed it.
pub(crate) struct PresentedCertificate {
    pub(crate) serial: Serial,
    pub(crate) valid_before_s: u64,
    pub(crate) issuer_key: SshPublicKey,
}

impl PresentedCertificate {
    /// Parses the text of a `-cert.pub` file, and verifies its signature.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let blob = decode_line(text, "certificate")?;
        Self::read(&blob).unwrap_or_else(|| Err(invalid("it is not a certificate in OpenSSH's format")))
    }

    /// `None`: it is malformed.
    fn read(blob: &[u8]) -> Option<Result<Self>> {
        let mut reader = Reader::new(blob);
        let (name, mut algorithms) = (reader.text()?, KeyAlgorithm::ALL.into_iter());
        let algorithm = algorithms.find(|algorithm| algorithm.certificate_name() == name)?;
        // The nonce and the key.
        reader.skip_strings(1 + algorithm.field_count())?;
        let (serial, _certificate_type) = (reader.u64()?, reader.u32()?);
        // The key ID and the principals.
        reader.skip_strings(2)?;
        let (_valid_after_s, valid_before_s) = (reader.u64()?, reader.u64()?);
        // The critical options, the extensions and a reserved field.
        reader.skip_strings(3)?;
        let issuer_key = SshPublicKey::from_blob(reader.string()?).ok()?;
        let message = &blob[..blob.len() - reader.rest.len()];
        if signature::verify(&issuer_key, message, reader.string()?).is_none() {
            return Some(Err(invalid("its signature is not valid")));
        }
        Some(match NonZeroU64::new(serial) {
            Some(serial) => Ok(Self {
                serial: Serial(serial),
                valid_before_s,
                issuer_key,
            }),
            None => Err(invalid(
                "it has no serial number, so a KRL cannot name it; rotate the CA key instead",
            )),
        })
    }
}
