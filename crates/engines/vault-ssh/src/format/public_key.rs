//! Public keys: those that callers have certified, and those of CAs.

use super::{
    Result, decode_line, encode_line, invalid,
    wire::{Reader, Writer},
};
use conclave_key_algorithms::{HashAlgorithm, KeyError, KeyMaterial, KeyType, PublicKey};
use ssh_key::{HashAlg, Mpint, public::KeyData};

/// OpenSSH reads no larger integer.
const INTEGER_BITS_MAX: usize = 16_384;
const RSA_BITS_MIN: usize = 1_024;
pub(super) const CERTIFICATE_SUFFIX: &str = "-cert-v01@openssh.com";

/// A checked public key.
#[derive(Clone)]
pub(crate) struct SshPublicKey {
    /// Its one encoding.
    blob: Vec<u8>,
    data: KeyData,
    pub(crate) shape: KeyShape,
}

/// What a role can restrict about a key.
#[derive(Clone, Copy)]
pub(crate) struct KeyShape {
    pub(crate) algorithm: KeyAlgorithm,
    /// 0 for Ed25519, as in Vault.
    pub(crate) bits: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyAlgorithm {
    Rsa,
    Dsa,
    P256,
    P384,
    P521,
    Ed25519,
    FidoP256,
    FidoEd25519,
}

impl KeyAlgorithm {
    pub(crate) const ALL: [Self; 8] = [
        Self::Rsa,
        Self::Dsa,
        Self::P256,
        Self::P384,
        Self::P521,
        Self::Ed25519,
        Self::FidoP256,
        Self::FidoEd25519,
    ];

    /// OpenSSH's name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rsa => "ssh-rsa",
            Self::Dsa => "ssh-dss",
            Self::P256 => "ecdsa-sha2-nistp256",
            Self::P384 => "ecdsa-sha2-nistp384",
            Self::P521 => "ecdsa-sha2-nistp521",
            Self::Ed25519 => "ssh-ed25519",
            Self::FidoP256 => "sk-ecdsa-sha2-nistp256@openssh.com",
            Self::FidoEd25519 => "sk-ssh-ed25519@openssh.com",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    pub(super) fn certificate_name(self) -> String {
        let name = self.name().trim_end_matches("@openssh.com");
        format!("{name}{CERTIFICATE_SUFFIX}")
    }

    /// How many strings follow the name in a key.
    pub(super) fn field_count(self) -> usize {
        match self {
            Self::Ed25519 => 1,
            Self::Rsa | Self::P256 | Self::P384 | Self::P521 | Self::FidoEd25519 => 2,
            Self::FidoP256 => 3,
            Self::Dsa => 4,
        }
    }

    /// The type, hash and size of an ECDSA key that can be a CA's.
    pub(crate) fn curve(self) -> Option<(KeyType, HashAlgorithm, usize)> {
        match self {
            Self::P256 => Some((KeyType::EcdsaP256, HashAlgorithm::Sha256, 256)),
            Self::P384 => Some((KeyType::EcdsaP384, HashAlgorithm::Sha384, 384)),
            Self::P521 => Some((KeyType::EcdsaP521, HashAlgorithm::Sha512, 521)),
            _ => None,
        }
    }

    pub(crate) fn of(key_type: KeyType) -> Result<Self> {
        match key_type {
            KeyType::Ed25519 => Ok(Self::Ed25519),
            KeyType::EcdsaP256 => Ok(Self::P256),
            KeyType::EcdsaP384 => Ok(Self::P384),
            KeyType::EcdsaP521 => Ok(Self::P521),
            _ if key_type.is_rsa() => Ok(Self::Rsa),
            _ => Err(invalid("OpenSSH has only the curves P-256, P-384 and P-521")),
        }
    }
}

impl SshPublicKey {
    /// Parses the text of a `.pub` file.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        Self::from_blob(&decode_line(text, "public key")?)
    }

    pub(super) fn from_blob(blob: &[u8]) -> Result<Self> {
        let malformed = || invalid("the public key is malformed");
        let name = Reader::new(blob).text().ok_or_else(malformed)?;
        if name.ends_with(CERTIFICATE_SUFFIX) {
            return Err(invalid("it is a certificate; send the public key"));
        }
        let algorithm = KeyAlgorithm::parse(name)
            .ok_or_else(|| invalid("its type is not one of RSA, ECDSA, Ed25519, DSA and the FIDO types"))?;
        let key = ssh_key::PublicKey::from_bytes(blob).map_err(|_| malformed())?;
        if key.to_bytes().ok().as_deref() != Some(blob) {
            return Err(malformed());
        }
        let data = key.key_data().clone();
        let bits = match &data {
            KeyData::Rsa(key) => bit_length(&key.e).and(bit_length(&key.n)),
            KeyData::Dsa(key) => [&key.q, &key.g, &key.y, &key.p]
                .into_iter()
                .try_fold(0, |_, integer| bit_length(integer)),
            KeyData::Ecdsa(key) => point_bits(algorithm, key.as_sec1_bytes()),
            KeyData::SkEcdsaSha2NistP256(key) => point_bits(KeyAlgorithm::P256, key.ec_point().as_bytes()),
            _ => Some(0),
        };
        let bits = bits.ok_or_else(malformed)?;
        Ok(Self {
            blob: blob.to_vec(),
            data,
            shape: KeyShape { algorithm, bits },
        })
    }

    /// The public half of a key.
    pub(crate) fn of(material: &KeyMaterial) -> Result<Self> {
        let algorithm = KeyAlgorithm::of(material.key_type())?;
        let public_key = material.public_key();
        let public_key = public_key.ok_or(KeyError::Internal("a key has no public half"))?;
        let mut blob = Vec::new();
        blob.put_string(algorithm.name());
        if algorithm == KeyAlgorithm::Rsa {
            let [modulus, exponent, ..] = material.to_rsa_integers()?;
            blob.put_mpint(&exponent);
            blob.put_mpint(&modulus);
        } else {
            if let Some(curve_name) = algorithm.name().strip_prefix("ecdsa-sha2-") {
                blob.put_string(curve_name);
            }
            blob.put_string(public_key.as_bytes());
        }
        Self::from_blob(&blob)
    }

    pub(crate) fn blob(&self) -> &[u8] {
        &self.blob
    }

    /// A reader of the fields after the algorithm's name.
    pub(super) fn fields(&self) -> Reader<'_> {
        Reader::new(&self.blob[4 + self.shape.algorithm.name().len()..])
    }

    /// The key without a comment, with a final newline.
    pub(crate) fn to_line(&self) -> String {
        encode_line(&self.blob)
    }

    /// The fingerprint that OpenSSH prints and logs.
    pub(crate) fn fingerprint(&self) -> String {
        self.data.fingerprint(HashAlg::Sha256).to_string()
    }

    pub(crate) fn digest(&self) -> Vec<u8> {
        HashAlgorithm::Sha256.digest(&self.blob)
    }

    /// Whether a KRL can name it as a CA, which sshd must be able to parse.
    pub(super) fn can_be_in_krl(&self) -> bool {
        match self.shape.algorithm {
            KeyAlgorithm::Rsa => self.shape.bits >= RSA_BITS_MIN,
            algorithm => algorithm != KeyAlgorithm::Dsa,
        }
    }
}

fn bit_length(integer: &Mpint) -> Option<usize> {
    let bytes = integer.as_positive_bytes()?;
    let bits = 8 * bytes.len() - bytes.first()?.leading_zeros() as usize;
    Some(bits).filter(|bits| *bits <= INTEGER_BITS_MAX)
}

/// The size of a curve, if the point is on it and is not compressed.
fn point_bits(algorithm: KeyAlgorithm, point: &[u8]) -> Option<usize> {
    let (key_type, _, bits) = algorithm.curve()?;
    (PublicKey::from_bytes(key_type, point).ok()?.as_bytes() == point).then_some(bits)
}
