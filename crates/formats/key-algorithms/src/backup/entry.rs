//! Converts between a key version and its entry in a backup.

use super::{
    BackupVersion,
    json::{Bytes, Entry, Integer, RsaPrecomputed, RsaPrivateKey, RsaPublicKey},
};
use crate::{
    CertificateChain, Derivation, KeyMaterial, KeyType, PublicKey, SecretBytes,
    asn1::fixed_width,
    decode_base64,
    ecdsa::{Curve, UNCOMPRESSED},
    error::{KeyError, Result},
    key_type::{Family, HMAC_KEY_BYTES},
    rsa_keys::RsaKey,
};
use der::{Decode, Encode, asn1::UintRef};
use ed25519_dalek::SECRET_KEY_LENGTH;
use jiff::Timestamp;

/// The zero of Go's time type.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

impl Entry {
    /// The archive's element for version 0.
    pub(super) fn unused() -> Self {
        Self {
            time: NO_TIME.into(),
            ..Self::default()
        }
    }

    pub(super) fn of(version: &BackupVersion) -> Result<Self> {
        let material = &version.material;
        let bytes = |bytes: &[u8]| Bytes(SecretBytes::new(bytes.into()));
        let chain = version.certificate_chain.as_ref();
        let mut entry = Self {
            hmac_key: material.key_for_hmac().ok().map(bytes),
            time: format_time(version.created_ms),
            creation_time: version.created_ms / 1000,
            convergent_version: match material.derivation {
                Derivation::Convergent => 3,
                Derivation::LegacyConvergent => 2,
                Derivation::None | Derivation::Derived | Derivation::LegacyCounter => 0,
            },
            certificate_chain: chain.map(|chain| chain.as_der().iter().map(|der| bytes(der)).collect()),
            ..Self::default()
        };
        let secret = material.private_key().ok();
        match (material.key_type.family(), material.public_key()) {
            (Family::Rsa { .. }, Some(public_key)) => entry.set_rsa_key(public_key, secret)?,
            (Family::Ecdsa(curve), Some(public_key)) => {
                let point = public_key.as_bytes();
                let (x, y) = point[1..]
                    .split_at_checked(curve.width())
                    .ok_or(KeyError::CORRUPT)?;
                [entry.ec_x, entry.ec_y, entry.ec_d] =
                    [Some(x), Some(y), secret].map(|part| part.map(Integer::from_bytes));
                entry.public_key = public_key.to_vault_text();
            }
            (_, public_key) => {
                entry.key = secret.map(|_| Bytes(material.raw_key()));
                entry.public_key = public_key.map(PublicKey::to_vault_text).unwrap_or_default();
            }
        }
        Ok(entry)
    }

    fn set_rsa_key(&mut self, public_key: &PublicKey, secret: Option<&[u8]>) -> Result<()> {
        let integer = |integer: UintRef<'_>| Integer::from_bytes(integer.as_bytes());
        let public_key = pkcs1::RsaPublicKey::from_der(public_key.as_bytes())?;
        let (n, e) = (integer(public_key.modulus), integer(public_key.public_exponent));
        if let Some(key) = secret.map(pkcs1::RsaPrivateKey::from_der).transpose()? {
            self.rsa_key = Some(Box::new(RsaPrivateKey {
                n: n.clone(),
                e: e.clone(),
                d: integer(key.private_exponent),
                primes: [key.prime1, key.prime2].map(integer),
                precomputed: Some(RsaPrecomputed {
                    dp: integer(key.exponent1),
                    dq: integer(key.exponent2),
                    qinv: integer(key.coefficient),
                }),
            }));
        }
        self.rsa_public_key = Some(Box::new(RsaPublicKey { n, e }));
        Ok(())
    }

    pub(super) fn to_version(
        &self,
        number: u32,
        key_type: KeyType,
        derivation: Derivation,
    ) -> Result<BackupVersion> {
        let (secret, public_bytes) = match key_type.family() {
            Family::Aead(_) | Family::Hmac => (self.key.clone().map(|key| key.0), None),
            Family::Ed25519 => self.ed25519_parts(),
            Family::Ecdsa(curve) => self.ecdsa_parts(curve)?,
            Family::Rsa { .. } => self.rsa_parts()?,
        };
        let mut material = match (secret, &public_bytes) {
            (Some(secret), _) => KeyMaterial::from_secret(key_type, derivation, secret)?,
            (None, Some(bytes)) => {
                KeyMaterial::from_public_key(PublicKey::from_bytes(key_type, bytes)?, derivation)?
            }
            (None, None) => return Err(KeyError::invalid("it has no key")),
        };
        if public_bytes.is_some_and(|bytes| material.public_key().is_none_or(|key| key.as_bytes() != bytes)) {
            return Err(KeyError::invalid(
                "its public key does not belong to its private key",
            ));
        }
        if key_type != KeyType::Hmac {
            material.hmac_key = self.hmac_key.clone().map(|key| key.0).unwrap_or_default();
            if !material.hmac_key.is_empty() && !HMAC_KEY_BYTES.contains(&material.hmac_key.len()) {
                return Err(KeyError::invalid("its HMAC key has an invalid size"));
            }
        }
        let certificate_chain = self.certificate_chain(&material)?;
        let time = self
            .time
            .parse()
            .ok()
            .and_then(|time: Timestamp| u64::try_from(time.as_millisecond()).ok());
        let time = time.or_else(|| {
            let time = Timestamp::from_second(self.creation_time.try_into().ok()?).ok()?;
            time.as_millisecond().try_into().ok()
        });
        let created_ms = time.ok_or_else(|| KeyError::invalid("its creation time is out of range"))?;
        Ok(BackupVersion {
            number,
            created_ms,
            material,
            certificate_chain,
        })
    }

    fn certificate_chain(&self, material: &KeyMaterial) -> Result<Option<CertificateChain>> {
        let Some(certificates) = self.certificate_chain.as_ref().filter(|chain| !chain.is_empty()) else {
            return Ok(None);
        };
        let chain = CertificateChain::from_der(certificates.iter().map(|der| der.0.to_vec()).collect())?;
        chain.check_key(material.public_key_for("a certificate chain is")?)?;
        Ok(Some(chain))
    }

    fn ed25519_parts(&self) -> Parts {
        match self.key.as_ref().filter(|key| !key.0.is_empty()) {
            Some(Bytes(key)) => {
                let (seed, public_key) = key.split_at(key.len().min(SECRET_KEY_LENGTH));
                (Some(SecretBytes::new(seed.into())), Some(public_key.into()))
            }
            None => (
                None,
                decode_base64(&self.public_key)
                    .filter(|key| !key.is_empty())
                    .map(|key| key.to_vec()),
            ),
        }
    }

    fn ecdsa_parts(&self, curve: Curve) -> Result<Parts> {
        let [x, y, scalar] = [&self.ec_x, &self.ec_y, &self.ec_d].map(|integer| {
            let to_bytes = |integer: &Integer| {
                fixed_width(&integer.to_bytes()?, curve.width())
                    .ok_or_else(|| KeyError::invalid("a part of the key is too large for its curve"))
            };
            integer.as_ref().map(to_bytes).transpose()
        });
        let point = x?
            .zip(y?)
            .map(|(x, y)| [&[UNCOMPRESSED], &x[..], &y[..]].concat());
        Ok((scalar?, point))
    }

    fn rsa_parts(&self) -> Result<Parts> {
        let mut parts = (None, None);
        if let Some(key) = &self.rsa_key {
            let [p, q] = &key.primes;
            let [n, e, d, p, q] = [&key.n, &key.e, &key.d, p, q].map(Integer::to_bytes);
            parts.0 = Some(RsaKey::from_integers([&n?, &e?, &d?, &p?, &q?])?.to_der()?);
        }
        if let Some(key) = &self.rsa_public_key {
            let (n, e) = (key.n.to_bytes()?, key.e.to_bytes()?);
            let key = pkcs1::RsaPublicKey {
                modulus: UintRef::new(&n)?,
                public_exponent: UintRef::new(&e)?,
            };
            parts.1 = Some(key.to_der()?);
        }
        Ok(parts)
    }
}

/// The secret and the public key of an entry, in the forms that [`KeyMaterial`] holds.
type Parts = (Option<SecretBytes>, Option<Vec<u8>>);

pub(super) fn format_time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| NO_TIME.into(), |time| time.to_string())
}
