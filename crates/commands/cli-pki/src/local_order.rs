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
        })
    }

    /// Generates a key that the role accepts. `send` posts the fields to `sign/ROLE`. Returns its response, and the key in PEM.
    pub async fn sign<T, F: Future<Output = Result<T, CliError>>>(
        &mut self,
        send: impl Fn(Value) -> F,
    ) -> Result<(T, Zeroizing<String>), CliError> {
        let mut rejections = 0;
        loop {
            let (key, fields) = self.generate().await?;
            match send(fields).await {
                Err(error) if rejections < KEY_REJECTIONS_MAX && self.adopt_required_key(&error) => {
                    rejections += 1;
                }
                response => return Ok((response?, key)),
            }
        }
    }

    /// A new private key in PEM, and the fields of the request.
    async fn generate(&self) -> Result<(Zeroizing<String>, Value), CliError> {
        let names = Names::parse(&self.names)?;
        let (key, mut fields) = names.with_new_key(self.key_type).await?;
        if let Some(ttl_s) = self.ttl_s {
            fields["ttl"] = format!("{ttl_s}s").into();
        }
        Ok((key, fields))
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
