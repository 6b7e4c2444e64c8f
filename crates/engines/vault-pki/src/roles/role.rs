//! A validated role. Its settings are parsed once per revision, when the record is read.

use super::{
    name_rules::Patterns,
    settings::{
        ANY_KEY_TYPE, BACKDATING_MS, CN_VALIDATIONS, QualifiedPolicy, RoleSettings, SERIAL_FROM_BOTH,
        SERIAL_FROM_FIELD, SETTINGS, texts,
    },
};
use crate::errors::key_error;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_types::plaintext;
use conclave_vault::{
    errors::{Reason, VaultError, invalid, rejected},
    history,
};
use conclave_x509::{
    KeyKind, KeyUsage, Oid, OtherName, Policy, Subject, SubjectKey, parse_time, sort_extended_key_usages,
};
use std::{collections::HashSet, ops::Deref};
use zeroize::Zeroizing;

/// A role's settings, and what they mean.
pub(crate) struct Role {
    settings: RoleSettings,
    /// `None`: any.
    pub(crate) key_kind: Option<KeyKind>,
    pub(crate) usages: Usages,
    pub(crate) policies: Vec<Policy>,
    /// The attributes that all its subjects have.
    pub(crate) subject: Subject,
    pub(crate) fixed_not_after: Option<i64>,
    pub(super) domains: Patterns,
    pub(super) uris: Patterns,
    /// `None`: any.
    pub(super) other_names: Option<Vec<OtherName>>,
}

/// What a certificate's key may be used for.
#[derive(Clone)]
pub(crate) struct Usages {
    pub(crate) key_usage: KeyUsage,
    pub(crate) extended: Vec<Oid>,
}

impl Deref for Role {
    type Target = RoleSettings;

    fn deref(&self) -> &RoleSettings {
        &self.settings
    }
}

impl Record for Role {
    const KIND: &'static str = "pki role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::named_view("role", "roles", name, SETTINGS.writable(&self.settings))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(&self.settings)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        Self::new(serde_json::from_slice(bytes).ok()?).ok()
    }
}

impl Role {
    /// Validates settings, and fills in the defaults that depend on other settings.
    pub(super) fn new(mut settings: RoleSettings) -> Result<Self, VaultError> {
        if settings.max_ttl_ms > 0 && settings.ttl_ms > settings.max_ttl_ms {
            return Err(invalid(r#""ttl" value must be less than "max_ttl" value"#));
        }
        if ![0, 256, 384, 512].contains(&settings.signature_bits) {
            return Err(VaultError::field(
                "signature_bits",
                "it must be 0, 256, 384 or 512",
            ));
        }
        if !["", SERIAL_FROM_BOTH, SERIAL_FROM_FIELD].contains(&settings.serial_number_source.as_str()) {
            return Err(VaultError::field(
                "serial_number_source",
                "it must be json-csr or json",
            ));
        }
        if settings.no_store && settings.expiry_warning_ms > 0 {
            return Err(VaultError::field(
                "expiry_warning",
                "it needs stored certificates, but no_store is set",
            ));
        }
        if settings.issuer_ref.is_empty() {
            "default".clone_into(&mut settings.issuer_ref);
        }
        settings.generate_lease &= !settings.no_store;
        settings.cn_validations = cn_validations(&settings.cn_validations)?;
        let key_kind = match settings.key_type.as_str() {
            ANY_KEY_TYPE => None,
            name => Some(KeyKind::parse(name).map_err(key_error)?),
        };
        if let Some(key_kind) = key_kind {
            key_kind.key_type(settings.key_bits).map_err(key_error)?;
            if settings.key_bits == 0 {
                settings.key_bits = key_kind.default_bits();
            }
        }
        let not_after = Some(&settings.not_after).filter(|text| !text.is_empty());
        let not_after = not_after.map(|text| parse_time(text)).transpose();
        Ok(Self {
            key_kind,
            usages: usages(&settings)?,
            policies: policies(&settings.policy_identifiers)?,
            subject: subject(&settings),
            fixed_not_after: not_after.map_err(|error| VaultError::field("not_after", error))?,
            domains: Patterns::new(&settings.allowed_domains, settings.allowed_domains_template),
            uris: Patterns::new(&settings.allowed_uri_sans, settings.allowed_uri_sans_template),
            other_names: match settings.allowed_other_sans.as_slice() {
                [only] if only == "*" => None,
                entries => Some(parse_all("allowed_other_sans", entries, OtherName::parse)?),
            },
            settings,
        })
    }

    /// Whether its names depend on the caller's identity.
    pub(crate) fn is_templated(&self) -> bool {
        self.domains.is_templated() || self.uris.is_templated()
    }

    pub(crate) fn takes_serial_number_from_csr(&self) -> bool {
        self.serial_number_source != SERIAL_FROM_FIELD
    }

    /// How far certificates are backdated, in milliseconds.
    pub(crate) fn backdating_ms(&self) -> u64 {
        match self.not_before_duration_ms {
            0..1_000 => BACKDATING_MS,
            duration_ms => duration_ms,
        }
    }

    pub(crate) fn allows_ip_addresses(&self) -> bool {
        self.allow_ip_sans
    }

    /// Checks the type and size of a CSR's key. The parser has rejected keys that are too weak for any role.
    pub(crate) fn check_key(&self, key: &SubjectKey) -> Result<(), VaultError> {
        let Some(key_kind) = self.key_kind else {
            return Ok(());
        };
        if key.kind() != Some(key_kind) {
            return Err(rejected(
                Reason::KeyNotAllowed,
                format!("role requires keys of type {key_kind}"),
            ));
        }
        if key_kind != KeyKind::Ed25519 && key.bits() < self.key_bits {
            return Err(rejected(
                Reason::KeyNotAllowed,
                format!(
                    "role requires a minimum of a {}-bit key, but CSR's key is {} bits",
                    self.key_bits,
                    key.bits()
                ),
            ));
        }
        Ok(())
    }
}

impl Usages {
    /// Parses the values of `key_usage`, `ext_key_usage` and `ext_key_usage_oids`. Vault ignores an unknown name, so that a
    /// misspelling there lifts a restriction.
    pub(crate) fn parse(key_usage: &[String], names: &[String], oids: &[String]) -> Result<Self, VaultError> {
        let key_usages = parse_all("key_usage", key_usage, KeyUsage::parse)?;
        let mut extended = parse_all("ext_key_usage", names, Oid::extended_key_usage)?;
        extended.extend(parse_all("ext_key_usage_oids", oids, Oid::parse)?);
        sort_extended_key_usages(&mut extended);
        Ok(Self {
            key_usage: key_usages
                .into_iter()
                .fold(KeyUsage::default(), |all, usage| all | usage),
            extended,
        })
    }
}

fn usages(settings: &RoleSettings) -> Result<Usages, VaultError> {
    let mut usages = Usages::parse(
        &settings.key_usage,
        &settings.ext_key_usage,
        &settings.ext_key_usage_oids,
    )?;
    let flags = [
        (settings.server_flag, Oid::SERVER_AUTH),
        (settings.client_flag, Oid::CLIENT_AUTH),
        (settings.code_signing_flag, Oid::CODE_SIGNING),
        (settings.email_protection_flag, Oid::EMAIL_PROTECTION),
    ];
    let flagged = flags
        .into_iter()
        .filter_map(|(is_set, oid)| is_set.then_some(oid));
    usages.extended.extend(flagged);
    sort_extended_key_usages(&mut usages.extended);
    Ok(usages)
}

/// Parses the items of a list that are not empty.
fn parse_all<T, E: std::fmt::Display>(
    name: &'static str,
    items: &[String],
    parse: fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, VaultError> {
    let items = items.iter().filter(|item| !item.is_empty());
    items
        .map(|item| parse(item).map_err(|error| VaultError::field(name, error)))
        .collect()
}

fn policies(items: &[String]) -> Result<Vec<Policy>, VaultError> {
    const NAME: &str = "policy_identifiers";
    let policies = parse_all(NAME, items, policy)?;
    let oids: HashSet<&Oid> = policies.iter().map(|policy| &policy.oid).collect();
    // Go cannot parse a certificate that repeats a policy.
    if oids.len() < policies.len() {
        return Err(VaultError::field(NAME, "it has an OID twice"));
    }
    Ok(policies)
}

fn policy(item: &str) -> Result<Policy, String> {
    let QualifiedPolicy { oid, cps, notice } = if item.starts_with('{') {
        serde_json::from_str(item).map_err(|_| "an item's JSON must be an object with oid, cps and notice")?
    } else {
        QualifiedPolicy {
            oid: item.to_owned(),
            cps: String::new(),
            notice: String::new(),
        }
    };
    if !cps.is_ascii() {
        return Err("a cps must be an ASCII URL".to_owned());
    }
    Ok(Policy {
        oid: Oid::parse(&oid).map_err(|error| error.to_string())?,
        cps: Some(cps).filter(|cps| !cps.is_empty()),
        notice: Some(notice).filter(|notice| !notice.is_empty()),
    })
}

fn cn_validations(items: &[String]) -> Result<Vec<String>, VaultError> {
    let items: Vec<String> = items.iter().map(|item| item.to_ascii_lowercase()).collect();
    let names: Vec<&str> = items.iter().map(String::as_str).collect();
    match names[..] {
        [] => Ok(texts(&CN_VALIDATIONS)),
        ["disabled" | "email" | "hostname"] | ["email", "hostname"] | ["hostname", "email"] => Ok(items),
        _ => Err(VaultError::field(
            "cn_validations",
            "it must be email, hostname or both, or only disabled",
        )),
    }
}

fn subject(settings: &RoleSettings) -> Subject {
    let distinct = |items: &[String]| -> Vec<String> {
        let mut seen = HashSet::new();
        let items = items.iter().filter(|item| !item.is_empty() && seen.insert(*item));
        items.cloned().collect()
    };
    Subject {
        country: distinct(&settings.country),
        province: distinct(&settings.province),
        locality: distinct(&settings.locality),
        street_address: distinct(&settings.street_address),
        postal_code: distinct(&settings.postal_code),
        organization: distinct(&settings.organization),
        organizational_unit: distinct(&settings.ou),
        ..Subject::default()
    }
}
