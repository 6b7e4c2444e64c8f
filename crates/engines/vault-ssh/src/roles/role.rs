//! A role's settings. Lists are stored as the comma-separated text that was written, because Vault returns that.

use super::{
    key_limits::{KeyLengths, KeyLimits},
    maps::OptionMap,
};
use crate::{
    format::{RsaSignature, certificate::Options},
    issuers::DEFAULT,
    one_time_passwords,
};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_types::plaintext;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Flag, Millis, Text},
        field, setting,
    },
    history,
    logins::names::is_valid_name,
};
use conclave_vault_policy::is_template;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

const BACKDATING_DEFAULT_MS: u64 = 30_000;
const DEFAULT_ALGORITHM: &str = "default";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    key_type: String,
    pub(crate) issuer_ref: String,
    algorithm_signer: String,
    pub(super) allow_user_certificates: bool,
    pub(super) allow_host_certificates: bool,
    pub(super) allow_empty_principals: bool,
    pub(super) allowed_users: String,
    pub(super) allowed_users_template: bool,
    pub(super) default_user: String,
    pub(super) default_user_template: bool,
    pub(super) allowed_domains: String,
    pub(super) allowed_domains_template: bool,
    pub(super) allow_bare_domains: bool,
    pub(super) allow_subdomains: bool,
    pub(super) allowed_critical_options: String,
    pub(super) default_critical_options: Options,
    pub(super) allowed_extensions: String,
    pub(super) default_extensions: Options,
    pub(super) default_extensions_template: bool,
    pub(super) allow_user_key_ids: bool,
    pub(super) key_id_format: String,
    pub(super) allowed_user_key_lengths: KeyLimits,
    pub(super) ttl_ms: u64,
    pub(super) max_ttl_ms: u64,
    pub(crate) not_before_ms: u64,
    #[serde(skip_serializing_if = "conclave_types::is_default")]
    pub(crate) expiry_warning_ms: u64,
}

impl Record for Role {
    const KIND: &'static str = "ssh role";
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

const ONLY_FOR_PASSWORDS: &str = "It applies only to one-time passwords. The critical option source-address limits where a certificate can be used from.";

pub(super) const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        "key_type",
        Text,
        Role.key_type,
        "It must be ca. One-time passwords are not supported."
    )
    .required()
    .one_of(&["ca"]),
    setting!(
        "issuer_ref",
        Text,
        Role.issuer_ref,
        "The ID or name of the issuer that signs."
    )
    .default_json("\"default\""),
    setting!(
        "algorithm_signer",
        Text,
        Role.algorithm_signer,
        "How an RSA issuer signs. The default is rsa-sha2-256."
    )
    .default_json("\"default\"")
    .one_of(&[DEFAULT_ALGORITHM, "rsa-sha2-256", "rsa-sha2-512", "ssh-rsa"]),
    setting!(
        "allow_user_certificates",
        Flag,
        Role.allow_user_certificates,
        "Whether it signs the keys of users."
    ),
    setting!(
        "allow_host_certificates",
        Flag,
        Role.allow_host_certificates,
        "Whether it signs the keys of hosts."
    ),
    setting!(
        "allow_empty_principals",
        Flag,
        Role.allow_empty_principals,
        "Whether a certificate may have no principal, which can make it valid for every user or host."
    ),
    setting!(
        "allowed_users",
        Text,
        Role.allowed_users,
        "The principals that a user certificate may have, separated by commas, or * for any."
    ),
    setting!(
        "allowed_users_template",
        Flag,
        Role.allowed_users_template,
        "Whether allowed_users has identity templates."
    ),
    setting!(
        "default_user",
        Text,
        Role.default_user,
        "The principals if a request names none, separated by commas. allowed_users must allow them."
    ),
    setting!(
        "default_user_template",
        Flag,
        Role.default_user_template,
        "Whether default_user has identity templates."
    ),
    setting!(
        "allowed_domains",
        Text,
        Role.allowed_domains,
        "The domains of host certificates, separated by commas, or * for any name."
    ),
    setting!(
        "allowed_domains_template",
        Flag,
        Role.allowed_domains_template,
        "Whether allowed_domains has identity templates."
    ),
    setting!(
        "allow_bare_domains",
        Flag,
        Role.allow_bare_domains,
        "Whether a host's name may be one of allowed_domains."
    ),
    setting!(
        "allow_subdomains",
        Flag,
        Role.allow_subdomains,
        "Whether a host's name may be below one of allowed_domains."
    ),
    setting!(
        "allowed_critical_options",
        Text,
        Role.allowed_critical_options,
        "The critical options that a request may set, separated by commas. If empty, it may set those without a default."
    ),
    setting!(
        "default_critical_options",
        OptionMap,
        Role.default_critical_options,
        "The critical options of a certificate. Those that allowed_critical_options does not name are fixed."
    ),
    setting!(
        "allowed_extensions",
        Text,
        Role.allowed_extensions,
        "The extensions that a request may set, separated by commas, or * for any."
    ),
    setting!(
        "default_extensions",
        OptionMap,
        Role.default_extensions,
        "The extensions if a request names none. An interactive login needs permit-pty."
    ),
    setting!(
        "default_extensions_template",
        Flag,
        Role.default_extensions_template,
        "Whether the values of default_extensions have identity templates."
    ),
    setting!(
        "allow_user_key_ids",
        Flag,
        Role.allow_user_key_ids,
        "Whether a request may set the key ID, which sshd logs."
    ),
    setting!(
        "key_id_format",
        Text,
        Role.key_id_format,
        "The key ID, in which {{token_display_name}}, {{role_name}} and {{public_key_hash}} are replaced."
    ),
    setting!(
        "allowed_user_key_lengths",
        KeyLengths,
        Role.allowed_user_key_lengths,
        "The key types that it signs, each with its sizes in bits. If empty, it signs any."
    ),
    setting!(
        "ttl",
        Millis,
        Role.ttl_ms,
        "The validity if a request names none. 0 is the mount's default."
    ),
    setting!(
        "max_ttl",
        Millis,
        Role.max_ttl_ms,
        "The longest validity. 0 is the mount's maximum."
    ),
    setting!(
        "not_before_duration",
        Millis,
        Role.not_before_ms,
        "How long before its creation a certificate is valid, for hosts whose clock is behind."
    )
    .default_json("30"),
    setting!(
        "expiry_warning",
        Millis,
        Role.expiry_warning_ms,
        "How long before its expiry a certificate without a successor is reported, however short-lived it is."
    ),
    Setting::unstored(field("cidr_list", Kind::Text, ONLY_FOR_PASSWORDS).rejected_by_handler()),
    Setting::unstored(field("exclude_cidr_list", Kind::Text, ONLY_FOR_PASSWORDS).rejected_by_handler()),
    Setting::unstored(field("port", Kind::Integer, "It applies only to one-time passwords.").informational()),
]);

impl Role {
    /// The role that a write describes.
    pub(super) fn from_fields(fields: &Fields) -> Result<Self, VaultError> {
        let mut role = Self {
            not_before_ms: BACKDATING_DEFAULT_MS,
            ..Self::default()
        };
        SETTINGS.update(&mut role, fields)?;
        role.key_type.make_ascii_lowercase();
        match role.key_type.as_str() {
            "ca" => {}
            "otp" => return Err(invalid(one_time_passwords::UNSUPPORTED)),
            _ => return Err(VaultError::field("key_type", "it must be ca")),
        }
        // A role for one-time passwords has these too, and gets the better message above.
        if let Some(name) = ["cidr_list", "exclude_cidr_list"]
            .into_iter()
            .find(|name| fields.is_truthy(name))
        {
            return Err(VaultError::field(
                name,
                format!("it is not supported. {ONLY_FOR_PASSWORDS}"),
            ));
        }
        if role.issuer_ref.is_empty() {
            role.issuer_ref = DEFAULT.to_owned();
        }
        if role.algorithm_signer.is_empty() {
            role.algorithm_signer = DEFAULT_ALGORITHM.to_owned();
        }
        role.check()?;
        Ok(role)
    }

    fn check(&self) -> Result<(), VaultError> {
        if !self.allow_user_certificates && !self.allow_host_certificates {
            return Err(invalid(
                "either allow_user_certificates or allow_host_certificates must be true",
            ));
        }
        if self.max_ttl_ms != 0 && self.ttl_ms > self.max_ttl_ms {
            return Err(VaultError::field("ttl", "it is larger than max_ttl"));
        }
        if !is_valid_name(&self.issuer_ref) {
            return Err(VaultError::field(
                "issuer_ref",
                "it must be `default`, or an issuer's ID or name",
            ));
        }
        if self.algorithm_signer != DEFAULT_ALGORITHM && RsaSignature::parse(&self.algorithm_signer).is_none()
        {
            return Err(VaultError::field(
                "algorithm_signer",
                "it must be default, rsa-sha2-256, rsa-sha2-512 or ssh-rsa",
            ));
        }
        let has_braces = |entry: &str| entry.contains("{{") || entry.contains("}}");
        for (name, list, has_templates) in self.principal_lists() {
            if has_templates
                && list
                    .split(',')
                    .any(|entry| has_braces(entry) && !is_template(entry))
            {
                return Err(VaultError::field(name, "the braces of a template are unbalanced"));
            }
        }
        Ok(())
    }

    /// Warns about settings that are valid, but rarely do what their author means.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.rsa_signature() == RsaSignature::Sha1 {
            warnings.push(
                "algorithm_signer ssh-rsa uses SHA-1, and OpenSSH 8.2 and later reject such certificates"
                    .to_owned(),
            );
        }
        for (name, list, has_templates) in self.principal_lists() {
            if !has_templates && is_template(list) {
                warnings.push(format!(
                    "{name} has a template, which is plain text without {name}_template"
                ));
            }
        }
        warnings
    }

    /// Each list's name and text, and whether it has templates.
    fn principal_lists(&self) -> [(&'static str, &str, bool); 3] {
        [
            ("allowed_users", &self.allowed_users, self.allowed_users_template),
            ("default_user", &self.default_user, self.default_user_template),
            (
                "allowed_domains",
                &self.allowed_domains,
                self.allowed_domains_template,
            ),
        ]
    }

    pub(crate) fn has_templates(&self) -> bool {
        self.default_extensions_template
            || self
                .principal_lists()
                .iter()
                .any(|(_, _, has_templates)| *has_templates)
    }

    pub(crate) fn rsa_signature(&self) -> RsaSignature {
        RsaSignature::parse(&self.algorithm_signer).unwrap_or(RsaSignature::Sha256)
    }
}
