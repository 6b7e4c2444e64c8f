//! Decides which names a role allows. Names from a CSR and from a request's fields take the same path.

use super::{
    Role,
    names::{check_uri, is_hostname, is_wildcard_label, quoted, try_to_ascii},
};
use conclave_types::name::matches_glob;
use conclave_vault::{
    errors::{VaultError, invalid},
    identity::TemplateValues,
};
use conclave_vault_policy::is_template;
use conclave_x509::{AltNames, OtherName, Subject};

/// The rules of a role for one caller.
pub(crate) struct NameRules<'a> {
    role: &'a Role,
    /// The role's templates, filled in.
    caller_domains: Vec<String>,
    caller_uris: Vec<String>,
}

/// The entries of `allowed_domains` or `allowed_uri_sans`.
pub(super) struct Patterns {
    fixed: Vec<String>,
    templates: Vec<String>,
}

impl Patterns {
    pub(super) fn new(entries: &[String], has_templates: bool) -> Self {
        let entries = entries.iter().filter(|entry| !entry.is_empty()).cloned();
        let (templates, fixed) = entries.partition(|entry: &String| has_templates && is_template(entry));
        Self { fixed, templates }
    }

    pub(super) fn is_templated(&self) -> bool {
        !self.templates.is_empty()
    }

    /// A `*` in a value would act as a glob, or ask for a wildcard certificate, so its entry is dropped.
    fn fill(&self, values: &TemplateValues) -> Vec<String> {
        let templates = self.templates.iter();
        templates
            .filter_map(|template| values.fill(template, &['*']))
            .collect()
    }
}

/// A DNS name or an email address, split into the parts that the rules compare.
struct SplitName<'a> {
    text: &'a str,
    is_email: bool,
    wildcard_label: Option<&'a str>,
    /// What follows the `@` or the wildcard label, or the whole name.
    domain: &'a str,
}

impl<'a> SplitName<'a> {
    /// Returns `None` for a name that no role allows.
    fn new(text: &'a str) -> Option<Self> {
        let (is_email, wildcard_label, domain) = match text.split_once('@') {
            Some(("", _) | (_, "")) => return None,
            Some((_, domain)) => (true, None, domain),
            None if text.contains('*') => {
                let (label, domain) = text.split_once('.').unwrap_or((text, ""));
                (false, Some(label), domain)
            }
            None => (false, None, text),
        };
        let is_valid = !domain.contains(['@', '*'])
            && wildcard_label.is_none_or(|label| label.matches('*').count() == 1)
            && !text.contains(char::is_control);
        is_valid.then_some(Self {
            text,
            is_email,
            wildcard_label,
            domain,
        })
    }

    fn is_hostname(&self) -> bool {
        let is_domain =
            self.domain.is_empty() || try_to_ascii(self.domain).is_some_and(|ascii| is_hostname(&ascii));
        is_domain && self.wildcard_label.is_none_or(is_wildcard_label)
    }

    /// Case matters here, as in Vault.
    fn is_below(&self, parent: &str) -> bool {
        self.domain
            .strip_suffix(parent)
            .is_some_and(|rest| rest.ends_with('.'))
    }
}

impl Role {
    /// Whether a caller without an identity can get this DNS name.
    pub(crate) fn allows_dns_name(&self, name: &str) -> bool {
        NameRules::new(self, &TemplateValues::default()).allows_dns_name(name)
    }
}

impl<'a> NameRules<'a> {
    pub(crate) fn new(role: &'a Role, values: &TemplateValues) -> Self {
        Self {
            role,
            caller_domains: role.domains.fill(values),
            caller_uris: role.uris.fill(values),
        }
    }

    /// Checks the attributes that a request chooses, and all alternative names. Vault's clients know these messages.
    pub(crate) fn check(&self, subject: &Subject, alt_names: &AltNames) -> Result<(), VaultError> {
        let role = self.role;
        let check = |is_allowed: bool, kind: &str, name: &str| match is_allowed {
            true => Ok(()),
            false => Err(invalid(format!(
                "{kind} {} not allowed by this role",
                quoted(name)
            ))),
        };
        let (common_name, serial_number) = (&subject.common_name, &subject.serial_number);
        if !common_name.is_empty() {
            check(self.allows_common_name(common_name), "common name", common_name)?;
        }
        if !serial_number.is_empty() {
            let is_allowed = matches_any(&role.allowed_serial_numbers, serial_number);
            check(is_allowed, "serial_number", serial_number)?;
        }
        for user_id in &subject.user_ids {
            let is_listed = |allowed: &String| allowed.eq_ignore_ascii_case(user_id);
            let is_allowed =
                role.allowed_user_ids.iter().any(is_listed) || matches_any(&role.allowed_user_ids, user_id);
            check(is_allowed, "user_id", user_id)?;
        }
        for name in &alt_names.dns_names {
            check(self.allows_dns_name(name), "subject alternate name", name)?;
        }
        for address in &alt_names.email_addresses {
            let is_allowed = address.contains('@') && self.allows_name(address);
            check(is_allowed, "email address", address)?;
        }
        if !alt_names.ip_addresses.is_empty() && !role.allow_ip_sans {
            return Err(invalid(
                "IP Subject Alternative Names are not allowed in this role",
            ));
        }
        for uri in &alt_names.uris {
            check_uri(uri)?;
            let is_allowed = matches_any(&role.uris.fixed, uri) || matches_any(&self.caller_uris, uri);
            check(is_allowed, "URI Subject Alternative Name", uri)?;
        }
        for name in &alt_names.other_names {
            check(self.allows_other_name(name), "other SAN", &name.to_string())?;
        }
        Ok(())
    }

    fn allows_common_name(&self, name: &str) -> bool {
        let validates = |kind: &str| {
            self.role
                .cn_validations
                .iter()
                .any(|validation| validation == kind)
        };
        if validates("disabled") {
            return !name.contains(char::is_control);
        }
        validates(if name.contains('@') { "email" } else { "hostname" }) && self.allows_name(name)
    }

    /// Vault would check a CSR's DNS name with an `@` as an email address, whose local part can be anything.
    fn allows_dns_name(&self, name: &str) -> bool {
        !name.is_empty() && !name.contains('@') && self.allows_name(name)
    }

    fn allows_name(&self, name: &str) -> bool {
        let (role, Some(name)) = (self.role, SplitName::new(name)) else {
            return false;
        };
        if name.wildcard_label.is_some() && !role.allow_wildcard_certificates {
            return false;
        }
        if role.enforce_hostnames && !name.is_hostname() {
            return false;
        }
        let is_local = |local: &str| name.domain == local || (role.allow_subdomains && name.is_below(local));
        let mut domains = role.domains.fixed.iter().chain(&self.caller_domains);
        role.allow_any_name
            || (role.allow_localhost && (is_local("localhost") || is_local("localdomain")))
            || domains.any(|domain| self.domain_allows(domain, &name))
    }

    fn domain_allows(&self, domain: &str, name: &SplitName<'_>) -> bool {
        let role = self.role;
        let has_domain = name.domain.eq_ignore_ascii_case(domain);
        let is_bare = name.text.eq_ignore_ascii_case(domain) || (name.is_email && has_domain);
        let is_subdomain = name.is_below(domain) || (name.wildcard_label.is_some() && has_domain);
        (role.allow_bare_domains && is_bare)
            || (role.allow_subdomains && is_subdomain)
            || (role.allow_glob_domains
                && domain.contains('*')
                && matches_glob(&domain.to_ascii_lowercase(), &name.text.to_ascii_lowercase()))
    }

    fn allows_other_name(&self, name: &OtherName) -> bool {
        let is_match =
            |allowed: &OtherName| allowed.oid == name.oid && matches_glob(&allowed.value, &name.value);
        let allowed_names = self.role.other_names.as_ref();
        !name.value.contains(char::is_control) && allowed_names.is_none_or(|names| names.iter().any(is_match))
    }
}

/// No glob matches a text with a control character, at which some verifiers would cut it.
fn matches_any(globs: &[String], text: &str) -> bool {
    !text.contains(char::is_control) && globs.iter().any(|glob| matches_glob(glob, text))
}
