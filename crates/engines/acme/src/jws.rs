//! The JSON Web Signatures of ACME (RFC 8555, section 6.2). A payload is available only after its signature is verified.

use crate::{Problem, ProblemType, decode, encode, sha256};
use conclave_identity::jwt::{Algorithm, PublicKey, jose::Jws};
use ring::hmac;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::Value;
use zeroize::{ZeroizeOnDrop, Zeroizing};

/// A public key that signs requests, as its canonical JWK.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccountKey(String);

/// A request whose signature is not verified yet.
pub struct SignedRequest {
    pub signer: Signer,
    pub nonce: Option<String>,
    algorithm: Algorithm,
    signature: Signature,
}

/// How a request names its key.
#[derive(Clone)]
pub enum Signer {
    Key(AccountKey),
    /// The URL of an account.
    Account(String),
}

/// A verified payload.
pub struct Payload(Vec<u8>);

/// The secret that an operator gives to a client, in base64url.
#[derive(Serialize, Deserialize, ZeroizeOnDrop)]
pub struct BindingKey(String);

/// The proof in `externalAccountBinding` that an account's owner has a key that an operator created.
pub struct BindingProof {
    pub key_id: String,
    /// The JWS as the client sent it, which the new account's response must repeat (RFC 8555, section 7.3.4).
    pub jws: Value,
    algorithm: hmac::Algorithm,
    signature: Signature,
}

/// The flattened serialization. ACME allows no other, and no unprotected header.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    protected: String,
    payload: String,
    signature: String,
}

#[derive(Deserialize)]
struct ProtectedHeader {
    alg: String,
    url: String,
    nonce: Option<String>,
    jwk: Option<Value>,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
    b64: Option<IgnoredAny>,
}

struct Signature {
    url: String,
    jws: Jws,
}

impl AccountKey {
    pub fn from_jwk(jwk: &Value) -> Result<Self, Problem> {
        // The exponent is stored, and only a small one can verify anything.
        let has_long_exponent = jwk["e"].as_str().is_some_and(|exponent| exponent.len() > 12);
        match PublicKey::from_jwk_value(jwk) {
            Some(key) if !has_long_exponent => Ok(Self(key.canonical_jwk())),
            _ => Err(ProblemType::BadPublicKey
                .with("the key must be RSA with 2048 to 8192 bits, ECDSA on P-256 or P-384, or Ed25519")),
        }
    }

    /// Whether this is the key in a `SubjectPublicKeyInfo`.
    pub fn is_key_in(&self, der: &[u8]) -> bool {
        PublicKey::from_der(der).is_ok_and(|key| key.canonical_jwk() == self.0)
    }

    /// The thumbprint of RFC 7638.
    pub fn thumbprint(&self) -> String {
        encode(&sha256(&self.0))
    }

    fn public_key(&self) -> Option<PublicKey> {
        PublicKey::from_jwk_value(&serde_json::from_str(&self.0).ok()?)
    }
}

impl SignedRequest {
    pub fn parse(json: &[u8]) -> Result<Self, Problem> {
        let (header, signature) = parse_json::<Envelope>("the JWS", json)?.open()?;
        let algorithm: Algorithm = header.alg.parse().map_err(|error| {
            ProblemType::BadSignatureAlgorithm.with(format!("the JWS algorithm is not supported: {error}"))
        })?;
        let signer = match (header.jwk, header.kid) {
            (Some(jwk), None) => Signer::Key(AccountKey::from_jwk(&jwk)?),
            (None, Some(url)) => Signer::Account(url),
            _ => return Err(Problem::malformed("the JWS header needs either jwk or kid")),
        };
        Ok(Self {
            signer,
            nonce: header.nonce,
            algorithm,
            signature,
        })
    }

    /// Checks that `key` signed this request for `url`.
    pub fn verify(self, key: &AccountKey, url: &str) -> Result<Payload, Problem> {
        let jws = &self.signature.jws;
        let is_valid = key.public_key().is_some_and(|key| {
            key.verify_signature(self.algorithm, jws.signing_input.as_bytes(), &jws.signature)
        });
        if !is_valid {
            return Err(Problem::malformed("the JWS signature is invalid"));
        }
        self.signature.into_payload(url)
    }
}

impl Payload {
    /// Whether the request is a POST-as-GET.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        parse_json("the payload", &self.0)
    }

    #[cfg(test)]
    pub(crate) fn unverified(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

impl BindingKey {
    /// The prefix is Vault's, which secret scanners know. It is base64url too, and clients decode it with the rest.
    pub fn generate() -> Self {
        let random_bytes = Zeroizing::new(rand::random::<[u8; 32]>());
        let random_text = Zeroizing::new(encode(&random_bytes[..]));
        Self(["vault-eab-0-", random_text.as_str()].concat())
    }
}

impl BindingProof {
    pub(crate) fn parse(jws: &Value) -> Result<Self, Problem> {
        let envelope =
            Envelope::deserialize(jws).map_err(|error| json_error("externalAccountBinding", &error))?;
        let (header, signature) = envelope.open()?;
        let algorithm = match header.alg.as_str() {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => {
                return Err(Problem::malformed(
                    "externalAccountBinding must use HS256, HS384 or HS512",
                ));
            }
        };
        let (Some(key_id), None, None) = (header.kid, header.nonce, header.jwk) else {
            return Err(Problem::malformed(
                "externalAccountBinding needs a kid, and no nonce or jwk",
            ));
        };
        Ok(Self {
            key_id,
            jws: jws.clone(),
            algorithm,
            signature,
        })
    }

    /// Checks that the owner of `key` signed `account_key` for `url`.
    pub fn verify(self, key: &BindingKey, account_key: &AccountKey, url: &str) -> Result<(), Problem> {
        let mac_key = Zeroizing::new(decode("the binding key", &key.0)?);
        let jws = &self.signature.jws;
        if hmac::verify(
            &hmac::Key::new(self.algorithm, &mac_key),
            jws.signing_input.as_bytes(),
            &jws.signature,
        )
        .is_err()
        {
            return Err(Self::rejection());
        }
        let jwk: Value = self.signature.into_payload(url)?.parse()?;
        if AccountKey::from_jwk(&jwk)? != *account_key {
            return Err(Problem::unauthorized(
                "externalAccountBinding is for another account key",
            ));
        }
        Ok(())
    }

    /// The one error for a wrong MAC and for a key that does not exist.
    pub fn rejection() -> Problem {
        Problem::unauthorized(
            "the key of externalAccountBinding is wrong, unknown, already used or for another directory",
        )
    }
}

impl Envelope {
    fn open(self) -> Result<(ProtectedHeader, Signature), Problem> {
        let jws = Jws::from_parts(&self.protected, &self.payload, &self.signature)
            .map_err(|error| Problem::malformed(error.to_string()))?;
        let header: ProtectedHeader = parse_json("the JWS header", &jws.header)?;
        if header.crit.is_some() || header.b64.is_some() {
            return Err(Problem::malformed("the JWS header must not have crit or b64"));
        }
        let signature = Signature {
            url: header.url.clone(),
            jws,
        };
        Ok((header, signature))
    }
}

impl Signature {
    fn into_payload(self, url: &str) -> Result<Payload, Problem> {
        if self.url != url {
            return Err(Problem::unauthorized(format!(
                "the url in the JWS header must be {url}"
            )));
        }
        Ok(Payload(self.jws.payload.to_vec()))
    }
}

fn parse_json<T: DeserializeOwned>(what: &str, json: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(json).map_err(|error| json_error(what, &error))
}

fn json_error(what: &str, error: &serde_json::Error) -> Problem {
    Problem::malformed(format!("{what} is invalid: {error}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    pub(crate) const URL: &str = "https://ca.test/acme/new-account";

    fn key_pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    pub(crate) fn jwk(seed: u8) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "x": encode(key_pair(seed).public_key().as_ref())})
    }

    fn envelope(header: &Value, payload: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> Value {
        let (protected, payload) = (encode(header.to_string().as_bytes()), encode(payload.as_bytes()));
        let signature = encode(&sign(format!("{protected}.{payload}").as_bytes()));
        json!({"protected": protected, "payload": payload, "signature": signature})
    }

    pub(crate) fn signed(seed: u8, header: &Value, payload: &str) -> Value {
        envelope(header, payload, |message| {
            key_pair(seed).sign(message).as_ref().to_vec()
        })
    }

    pub(crate) fn binding(mac_key: &[u8], url: &str, seed: u8) -> Value {
        let (header, key) = (
            json!({"alg": "HS256", "kid": "id", "url": url}),
            hmac::Key::new(hmac::HMAC_SHA256, mac_key),
        );
        envelope(&header, &jwk(seed).to_string(), |message| {
            hmac::sign(&key, message).as_ref().to_vec()
        })
    }

    #[test]
    fn a_request_needs_the_right_key_url_and_header() {
        let verify = |seed, member: &str, value: Value| {
            let mut header = json!({"alg": "EdDSA", "url": URL, "jwk": jwk(1)});
            header[member] = value;
            let request = SignedRequest::parse(signed(seed, &header, "{}").to_string().as_bytes());
            let payload = request.and_then(|request| request.verify(&AccountKey::from_jwk(&jwk(1))?, URL));
            payload.err().map(|problem| problem.kind)
        };
        assert_eq!(verify(1, "nonce", json!("n")), None);
        for (seed, member, value, kind) in [
            (2, "nonce", json!("n"), ProblemType::Malformed),
            (
                1,
                "url",
                json!("https://ca.test/other"),
                ProblemType::Unauthorized,
            ),
            (1, "alg", json!("none"), ProblemType::BadSignatureAlgorithm),
            (1, "alg", json!("HS256"), ProblemType::BadSignatureAlgorithm),
            (1, "alg", json!("ES256"), ProblemType::Malformed),
            (1, "kid", json!("account"), ProblemType::Malformed),
            (1, "crit", json!(["b64"]), ProblemType::Malformed),
            (
                1,
                "jwk",
                json!({"kty": "oct", "k": "AA"}),
                ProblemType::BadPublicKey,
            ),
        ] {
            assert_eq!(verify(seed, member, value), Some(kind), "{member}");
        }
    }

    #[test]
    fn a_binding_is_for_one_key_and_url() {
        let account_key = AccountKey::from_jwk(&jwk(1)).unwrap();
        let is_valid = |jws| {
            BindingProof::parse(&jws)
                .unwrap()
                .verify(&BindingKey(encode(b"key")), &account_key, URL)
                .is_ok()
        };
        assert!(is_valid(binding(b"key", URL, 1)));
        assert!(!is_valid(binding(b"other", URL, 1)));
        assert!(!is_valid(binding(b"key", "https://ca.test/other", 1)));
        assert!(!is_valid(binding(b"key", URL, 2)));
    }

    /// The example of RFC 8037, appendix A.3.
    #[test]
    fn the_thumbprint_covers_only_the_required_members() {
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        let key = AccountKey::from_jwk(&json!({"x": x, "kid": "a", "kty": "OKP", "crv": "Ed25519"})).unwrap();
        assert_eq!(key.thumbprint(), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");
    }
}
