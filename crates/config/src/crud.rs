//! `[crud]`: who calls the CRUD secrets API, and who decides what they may do.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// `[crud]`. A variable of the API's own name sets a key too; those that begin with `CONCLAVE_` outrank it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CrudSection {
    /// Whether callers need a token of the identity provider (`SECRETS_API_REQUIRE_AUTH`). Default: in every cluster but one
    /// for development, where alone it can be false.
    pub require_auth: Option<bool>,
    /// Whether a token needs the scope of what is asked (`SECRETS_ENFORCE_SCOPES`). Default: the same.
    pub enforce_scopes: Option<bool>,
    /// For whom tokens have to be made out that say for whom they are (`SECRETS_AUDIENCE`). Default `crud.secrets`.
    pub audience: String,
    /// `dev` or `test` opens the store `yaml` for writing, and the routes for development (`ENVIRONMENT`). Everything else is
    /// production. Default: `dev` in a cluster for development, else `production`.
    pub environment: Option<String>,
    /// The identity provider: an issuer of OpenID Connect, without `.well-known/openid-configuration`. Default none.
    pub issuer: Option<String>,
    /// Where its keys lie (JWKS), if it has no such configuration. `issuer` is then compared alone. Default none.
    pub jwks_url: Option<String>,
    /// The authority of the provider's certificate, in PEM. Default: those that the system trusts.
    pub provider_authority: Option<PathBuf>,
    /// A policy decision point that is asked before anything is done (AuthZEN 1.0), without `access/v1/evaluation`.
    /// Default none: the grants of `jwt:SUBJECT` decide.
    pub decision_point: Option<String>,
    /// The authority of its certificate, in PEM. Default: those that the system trusts.
    pub decision_point_authority: Option<PathBuf>,
    /// A file with the token that is presented there. Default none.
    pub decision_point_token_file: Option<PathBuf>,
    /// How long it may take to answer in all, in milliseconds. Default 2000, at most 3000.
    pub decision_timeout_ms: u64,
    /// How often it is asked again within that time if it cannot be reached. Default 1.
    pub decision_retries: u32,
    /// What it is told that a read is for. Default `read`; some policies say `execute`.
    pub read_purpose: String,
    /// Obligations of its decisions that need not be kept. Any other that is not known denies. Default none.
    pub advisory_obligations: Vec<String>,
    /// How many names a listing or a search answers where nobody says it, and at most. Default 100.
    pub list_limit: u32,
}

/// The API's own variables, and the keys that they set.
pub(super) const VARIABLES: [(&str, &str); 4] = [
    ("SECRETS_API_REQUIRE_AUTH", "crud.require_auth"),
    ("SECRETS_ENFORCE_SCOPES", "crud.enforce_scopes"),
    ("SECRETS_AUDIENCE", "crud.audience"),
    ("ENVIRONMENT", "crud.environment"),
];

impl CrudSection {
    /// Whether it is for development or tests; `by_default` where nobody said.
    pub fn is_for_development(&self, by_default: bool) -> bool {
        let said = self.environment.as_deref();
        said.map_or(by_default, |environment| matches!(environment, "dev" | "test"))
    }

    pub(super) fn paths(&mut self) -> [Option<&mut PathBuf>; 3] {
        [
            self.provider_authority.as_mut(),
            self.decision_point_authority.as_mut(),
            self.decision_point_token_file.as_mut(),
        ]
    }

    /// Every key that has no default.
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

/// How a value of such a variable is written in the file: programs that read them take more words than TOML.
pub(super) fn written(key: &str, value: &str) -> String {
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
        for (said, by_default, expected) in [
            (None, true, true),
            (None, false, false),
            (Some("dev"), false, true),
            (Some("test"), false, true),
            (Some("production"), true, false),
            (Some("staging"), true, false),
            (Some(""), true, false),
        ] {
            let section = CrudSection {
                environment: said.map(str::to_owned),
                ..CrudSection::default()
            };
            assert_eq!(section.is_for_development(by_default), expected, "{said:?}");
        }
    }

    #[test]
    fn flags_are_said_as_programs_say_them() {
        for (said, expected) in [
            ("1", "true"),
            (" Yes ", "true"),
            ("OFF", "false"),
            ("perhaps", "perhaps"),
        ] {
            assert_eq!(written("crud.require_auth", said), expected);
        }
        assert_eq!(written("crud.audience", " 1 "), "1");
    }
}
