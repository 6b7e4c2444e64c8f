//! The parameters of a request for credentials, checked against its role.

use crate::{
    names::NameKind,
    roles::{CredentialType, Role},
};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    query,
};
use serde_json::{Map, Value};
use std::time::Duration;
use zeroize::Zeroizing;

const FIELDS: [Field; 4] = [
    field(
        "ttl",
        Kind::Duration,
        "How long the credentials are valid. STS requires at least 15 minutes.",
    ),
    field(
        "role_arn",
        Kind::Text,
        "The IAM role to assume. It is required if the role has several.",
    ),
    field(
        "role_session_name",
        Kind::Text,
        "The name of an assumed role's session. The default comes from username_template.",
    ),
    field(
        "mfa_code",
        Kind::Text,
        "The current code of the role's MFA device.",
    ),
];

/// The fields of a `POST`, and the same in the query of a `GET`.
pub(super) fn fields() -> Vec<Field> {
    [FIELDS, FIELDS.map(Field::in_query)].concat()
}

pub(super) fn fields_in_query(query: Option<&str>) -> Result<Fields, VaultError> {
    let member = |field: &Field| Some((field.name.to_owned(), query::parameter(query, field.name)?.into()));
    let members: Map<String, Value> = FIELDS.iter().filter_map(member).collect();
    Fields::read(Value::Object(members).to_string().as_bytes())
}

/// The strings are empty if they do not apply.
pub(super) struct CredentialRequest {
    pub(super) ttl: Option<Duration>,
    /// One of the role's.
    pub(super) role_arn: String,
    pub(super) session_name: String,
    pub(super) mfa_code: Zeroizing<String>,
    pub(super) warnings: Vec<String>,
}

impl CredentialRequest {
    pub(super) fn parse(fields: &Fields, role: &Role) -> Result<Self, VaultError> {
        let assumes_role = role.credential_type()? == CredentialType::AssumedRole;
        let has_mfa = !role.mfa_serial_number.is_empty();
        let text = |name, applies: bool, requirement: &str| match fields.string(name)?.unwrap_or_default() {
            text if text.is_empty() || applies => Ok(text),
            _ => Err(VaultError::field(
                name,
                format!("it needs a role with {requirement}"),
            )),
        };
        let role_arn = text("role_arn", assumes_role, "credential_type assumed_role")?;
        let session_name = text("role_session_name", assumes_role, "credential_type assumed_role")?;
        if !session_name.is_empty() {
            NameKind::Iam
                .check(&session_name)
                .map_err(|rule| VaultError::field("role_session_name", rule))?;
        }
        let mfa_code = text("mfa_code", has_mfa, "mfa_serial_number")?;
        // AWS would quote a malformed code in its error.
        if has_mfa && !(mfa_code.len() == 6 && mfa_code.bytes().all(|byte| byte.is_ascii_digit())) {
            return Err(VaultError::field(
                "mfa_code",
                "the role requires the six digits of its MFA device",
            ));
        }
        Ok(Self {
            ttl: Some(fields.lifetime("ttl")?).filter(|ttl| !ttl.is_zero()),
            role_arn: if assumes_role {
                select_arn(role, &role_arn)?
            } else {
                String::new()
            },
            session_name: session_name.to_string(),
            mfa_code,
            warnings: fields.warnings(&FIELDS),
        })
    }
}

fn select_arn(role: &Role, requested_arn: &str) -> Result<String, VaultError> {
    match (role.role_arns.as_slice(), requested_arn) {
        ([], _) => Err(invalid("the role has no role_arns")),
        ([arn], "") => Ok(arn.clone()),
        (_, "") => Err(VaultError::field(
            "role_arn",
            "it is required, because the role has several role_arns",
        )),
        (arns, arn) if arns.iter().any(|allowed_arn| allowed_arn == arn) => Ok(arn.to_owned()),
        _ => Err(VaultError::field(
            "role_arn",
            "it is not one of the role's role_arns",
        )),
    }
}
