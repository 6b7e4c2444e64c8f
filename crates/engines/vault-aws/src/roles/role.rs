//! A role's settings, and which of them suit each credential type.

use super::codecs::{PolicyDocument, Tags};
use crate::users::TAG_PREFIX;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_types::plaintext;
use conclave_vault::{
    errors::VaultError,
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Codec, Millis, Text, Texts},
        field, setting,
    },
    history,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The number of ARNs or groups in a list. AWS allows fewer policies and groups, by quotas that it enforces itself.
const LIST_ITEMS_MAX: usize = 200;
/// The longest ARN that AWS accepts. Its other identifiers are shorter.
const TEXT_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CredentialType {
    IamUser,
    AssumedRole,
    FederationToken,
    SessionToken,
}

impl CredentialType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IamUser => "iam_user",
            Self::AssumedRole => "assumed_role",
            Self::FederationToken => "federation_token",
            Self::SessionToken => "session_token",
        }
    }
}

const TYPE_RULE: &str = "it must be assumed_role, federation_token, session_token or iam_user";

impl Codec for CredentialType {
    type Stored = Option<Self>;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Option<Self>>, VaultError> {
        let credential_type = fields
            .deserialized(name, "")
            .map_err(|_| VaultError::field(name, TYPE_RULE))?;
        Ok(credential_type.map(Some))
    }

    fn render(credential_type: &Option<Self>) -> Value {
        json!(credential_type)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    credential_type: Option<CredentialType>,
    pub(crate) role_arns: Vec<String>,
    pub(crate) policy_arns: Vec<String>,
    pub(crate) policy_document: String,
    pub(crate) iam_groups: Vec<String>,
    pub(crate) iam_tags: BTreeMap<String, String>,
    pub(crate) session_tags: BTreeMap<String, String>,
    pub(crate) external_id: String,
    pub(crate) default_sts_ttl_ms: u64,
    pub(crate) max_sts_ttl_ms: u64,
    pub(crate) user_path: String,
    pub(crate) permissions_boundary_arn: String,
    pub(crate) mfa_serial_number: String,
}

impl Record for Role {
    const KIND: &'static str = "aws role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::named_view("role", "roles", name, SETTINGS.writable(self))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

pub(super) const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        "credential_type",
        CredentialType,
        Role.credential_type,
        "assumed_role, federation_token, session_token or iam_user. Only iam_user credentials can be revoked."
    )
    .one_of(&["assumed_role", "federation_token", "session_token", "iam_user"])
    .required(),
    setting!(
        "role_arns",
        Texts,
        Role.role_arns,
        "The IAM roles that callers may assume."
    )
    .null_if_empty(),
    setting!(
        "policy_arns",
        Texts,
        Role.policy_arns,
        "Managed policies, which are attached to a user or limit a session."
    )
    .null_if_empty(),
    setting!(
        "policy_document",
        PolicyDocument,
        Role.policy_document,
        "A policy in JSON, which is attached to a user or limits a session."
    ),
    setting!(
        "iam_groups",
        Texts,
        Role.iam_groups,
        "IAM groups that a user joins, or whose policies limit a session."
    )
    .null_if_empty(),
    setting!("iam_tags", Tags, Role.iam_tags, "The tags of a user.").null_if_empty(),
    setting!(
        "session_tags",
        Tags,
        Role.session_tags,
        "The tags of an assumed role's session."
    )
    .null_if_empty(),
    setting!(
        "external_id",
        Text,
        Role.external_id,
        "The external ID that the IAM role's trust policy requires."
    ),
    setting!(
        "default_sts_ttl",
        Millis,
        Role.default_sts_ttl_ms,
        "The TTL of STS credentials if the request has none. 0 means one hour."
    ),
    setting!(
        "max_sts_ttl",
        Millis,
        Role.max_sts_ttl_ms,
        "The maximum TTL of STS credentials. 0 means the mount's."
    ),
    setting!(
        "user_path",
        Text,
        Role.user_path,
        "The IAM path of a user, such as /conclave/."
    ),
    setting!(
        "permissions_boundary_arn",
        Text,
        Role.permissions_boundary_arn,
        "The permissions boundary of a user."
    ),
    setting!(
        "mfa_serial_number",
        Text,
        Role.mfa_serial_number,
        "The MFA device whose code a request for a session token must have."
    ),
    Setting::unstored(
        field(
            "arn",
            Kind::Text,
            "Use credential_type with role_arns or policy_arns.",
        )
        .rejected(),
    ),
    Setting::unstored(field("policy", Kind::Text, "Use credential_type with policy_document.").rejected()),
]);

impl Role {
    pub(crate) fn credential_type(&self) -> Result<CredentialType, VaultError> {
        self.credential_type
            .ok_or_else(|| VaultError::field("credential_type", TYPE_RULE))
    }

    pub(super) fn validate(&self) -> Result<(), VaultError> {
        self.check_applicability()?;
        self.check_sizes()?;
        if self.max_sts_ttl_ms != 0 && self.default_sts_ttl_ms > self.max_sts_ttl_ms {
            return Err(VaultError::field(
                "default_sts_ttl",
                "it is longer than max_sts_ttl",
            ));
        }
        let path = &self.user_path;
        let is_path = path.starts_with('/') && path.ends_with('/') && path.len() <= 512;
        if !(path.is_empty() || is_path && path.bytes().all(|byte| byte.is_ascii_graphic())) {
            let rule = "it must start and end with /, and have up to 512 printable ASCII characters";
            return Err(VaultError::field("user_path", rule));
        }
        let boundary = &self.permissions_boundary_arn;
        if !(boundary.is_empty() || boundary.starts_with("arn:") && boundary.contains(":policy/")) {
            return Err(VaultError::field(
                "permissions_boundary_arn",
                "it must be the ARN of an IAM policy",
            ));
        }
        // IAM compares the keys of a user's tags without regard to case.
        if self
            .iam_tags
            .keys()
            .any(|key| key.to_lowercase().starts_with(TAG_PREFIX))
        {
            return Err(VaultError::field(
                "iam_tags",
                format!("keys that start with {TAG_PREFIX} are reserved"),
            ));
        }
        Ok(())
    }

    /// Rejects the settings that the credential type would ignore.
    fn check_applicability(&self) -> Result<(), VaultError> {
        use CredentialType::{AssumedRole, FederationToken, IamUser, SessionToken};
        const WITH_POLICIES: &[CredentialType] = &[IamUser, AssumedRole, FederationToken];
        const STS: &[CredentialType] = &[AssumedRole, FederationToken, SessionToken];
        let credential_type = self.credential_type()?;
        let settings: [(&'static str, bool, &[CredentialType]); 12] = [
            ("role_arns", self.role_arns.is_empty(), &[AssumedRole]),
            ("session_tags", self.session_tags.is_empty(), &[AssumedRole]),
            ("external_id", self.external_id.is_empty(), &[AssumedRole]),
            ("policy_arns", self.policy_arns.is_empty(), WITH_POLICIES),
            ("policy_document", self.policy_document.is_empty(), WITH_POLICIES),
            ("iam_groups", self.iam_groups.is_empty(), WITH_POLICIES),
            ("default_sts_ttl", self.default_sts_ttl_ms == 0, STS),
            ("max_sts_ttl", self.max_sts_ttl_ms == 0, STS),
            ("iam_tags", self.iam_tags.is_empty(), &[IamUser]),
            ("user_path", self.user_path.is_empty(), &[IamUser]),
            (
                "permissions_boundary_arn",
                self.permissions_boundary_arn.is_empty(),
                &[IamUser],
            ),
            (
                "mfa_serial_number",
                self.mfa_serial_number.is_empty(),
                &[SessionToken],
            ),
        ];
        for (name, is_empty, credential_types) in settings {
            if !is_empty && !credential_types.contains(&credential_type) {
                let reason = format!("it does not apply to credential_type {}", credential_type.name());
                return Err(VaultError::field(name, reason));
            }
        }
        Ok(())
    }

    fn check_sizes(&self) -> Result<(), VaultError> {
        let lists = [
            ("role_arns", &self.role_arns),
            ("policy_arns", &self.policy_arns),
            ("iam_groups", &self.iam_groups),
        ];
        for (name, items) in lists {
            if items.len() > LIST_ITEMS_MAX
                || items
                    .iter()
                    .any(|item| !(1..=TEXT_BYTES_MAX).contains(&item.len()))
            {
                let rule = format!("it can have {LIST_ITEMS_MAX} items of 1 to {TEXT_BYTES_MAX} bytes");
                return Err(VaultError::field(name, rule));
            }
        }
        let texts = [
            ("external_id", &self.external_id),
            ("permissions_boundary_arn", &self.permissions_boundary_arn),
            ("mfa_serial_number", &self.mfa_serial_number),
        ];
        match texts.into_iter().find(|(_, text)| text.len() > TEXT_BYTES_MAX) {
            Some((name, _)) => Err(VaultError::field(
                name,
                format!("it has more than {TEXT_BYTES_MAX} bytes"),
            )),
            None => Ok(()),
        }
    }
}
