//! The `[crud]` section: authentication and authorization for the CRUD API.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// `[crud]`. Four keys can also be set by the API's own environment variables, which `CONCLAVE_*` variables
/// override.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CrudSection {
    /// Require a token from the identity provider (`SECRETS_API_REQUIRE_AUTH`). Default: true. Only a
    /// development cluster allows false, and defaults to it.
    pub require_auth: Option<bool>,
    /// Require the token to have the scope of the operation (`SECRETS_ENFORCE_SCOPES`). Default: true. Only a
    /// development cluster allows false, and defaults to it.
    pub enforce_scopes: Option<bool>,
    /// The audience that a token must name if it has an `aud` claim (`SECRETS_AUDIENCE`). Default
    /// `crud.secrets`.
    pub audience: String,
    /// `dev` or `test` enables writes to `yaml://` and the development routes (`ENVIRONMENT`). Any other
    /// value means production. Default: `dev` in a development cluster, otherwise `production`.
    pub environment: Option<String>,
    /// The OpenID Connect issuer URL, without `/.well-known/openid-configuration`.
    pub issuer: Option<String>,
    /// The URL of the provider's signing keys (JWKS), if it has no discovery document. `issuer` is then only
    /// compared with tokens, not contacted.
    pub jwks_url: Option<String>,
    /// PEM file of the CA that signs the provider's TLS certificate. Default: the system's trusted CAs.
    pub provider_authority: Option<PathBuf>,
    /// The URL of an AuthZEN 1.0 policy decision point that authorizes every request, without
    /// `/access/v1/evaluation`. If unset, the grants of `jwt:SUBJECT` apply.
    pub decision_point: Option<String>,
    /// PEM file of the CA that signs the decision point's TLS certificate. Default: the system's trusted CAs.
    pub decision_point_authority: Option<PathBuf>,
    /// File with the token that the node presents to the decision point.
    pub decision_point_token_file: Option<PathBuf>,
    /// Timeout for a decision, including retries, in milliseconds. Default 2000, at most 3000.
    pub decision_timeout_ms: u64,
    /// Retries within that timeout if the decision point is unreachable. Default 1.
    pub decision_retries: u32,
    /// The purpose sent to the decision point for a read. Default `read`; some policies expect `execute`.
    pub read_purpose: String,
    /// Obligations in a decision that may be ignored. Any other unknown obligation denies the request.
    pub advisory_obligations: Vec<String>,
    /// Default and maximum number of names that a listing or search returns. Default 100.
    pub list_limit: u32,
}

/// The API's own environment variables, and the keys that they set.
pub(super) const VARIABLES: [(&str, &str); 4] = [
    ("SECRETS_API_REQUIRE_AUTH", "crud.require_auth"),
    ("SECRETS_ENFORCE_SCOPES", "crud.enforce_scopes"),
    ("SECRETS_AUDIENCE", "crud.audience"),
    ("ENVIRONMENT", "crud.environment"),
];

impl CrudSection {
    /// Whether `environment` is `dev` or `test`; `fallback` if it is unset.
    pub fn is_for_development(&self, fallback: bool) -> bool {
        let environment = self.environment.as_deref();
        environment.map_or(fallback, |environment| matches!(environment, "dev" | "test"))
    }

    pub(super) fn paths(&mut self) -> [Option<&mut PathBuf>; 3] {
        [
            self.provider_authority.as_mut(),
            self.decision_point_authority.as_mut(),
            self.decision_point_token_file.as_mut(),
        ]
    }

    /// Gives a value to every optional key, so that serializing the section lists all keys.
    pub(super) fn with_every_key(self) -> Self {
        let (text, path) = (Some(String::new()), Some(Path::new("").to_owned()));
        Self {
            require_auth: Some(true),
            enforce_scopes: Some(true),
            environment: text.clone(),
            issuer: text.clone(),
            jwks_url: text.clone(),
            provider_authority: path.clone(),
            decision_point: text,
            decision_point_authority: path.clone(),
            decision_point_token_file: path,
            ..self
        }
    }
}

/// Converts the value of one of the API's own variables to TOML. Booleans may also be `1`, `yes`, `on` and so
/// on.
pub(super) fn variable_to_toml(key: &str, value: &str) -> String {
    let is_flag = matches!(key, "crud.require_auth" | "crud.enforce_scopes");
    match value.trim().to_ascii_lowercase().as_str() {
        "1" | "yes" | "true" | "on" if is_flag => "true".to_owned(),
        "0" | "no" | "false" | "off" if is_flag => "false".to_owned(),
        _ => value.trim().to_owned(),
    }
}

impl Default for CrudSection {
    fn default() -> Self {
        Self {
            require_auth: None,
            enforce_scopes: None,
            audience: "crud.secrets".to_owned(),
            environment: None,
            issuer: None,
            jwks_url: None,
            provider_authority: None,
            decision_point: None,
            decision_point_authority: None,
            decision_point_token_file: None,
            decision_timeout_ms: 2_000,
            decision_retries: 1,
            read_purpose: "read".to_owned(),
            advisory_obligations: Vec::new(),
            list_limit: 100,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_that_is_not_for_development_is_production() {
        for (environment, by_default, expected) in [
            (None, true, true),
            (None, false, false),
            (Some("dev"), false, true),
            (Some("test"), false, true),
            (Some("production"), true, false),
            (Some("staging"), true, false),
            (Some(""), true, false),
        ] {
            let section = CrudSection {
                environment: environment.map(str::to_owned),
                ..CrudSection::default()
            };
            assert_eq!(
                section.is_for_development(by_default),
                expected,
                "{environment:?}"
            );
        }
    }

    #[test]
    fn boolean_variables_accept_common_spellings() {
        for (spelling, expected) in [
            ("1", "true"),
            (" Yes ", "true"),
            ("OFF", "false"),
            ("perhaps", "perhaps"),
        ] {
            assert_eq!(variable_to_toml("crud.require_auth", spelling), expected);
        }
        assert_eq!(variable_to_toml("crud.audience", " 1 "), "1");
    }
}
