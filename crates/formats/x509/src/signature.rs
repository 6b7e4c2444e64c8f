//! Signature algorithms, and the envelope that certificates, requests and CRLs share.

use crate::{
    KeyKind, Result, SubjectKey,
    der::{self, Parsed, Reader},
    invalid, oid, quote,
};
use conclave_key_algorithms::{
    HashAlgorithm::{self, Sha1, Sha256, Sha384, Sha512},
    KeyError, KeyMaterial, PublicKey, RsaSignatureScheme, SaltLength, SignatureOptions,
};
use serde::{Deserialize, Serialize};

/// The algorithms whose OID says everything, which are all but PSS. Ed25519 ignores its hash.
const PLAIN_SCHEMES: [(&[u8], Scheme); 9] = [
    (oid::SHA1_WITH_RSA, Scheme::plain(KeyKind::Rsa, Sha1)),
    (oid::SHA256_WITH_RSA, Scheme::plain(KeyKind::Rsa, Sha256)),
    (oid::SHA384_WITH_RSA, Scheme::plain(KeyKind::Rsa, Sha384)),
    (oid::SHA512_WITH_RSA, Scheme::plain(KeyKind::Rsa, Sha512)),
    (oid::ECDSA_WITH_SHA1, Scheme::plain(KeyKind::Ec, Sha1)),
    (oid::ECDSA_WITH_SHA256, Scheme::plain(KeyKind::Ec, Sha256)),
    (oid::ECDSA_WITH_SHA384, Scheme::plain(KeyKind::Ec, Sha384)),
    (oid::ECDSA_WITH_SHA512, Scheme::plain(KeyKind::Ec, Sha512)),
    (oid::ED25519, Scheme::plain(KeyKind::Ed25519, Sha256)),
];

/// An algorithm that Conclave signs with. It is stored by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&'static str")]
pub enum SignatureAlgorithm {
    Sha256WithRsa,
    Sha384WithRsa,
    Sha512WithRsa,
    Sha256WithRsaPss,
    Sha384WithRsaPss,
    Sha512WithRsaPss,
    EcdsaWithSha256,
    EcdsaWithSha384,
    EcdsaWithSha512,
    Ed25519,
}

impl SignatureAlgorithm {
    pub const ALL: [Self; 10] = [
        Self::Sha256WithRsa,
        Self::Sha384WithRsa,
        Self::Sha512WithRsa,
        Self::Sha256WithRsaPss,
        Self::Sha384WithRsaPss,
        Self::Sha512WithRsaPss,
        Self::EcdsaWithSha256,
        Self::EcdsaWithSha384,
        Self::EcdsaWithSha512,
        Self::Ed25519,
    ];

    /// The algorithm for Vault's `signature_bits` and `use_pss`. They apply only to RSA; a curve has its own hash.
    pub fn select(signer: &SubjectKey, signature_bits: u32, use_pss: bool) -> Result<Self> {
        let kind = signer
            .kind()
            .ok_or_else(|| invalid("the issuer's key type is not supported"))?;
        Ok(match (kind, signature_bits, use_pss) {
            (KeyKind::Ed25519, ..) => Self::Ed25519,
            (KeyKind::Ec, ..) if signer.bits() <= 256 => Self::EcdsaWithSha256,
            (KeyKind::Ec, ..) if signer.bits() == 384 => Self::EcdsaWithSha384,
            (KeyKind::Ec, ..) => Self::EcdsaWithSha512,
            (KeyKind::Rsa, 0 | 256, false) => Self::Sha256WithRsa,
            (KeyKind::Rsa, 384, false) => Self::Sha384WithRsa,
            (KeyKind::Rsa, 512, false) => Self::Sha512WithRsa,
            (KeyKind::Rsa, 0 | 256, true) => Self::Sha256WithRsaPss,
            (KeyKind::Rsa, 384, true) => Self::Sha384WithRsaPss,
            (KeyKind::Rsa, 512, true) => Self::Sha512WithRsaPss,
            (KeyKind::Rsa, ..) => {
                return Err(invalid(format!(
                    "unsupported hash signature algorithm: {signature_bits}; use 256, 384 or 512"
                )));
            }
        })
    }

    /// Parses a `revocation_signature_algorithm`, in any case.
    pub fn parse(name: &str) -> Result<Self> {
        if name.eq_ignore_ascii_case("PureEd25519") {
            return Ok(Self::Ed25519);
        }
        let algorithm = Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.name().eq_ignore_ascii_case(name));
        algorithm.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            invalid(format!(
                "unknown signature algorithm {}; use one of {names}",
                quote(name)
            ))
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256WithRsa => "SHA256WithRSA",
            Self::Sha384WithRsa => "SHA384WithRSA",
            Self::Sha512WithRsa => "SHA512WithRSA",
            Self::Sha256WithRsaPss => "SHA256WithRSAPSS",
            Self::Sha384WithRsaPss => "SHA384WithRSAPSS",
            Self::Sha512WithRsaPss => "SHA512WithRSAPSS",
            Self::EcdsaWithSha256 => "ECDSAWithSHA256",
            Self::EcdsaWithSha384 => "ECDSAWithSHA384",
            Self::EcdsaWithSha512 => "ECDSAWithSHA512",
            Self::Ed25519 => "Ed25519",
        }
    }

    pub fn key_kind(self) -> KeyKind {
        self.scheme().kind
    }

    /// The size of the hash; 0 for Ed25519.
    pub fn signature_bits(self) -> u32 {
        match self {
            Self::Ed25519 => 0,
            _ => 8 * self.scheme().hash.output_bytes() as u32,
        }
    }

    pub fn is_pss(self) -> bool {
        self.scheme().pss_salt_bytes.is_some()
    }

    /// From an AlgorithmIdentifier.
    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let scheme = Scheme::from_der(der)?;
        Self::ALL
            .into_iter()
            .find(|algorithm| algorithm.scheme() == scheme)
    }

    pub(crate) fn to_der(self) -> Vec<u8> {
        let scheme = self.scheme();
        if let Some((oid, _)) = PLAIN_SCHEMES.into_iter().find(|(_, plain)| *plain == scheme) {
            let parameters: &[u8] = if scheme.kind == KeyKind::Rsa {
                der::NULL
            } else {
                &[]
            };
            return der::sequence(&[&oid::encode(oid), parameters]);
        }
        let hash = oid::encode_hash(scheme.hash);
        let parameters = der::sequence(&[
            &der::encode(der::constructed(0), &[&hash]),
            &der::encode(
                der::constructed(1),
                &[&der::sequence(&[&oid::encode(oid::MGF1), &hash])],
            ),
            &der::encode(
                der::constructed(2),
                &[&der::number(scheme.hash.output_bytes() as u64)],
            ),
        ]);
        der::sequence(&[&oid::encode(oid::RSA_PSS), &parameters])
    }

    fn scheme(self) -> Scheme {
        // Go and browsers accept only a salt that is as long as the hash.
        let pss = |hash: HashAlgorithm| Scheme {
            kind: KeyKind::Rsa,
            hash,
            pss_salt_bytes: Some(hash.output_bytes()),
        };
        match self {
            Self::Sha256WithRsa => Scheme::plain(KeyKind::Rsa, Sha256),
            Self::Sha384WithRsa => Scheme::plain(KeyKind::Rsa, Sha384),
            Self::Sha512WithRsa => Scheme::plain(KeyKind::Rsa, Sha512),
            Self::Sha256WithRsaPss => pss(Sha256),
            Self::Sha384WithRsaPss => pss(Sha384),
            Self::Sha512WithRsaPss => pss(Sha512),
            Self::EcdsaWithSha256 => Scheme::plain(KeyKind::Ec, Sha256),
            Self::EcdsaWithSha384 => Scheme::plain(KeyKind::Ec, Sha384),
            Self::EcdsaWithSha512 => Scheme::plain(KeyKind::Ec, Sha512),
            Self::Ed25519 => Scheme::plain(KeyKind::Ed25519, Sha256),
        }
    }
}

impl TryFrom<String> for SignatureAlgorithm {
    type Error = KeyError;

    fn try_from(name: String) -> Result<Self> {
        Self::parse(&name)
    }
}

impl From<SignatureAlgorithm> for &'static str {
    fn from(algorithm: SignatureAlgorithm) -> Self {
        algorithm.name()
    }
}

/// An algorithm that Conclave can verify.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Scheme {
    kind: KeyKind,
    hash: HashAlgorithm,
    pss_salt_bytes: Option<usize>,
}

impl Scheme {
    const fn plain(kind: KeyKind, hash: HashAlgorithm) -> Self {
        Self {
            kind,
            hash,
            pss_salt_bytes: None,
        }
    }

    fn from_der(der: &[u8]) -> Option<Self> {
        let mut reader = Reader::of_sequence(der).ok()?;
        match reader.content(der::OBJECT_IDENTIFIER).ok()? {
            oid::RSA_PSS => Self::read_pss(&mut reader).ok()?,
            oid => PLAIN_SCHEMES
                .into_iter()
                .find(|(known, _)| *known == oid)
                .map(|(_, scheme)| scheme),
        }
    }

    /// The defaults of the hashes, which are SHA-1, are not supported.
    fn read_pss(reader: &mut Reader<'_>) -> Parsed<Option<Self>> {
        const DEFAULT_SALT_BYTES: u64 = 20;
        let mut parameters = reader.enter(der::SEQUENCE)?;
        let hash = oid::read_hash(&mut parameters.enter(der::constructed(0))?)?;
        let mut mask = parameters.enter(der::constructed(1))?.enter(der::SEQUENCE)?;
        let is_usual_mask =
            mask.content(der::OBJECT_IDENTIFIER)? == oid::MGF1 && oid::read_hash(&mut mask)? == hash;
        let salt = parameters.optional(der::constructed(2))?;
        let salt_bytes = salt.map_or(Ok(DEFAULT_SALT_BYTES), |salt| Reader::new(salt).number())?;
        let trailer = parameters.optional(der::constructed(3))?;
        let is_usual_trailer = trailer.is_none_or(|trailer| trailer == der::number(1));
        Ok(hash
            .filter(|_| is_usual_mask && is_usual_trailer)
            .map(|hash| Self {
                kind: KeyKind::Rsa,
                hash,
                pss_salt_bytes: Some(usize::try_from(salt_bytes).unwrap_or(usize::MAX)),
            }))
    }

    fn options(self) -> SignatureOptions {
        SignatureOptions {
            hash: Some(self.hash),
            rsa_scheme: self
                .pss_salt_bytes
                .map_or(RsaSignatureScheme::Pkcs1v15, |_| RsaSignatureScheme::Pss),
            salt_length: self.pss_salt_bytes.map_or(SaltLength::Auto, SaltLength::Bytes),
            ..SignatureOptions::default()
        }
    }
}

/// Whether a signature may use SHA-1, whose collisions matter only if the signer vouches for another party's input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sha1Policy {
    Accept,
    Reject,
}

/// The three parts of a signed structure.
pub(crate) struct Signed<'a> {
    pub(crate) content: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(crate) fn split(der: &'a [u8]) -> Parsed<Self> {
        let mut reader = Reader::of_sequence(der)?;
        let content = reader.element(der::SEQUENCE)?.raw;
        let algorithm = reader.element(der::SEQUENCE)?.raw;
        let signature = reader.bits()?;
        reader.finish().map(|()| Self {
            content,
            algorithm,
            signature,
        })
    }

    pub(crate) fn has_known_algorithm(&self) -> bool {
        Scheme::from_der(self.algorithm).is_some()
    }

    pub(crate) fn verify(&self, key: &SubjectKey, sha1: Sha1Policy) -> bool {
        Scheme::from_der(self.algorithm).is_some_and(|scheme| {
            key.kind() == Some(scheme.kind)
                && (scheme.hash != Sha1 || sha1 == Sha1Policy::Accept)
                && key.verify(self.content, self.signature, &scheme.options())
        })
    }
}

/// Content that waits for the signature of a certain key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unsigned {
    content: Vec<u8>,
    signer: SubjectKey,
    algorithm: SignatureAlgorithm,
}

impl Unsigned {
    pub(crate) fn new(content: Vec<u8>, signer: &SubjectKey, algorithm: SignatureAlgorithm) -> Result<Self> {
        if signer.kind() != Some(algorithm.key_kind()) {
            return Err(invalid(format!(
                "the signature algorithm {} does not fit the type of the signing key",
                algorithm.name()
            )));
        }
        Ok(Self {
            content,
            signer: signer.clone(),
            algorithm,
        })
    }

    pub(crate) fn sign(&self, key: &KeyMaterial) -> Result<Vec<u8>> {
        self.sign_and_append(key, &[])
    }

    /// `trailer` follows the signature, inside the envelope.
    pub(crate) fn sign_and_append(&self, key: &KeyMaterial, trailer: &[u8]) -> Result<Vec<u8>> {
        if key.public_key().map(PublicKey::as_bytes) != Some(self.signer.as_bytes()) {
            return Err(KeyError::Internal(
                "the signing key does not match the issuer's certificate",
            ));
        }
        let signature = key.sign(&self.content, &[], &self.algorithm.scheme().options())?;
        Ok(der::sequence(&[
            &self.content,
            &self.algorithm.to_der(),
            &der::bits(&signature),
            trailer,
        ]))
    }
}
