//! `config`: the directory that a mount trusts, and how users and groups are found in it.

mod filters;
mod routes;
mod servers;
mod settings;
mod tls;

pub(crate) use filters::{ACCOUNT_NAME_ATTRIBUTE, UPN_ATTRIBUTE};
pub(crate) use routes::routes;
pub(crate) use servers::Server;
pub(crate) use tls::Protection;

use crate::names::is_attribute_name;
use conclave_api::AppState;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::Fields,
    history,
    logins::{
        TokenParameters,
        login_preconditions::{self, LoginRecord},
    },
};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

const RECORD_NAME: &str = "config";
const DEFAULT_URL: &str = "ldap://127.0.0.1";
const DEFAULT_ATTRIBUTE: &str = "cn";
/// In the order of the protocol's numbers.
const DEREFERENCE_MODES: &[&str] = &["never", "searching", "finding", "always"];
/// The limit for a DN, an attribute name, a password and similar settings.
const TEXT_BYTES_MAX: usize = 1_024;
const PEM_BYTES_MAX: usize = 64 * 1_024;

/// The configuration of a mount. Fields added later need a default.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    url: String,
    pub(crate) uses_start_tls: bool,
    skips_verification: bool,
    ca_certificates: String,
    client_certificate: String,
    client_key: Credential,
    tls_min_version: String,
    tls_max_version: String,
    pub(crate) connection_timeout_ms: u64,
    pub(crate) request_timeout_ms: u64,
    bind_dn: String,
    bind_password: Credential,
    discovers_dn: bool,
    pub(crate) user_dn: String,
    user_attribute: String,
    user_filter: String,
    pub(crate) upn_domain: String,
    allows_account_name: bool,
    pub(crate) uses_username_as_alias: bool,
    is_case_sensitive: bool,
    pub(crate) group_dn: String,
    group_attribute: String,
    group_filter: String,
    pub(crate) searches_groups_anonymously: bool,
    pub(crate) uses_token_groups: bool,
    pub(crate) requires_uppercase_cn: bool,
    /// Terraform sends -1 for no paging.
    max_page_size: i32,
    dereference_aliases: String,
    pub(crate) parameters: TokenParameters,
    informational: Informational,
}

/// The settings that are only read back.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Informational {
    denies_null_bind: bool,
    schema: String,
    rotation_url: String,
    password_policy: String,
    disables_rotation: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(transparent)]
struct Credential(String);

impl Default for Config {
    fn default() -> Self {
        Self {
            url: DEFAULT_URL.to_owned(),
            uses_start_tls: false,
            skips_verification: false,
            ca_certificates: String::new(),
            client_certificate: String::new(),
            client_key: Credential::default(),
            tls_min_version: "tls12".to_owned(),
            tls_max_version: "tls12".to_owned(),
            connection_timeout_ms: 30_000,
            request_timeout_ms: 90_000,
            bind_dn: String::new(),
            bind_password: Credential::default(),
            discovers_dn: false,
            user_dn: String::new(),
            user_attribute: DEFAULT_ATTRIBUTE.to_owned(),
            user_filter: filters::DEFAULT_USER_FILTER.to_owned(),
            upn_domain: String::new(),
            allows_account_name: false,
            uses_username_as_alias: false,
            is_case_sensitive: false,
            group_dn: String::new(),
            group_attribute: DEFAULT_ATTRIBUTE.to_owned(),
            group_filter: filters::DEFAULT_GROUP_FILTER.to_owned(),
            searches_groups_anonymously: false,
            uses_token_groups: false,
            requires_uppercase_cn: false,
            max_page_size: 0,
            dereference_aliases: "never".to_owned(),
            parameters: TokenParameters::default(),
            informational: Informational {
                denies_null_bind: true,
                schema: "openldap".to_owned(),
                ..Informational::default()
            },
        }
    }
}

impl Record for Config {
    const KIND: &'static str = "ldap config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self.parameters.writable_with(settings::SETTINGS.writable(self));
        let mut view = history::settings_view(RECORD_NAME, name, fields)?;
        for (field, secret) in [
            ("bindpass", &self.bind_password.0),
            ("client_tls_cert", &self.client_certificate),
            ("client_tls_key", &self.client_key.0),
        ] {
            if !secret.is_empty() {
                view = view.with_secret(field, secret);
            }
        }
        Some(view)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Config {
    /// Reads a mount's configuration after a read barrier.
    pub(crate) async fn load(
        app: &AppState,
        mounted: &LocatedMount,
    ) -> Result<Option<LoginRecord<Self>>, OperationError> {
        let name = format!("{}/{RECORD_NAME}", mounted.mount.accessor);
        login_preconditions::find_after_barrier(app, &mounted.namespace.home, name, app.deadline()).await
    }

    pub(crate) fn servers(&self) -> Result<Vec<Server>, VaultError> {
        Server::parse_all(or_default(&self.url, DEFAULT_URL))
    }

    /// The DN and password with which searches are made.
    pub(crate) fn service_account(&self) -> Option<(&str, &str)> {
        let (dn, password) = (self.bind_dn.as_str(), self.bind_password.0.as_str());
        (!dn.is_empty() && !password.is_empty()).then_some((dn, password))
    }

    /// Whether a user's DN comes from a search before the bind. Otherwise the bind is direct.
    pub(crate) fn searches_first(&self) -> bool {
        self.discovers_dn || self.service_account().is_some()
    }

    /// Whether the settings are enough to find a user.
    pub(crate) fn is_complete(&self) -> bool {
        self.searches_first() || !self.user_dn.is_empty() || !self.upn_domain.is_empty()
    }

    pub(crate) fn user_attribute(&self) -> &str {
        or_default(&self.user_attribute, DEFAULT_ATTRIBUTE)
    }

    pub(crate) fn group_attribute(&self) -> &str {
        or_default(&self.group_attribute, DEFAULT_ATTRIBUTE)
    }

    /// The page size of the group search. 0 means no paging.
    pub(crate) fn page_size(&self) -> u32 {
        u32::try_from(self.max_page_size).unwrap_or(0)
    }

    /// The protocol's number for `dereference_aliases`.
    pub(crate) fn dereference(&self) -> u32 {
        let mut modes = DEREFERENCE_MODES.iter().zip(0..);
        modes
            .find(|(mode, _)| **mode == self.dereference_aliases)
            .map_or(0, |(_, number)| number)
    }

    /// The name of the mapping for a user or group.
    pub(crate) fn mapping_name(&self, name: &str) -> String {
        if self.is_case_sensitive {
            name.to_owned()
        } else {
            name.to_lowercase()
        }
    }

    /// The configuration with the settings of a request. Unless `may_redirect`, stored credentials stay with their servers.
    pub(crate) fn updated(&self, fields: &Fields, may_redirect: bool) -> Result<Self, VaultError> {
        let mut config = self.clone();
        settings::SETTINGS.update(&mut config, fields)?;
        config.parameters.update(fields, &[])?;
        config.url.make_ascii_lowercase();
        config.user_attribute.make_ascii_lowercase();
        config.check()?;
        for (field, credential) in [
            ("bindpass", &self.bind_password),
            ("client_tls_key", &self.client_key),
        ] {
            let is_reused = !credential.0.is_empty() && !fields.has(field);
            if is_reused && !may_redirect && config.exposes_credentials_of(self)? {
                return Err(invalid(format!(
                    "this adds a server, changes its CA or weakens TLS, so it needs {field} again, or a write to config \
                     by a token with sudo"
                )));
            }
        }
        Ok(config)
    }

    fn exposes_credentials_of(&self, previous: &Self) -> Result<bool, VaultError> {
        let previous_servers = previous.servers()?;
        let is_exposed = |server: &Server| {
            let (protection, previous_protection) = (self.protection(server), previous.protection(server));
            let has_new_ca = self.ca_certificates.trim() != previous.ca_certificates.trim();
            !previous_servers.contains(server)
                || protection < previous_protection
                || (has_new_ca && previous_protection == Protection::Verified)
        };
        Ok(self.servers()?.iter().any(is_exposed))
    }

    fn check(&self) -> Result<(), VaultError> {
        for (field, text, bytes_max) in [
            ("url", &self.url, 4 * TEXT_BYTES_MAX),
            ("binddn", &self.bind_dn, TEXT_BYTES_MAX),
            ("bindpass", &self.bind_password.0, TEXT_BYTES_MAX),
            ("userdn", &self.user_dn, TEXT_BYTES_MAX),
            ("userattr", &self.user_attribute, TEXT_BYTES_MAX),
            ("upndomain", &self.upn_domain, TEXT_BYTES_MAX),
            ("groupdn", &self.group_dn, TEXT_BYTES_MAX),
            ("groupattr", &self.group_attribute, TEXT_BYTES_MAX),
            ("schema", &self.informational.schema, TEXT_BYTES_MAX),
            ("rotation_url", &self.informational.rotation_url, TEXT_BYTES_MAX),
            (
                "password_policy",
                &self.informational.password_policy,
                TEXT_BYTES_MAX,
            ),
            ("certificate", &self.ca_certificates, PEM_BYTES_MAX),
            ("client_tls_cert", &self.client_certificate, PEM_BYTES_MAX),
            ("client_tls_key", &self.client_key.0, PEM_BYTES_MAX),
        ] {
            if text.len() > bytes_max {
                return Err(VaultError::field(
                    field,
                    format!("it has more than {bytes_max} bytes"),
                ));
            }
        }
        for (field, value, choices) in [
            ("tls_min_version", self.tls_min_version.as_str(), tls::VERSIONS),
            ("tls_max_version", &self.tls_max_version, tls::VERSIONS),
            (
                "dereference_aliases",
                or_default(&self.dereference_aliases, "never"),
                DEREFERENCE_MODES,
            ),
        ] {
            if !choices.contains(&value) {
                return Err(VaultError::field(
                    field,
                    format!("it must be one of {}", choices.join(", ")),
                ));
            }
        }
        for (field, attribute) in [
            ("userattr", self.user_attribute()),
            ("groupattr", self.group_attribute()),
        ] {
            if !is_attribute_name(attribute) {
                return Err(VaultError::field(field, "it is not the name of an attribute"));
            }
        }
        self.servers()?;
        self.check_filters()?;
        self.tls().map(drop)
    }

    /// What is accepted but probably not intended.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for server in self.servers().unwrap_or_default() {
            warnings.extend(match self.protection(&server) {
                Protection::Unencrypted => Some(format!(
                    "passwords are sent without TLS to {server}: use ldaps:// or starttls=true"
                )),
                Protection::Unverified => Some(format!(
                    "the certificate of {server} is not verified: set certificate instead of insecure_tls"
                )),
                Protection::Verified => None,
            });
        }
        if !self.bind_dn.is_empty() && self.bind_password.0.is_empty() {
            warnings.push("binddn is not used, because bindpass is not set".to_owned());
        }
        if self.allows_account_name && self.searches_first() && !self.has_custom_user_filter() {
            let warning = "as in Vault, enable_samaccountname_login does not apply to a search with the default userfilter: \
                           remove upndomain and set userattr=sAMAccountName instead";
            warnings.push(warning.to_owned());
        }
        let filter = self.user_filter.to_ascii_lowercase();
        let names_attribute = filter.contains(".userattr") || filter.contains(self.user_attribute());
        if self.has_custom_user_filter() && !names_attribute && !self.uses_username_as_alias {
            let warning =
                "userfilter does not use userattr: users with the same value of userattr share an entity";
            warnings.push(warning.to_owned());
        }
        warnings
    }
}

/// As in Vault, an empty setting is stored and read back, and means the default.
fn or_default<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}
