//! Validates the request fields that entities and groups share.

use super::{
    super::{
        call::Call,
        errors::{VaultError, invalid},
        fields::{Field, Fields, Kind, codec::Codec, field},
        policies::ROOT,
        tokens,
    },
    entity::Entity,
    login::NAME_BYTES_MAX,
};
use conclave_service::operations::OperationError;
use conclave_types::grants::Principal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const CERTIFICATES_MAX: usize = 16;
const POLICIES_MAX: usize = 1_024;
const POLICY_BYTES_MAX: usize = 512;

pub(super) const EXTERNAL_ID: Field = field(
    "external_id",
    Kind::Text,
    "There is no SCIM provisioning, so it is not stored.",
)
.without_effect();
pub(super) const SCIM_CLIENT_ID: Field = field(
    "scim_client_id",
    Kind::Text,
    "There are no SCIM clients that could own a record.",
)
.rejected();

/// The same fields for a route whose path selects the record, so that the `overridden` ones are not read.
pub(super) fn with_path_parameters(overridden: &[&str], mut fields: Vec<Field>) -> Vec<Field> {
    for body_field in fields.iter_mut().filter(|field| overridden.contains(&field.name)) {
        *body_field = field(
            body_field.name,
            body_field.kind,
            "Not read: the path selects the record.",
        )
        .informational();
    }
    fields
}

/// Parses a name or ID that is safe to put in an audit entry. An empty one counts as missing.
pub(super) fn parse_name(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
    let text = fields.string(name)?.map(|text| text.to_string());
    let text = text.filter(|text| !text.is_empty());
    if text.as_deref().is_some_and(|text| !is_valid_name(text)) {
        let reason = format!("it has more than {NAME_BYTES_MAX} bytes, or control characters");
        return Err(VaultError::field(name, reason));
    }
    Ok(text)
}

/// Whether this is a valid name for an entity, alias or group.
pub(super) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)
}

/// Normalizes and checks the policy names in the request field `name`.
pub(super) fn clean_policies(policies: Vec<String>, name: &'static str) -> Result<Vec<String>, VaultError> {
    let policies = tokens::cleaned_policies(policies);
    if policies.iter().any(|policy| policy == ROOT) {
        return Err(invalid("policies cannot contain root"));
    }
    if policies.len() > POLICIES_MAX || policies.iter().any(|policy| policy.len() > POLICY_BYTES_MAX) {
        let reason = "it has more than 1024 policies, or a name with more than 512 bytes";
        return Err(VaultError::field(name, reason));
    }
    Ok(policies)
}

pub(super) fn check_certificate_principals(principals: &BTreeSet<String>) -> Result<(), &'static str> {
    let is_valid = |text: &String| {
        let principal = text.parse::<Principal>();
        principal.is_ok_and(|principal| principal.kind().is_certificate())
    };
    match principals.len() <= CERTIFICATES_MAX && principals.iter().all(is_valid) {
        true => Ok(()),
        false => {
            Err("an entity can have 16 certificate principals, which start with cn:, email:, dns: or uri:")
        }
    }
}

/// A link lets the entity's editors lock a certificate out of the whole cluster, so it needs the permission that revokes one.
pub(super) fn check_new_certificates(
    call: &Call,
    before: Option<&Entity>,
    after: &Entity,
) -> Result<(), OperationError> {
    let is_linked =
        |principal: &String| before.is_some_and(|before| before.certificate_principals.contains(principal));
    match after.certificate_principals.iter().all(is_linked) || call.bearer.may_operate() {
        true => Ok(()),
        false => Err(OperationError::Invalid(
            "certificate_principals: adding one needs the permission `operate`".to_owned(),
        )),
    }
}

pub(super) fn check_member_ends(
    ends: &BTreeMap<String, u64>,
    members: &BTreeSet<String>,
) -> Result<(), &'static str> {
    /// The end of the year 9999, the last that RFC 3339 can express.
    const END_MS_MAX: u64 = 253_402_300_799_999;
    match ends
        .iter()
        .all(|(id, ends_ms)| members.contains(id) && *ends_ms <= END_MS_MAX)
    {
        true => Ok(()),
        false => {
            Err("member_ends_ms has an ID that is not in member_entity_ids, or a time after the year 9999")
        }
    }
}

/// The principals of an entity's client certificates.
pub(super) struct CertificatePrincipals;

impl Codec for CertificatePrincipals {
    type Stored = BTreeSet<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<BTreeSet<String>>, VaultError> {
        let principals = fields.strings(name)?.map(BTreeSet::from_iter);
        if let Some(principals) = &principals {
            check_certificate_principals(principals).map_err(|reason| VaultError::field(name, reason))?;
        }
        Ok(principals)
    }

    fn render(stored_value: &BTreeSet<String>) -> Value {
        json!(stored_value)
    }
}

/// The policies of an entity or a group.
pub(super) struct Policies;

impl Codec for Policies {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        let policies = fields.strings(name)?;
        policies
            .map(|policies| clean_policies(policies, name))
            .transpose()
    }

    fn render(stored_value: &Vec<String>) -> Value {
        json!(stored_value)
    }
}
