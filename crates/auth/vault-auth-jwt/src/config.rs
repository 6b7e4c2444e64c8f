//! `config`: the keys that a JWT mount trusts, either static or published by a provider, and its OIDC client.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::{
    apply::{CHECKED_RETENTION, CLUSTER_SETTINGS},
    model::Action,
};
use conclave_identity::jwt::{
    Algorithm, Client, KeySource, ProviderError, ProviderUrl, ProviderUrlError, PublicKey, VerificationKeys,
};
use conclave_service::operations::OperationError;
use conclave_types::{credential::PLACEHOLDER_CLIENT_SECRET, plaintext, random::random_bytes};
use conclave_vault::{
    address::MountAddress,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Codec, Flag, Text, Texts},
        field, setting,
    },
    history,
    logins::{
        login_preconditions::{self, LoginRecord},
        names,
    },
    routes::RouteSpec,
};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The keys or the provider that JWTs are verified with.")
        .read(Action::Info, read)
        .write(Action::Configure, write)
        .fields(&SETTINGS.replaced_fields());
    ("/jwt/config", spec)
}

const SETTINGS: Table<Config> = Table::new(&[
    setting!(
        "bound_issuer",
        Text,
        Config.bound_issuer,
        "The issuer (`iss`) that a JWT must have."
    ),
    setting!(
        "default_role",
        Text,
        Config.default_role,
        "The role for logins that name none."
    ),
    setting!(
        "jwks_ca_pem",
        Text,
        Config.jwks_ca_pem,
        "The CA of `jwks_url`, or its own certificate, in PEM. Default: the system's CAs."
    )
    .format("pem"),
    setting!(
        JWKS_PAIRS,
        JwksPair,
        Config.jwks_pairs,
        "Several key sets, each an object with `jwks_url` and optionally `jwks_ca_pem`."
    ),
    setting!(JWKS_URL, Text, Config.jwks_url, "The URL of a key set (JWKS)."),
    setting!(
        "jwt_supported_algs",
        Algorithms,
        Config.algorithms,
        "The allowed signing algorithms. Default: all supported ones, and RS256 for OIDC."
    ),
    setting!(
        PUBLIC_KEYS,
        Texts,
        Config.public_keys,
        "Public keys in PEM, one per entry."
    )
    .format("pem"),
    setting!(
        "namespace_in_state",
        Flag,
        Config.namespace_in_state,
        "Whether an OIDC login's namespace is sent in `state` instead of the redirect URI."
    )
    .default_json("true"),
    setting!("oidc_client_id", Text, Config.client_id, "The OAuth client ID."),
    Setting::<Config>::new(
        field("oidc_client_secret", Kind::Text, "The OAuth client secret.").secret(),
        |config, fields, name| {
            config.client_secret = ClientSecret(Text::parse(fields, name)?.unwrap_or_default());
            Ok(())
        },
        |_| Value::Null,
    )
    .write_only(),
    setting!(
        "oidc_discovery_ca_pem",
        Text,
        Config.discovery_ca_pem,
        "The CA of `oidc_discovery_url`, or its own certificate, in PEM. Default: the system's CAs."
    )
    .format("pem"),
    setting!(
        DISCOVERY_URL,
        Text,
        Config.discovery_url,
        "The issuer's URL, without `.well-known/openid-configuration`."
    ),
    setting!(
        "oidc_response_mode",
        Text,
        Config.response_mode,
        "`query`, or `form_post` to have the provider post its response to the console."
    )
    .one_of(&["", "query", FORM_POST]),
    setting!(
        "oidc_response_types",
        Texts,
        Config.response_types,
        "Must be `code`."
    )
    .one_of(&["code"]),
    Setting::new(
        field(
            "override_allowed_server_names",
            Kind::Texts,
            "A provider's certificate must match the host in its URL.",
        )
        .rejected(),
        |_, _, _| Ok(()),
        |_| json!([]),
    ),
    Setting::new(
        field(
            "provider_config",
            Kind::Object,
            "There is no provider-specific handling.",
        )
        .rejected(),
        |_, _, _| Ok(()),
        |_| json!({}),
    ),
    Setting::new(
        field(
            "skip_jwks_validation",
            Kind::Flag,
            "Whether the configuration is stored even if the provider cannot be reached.",
        ),
        // It applies to the write itself, so the handler reads it.
        |_, _, _| Ok(()),
        |_| Value::Null,
    )
    .write_only(),
    Setting::unstored(
        field("status", Kind::Any, "Returned by reads, and ignored in writes.").informational(),
    ),
    setting!(
        "unsupported_critical_cert_extensions",
        Texts,
        Config.ignored_critical_extensions,
        "A provider's certificate with an unknown critical extension is always rejected."
    )
    .without_effect(),
]);

impl Codec for JwksPair {
    type Stored = Vec<Self>;

    const KIND: Kind = Kind::Any;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        fields.deserialized(
            name,
            "a list of objects with `jwks_url` and optionally `jwks_ca_pem`",
        )
    }

    fn render(setting: &Self::Stored) -> Value {
        json!(setting)
    }
}

/// A list of signing algorithms.
struct Algorithms;

impl Codec for Algorithms {
    type Stored = Vec<Algorithm>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        let parse = |text: &String| {
            text.parse::<Algorithm>().map_err(|error| {
                VaultError::field(name, format!("unsupported signing algorithm {text:?}: {error}"))
            })
        };
        fields
            .strings(name)?
            .map(|texts| texts.iter().map(parse).collect())
            .transpose()
    }

    fn render(algorithms: &Self::Stored) -> Value {
        algorithms.iter().map(|algorithm| algorithm.name()).collect()
    }
}

/// The configuration of a mount. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub(super) bound_issuer: String,
    pub(super) default_role: String,
    jwks_ca_pem: String,
    jwks_url: String,
    algorithms: Vec<Algorithm>,
    public_keys: Vec<String>,
    pub(super) namespace_in_state: bool,
    client_id: String,
    client_secret: ClientSecret,
    discovery_ca_pem: String,
    discovery_url: String,
    response_mode: String,
    response_types: Vec<String>,
    jwks_pairs: Vec<JwksPair>,
    ignored_critical_extensions: Vec<String>,
    /// Chosen at random by each write. Nodes cache the provider's keys under it, so a write makes every node fetch them
    /// again.
    revision: u64,
    /// Whether link-local and metadata addresses are refused. It is false in mounts that an earlier release configured.
    refuses_metadata: bool,
}

/// One of several key sets. Unknown keys are rejected: a misspelled `jwks_ca_pem` would trust the system's CAs.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JwksPair {
    jwks_url: String,
    #[serde(default)]
    jwks_ca_pem: String,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(transparent)]
struct ClientSecret(String);

impl Record for Config {
    const KIND: &'static str = "jwt config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let view = history::settings_view("config", name, SETTINGS.writable(self))?;
        Some(match self.client_secret.0.as_str() {
            "" => view,
            secret => history::withhold(view, "oidc_client_secret", &secret),
        })
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Config {
    pub(super) fn uses_form_post(&self) -> bool {
        self.response_mode == FORM_POST
    }

    /// Reads a mount's configuration.
    pub(super) async fn load(
        app: &AppState,
        address: &MountAddress,
        deadline: Instant,
    ) -> Result<Option<LoginRecord<Self>>, OperationError> {
        login_preconditions::find(app, address.namespace_path(), record_name(address), deadline).await
    }

    /// The source of the keys that verify JWTs.
    pub(super) fn keys(&self) -> Result<VerificationKeys, VaultError> {
        if !self.public_keys.is_empty() {
            let keys = self.public_keys.iter().map(|key| PublicKey::from_pem(key));
            let keys: Result<Vec<_>, _> = keys.collect();
            return keys
                .map(VerificationKeys::Given)
                .map_err(|error| invalid(format!("error parsing public key: {error}")));
        }
        if self.jwks_pairs.is_empty() {
            return self.key_source().map(VerificationKeys::Published);
        }
        let sets = self.jwks_pairs.iter().map(|pair| {
            let site = ProviderUrl::new(&pair.jwks_url, &pair.jwks_ca_pem)
                .map_err(|error| VaultError::field(JWKS_PAIRS, error))?;
            Ok(KeySource::Jwks(self.qualify(site)))
        });
        sets.collect::<Result<_, VaultError>>()
            .map(VerificationKeys::AnyPublished)
    }

    fn qualify(&self, site: ProviderUrl) -> ProviderUrl {
        site.with_revision(self.revision)
            .with_metadata_guard(self.refuses_metadata)
    }

    /// Checks the providers' IP addresses without connecting, so that `skip_jwks_validation` does not store a refused one.
    fn check_addresses(&self) -> Result<(), VaultError> {
        let mut sites = self.providers().into_iter().map(|key_source| match key_source {
            KeySource::Jwks(site) | KeySource::Issuer(site, _) => site,
        });
        sites
            .try_for_each(|site| site.check_address())
            .map_err(|error| invalid(self.describe_probe_failure(&error)))
    }

    /// The providers that keys are fetched from.
    fn providers(&self) -> Vec<KeySource> {
        match self.keys() {
            Ok(VerificationKeys::Published(key_source)) => vec![key_source],
            Ok(VerificationKeys::AnyPublished(key_sources)) => key_sources,
            Ok(VerificationKeys::Given(_)) | Err(_) => Vec::new(),
        }
    }

    /// The allowed signing algorithms for a JWT login.
    pub(super) fn algorithms(&self) -> &[Algorithm] {
        if self.algorithms.is_empty() {
            &Algorithm::ALL
        } else {
            &self.algorithms
        }
    }

    /// The OIDC client. `None` if OIDC is not configured.
    pub(super) fn client<'a>(&'a self, key_source: &'a KeySource) -> Option<Client<'a>> {
        let algorithms = match &*self.algorithms {
            [] => &[Algorithm::Rs256],
            algorithms => algorithms,
        };
        let client = Client {
            at: key_source,
            id: &self.client_id,
            secret: &self.client_secret.0,
            algorithms,
        };
        (!self.client_id.is_empty() && !self.discovery_url.is_empty()).then_some(client)
    }

    /// The provider's JWKS or discovery URL.
    pub(super) fn key_source(&self) -> Result<KeySource, VaultError> {
        let site = |field, address, ca_pem| {
            ProviderUrl::new(address, ca_pem)
                .map(|site| self.qualify(site))
                .map_err(|error| match error {
                    ProviderUrlError::Address => VaultError::field(field, error),
                    ProviderUrlError::Authority => VaultError::field(ca_field_for(field), error),
                })
        };
        if self.jwks_url.is_empty() {
            let issuer = site(DISCOVERY_URL, &self.discovery_url, &self.discovery_ca_pem)?;
            Ok(KeySource::Issuer(issuer, self.discovery_url.as_str().into()))
        } else {
            site(JWKS_URL, &self.jwks_url, &self.jwks_ca_pem).map(KeySource::Jwks)
        }
    }

    fn from_fields(fields: &Fields) -> Result<Self, VaultError> {
        let mut config = Self {
            namespace_in_state: true,
            revision: u64::from_le_bytes(random_bytes()),
            ..Self::default()
        };
        SETTINGS.update(&mut config, fields)?;
        config.default_role = config.default_role.to_lowercase();
        config.check().map(|()| config)
    }

    fn check(&self) -> Result<(), VaultError> {
        let sources = [
            !self.discovery_url.is_empty(),
            !self.public_keys.is_empty(),
            !self.jwks_url.is_empty(),
            !self.jwks_pairs.is_empty(),
        ];
        if sources.into_iter().filter(|is_given| *is_given).count() != 1 {
            return Err(invalid(
                "exactly one of 'jwt_validation_pubkeys', 'jwks_url', 'jwks_pairs' or 'oidc_discovery_url' must be set",
            ));
        }
        if self.client_id.is_empty() != self.client_secret.0.is_empty() {
            return Err(invalid(
                "both 'oidc_client_id' and 'oidc_client_secret' must be set for OIDC",
            ));
        }
        if !self.client_id.is_empty() && self.discovery_url.is_empty() {
            return Err(invalid("'oidc_discovery_url' must be set for OIDC"));
        }
        if self.discovery_url.contains(".well-known/openid-configuration") {
            return Err(VaultError::field(
                DISCOVERY_URL,
                "it contains the '.well-known' component",
            ));
        }
        if !matches!(&*self.response_mode, "" | "query" | FORM_POST) {
            let reason = "it must be 'query' or 'form_post'";
            return Err(VaultError::field("oidc_response_mode", reason));
        }
        if self.response_types.iter().any(|kind| kind != "code") {
            return Err(VaultError::field(
                "oidc_response_types",
                "only 'code' is supported",
            ));
        }
        if !self.jwks_pairs.is_empty() && !self.jwks_ca_pem.is_empty() {
            return Err(VaultError::field(
                JWKS_PAIRS,
                "it cannot be used with 'jwks_ca_pem'",
            ));
        }
        if self.jwks_pairs.len() > JWKS_PAIRS_MAX {
            return Err(VaultError::field(
                JWKS_PAIRS,
                format!("it has more than {JWKS_PAIRS_MAX} entries"),
            ));
        }
        let in_use = [
            (JWKS_URL, &self.jwks_url, &self.jwks_ca_pem),
            (DISCOVERY_URL, &self.discovery_url, &self.discovery_ca_pem),
        ];
        for (field, _, bundle) in in_use.into_iter().filter(|(_, url, _)| !url.is_empty()) {
            ProviderUrl::check_ca_bundle(bundle)
                .map_err(|error| VaultError::field(ca_field_for(field), error))?;
        }
        for pair in &self.jwks_pairs {
            ProviderUrl::check_ca_bundle(&pair.jwks_ca_pem)
                .map_err(|error| VaultError::field(JWKS_PAIRS, error))?;
        }
        self.keys().map(drop)
    }

    /// Checks that every configured provider responds.
    async fn probe_providers(&self, app: &AppState, deadline: Instant) -> Result<(), ProviderError> {
        let (providers, mut checks) = (self.providers(), Vec::new());
        for key_source in &providers {
            checks.push(app.identifier.providers().check(key_source, deadline));
        }
        try_join_all(checks).await.map(drop)
    }

    /// Describes a failed check for the operator.
    fn describe_probe_failure(&self, error: &ProviderError) -> String {
        let url_kind = if !self.discovery_url.is_empty() {
            "oidc discovery"
        } else {
            "jwks"
        };
        format!("error checking {url_kind} URL: {error}")
    }

    /// Warnings about an insecure configuration.
    fn warnings(&self) -> Vec<String> {
        let is_safe = self.providers().iter().all(KeySource::is_encrypted);
        let warning =
            "the provider is contacted without TLS: an attacker on the network can log in as any user";
        (!is_safe).then(|| warning.to_owned()).into_iter().collect()
    }
}

const FORM_POST: &str = "form_post";
const DISCOVERY_URL: &str = "oidc_discovery_url";
const JWKS_URL: &str = "jwks_url";
const JWKS_PAIRS: &str = "jwks_pairs";
const PUBLIC_KEYS: &str = "jwt_validation_pubkeys";
/// Limited because a JWT with an unknown key makes a node query all of them.
const JWKS_PAIRS_MAX: usize = 16;

fn ca_field_for(field: &str) -> &'static str {
    if field == JWKS_URL {
        "jwks_ca_pem"
    } else {
        "oidc_discovery_ca_pem"
    }
}

fn record_name(address: &MountAddress) -> String {
    names::record_name(address, "config")
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let audit_detail = format!("{} {}", Config::KIND, record_name(&call.address));
    call.app
        .operations
        .look_at_records(&call.caller, &audit_detail, call.deadline())
        .await?;
    let config = Config::load(&call.app, &call.address, call.deadline()).await?;
    let config = config.ok_or(VaultError::Nothing)?.record;
    let probe_result = config.probe_providers(&call.app, call.deadline()).await;
    let mut view = SETTINGS.render(&config);
    view.insert(
        "status",
        json!(if probe_result.is_ok() { "valid" } else { "invalid" }),
    );
    if config.client_secret.0 == PLACEHOLDER_CLIENT_SECRET {
        view.insert("oidc_client_secret_set", json!(false));
    }
    let warnings: Vec<String> = probe_result
        .err()
        .map(|error| config.describe_probe_failure(&error))
        .into_iter()
        .collect();
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let mut config = Config::from_fields(&fields)?;
    // A write also replaces a configuration that cannot be read.
    let stored_config = Config::load(&call.app, &call.address, call.deadline())
        .await
        .ok()
        .flatten();
    config.refuses_metadata = stored_config.is_none_or(|stored_config| stored_config.record.refuses_metadata);
    config.check_addresses()?;
    let mut warnings = config.warnings();
    PublicKey::require_one_per_entry(&config.public_keys)
        .map_err(|reason| VaultError::field(PUBLIC_KEYS, reason))?;
    if !config.jwks_pairs.is_empty() {
        // Nodes of an older release would find no keys.
        call.app
            .operations
            .wait_briefly_for_version(CHECKED_RETENTION, call.deadline())
            .await?;
    }
    if config.uses_form_post() {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    if let Err(error) = config.probe_providers(&call.app, call.deadline()).await {
        let check_failure = config.describe_probe_failure(&error);
        if !fields.flag("skip_jwks_validation")?.unwrap_or(false) {
            return Err(invalid(check_failure));
        }
        warnings.push(check_failure);
    }
    let has_namespace_flag = fields.flag("namespace_in_state")?.is_some();
    let change = |stored_config: Result<Option<Arc<Config>>, _>| {
        let mut config = config.clone();
        if let Ok(Some(stored_config)) = stored_config {
            config.refuses_metadata = stored_config.refuses_metadata;
            if !has_namespace_flag {
                config.namespace_in_state = stored_config.namespace_in_state;
            }
        }
        Ok(Some(config))
    };
    let (operations, deadline) = (&call.app.operations, call.deadline());
    operations
        .change_record::<Config>(
            &call.caller,
            call.namespace_path(),
            &record_name(&call.address),
            &change,
            deadline,
        )
        .await?;
    warnings.extend(fields.warnings(&SETTINGS.fields()));
    Ok(envelope::no_content(&call.caller, &warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_config(body: serde_json::Value) -> Result<Config, VaultError> {
        Config::from_fields(&Fields::read(body.to_string().as_bytes())?)
    }

    #[test]
    fn only_a_config_of_an_earlier_release_may_name_a_metadata_address() {
        for (host, is_metadata) in [("169.254.169.254", true), ("127.0.0.1", false)] {
            let url = format!("http://{host}/keys");
            for stored_json in [
                json!({"jwks_url": url}),
                json!({"discovery_url": url}),
                json!({"jwks_pairs": [{"jwks_url": url}]}),
            ] {
                let mut config = Config::read(stored_json.to_string().as_bytes()).unwrap();
                assert!(config.check_addresses().is_ok(), "{stored_json}");
                config.refuses_metadata = true;
                assert_eq!(config.check_addresses().is_err(), is_metadata, "{stored_json}");
            }
        }
    }

    #[test]
    fn exactly_one_key_source_is_required() {
        let issuer = "https://idp.example/realm";
        let client = json!({"oidc_discovery_url": issuer, "oidc_client_id": "a", "oidc_client_secret": "b"});
        let config = parse_config(client).unwrap_or_else(|error| panic!("{error:?}"));
        let at = config.key_source().unwrap_or_else(|error| panic!("{error:?}"));
        assert!(config.client(&at).is_some());
        for rejected in [
            json!({}),
            json!({"jwks_url": issuer, "oidc_discovery_url": issuer}),
            json!({"jwks_url": issuer, "oidc_client_id": "a", "oidc_client_secret": "b"}),
            json!({"oidc_discovery_url": issuer, "oidc_client_id": "a"}),
            json!({"oidc_discovery_url": format!("{issuer}/.well-known/openid-configuration")}),
            json!({"jwt_validation_pubkeys": ["no key"]}),
            json!({"jwks_url": issuer, "jwks_pairs": [{"jwks_url": issuer}]}),
            json!({"jwks_pairs": [{"jwks_ca_pem": ""}]}),
            json!({"jwks_pairs": [{"jwks_url": issuer, "jwks_ca": "misspelled"}]}),
            json!({"jwks_pairs": [{"jwks_url": issuer, "jwks_ca_pem": "no certificate"}]}),
            json!({"jwks_pairs": vec![json!({"jwks_url": issuer}); JWKS_PAIRS_MAX + 1]}),
            json!({"jwks_url": "file:///etc/passwd"}),
            json!({"jwks_url": issuer, "jwks_ca_pem": "no certificate"}),
            json!({"jwks_url": issuer, "jwt_supported_algs": ["none"]}),
            json!({"jwks_url": issuer, "jwt_supported_algs": "RS256,HS256"}),
            json!({"jwks_url": issuer, "provider_config": {"provider": "azure"}}),
            json!({"jwks_url": issuer, "override_allowed_server_names": ["a"]}),
            json!({"jwks_url": issuer, "oidc_response_mode": "fragment"}),
            json!({"jwks_url": issuer, "oidc_response_types": ["id_token"]}),
        ] {
            assert!(parse_config(rejected.clone()).is_err(), "{rejected}");
        }
    }
}
