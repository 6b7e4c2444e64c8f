//! Renders `userfilter` and `groupfilter`. Every value is escaped before a template sees it.

use super::Config;
use crate::{
    names::is_attribute_name,
    protocol::{Filter, LdapError},
};
use conclave_name_template::NameTemplate;
use conclave_vault::errors::VaultError;
use ldap3::ldap_escape;

pub(super) const DEFAULT_USER_FILTER: &str = "({{.UserAttr}}={{.Username}})";
pub(super) const DEFAULT_GROUP_FILTER: &str =
    "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))";
pub(crate) const UPN_ATTRIBUTE: &str = "userPrincipalName";
pub(crate) const ACCOUNT_NAME_ATTRIBUTE: &str = "sAMAccountName";

const NOT_A_FILTER: &str = "it does not render as an LDAP filter with at most 32 levels";

impl Config {
    pub(crate) fn has_custom_user_filter(&self) -> bool {
        !matches!(self.user_filter.trim(), "" | DEFAULT_USER_FILTER)
    }

    /// The filter for the UPN, or also the `sAMAccountName`, that a user must have whatever `userfilter` is.
    pub(crate) fn upn_filter(&self, username: &str) -> Result<Filter, LdapError> {
        parse("userfilter", Ok(self.upn_filter_text(username)))
    }

    pub(crate) fn user_filter(&self, username: &str) -> Result<Filter, LdapError> {
        parse("userfilter", self.user_filter_text(username))
    }

    pub(crate) fn group_filter(&self, username: &str, user_dn: &str) -> Result<Filter, LdapError> {
        parse("groupfilter", self.group_filter_text(username, user_dn))
    }

    /// The attributes that can hold the name with which a user logs in.
    pub(crate) fn name_attributes(&self) -> Vec<String> {
        let mut attributes = vec![self.user_attribute().to_owned()];
        if !self.upn_domain.is_empty() {
            attributes.extend([UPN_ATTRIBUTE, ACCOUNT_NAME_ATTRIBUTE].map(String::from));
        }
        // A name that no filter has as a literal shows which attributes it is compared with.
        let marker = "0marker0";
        let text = self.user_filter_text(marker).unwrap_or_default();
        for (attribute, value) in text.split('(').filter_map(|item| item.split_once('=')) {
            let attribute = attribute.split(':').next().unwrap_or_default();
            let is_known = attributes
                .iter()
                .any(|known| known.eq_ignore_ascii_case(attribute));
            if value.contains(marker) && is_attribute_name(attribute) && !is_known {
                attributes.push(attribute.to_owned());
            }
        }
        attributes
    }

    pub(super) fn check_filters(&self) -> Result<(), VaultError> {
        let check = |field, text: Result<String, String>| {
            let text = text.map_err(|reason| VaultError::field(field, reason))?;
            Filter::parse(&text)
                .map(|_| text)
                .ok_or_else(|| VaultError::field(field, NOT_A_FILTER))
        };
        check("groupfilter", self.group_filter_text("alice", "cn=alice"))?;
        if check("userfilter", self.user_filter_text("alice"))?
            == check("userfilter", self.user_filter_text("bob"))?
        {
            let reason = "it must use {{.Username}}; otherwise one user could log in under any name";
            return Err(VaultError::field("userfilter", reason));
        }
        Ok(())
    }

    /// The attribute that identifies a user in a search, and its value for this user.
    fn user_assertion(&self, username: &str) -> (&str, String) {
        match self.upn_domain.as_str() {
            "" => (self.user_attribute(), username.to_owned()),
            domain => (UPN_ATTRIBUTE, format!("{username}@{domain}")),
        }
    }

    fn upn_filter_text(&self, username: &str) -> String {
        let (attribute, value) = self.user_assertion(username);
        let text = format!("({attribute}={})", ldap_escape(value));
        match self.allows_account_name && !self.upn_domain.is_empty() {
            true => format!("(|{text}({ACCOUNT_NAME_ATTRIBUTE}={}))", ldap_escape(username)),
            false => text,
        }
    }

    fn user_filter_text(&self, username: &str) -> Result<String, String> {
        let (attribute, value) = self.user_assertion(username);
        if !self.has_custom_user_filter() {
            return Ok(format!("({attribute}={})", ldap_escape(value)));
        }
        render(&self.user_filter, [("UserAttr", attribute), ("Username", &value)])
    }

    fn group_filter_text(&self, username: &str, user_dn: &str) -> Result<String, String> {
        let template = super::or_default(&self.group_filter, DEFAULT_GROUP_FILTER);
        render(template, [("Username", username), ("UserDN", user_dn)])
    }
}

fn render(template: &str, values: [(&str, &str); 2]) -> Result<String, String> {
    let [(first, first_value), (second, second_value)] = values;
    NameTemplate::parse(template, &[first, second])
        .and_then(|template| {
            template.render(&[
                (first, &ldap_escape(first_value)),
                (second, &ldap_escape(second_value)),
            ])
        })
        .map_err(|error| error.to_string())
}

fn parse(field: &str, text: Result<String, String>) -> Result<Filter, LdapError> {
    let filter = text.ok().and_then(|text| Filter::parse(&text));
    filter.ok_or_else(|| {
        LdapError::Mismatch(format!("{field} does not render as an LDAP filter for this user"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text() {
        let config = Config::default();
        assert_eq!(
            config.user_filter_text("*)(a=\\").unwrap(),
            r"(cn=\2a\29\28a=\5c)"
        );
        let text = config.group_filter_text("{{.UserDN}}", r"cn=a\, (b)*").unwrap();
        let dn = r"cn=a\5c, \28b\29\2a";
        assert_eq!(
            text,
            format!("(|(memberUid={{{{.UserDN}}}})(member={dn})(uniqueMember={dn}))")
        );
    }

    #[test]
    fn name_attributes_are_those_compared_with_the_name() {
        let config = Config {
            user_filter: "(&(objectClass=person)(|(CN={{.Username}})(mail={{.Username}}@a.test)))".to_owned(),
            ..Config::default()
        };
        assert_eq!(config.name_attributes(), ["cn", "mail"]);
    }
}
