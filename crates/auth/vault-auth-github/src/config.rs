//! A mount's configuration: the organization whose members can log in, and the address of the API.

use crate::{
    client::{self, Client, GitHubError},
    mappings::is_valid_name,
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields},
    history,
    logins::{
        DeprecatedField, TokenParameters,
        login_preconditions::{self, LoginRecord},
        provider, records,
    },
    routes::{Kind, RouteSpec, field},
};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;
use zeroize::Zeroizing;

const NAME: &str = "config";
const ORGANIZATION: &str = "organization";
const ORGANIZATION_ID: &str = "organization_id";
const BASE_URL: &str = "base_url";
const DEFAULT_BASE_URL: &str = "https://api.github.com/";
const BASE_URL_BYTES_MAX: usize = 1_024;
const DEPRECATED_FIELDS: [DeprecatedField; 2] = [DeprecatedField::MaxTtl, DeprecatedField::Ttl];

fn known_fields() -> Vec<Field> {
    let mut fields = vec![
        field(
            ORGANIZATION,
            Kind::Text,
            "The name of the organization whose members can log in.",
        )
        .required(),
        field(
            ORGANIZATION_ID,
            Kind::Integer,
            "The organization's ID, which logins check. Without it, GitHub is asked for it.",
        ),
        field(
            BASE_URL,
            Kind::Text,
            "The API of GitHub Enterprise, such as `https://github.example.com/api/v3/`. Changing its host needs sudo.",
        ),
    ];
    fields.extend(TokenParameters::fields(&DEPRECATED_FIELDS));
    fields
}

pub(crate) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The GitHub organization, and the settings of all tokens.");
    (
        "/github/config",
        spec.read(Action::Info, read)
            .write(Action::Put, write)
            .fields(&known_fields()),
    )
}

/// A stored configuration. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    organization: String,
    /// Never 0 once it is stored.
    pub(crate) organization_id: u64,
    /// As it was written, with a trailing slash. Empty for github.com.
    base_url: String,
    pub(crate) parameters: TokenParameters,
}

impl Record for Config {
    const KIND: &'static str = "github config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view(NAME, name, self.parameters.writable_with(self.own_settings()))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Config {
    /// The settings other than those of its tokens.
    fn own_settings(&self) -> [(&'static str, Value); 3] {
        [
            (ORGANIZATION, self.organization.as_str().into()),
            (ORGANIZATION_ID, self.organization_id.into()),
            (BASE_URL, self.base_url.as_str().into()),
        ]
    }

    /// Reads a mount's configuration after a read barrier.
    pub(crate) async fn find(
        app: &AppState,
        located_mount: &LocatedMount,
    ) -> Result<Option<LoginRecord<Self>>, OperationError> {
        let name = format!("{}/{NAME}", located_mount.mount.accessor);
        login_preconditions::find_after_barrier(app, &located_mount.namespace.home, name, app.deadline())
            .await
    }

    /// The URL to which the API's paths are appended.
    pub(crate) fn api_url(&self) -> &str {
        if self.base_url.is_empty() {
            DEFAULT_BASE_URL
        } else {
            &self.base_url
        }
    }

    /// The scheme, host and port that receive users' tokens.
    pub(crate) fn origin(&self) -> String {
        Url::parse(self.api_url())
            .map(|url| url.origin().ascii_serialization())
            .unwrap_or_default()
    }

    /// Applies a write. The organization's ID is 0 afterwards if it must be looked up.
    fn updated(stored_config: Option<&Self>, fields: &Fields, has_sudo: bool) -> Result<Self, VaultError> {
        let mut config = stored_config.cloned().unwrap_or_default();
        if let Some(organization) = fields.string(ORGANIZATION)? {
            config.organization = organization.trim().to_owned();
        }
        if config.organization.is_empty() {
            return Err(invalid("organization is a required parameter"));
        }
        if !is_valid_name(&config.organization) {
            return Err(VaultError::field(
                ORGANIZATION,
                "it must be the name in the organization's URL: letters, digits, `-` and `_`",
            ));
        }
        if let Some(text) = fields.string(BASE_URL)? {
            config.base_url = parse_base_url(text.trim())?;
        }
        if let Some(stored_config) = stored_config {
            let is_other_host = stored_config.origin() != config.origin();
            if is_other_host && !has_sudo {
                let reason = "users send their GitHub tokens there, so changing its host needs a token with sudo on this path";
                return Err(VaultError::field(BASE_URL, reason));
            }
            // Vault keeps the ID, so the previous organization's members could still log in.
            if is_other_host
                || !stored_config
                    .organization
                    .eq_ignore_ascii_case(&config.organization)
            {
                config.organization_id = 0;
            }
        }
        if fields.string(ORGANIZATION_ID)?.is_some() {
            let id = u64::try_from(fields.integer(ORGANIZATION_ID)?.unwrap_or_default());
            config.organization_id =
                id.map_err(|_| VaultError::field(ORGANIZATION_ID, "it must not be negative"))?;
        }
        config.parameters.update(fields, &DEPRECATED_FIELDS)?;
        Ok(config)
    }

    /// The API's host, if it is an IP address.
    fn ip_address(&self) -> Option<IpAddr> {
        Url::parse(self.api_url())
            .ok()?
            .host_str()?
            .trim_matches(['[', ']'])
            .parse()
            .ok()
    }
}

fn parse_base_url(text: &str) -> Result<String, VaultError> {
    // Vault stores an empty URL as `/`.
    if matches!(text, "" | "/") {
        return Ok(String::new());
    }
    // The connector parses it as a `Uri`, and both parsers must see one host.
    let is_valid = |url: Url| {
        let uri_host = text
            .parse::<http::Uri>()
            .ok()
            .and_then(|uri| uri.host().map(str::to_ascii_lowercase));
        matches!(url.scheme(), "http" | "https") && url.host_str() == uri_host.as_deref()
    };
    if text.len() > BASE_URL_BYTES_MAX
        || text.contains(['@', '?', '#'])
        || !Url::parse(text).is_ok_and(is_valid)
    {
        let reason = format!(
            "it must be an https:// or http:// URL of up to {BASE_URL_BYTES_MAX} bytes, without a user name or a query"
        );
        return Err(VaultError::field(BASE_URL, reason));
    }
    Ok(if text.ends_with('/') {
        text.to_owned()
    } else {
        format!("{text}/")
    })
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let config = records::audited_read::<Config>(&call, NAME).await?;
    let mut view = config.parameters.render();
    view.extend(config.own_settings());
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, has_sudo) = (Fields::read(&body)?, call.bearer.has_sudo());
    let stored_config = Config::find(&call.app, &call.address.mounted)
        .await?
        .map(|config| config.record);
    let mut planned_config = Config::updated(stored_config.as_deref(), &fields, has_sudo)?;
    // A name is checked at each connection, so this write needs no DNS.
    if let Some(address) = planned_config.ip_address().filter(|_| fields.has(BASE_URL)) {
        let connector = client::connector(&call.app, &call.address.namespace)?;
        connector
            .resolve(&address.to_string())
            .await
            .map_err(|error| VaultError::field(BASE_URL, error))?;
    }
    if planned_config.organization_id == 0 {
        // This node's authorization may be stale, and a request that is then denied must not have reached GitHub.
        call.audit_lookup(&format!("github organization {}", planned_config.organization))
            .await?;
        planned_config.organization_id = look_up_organization(&call, &planned_config).await?;
    }
    let update = |stored_config: Option<&Config>| {
        let mut config = Config::updated(stored_config, &fields, has_sudo)?;
        if config.organization_id == 0 {
            if (&config.organization, &config.base_url)
                != (&planned_config.organization, &planned_config.base_url)
            {
                return Err(OperationError::JudgedAnew.into());
            }
            config.organization_id = planned_config.organization_id;
        }
        Ok(config)
    };
    records::change(&call, NAME, update).await?;
    let is_exposed = planned_config.origin().starts_with("http:")
        && !planned_config
            .ip_address()
            .is_some_and(|address| address.is_loopback());
    let known_names: Vec<&str> = known_fields().iter().map(|field| field.name).collect();
    let mut warnings = fields.unknown_field_warnings(&known_names);
    if is_exposed {
        warnings.push("base_url has no TLS, so users' GitHub tokens are sent in plaintext".to_owned());
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn look_up_organization(call: &Call, config: &Config) -> Result<u64, VaultError> {
    let connector = client::connector(&call.app, &call.address.namespace)?;
    let request = |deadline| async move {
        let client = Client::new(connector, config.api_url(), None, deadline);
        match client.organization(&config.organization).await {
            Ok(organization) if organization.id != 0 => Ok(organization.id),
            Ok(_) | Err(GitHubError::NotFound | GitHubError::Unauthenticated | GitHubError::Forbidden) => {
                Err(VaultError::field(
                    ORGANIZATION,
                    "GitHub shows no such organization without a token; check the name and base_url, or set organization_id",
                ))
            }
            Err(error) => Err(VaultError::FailedDependency(format!(
                "{}; with organization_id, this write needs no request",
                VaultError::from(error).message()
            ))),
        }
    };
    provider::call(
        &call.app,
        &call.address.mounted,
        &call.caller,
        provider::TIMEOUT,
        request,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_url_names_one_host_and_ends_in_a_slash() {
        for (text, expected) in [
            ("", Some("")),
            ("/", Some("")),
            (
                "https://GitHub.example.com/api/v3",
                Some("https://GitHub.example.com/api/v3/"),
            ),
            ("https://[2001:db8::1]:8443/", Some("https://[2001:db8::1]:8443/")),
            ("github.example.com", None),
            ("ftp://github.example.com/", None),
            ("https://user:password@github.example.com/", None),
            ("https://github.example.com/?a=", None),
            ("https://a.example\\b.example/", None),
            ("https://0xc0000201/", None),
        ] {
            assert_eq!(parse_base_url(text).ok().as_deref(), expected, "{text}");
        }
    }
}
