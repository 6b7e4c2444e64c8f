//! The payloads that clients send. Unknown members are ignored, as RFC 8555 requires.

use crate::{
    AccountKey, BindingProof, CertificateId, Identifier, Payload, Problem, ProblemType, SignedRequest,
    Signer, decode,
};
use serde::Deserialize;
use serde_json::Value;

const CONTACTS_MAX: usize = 16;
const CONTACT_LIMIT_BYTES: usize = 261;
const IDENTIFIERS_MAX: usize = 100;
/// For all identifiers of an order together, because anonymous callers can have many orders stored.
const IDENTIFIERS_LIMIT_BYTES: usize = 8 << 10;

pub struct NewAccount {
    pub contacts: Vec<String>,
    pub only_return_existing: bool,
    pub binding: Option<BindingProof>,
}

#[derive(Default)]
pub struct AccountUpdate {
    pub contacts: Option<Vec<String>>,
    pub deactivates: bool,
}

pub struct NewOrder {
    /// In the client's order, without duplicates.
    pub identifiers: Vec<Identifier>,
    /// The ID of the certificate that is renewed.
    pub replaces: Option<String>,
}

/// The members of the messages about accounts and authorizations.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AccountFields {
    contact: Option<Vec<String>>,
    only_return_existing: Option<bool>,
    external_account_binding: Option<Value>,
    status: Option<String>,
}

impl NewAccount {
    pub fn parse(payload: &Payload) -> Result<Self, Problem> {
        let fields: AccountFields = payload.parse()?;
        let binding = fields.external_account_binding.as_ref().map(BindingProof::parse);
        Ok(Self {
            contacts: check_contacts(fields.contact.unwrap_or_default())?,
            only_return_existing: fields.only_return_existing.unwrap_or_default(),
            binding: binding.transpose()?,
        })
    }
}

impl AccountUpdate {
    pub fn parse(payload: &Payload) -> Result<Self, Problem> {
        if payload.is_empty() {
            return Ok(Self::default());
        }
        let fields: AccountFields = payload.parse()?;
        Ok(Self {
            contacts: fields.contact.map(check_contacts).transpose()?,
            deactivates: fields.status.as_deref() == Some("deactivated"),
        })
    }
}

impl NewOrder {
    pub fn parse(payload: &Payload) -> Result<Self, Problem> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct OrderFields {
            identifiers: Vec<IdentifierFields>,
            not_before: Option<String>,
            not_after: Option<String>,
            replaces: Option<String>,
            profile: Option<String>,
        }
        #[derive(Deserialize)]
        struct IdentifierFields {
            r#type: String,
            value: String,
        }
        let fields: OrderFields = payload.parse()?;
        let is_set = |text: &String| !text.is_empty();
        if [&fields.not_before, &fields.not_after, &fields.profile]
            .into_iter()
            .flatten()
            .any(is_set)
        {
            return Err(Problem::malformed(
                "notBefore, notAfter and profile are not supported; the directory's role decides",
            ));
        }
        let size_bytes: usize = fields
            .identifiers
            .iter()
            .map(|identifier| identifier.value.len())
            .sum();
        if !(1..=IDENTIFIERS_MAX).contains(&fields.identifiers.len()) || size_bytes > IDENTIFIERS_LIMIT_BYTES
        {
            return Err(Problem::malformed(format!(
                "an order has 1 to {IDENTIFIERS_MAX} identifiers, of at most {IDENTIFIERS_LIMIT_BYTES} bytes together"
            )));
        }
        let mut identifiers = Vec::new();
        for identifier in &fields.identifiers {
            let identifier = Identifier::parse(&identifier.r#type, &identifier.value)?;
            if !identifiers.contains(&identifier) {
                identifiers.push(identifier);
            }
        }
        let replaces = fields.replaces.filter(is_set);
        replaces.as_deref().map(CertificateId::parse).transpose()?;
        Ok(Self {
            identifiers,
            replaces,
        })
    }
}

/// Whether a request to an authorization deactivates it.
pub fn deactivates_authorization(payload: &Payload) -> Result<bool, Problem> {
    if payload.is_empty() {
        return Ok(false);
    }
    match payload.parse::<AccountFields>()?.status.as_deref() {
        None => Ok(false),
        Some("deactivated") => Ok(true),
        Some(_) => Err(Problem::malformed(
            "an authorization's status can only be set to deactivated",
        )),
    }
}

/// Whether a request to a challenge starts its validation.
pub fn starts_validation(payload: &Payload) -> Result<bool, Problem> {
    if !payload.is_empty() {
        payload.parse::<serde_json::Map<String, Value>>()?;
    }
    Ok(!payload.is_empty())
}

/// The DER of the certificate request that finalizes an order.
pub fn certificate_request(payload: &Payload) -> Result<Vec<u8>, Problem> {
    #[derive(Deserialize)]
    struct FinalizeFields {
        csr: String,
    }
    decode("csr", &payload.parse::<FinalizeFields>()?.csr)
}

/// The DER of the certificate to revoke, and the code of the reason.
pub fn revocation(payload: &Payload) -> Result<(Vec<u8>, u8), Problem> {
    #[derive(Deserialize)]
    struct RevocationFields {
        certificate: String,
        reason: Option<i64>,
    }
    let fields: RevocationFields = payload.parse()?;
    // The other reasons are for a CA to give, or suspend a certificate.
    let reason = u8::try_from(fields.reason.unwrap_or_default());
    let Ok(reason @ (0 | 1 | 3 | 4 | 5 | 9)) = reason else {
        return Err(ProblemType::BadRevocationReason.with("the reason must be 0, 1, 3, 4, 5 or 9"));
    };
    Ok((decode("certificate", &fields.certificate)?, reason))
}

/// The new key of a key change, which has signed that it replaces `old_key` in this account.
pub fn new_key(
    payload: &Payload,
    url: &str,
    account_url: &str,
    old_key: &AccountKey,
) -> Result<AccountKey, Problem> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct KeyChangeFields {
        account: String,
        old_key: Value,
    }
    let request = SignedRequest::parse(payload.as_bytes())?;
    let (Signer::Key(key), None) = (request.signer.clone(), &request.nonce) else {
        return Err(Problem::malformed("the inner JWS needs a jwk and no nonce"));
    };
    let fields: KeyChangeFields = request.verify(&key, url)?.parse()?;
    if fields.account != account_url || AccountKey::from_jwk(&fields.old_key)? != *old_key {
        return Err(Problem::malformed(
            "the inner JWS names another account or another old key",
        ));
    }
    Ok(key)
}

fn check_contacts(contacts: Vec<String>) -> Result<Vec<String>, Problem> {
    if contacts.len() > CONTACTS_MAX {
        return Err(
            ProblemType::InvalidContact.with(format!("an account has at most {CONTACTS_MAX} contacts"))
        );
    }
    for contact in &contacts {
        let Some(address) = contact.strip_prefix("mailto:") else {
            return Err(ProblemType::UnsupportedContact.with("a contact must start with mailto:"));
        };
        let has_parts = address
            .split_once('@')
            .is_some_and(|(user, host)| !user.is_empty() && !host.is_empty());
        let is_plain = address
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b",?<>\"\\".contains(&byte));
        if !has_parts || !is_plain || contact.len() > CONTACT_LIMIT_BYTES {
            return Err(ProblemType::InvalidContact.with("a contact must be one email address in ASCII"));
        }
    }
    Ok(contacts)
}
