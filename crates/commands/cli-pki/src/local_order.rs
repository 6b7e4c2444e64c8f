//! The request and response of `sign/ROLE` for a key that is generated here, for `pki issue` and `run --certificate`.

use crate::{
    certificate::Certificate,
    issue::{IssueResponse, LocalKeyType, Names},
};
use conclave_cli_io::CliError;
use conclave_client::KeyedAnswer;
use conclave_key_algorithms::KeyType;
use conclave_vault_client::{Phrase, required_key};
use conclave_x509::KeyKind;
use futures::{FutureExt, future::BoxFuture};
use serde_json::Value;
use zeroize::Zeroizing;

/// A role rejects a key for its type first, and then for its size.
const KEY_REJECTIONS_MAX: usize = 2;

/// What each certificate is requested with.
pub struct LocalOrder {
    names: Vec<String>,
    /// The user's choice, or what the role last required.
    key_type: Option<KeyType>,
    is_key_type_fixed: bool,
    ttl_s: Option<u64>,
    /// How many keys in a row the role has rejected.
    rejections: usize,
}

/// A new private key, and the request for its certificate.
pub struct LocalKey {
    pub pem: Zeroizing<String>,
    /// The fields of `sign/ROLE`.
    pub fields: Value,
}

/// A response of `sign/ROLE`.
pub struct SignedCertificate {
    pub serial_number: String,
    pub not_before_s: i64,
    pub not_after_s: i64,
    /// In RFC 3339.
    pub not_after: String,
    /// What a server presents, in PEM.
    pub with_intermediates: String,
    /// The issuer and the CAs above it, in PEM.
    pub ca_chain: String,
    pub warnings: Vec<String>,
}

impl LocalOrder {
    pub fn new(
        common_name: Option<&str>,
        alt_names: &[String],
        key_type: Option<LocalKeyType>,
        ttl_s: Option<u64>,
    ) -> Result<Self, CliError> {
        let mut names = Vec::from_iter(common_name.map(str::to_owned));
        names.extend(alt_names.iter().filter(|name| common_name != Some(name)).cloned());
        let first_name = Names::parse(&names)?.common_name;
        if let Some(name) = common_name.filter(|_| first_name.is_none()) {
            return Err(CliError::Usage(format!(
                "a common name is a DNS name or email address of at most 64 characters; give {name:?} as --alt-name"
            )));
        }
        Ok(Self {
            names,
            key_type: key_type.map(LocalKeyType::key_type),
            is_key_type_fixed: key_type.is_some(),
            ttl_s,
            rejections: 0,
        })
    }

    /// Generates a key that the role accepts. `send` posts the fields to `sign/ROLE`. Returns its response, and the key in PEM.
    pub async fn sign<T, F: Future<Output = Result<T, CliError>>>(
        &mut self,
        send: impl Fn(Value) -> F,
    ) -> Result<(T, Zeroizing<String>), CliError> {
        loop {
            let LocalKey { pem, fields } = self.generate().await?;
            let response = send(fields).await;
            if !self.needs_new_key(response.as_ref().err()) {
                return Ok((response?, pem));
            }
        }
    }

    /// Generates a key. After the first poll, an RSA key progresses on another thread until the future is dropped.
    pub fn generate(&self) -> BoxFuture<'static, Result<LocalKey, CliError>> {
        let (names, key_type, ttl_s) = (self.names.clone(), self.key_type, self.ttl_s);
        async move {
            let names = Names::parse(&names)?;
            let (pem, mut fields) = names.with_new_key(key_type).await?;
            if let Some(ttl_s) = ttl_s {
                fields["ttl"] = format!("{ttl_s}s").into();
            }
            Ok(LocalKey { pem, fields })
        }
        .boxed()
    }

    /// Takes the outcome of each request of `sign/ROLE`, and returns whether to repeat it with a new key.
    pub fn needs_new_key(&mut self, error: Option<&CliError>) -> bool {
        let is_rejected =
            self.rejections < KEY_REJECTIONS_MAX && error.is_some_and(|error| self.adopt_required_key(error));
        self.rejections = if is_rejected { self.rejections + 1 } else { 0 };
        is_rejected
    }

    /// Adopts the type of key that an error of `sign/ROLE` names, because a token that may sign often cannot read the role.
    /// Returns whether it did.
    fn adopt_required_key(&mut self, error: &CliError) -> bool {
        let message = error.to_string();
        let Some(requirement) = required_key(&message).filter(|_| !self.is_key_type_fixed) else {
            return false;
        };
        let key_type = match requirement.parse::<u32>() {
            // No size is valid for both.
            Ok(bits) => KeyKind::Ec.key_type(bits).or(KeyKind::Rsa.key_type(bits)),
            Err(_) => KeyKind::parse(requirement).and_then(|kind| kind.key_type(0)),
        };
        self.key_type = key_type.ok();
        self.key_type.is_some()
    }
}

impl SignedCertificate {
    pub fn from_response(response: &KeyedAnswer) -> Result<Self, CliError> {
        let data: IssueResponse = response.data()?;
        let (certificate, with_intermediates) = data.chain()?;
        let issuers = data.ca_chain.iter().flatten();
        let ca_chain = issuers.map(|issuer| Certificate::from_pem(issuer).map(|issuer| issuer.pem));
        let mut warnings = response.vault().warnings();
        warnings.retain(|warning| !Phrase::CsrNamesWarning.is_in(warning));
        Ok(Self {
            serial_number: certificate.serial_number,
            not_before_s: certificate.not_before_s,
            not_after_s: certificate.not_after_s,
            not_after: certificate.not_after,
            with_intermediates,
            ca_chain: ca_chain.collect::<Result<_, _>>()?,
            warnings,
        })
    }
}
