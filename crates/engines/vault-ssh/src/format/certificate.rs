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
    pub(crate) const RANDOM_MIN: NonZeroU64 = NonZeroU64::new(1 << 62).expect("it is not 0");

    /// A number that is so large that its decimal form cannot be mistaken for a hexadecimal one.
    pub(crate) fn random() -> Self {
        Self(Self::RANDOM_MIN | u64::from_be_bytes(random_bytes()))
    }

    /// Parses hexadecimal, as Vault returns it or after `0x`, or more than 16 decimal digits, as sshd logs them.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let (digits, radix) = match text.strip_prefix("0x") {
            None if text.len() > HEX_DIGITS_MAX => (text, 10),
            digits => (digits.unwrap_or(text), 16),
        };
        NonZeroU64::new(u64::from_str_radix(digits, radix).ok()?).map(Self)
    }

    /// The number that the text is in sshd's log, if [`Self::parse`] reads it as a different one.
    pub(crate) fn decimal_alternative(text: &str) -> Option<Self> {
        let decimal = Self(text.trim().parse().ok()?);
        (Self::parse(text) != Some(decimal)).then_some(decimal)
    }

    /// Whether it looks counted instead of random, so that other CAs have probably used it too.
    pub(crate) fn is_sequential(self) -> bool {
        u32::try_from(self.get()).is_ok()
    }

    pub(crate) fn get(self) -> u64 {
        self.0.get()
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
    /// `None` for 0, which is the default of `ssh-keygen`.
    pub(crate) serial: Option<Serial>,
    pub(crate) key_blob: Vec<u8>,
    pub(crate) key_id: Vec<u8>,
    pub(crate) valid_before_s: u64,
    pub(crate) issuer_key: SshPublicKey,
}

impl PresentedCertificate {
    /// Parses the text of a `-cert.pub` file, and verifies its signature.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let blob = decode_line(text, "certificate")?;
        let (certificate, rest) =
            Self::read(&blob).ok_or_else(|| invalid("it is not a certificate in OpenSSH's format"))?;
        let (message, bytes) = (&blob[..blob.len() - rest.len()], Reader::new(rest).string());
        let verified = bytes.and_then(|bytes| signature::verify(&certificate.issuer_key, message, bytes));
        verified
            .map(|()| certificate)
            .ok_or_else(|| invalid("its signature is not valid"))
    }

    /// Reads a certificate up to its signature, and returns that unverified. `None`: it is malformed.
    pub(crate) fn read(blob: &[u8]) -> Option<(Self, &[u8])> {
        let mut reader = Reader::new(blob);
        let (name, mut algorithms) = (reader.text()?, KeyAlgorithm::ALL.into_iter());
        let algorithm = algorithms.find(|algorithm| algorithm.certificate_name() == name)?;
        let (_nonce, mut key_blob) = (reader.string()?, Vec::new());
        key_blob.put_string(algorithm.name());
        for _ in 0..algorithm.field_count() {
            key_blob.put_string(reader.string()?);
        }
        let (serial, _certificate_type) = (reader.u64()?, reader.u32()?);
        let (key_id, _principals) = (reader.string()?.to_vec(), reader.string()?);
        let (_valid_after_s, valid_before_s) = (reader.u64()?, reader.u64()?);
        // The critical options, the extensions and a reserved field.
        reader.skip_strings(3)?;
        let certificate = Self {
            serial: NonZeroU64::new(serial).map(Serial),
            key_blob,
            key_id,
            valid_before_s,
            issuer_key: SshPublicKey::from_blob(reader.string()?).ok()?,
        };
        Some((certificate, reader.rest))
    }
}
