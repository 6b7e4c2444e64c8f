//! The fields of `config`.

use super::{Config, Credential, DEREFERENCE_MODES, tls::VERSIONS};
use conclave_vault::{
    errors::VaultError,
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Codec, Flag, Millis, Text},
        field, setting,
    },
};
use serde_json::{Value, json};

impl Codec for Credential {
    type Stored = Self;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self>, VaultError> {
        Ok(fields.string(name)?.map(|text| Self(text.as_str().to_owned())))
    }

    fn render(_: &Self) -> Value {
        Value::Null
    }
}

/// An `i32`, which is the range of LDAP's integers.
struct Integer;

impl Codec for Integer {
    type Stored = i32;

    const KIND: Kind = Kind::Integer;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<i32>, VaultError> {
        let integer = fields.integer(name)?.map(i32::try_from).transpose();
        integer.map_err(|_| VaultError::field(name, "it does not fit into 32 bits"))
    }

    fn render(stored_value: &i32) -> Value {
        json!(stored_value)
    }
}

/// A field of Vault Enterprise's automatic rotation. It reads back as its default.
const fn rotation_setting(name: &'static str, kind: Kind, render: fn(&Config) -> Value) -> Setting<Config> {
    let field = field(name, kind, "Not supported: bindpass is not rotated.").rejected();
    Setting::new(field, |_, _, _| Ok(()), render)
}

pub(super) const SETTINGS: Table<Config> = Table::new(&[
    setting!("url", Text, Config.url, "The servers, as ldap:// or ldaps:// URLs separated by commas. They are tried in order. A new one needs bindpass again, or sudo.")
        .default_json(r#""ldap://127.0.0.1""#),
    setting!("starttls", Flag, Config.uses_start_tls, "Whether ldap:// connections must switch to TLS."),
    setting!("certificate", Text, Config.ca_certificates, "The servers' CA in PEM. Default: the system's CAs.").format("pem"),
    setting!("insecure_tls", Flag, Config.skips_verification, "Whether any server certificate is accepted. An attacker on the network can then read passwords."),
    setting!("client_tls_cert", Text, Config.client_certificate, "A client certificate in PEM, for servers that require one.")
        .format("pem")
        .write_only(),
    setting!("client_tls_key", Credential, Config.client_key, "The client certificate's private key in PEM.")
        .format("pem")
        .secret()
        .write_only(),
    setting!("tls_min_version", Text, Config.tls_min_version, "The oldest TLS version. Versions before 1.2 are never used.")
        .one_of(VERSIONS)
        .default_json(r#""tls12""#),
    setting!("tls_max_version", Text, Config.tls_max_version, "The newest TLS version.")
        .one_of(&["tls12", "tls13"])
        .default_json(r#""tls12""#),
    setting!("connection_timeout", Millis, Config.connection_timeout_ms, "How long to wait for a connection before trying the next server. A login takes at most 20 seconds.")
        .default_json("30"),
    setting!("request_timeout", Millis, Config.request_timeout_ms, "How long to wait for a bind or search before trying the next server.")
        .default_json("90"),
    setting!("binddn", Text, Config.bind_dn, "The DN of the service account that searches for users and groups."),
    setting!("bindpass", Credential, Config.bind_password, "The service account's password.").secret().write_only(),
    setting!("discoverdn", Flag, Config.discovers_dn, "Whether users are found by an anonymous search if there is no service account. Otherwise they bind directly."),
    setting!("userdn", Text, Config.user_dn, "The DN below which users are, such as ou=people,dc=example,dc=com."),
    setting!("userattr", Text, Config.user_attribute, "The attribute with the user name, such as uid or sAMAccountName. Its value names the entity alias, so it must be unique.")
        .default_json(r#""cn""#),
    setting!("userfilter", Text, Config.user_filter, "The filter that a user must match: a template with {{.UserAttr}} and {{.Username}}.")
        .default_json(r#""({{.UserAttr}}={{.Username}})""#),
    setting!("upndomain", Text, Config.upn_domain, "Active Directory: users are found by the userPrincipalName NAME@DOMAIN."),
    setting!("enable_samaccountname_login", Flag, Config.allows_account_name, "Whether a sAMAccountName is accepted too, if upndomain is set."),
    setting!("username_as_alias", Flag, Config.uses_username_as_alias, "Whether the user name, and not the value of userattr, names the entity alias."),
    setting!("case_sensitive_names", Flag, Config.is_case_sensitive, "Whether user and group mappings must have the letter case of the directory. Otherwise they are stored in lowercase."),
    setting!("groupdn", Text, Config.group_dn, "The DN below which groups are searched. Without it, there is no search."),
    setting!("groupfilter", Text, Config.group_filter, "The filter that finds a user's groups: a template with {{.UserDN}} and {{.Username}}.")
        .default_json(r#""(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))""#),
    setting!("groupattr", Text, Config.group_attribute, "The attribute with the group names in the search result: cn for groups, memberOf for users.")
        .default_json(r#""cn""#),
    setting!("use_token_groups", Flag, Config.uses_token_groups, "Active Directory: whether groups, including nested ones, come from tokenGroups instead of a search."),
    setting!("anonymous_group_search", Flag, Config.searches_groups_anonymously, "Whether groups are searched anonymously."),
    setting!("use_pre111_group_cn_behavior", Flag, Config.requires_uppercase_cn, "Whether a group's DN is shortened to its name only if it spells CN in uppercase."),
    setting!("max_page_size", Integer, Config.max_page_size, "The page size of the group search, for servers that limit results. 0 or less means no paging."),
    setting!("dereference_aliases", Text, Config.dereference_aliases, "When searches follow LDAP aliases.")
        .one_of(DEREFERENCE_MODES)
        .default_json(r#""never""#),
    setting!("deny_null_bind", Flag, Config.informational.denies_null_bind, "No effect: an empty password is always rejected.")
        .informational()
        .deprecated()
        .default_json("true"),
    setting!("schema", Text, Config.informational.schema, "No effect: it concerns the rotation of bindpass.")
        .informational()
        .default_json(r#""openldap""#),
    setting!("disable_automated_rotation", Flag, Config.informational.disables_rotation, "No effect: bindpass is not rotated.").informational(),
    setting!("rotation_url", Text, Config.informational.rotation_url, "No effect: bindpass is not rotated.").without_effect(),
    setting!("password_policy", Text, Config.informational.password_policy, "No effect: bindpass is not rotated.").without_effect(),
    rotation_setting("rotation_period", Kind::Duration, |_| json!(0)),
    rotation_setting("rotation_window", Kind::Duration, |_| json!(0)),
    rotation_setting("rotation_schedule", Kind::Text, |_| json!("")),
    rotation_setting("rotation_policy", Kind::Text, |_| json!("")),
]);
