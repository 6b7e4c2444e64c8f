//! The validated `[crud]` configuration: the identity provider and the policy decision point of the CRUD API.

use super::{
    PolicyDecisionPoint,
    jwt::{KeySource, ProviderUrl},
};
use conclave_config::{Config, CrudSection};
use conclave_files::{Exposure, pem, text};
use conclave_pki::certificate_pem;
use conclave_types::credential;
use std::{fs, path::Path, sync::Arc, time::Duration};
use zeroize::Zeroizing;

/// The authentication and authorization settings of the CRUD API.
#[derive(Default)]
pub struct CrudSettings {
    /// Whether every request needs a token.
    pub needs_token: bool,
    /// Whether a token needs the scope of the operation.
    pub needs_scope: bool,
    /// The accepted audiences. Checked only if the token has an `aud` claim.
    pub audiences: Vec<String>,
    /// The identity provider whose tokens are accepted.
    pub provider: Option<Provider>,
    /// The policy decision point that authorizes every operation. If `None`, grants do.
    pub decision_point: Option<PolicyDecisionPoint>,
    /// The action name that the decision point gets for a read.
    pub read_purpose: String,
    /// The maximum number of names in one listing.
    pub list_limit: u32,
    /// Whether the development store is writable and the development routes are enabled.
    pub is_for_development: bool,
}

impl CrudSettings {
    /// The custom metadata keys that are sent to the decision point. The Vault API shows them too.
    const POLICY_METADATA_KEYS: [&str; 3] = ["created_by", "created_at", "owner"];

    /// Whether a decision point depends on this custom metadata key. If so, other APIs must not change it.
    pub fn decides_by(&self, key: &str) -> bool {
        self.decision_point.is_some() && Self::POLICY_METADATA_KEYS.contains(&key)
    }
}

/// An identity provider.
pub struct Provider {
    /// The expected `iss` claim. Not checked if empty.
    pub issuer: String,
    /// Where the provider publishes its keys.
    pub keys: KeySource,
}

/// An invalid configuration key.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct CrudConfigError {
    /// The configuration key.
    pub key: &'static str,
    /// What is wrong with it.
    pub reason: String,
    /// Whether the fault is in a file that the key names, so that it can be fixed without changing the
    /// configuration.
    pub is_of_file: bool,
}

impl CrudConfigError {
    fn new(key: &'static str, reason: impl Into<String>) -> Self {
        Self {
            key,
            reason: reason.into(),
            is_of_file: false,
        }
    }

    fn file_error(key: &'static str, reason: String) -> Self {
        Self {
            is_of_file: true,
            ..Self::new(key, reason)
        }
    }
}

impl CrudSettings {
    /// Builds the settings from a parsed configuration.
    ///
    /// # Errors
    /// The invalid key and the reason.
    pub fn of(config: &Config) -> Result<Self, CrudConfigError> {
        let crud = &config.crud;
        let is_strict = !config.dev;
        for (key, setting) in [
            ("crud.require_auth", crud.require_auth),
            ("crud.enforce_scopes", crud.enforce_scopes),
        ] {
            if is_strict && setting == Some(false) {
                let reason = "can be false only in a development cluster (dev = true)";
                return Err(CrudConfigError::new(key, reason));
            }
        }
        check_values(crud)?;
        Ok(Self {
            needs_token: crud.require_auth.unwrap_or(is_strict),
            needs_scope: crud.enforce_scopes.unwrap_or(is_strict),
            audiences: vec![crud.audience.clone()],
            provider: Provider::from_config(crud)?,
            decision_point: decision_point(crud)?,
            read_purpose: crud.read_purpose.clone(),
            list_limit: crud.list_limit,
            is_for_development: crud.is_for_development(config.dev),
        })
    }

    /// The configuration keys whose URL is neither HTTPS nor loopback, each with a warning about the
    /// consequence.
    pub fn unencrypted(crud: &CrudSection) -> impl Iterator<Item = (&'static str, &'static str)> {
        const PROVIDER_WARNING: &str =
            "is contacted without TLS, so an attacker on the network can impersonate any caller";
        const DECISION_POINT_WARNING: &str =
            "is contacted without TLS, so an attacker on the network can forge authorization decisions";
        let is_open = |address: &&String| ProviderUrl::new(address, "").is_ok_and(|site| site.is_insecure());
        // With `jwks_url` the issuer is only compared.
        let issuer = crud.issuer.as_ref().filter(|_| crud.jwks_url.is_none());
        [
            ("crud.issuer", issuer, PROVIDER_WARNING),
            ("crud.jwks_url", crud.jwks_url.as_ref(), PROVIDER_WARNING),
            (
                "crud.decision_point",
                crud.decision_point.as_ref(),
                DECISION_POINT_WARNING,
            ),
        ]
        .into_iter()
        .filter(move |(_, address, _)| address.as_ref().is_some_and(is_open))
        .map(|(key, _, warning)| (key, warning))
    }
}

/// The upper bound of `crud.list_limit`.
const LIST_LIMIT_MAX: u32 = 10_000;
/// The upper bound of `crud.decision_timeout_ms`. It leaves part of the request timeout for the operation.
const DECISION_TIMEOUT_MS_MAX: u64 = 3_000;

fn check_values(crud: &CrudSection) -> Result<(), CrudConfigError> {
    let require_text = |key, text: &str| match text.trim().is_empty() {
        true => Err(CrudConfigError::new(key, "is empty")),
        false => Ok(()),
    };
    require_text("crud.audience", &crud.audience)?;
    require_text("crud.read_purpose", &crud.read_purpose)?;
    if !(1..=DECISION_TIMEOUT_MS_MAX).contains(&crud.decision_timeout_ms) {
        let reason = format!("must be 1 to {DECISION_TIMEOUT_MS_MAX}");
        return Err(CrudConfigError::new("crud.decision_timeout_ms", reason));
    }
    if !(1..=LIST_LIMIT_MAX).contains(&crud.list_limit) {
        let reason = format!("must be 1 to {LIST_LIMIT_MAX}");
        return Err(CrudConfigError::new("crud.list_limit", reason));
    }
    Ok(())
}

impl Provider {
    fn from_config(crud: &CrudSection) -> Result<Option<Self>, CrudConfigError> {
        let issuer = crud.issuer.clone().unwrap_or_default();
        let ca_bundle = read_ca_bundle("crud.provider_authority", crud.provider_authority.as_deref())?;
        let keys = match &crud.jwks_url {
            Some(address) => KeySource::Jwks(parse_provider_url("crud.jwks_url", address, &ca_bundle)?),
            None if issuer.is_empty() => return Ok(None),
            None => KeySource::Issuer(
                parse_provider_url("crud.issuer", &issuer, &ca_bundle)?,
                issuer.as_str().into(),
            ),
        };
        Ok(Some(Self { issuer, keys }))
    }
}

fn decision_point(crud: &CrudSection) -> Result<Option<PolicyDecisionPoint>, CrudConfigError> {
    let Some(address) = &crud.decision_point else {
        return Ok(None);
    };
    let ca_bundle = read_ca_bundle(
        "crud.decision_point_authority",
        crud.decision_point_authority.as_deref(),
    )?;
    let token = crud.decision_point_token_file.as_deref();
    let token = token.map(read_token).transpose()?;
    Ok(Some(PolicyDecisionPoint {
        site: parse_provider_url("crud.decision_point", address, &ca_bundle)?,
        token: token.map(|token| Arc::new(Zeroizing::new(credential::trim(&token).to_owned()))),
        timeout: Duration::from_millis(crud.decision_timeout_ms),
        retries: crud.decision_retries,
        advisory: crud.advisory_obligations.clone(),
    }))
}

fn parse_provider_url(
    key: &'static str,
    address: &str,
    ca_bundle: &str,
) -> Result<ProviderUrl, CrudConfigError> {
    ProviderUrl::new(address, ca_bundle).map_err(|error| CrudConfigError::new(key, error.to_string()))
}

fn read_ca_bundle(key: &'static str, path: Option<&Path>) -> Result<String, CrudConfigError> {
    let Some(path) = path else {
        return Ok(String::new());
    };
    let certificates =
        pem::certificates(path).map_err(|error| CrudConfigError::file_error(key, error.to_string()))?;
    let bundle: String = certificates.iter().map(|der| certificate_pem(der)).collect();
    ProviderUrl::check_ca_bundle(&bundle)
        .map_err(|error| CrudConfigError::file_error(key, error.of(path).to_string()))?;
    Ok(bundle)
}

fn read_token(path: &Path) -> Result<Zeroizing<String>, CrudConfigError> {
    const KEY: &str = "crud.decision_point_token_file";
    let token = read_file(KEY, path)?;
    let is_exposed = fs::metadata(path).is_ok_and(|file| Exposure::of(&file) == Exposure::ToOthers);
    if is_exposed {
        let reason = format!("{} can be read by others; chmod 600 it", path.display());
        return Err(CrudConfigError::file_error(KEY, reason));
    }
    Ok(token)
}

fn read_file(key: &'static str, path: &Path) -> Result<Zeroizing<String>, CrudConfigError> {
    let text = text::read(path, FILE_BYTES_MAX).map(Zeroizing::new);
    text.map_err(|error| CrudConfigError::file_error(key, error.to_string()))
}

/// The size limit of the token file, far above any real token.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dev: bool, crud: CrudSection) -> Config {
        Config {
            dev,
            crud,
            ..Config::default()
        }
    }

    #[test]
    fn only_development_clusters_work_without_tokens() {
        let plain = |dev| CrudSettings::of(&config(dev, CrudSection::default())).expect("the input is valid");
        assert!(plain(false).needs_token && plain(false).needs_scope);
        assert!(!plain(true).needs_token && !plain(true).needs_scope);
        let open = || CrudSection {
            require_auth: Some(false),
            ..CrudSection::default()
        };
        assert!(CrudSettings::of(&config(true, open())).is_ok());
        let refused = CrudSettings::of(&config(false, open())).err();
        assert_eq!(refused.map(|fault| fault.key), Some("crud.require_auth"));
    }

    #[test]
    fn errors_name_the_invalid_url_or_file() {
        let refused = |crud: CrudSection| CrudSettings::of(&config(true, crud)).err().map(|fault| fault.key);
        let text = |text: &str| Some(text.to_owned());
        let none = CrudSection::default;
        for (crud, key) in [
            (
                CrudSection {
                    issuer: text("idp"),
                    ..none()
                },
                "crud.issuer",
            ),
            (
                CrudSection {
                    jwks_url: text("ftp://idp"),
                    ..none()
                },
                "crud.jwks_url",
            ),
            (
                CrudSection {
                    decision_point: text(""),
                    ..none()
                },
                "crud.decision_point",
            ),
            (
                CrudSection {
                    audience: String::new(),
                    ..none()
                },
                "crud.audience",
            ),
            (
                CrudSection {
                    decision_timeout_ms: 60_000,
                    ..none()
                },
                "crud.decision_timeout_ms",
            ),
            (
                CrudSection {
                    list_limit: 0,
                    ..none()
                },
                "crud.list_limit",
            ),
        ] {
            assert_eq!(refused(crud), Some(key));
        }
        let mut open = CrudSection {
            issuer: text("http://idp.example"),
            decision_point: text("http://127.0.0.1:1"),
            ..none()
        };
        assert_eq!(
            CrudSettings::unencrypted(&open)
                .map(|(key, _)| key)
                .collect::<Vec<_>>(),
            ["crud.issuer"]
        );
        open.issuer = text("https://idp.example");
        assert_eq!(CrudSettings::unencrypted(&open).count(), 0);
        let missing = CrudSection {
            issuer: text("https://idp.example"),
            provider_authority: Some("/nowhere/ca.pem".into()),
            ..none()
        };
        assert_eq!(refused(missing), Some("crud.provider_authority"));
    }
}
