//! Decides what a role puts into the certificate for a request, or why it rejects the request.

use super::{Role, key_limits, maps::OptionMap};
use crate::format::{
    KeyShape, SshPublicKey,
    certificate::{CertificateType, Options},
};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, codec::Codec, field},
    identity::TemplateValues,
    tokens::MountTtls,
};
use conclave_vault_policy::is_template;
use std::collections::BTreeSet;

/// OpenSSH reads no certificate with more.
const PRINCIPALS_MAX: usize = 256;
/// The maximum size of a principal or a key ID.
const TEXT_BYTES_MAX: usize = 1_024;
/// A template's value cannot have these, because it would then stand for several principals.
const PRINCIPAL_SYNTAX: [char; 3] = [',', '*', '?'];

const CERTIFICATE_TYPE: Field = field("cert_type", Kind::Text, "Whose key it is.")
    .default_json("\"user\"")
    .one_of(&["user", "host"]);
const PRINCIPALS: Field = field(
    "valid_principals",
    Kind::Text,
    "The user names or host names, separated by commas. For a user, the default is the role's default_user.",
);
const TTL: Field = field(
    "ttl",
    Kind::Duration,
    "The validity, up to the role's max_ttl. 0 is the role's ttl.",
);
const KEY_ID: Field = field(
    "key_id",
    Kind::Text,
    "The text that sshd logs, if the role allows one.",
);
const CRITICAL_OPTIONS: Field = field(
    "critical_options",
    OptionMap::KIND,
    "A map of critical options, in addition to those that the role fixes.",
);
const EXTENSIONS: Field = field(
    "extensions",
    OptionMap::KIND,
    "A map of extensions, instead of the role's default_extensions.",
);

/// The fields that `sign` and `issue` share.
pub(crate) const REQUEST_FIELDS: [Field; 6] = [
    CERTIFICATE_TYPE,
    PRINCIPALS,
    TTL,
    KEY_ID,
    CRITICAL_OPTIONS,
    EXTENSIONS,
];

/// Who requests a certificate, and through which role.
pub(crate) struct Requester<'a> {
    pub(crate) role_name: &'a str,
    pub(crate) display_name: &'a str,
    /// `None` if the token has no entity.
    pub(crate) template_values: Option<&'a TemplateValues>,
}

/// What a role grants one request.
pub(crate) struct Terms {
    pub(crate) certificate_type: CertificateType,
    pub(crate) principals: Vec<String>,
    pub(crate) ttl_s: u64,
    pub(crate) critical_options: Options,
    pub(crate) extensions: Options,
    pub(crate) warnings: Vec<String>,
    /// The key ID is these parts, with the key's hash between them.
    key_id_parts: Vec<String>,
}

impl Terms {
    pub(crate) fn decide(
        role: &Role,
        fields: &Fields,
        key: KeyShape,
        requester: &Requester<'_>,
        mount_ttls: MountTtls,
    ) -> Result<Self, VaultError> {
        key_limits::check(&role.allowed_user_key_lengths, key)?;
        let (certificate_type, mut warnings) = (certificate_type(role, fields)?, Vec::new());
        Ok(Self {
            certificate_type,
            principals: principals(role, fields, certificate_type, requester)?,
            ttl_s: ttl_s(role, fields, mount_ttls)?,
            critical_options: critical_options(role, fields)?,
            extensions: extensions(role, fields, requester, &mut warnings)?,
            warnings,
            key_id_parts: key_id_parts(role, fields, requester)?,
        })
    }

    pub(crate) fn key_id(&self, key: &SshPublicKey) -> Result<String, VaultError> {
        let key_id = self.key_id_parts.join(&hex::encode(key.digest()));
        check_text(KEY_ID.name, &key_id)?;
        Ok(key_id)
    }
}

fn certificate_type(role: &Role, fields: &Fields) -> Result<CertificateType, VaultError> {
    let name = fields.string(CERTIFICATE_TYPE.name)?;
    match name.as_deref().map_or("user", String::as_str) {
        "user" if role.allow_user_certificates => Ok(CertificateType::User),
        "host" if role.allow_host_certificates => Ok(CertificateType::Host),
        name @ ("user" | "host") => Err(invalid(format!("cert_type '{name}' is not allowed by role"))),
        _ => Err(invalid("cert_type must be either 'user' or 'host'")),
    }
}

fn principals(
    role: &Role,
    fields: &Fields,
    certificate_type: CertificateType,
    requester: &Requester<'_>,
) -> Result<Vec<String>, VaultError> {
    let is_user = certificate_type == CertificateType::User;
    let requested = fields.string(PRINCIPALS.name)?.unwrap_or_default();
    let mut principals = fill_list(&requested, false, requester)?;
    if principals.is_empty() && is_user {
        // Leaving the entry out could leave no principal, which some hosts accept for every user.
        if role.default_user_template
            && requester.template_values.is_none()
            && is_template(&role.default_user)
        {
            return Err(invalid(
                "the role's default_user is a template, but the token has no entity; log in, or set valid_principals",
            ));
        }
        principals = fill_list(&role.default_user, role.default_user_template, requester)?;
    }
    if principals.is_empty() && !role.allow_empty_principals {
        return Err(invalid(
            "empty valid principals not allowed by role; set valid_principals",
        ));
    }
    if principals.len() > PRINCIPALS_MAX {
        return Err(VaultError::field(
            PRINCIPALS.name,
            format!("it has more than {PRINCIPALS_MAX} names"),
        ));
    }
    let (list, has_templates) = match is_user {
        true => (&role.allowed_users, role.allowed_users_template),
        false => (&role.allowed_domains, role.allowed_domains_template),
    };
    let allowed = fill_list(list, has_templates, requester)?;
    for principal in &principals {
        check_text(PRINCIPALS.name, principal)?;
        let mut parents = principal.match_indices('.').map(|(dot, _)| &principal[dot + 1..]);
        let is_allowed = list == "*"
            || ((is_user || role.allow_bare_domains) && allowed.contains(principal))
            || (!is_user && role.allow_subdomains && parents.any(|parent| allowed.contains(parent)));
        if !is_allowed {
            return Err(invalid(format!(
                "{principal} is not a valid value for valid_principals"
            )));
        }
    }
    Ok(principals.into_iter().collect())
}

/// The entries of a list. It is split before its templates are filled, so that no value adds an entry. Without an entity, the
/// templates are left out.
fn fill_list(
    list: &str,
    has_templates: bool,
    requester: &Requester<'_>,
) -> Result<BTreeSet<String>, VaultError> {
    let mut entries = BTreeSet::new();
    for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        entries.extend(match has_templates {
            true => fill(entry, &PRINCIPAL_SYNTAX, requester)?,
            false => Some(entry.to_owned()),
        });
    }
    Ok(entries)
}

/// Fills in a text that may be a template. `None`: it is one, and the token has no entity.
fn fill(text: &str, special: &[char], requester: &Requester<'_>) -> Result<Option<String>, VaultError> {
    if !is_template(text) {
        return Ok(Some(text.to_owned()));
    }
    let filled = requester.template_values.map(|values| {
        values.fill(text, special).ok_or_else(|| {
            let special = String::from_iter(special);
            invalid(format!(
                "the template {text:?} could not be rendered: a value of the caller's entity is missing or empty, or has a character of {special:?}"
            ))
        })
    });
    filled.transpose()
}

fn ttl_s(role: &Role, fields: &Fields, mount_ttls: MountTtls) -> Result<u64, VaultError> {
    let or_mount = |role_ms: u64, mount_s: u64| if role_ms < 1_000 { mount_s } else { role_ms / 1_000 };
    let max_s = or_mount(role.max_ttl_ms, mount_ttls.max.as_secs());
    match fields.lifetime(TTL.name)?.as_secs() {
        0 => Ok(or_mount(role.ttl_ms, mount_ttls.default.as_secs()).min(max_s)),
        ttl_s if ttl_s <= max_s => Ok(ttl_s),
        _ => Err(invalid(format!("ttl is larger than maximum allowed {max_s}"))),
    }
}

/// The defaults that the role does not explicitly let callers set are in every certificate.
fn critical_options(role: &Role, fields: &Fields) -> Result<Options, VaultError> {
    let mut options = OptionMap::parse(fields, CRITICAL_OPTIONS.name)?.unwrap_or_default();
    if options.is_empty() {
        return Ok(role.default_critical_options.clone());
    }
    if !role.allowed_critical_options.is_empty() {
        check_listed("critical options", &options, &role.allowed_critical_options)?;
    }
    let settable: BTreeSet<&str> = role.allowed_critical_options.split(',').collect();
    for (name, value) in &role.default_critical_options {
        if !settable.contains(name.as_str())
            && options.entry(name.clone()).or_insert_with(|| value.clone()) != value
        {
            return Err(invalid(format!(
                "the role fixes the critical option {name}; a request can change it only if allowed_critical_options names it"
            )));
        }
    }
    Ok(options)
}

fn extensions(
    role: &Role,
    fields: &Fields,
    requester: &Requester<'_>,
    warnings: &mut Vec<String>,
) -> Result<Options, VaultError> {
    let mut extensions = OptionMap::parse(fields, EXTENSIONS.name)?.unwrap_or_default();
    if !extensions.is_empty() {
        if role.allowed_extensions != "*" {
            check_listed("extensions", &extensions, &role.allowed_extensions)?;
        }
        return Ok(extensions);
    }
    if !role.default_extensions_template {
        return Ok(role.default_extensions.clone());
    }
    for (name, value) in &role.default_extensions {
        match fill(value, &['*'], requester)? {
            Some(value) => drop(extensions.insert(name.clone(), value)),
            None => warnings.push(format!(
                "the extension {name} is left out, because it is a template and the token has no entity"
            )),
        }
    }
    Ok(extensions)
}

fn check_listed(noun: &str, options: &Options, list: &str) -> Result<(), VaultError> {
    let allowed: BTreeSet<&str> = list.split(',').collect();
    let others: Vec<&str> = options
        .keys()
        .map(String::as_str)
        .filter(|name| !allowed.contains(name))
        .collect();
    match others.is_empty() {
        true => Ok(()),
        false => Err(invalid(format!(
            "{noun} [{}] are not on allowed list",
            others.join(" ")
        ))),
    }
}

/// No replaced value is searched for variables again.
fn key_id_parts(role: &Role, fields: &Fields, requester: &Requester<'_>) -> Result<Vec<String>, VaultError> {
    if let Some(key_id) = fields.string(KEY_ID.name)?.filter(|key_id| !key_id.is_empty()) {
        return match role.allow_user_key_ids {
            true => Ok(vec![key_id.to_string()]),
            false => Err(invalid("setting key_id is not allowed by role")),
        };
    }
    let format = match (role.key_id_format.as_str(), requester.display_name) {
        ("", "") => "vault-{{public_key_hash}}",
        ("", _) => "vault-{{token_display_name}}-{{public_key_hash}}",
        (format, _) => format,
    };
    let format = format.replace("{{role_name}}", requester.role_name);
    let parts = format.split("{{public_key_hash}}");
    Ok(parts
        .map(|part| part.replace("{{token_display_name}}", requester.display_name))
        .collect())
}

/// sshd logs principals and key IDs, and passes them to programs.
fn check_text(name: &'static str, text: &str) -> Result<(), VaultError> {
    if text.len() > TEXT_BYTES_MAX || text.contains(char::is_control) {
        return Err(VaultError::field(
            name,
            format!("a value has a control character, or more than {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}
