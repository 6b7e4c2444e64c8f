//! `config`: the Kubernetes cluster that a mount trusts.
//!
//! A node that runs in a pod defaults to its own service account's CA and token. That token is sent only to a
//! server that the pod's own CA verifies, so a user who may configure a mount cannot have it sent elsewhere.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::{apply::CHECKED_RETENTION, model::Action};
use conclave_files::{pem, text};
use conclave_identity::jwt::{KeyError, ProviderUrl, ProviderUrlError, PublicKey};
use conclave_service::operations::OperationError;
use conclave_types::{credential, plaintext};
use conclave_vault::{
    address::MountAddress,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Flag, Text, Texts},
        field, setting,
    },
    history,
    logins::{
        login_preconditions::{self, LoginRecord},
        names,
    },
    routes::RouteSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{path::Path, sync::Arc};
use tokio::time::Instant;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

pub(super) fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("The Kubernetes cluster whose service accounts can log in.")
        .read(Action::Info, read)
        .write(Action::Configure, write)
        .fields(&SETTINGS.replaced_fields());
    ("/kubernetes/config", spec)
}

const SETTINGS: Table<Config> = Table::new(&[
    setting!(
        "disable_iss_validation",
        Flag,
        Config.ignores_issuer,
        "Whether `issuer` is not checked. Default: true."
    )
    .default_json("true"),
    setting!(
        "disable_local_ca_jwt",
        Flag,
        Config.ignores_own_files,
        "Whether a node in a pod does not use its own service account's CA and token."
    ),
    setting!(
        "issuer",
        Text,
        Config.issuer,
        "The issuer (`iss`) that a JWT must have."
    ),
    setting!(
        "kubernetes_ca_cert",
        Text,
        Config.authority,
        "The API server's CA in PEM. Default: the pod's CA, or the system's CAs with `disable_local_ca_jwt`."
    )
    .format("pem"),
    setting!(
        "kubernetes_host",
        Text,
        Config.host,
        "The API server's URL. Without it, only `pem_keys` verify a JWT."
    ),
    setting!(
        "pem_keys",
        Texts,
        Config.public_keys,
        "The cluster's signing keys, as public keys or certificates in PEM."
    )
    .format("pem"),
    Setting::<Config>::new(
        field(
            "token_reviewer_jwt",
            Kind::Text,
            "The token for requests to the API server. Default: the JWT of the login.",
        )
        .secret(),
        |config, fields, name| {
            let token = fields.string(name)?.unwrap_or_default();
            config.reviewer = ReviewerJwt(credential::trim(&token).to_owned());
            Ok(())
        },
        |_| Value::Null,
    )
    .write_only(),
    setting!(
        "use_annotations_as_alias_metadata",
        Flag,
        Config.uses_annotations,
        "Whether the service account's `vault.hashicorp.com/alias-metadata-*` annotations become alias metadata."
    ),
]);

/// The configuration of a mount. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    host: String,
    authority: String,
    reviewer: ReviewerJwt,
    public_keys: Vec<String>,
    issuer: String,
    ignores_issuer: bool,
    ignores_own_files: bool,
    pub(super) uses_annotations: bool,
    /// Whether link-local and metadata addresses are refused. It is false in mounts that an earlier release configured.
    refuses_metadata: bool,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(transparent)]
struct ReviewerJwt(String);

impl Record for Config {
    const KIND: &'static str = "kubernetes config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let view = history::settings_view("config", name, SETTINGS.writable(self))?;
        Some(match self.reviewer.0.as_str() {
            "" => view,
            secret => history::withhold(view, "token_reviewer_jwt", &secret),
        })
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The address of the API server and the credential for it.
pub(super) struct ApiServer {
    pub(super) site: ProviderUrl,
    /// `None` if the login's own JWT is used.
    pub(super) reviewer: Option<Zeroizing<String>>,
}

impl Config {
    /// Reads a mount's configuration.
    pub(super) async fn load(
        app: &AppState,
        address: &MountAddress,
        deadline: Instant,
    ) -> Result<Option<LoginRecord<Self>>, OperationError> {
        login_preconditions::find(app, address.namespace_path(), record_name(address), deadline).await
    }

    /// The cluster's signing keys. Without any, only the API server can verify a JWT.
    pub(super) fn keys(&self) -> Result<Vec<PublicKey>, KeyError> {
        self.public_keys
            .iter()
            .map(|key| PublicKey::from_pem(key))
            .collect()
    }

    /// The required issuer. Empty means any.
    pub(super) fn issuer(&self) -> &str {
        if self.ignores_issuer { "" } else { &self.issuer }
    }

    /// The API server to query. `None` if only the signing keys verify JWTs.
    pub(super) fn api_server(&self, pod_files: &PodFiles<'_>) -> Result<Option<ApiServer>, VaultError> {
        if self.host.is_empty() {
            return Ok(None);
        }
        let host = match self.host.contains("://") {
            true => self.host.clone(),
            false => format!("https://{}", self.host),
        };
        let pod_ca = match self.ignores_own_files {
            true => None,
            false => pod_files.ca_certificate(),
        };
        let ca = match (self.authority.trim(), &pod_ca) {
            ("", Some(pod_ca)) => pod_ca,
            (configured_ca, _) => configured_ca,
        };
        if ca.is_empty() && host.starts_with("https://") && !self.ignores_own_files {
            let reason = "it is required because this node does not run in a pod; to use the system's CA certificates, \
                          set disable_local_ca_jwt=true";
            return Err(VaultError::field("kubernetes_ca_cert", reason));
        }
        let site = ProviderUrl::new(&host, ca).map_err(|error| {
            let field = match error {
                ProviderUrlError::Address => "kubernetes_host",
                ProviderUrlError::Authority => "kubernetes_ca_cert",
            };
            VaultError::field(field, error)
        })?;
        let site = site.with_metadata_guard(self.refuses_metadata);
        site.check_address()
            .map_err(|error| VaultError::field("kubernetes_host", error))?;
        let is_own_cluster =
            site.is_encrypted() && pod_ca.as_deref().is_some_and(|pod_ca| is_same_bundle(pod_ca, ca));
        let reviewer = match credential::trim(&self.reviewer.0) {
            "" if is_own_cluster => pod_files.jwt(),
            "" => None,
            configured_jwt => Some(Zeroizing::new(configured_jwt.to_owned())),
        };
        Ok(Some(ApiServer { site, reviewer }))
    }

    fn from_fields(fields: &Fields) -> Result<Self, VaultError> {
        let mut config = Self {
            ignores_issuer: true,
            ..Self::default()
        };
        SETTINGS.update(&mut config, fields)?;
        if config.host.is_empty() && config.public_keys.is_empty() {
            return Err(invalid("no host provided"));
        }
        if config.uses_annotations && config.host.is_empty() {
            return Err(VaultError::field(
                "use_annotations_as_alias_metadata",
                "it requires kubernetes_host",
            ));
        }
        ProviderUrl::check_ca_bundle(&config.authority)
            .map_err(|error| VaultError::field("kubernetes_ca_cert", error))?;
        config
            .keys()
            .map_err(|error| VaultError::field("pem_keys", error))?;
        config.api_server(&PodFiles::STANDARD).map(|_| config)
    }
}

fn is_same_bundle(bundle: &str, other: &str) -> bool {
    bundle.trim() == other.trim()
        || pem::parse_certificates(bundle)
            .is_ok_and(|certificates| pem::parse_certificates(other) == Ok(certificates))
}

/// The paths of a pod's service account files.
pub(super) struct PodFiles<'a> {
    ca: &'a str,
    jwt: &'a str,
}

impl PodFiles<'static> {
    /// The paths at which Kubernetes mounts them.
    pub(super) const STANDARD: Self = Self {
        ca: "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt",
        jwt: "/var/run/secrets/kubernetes.io/serviceaccount/token",
    };
}

impl PodFiles<'_> {
    /// The files are read each time, because Kubernetes rotates them.
    fn ca_certificate(&self) -> Option<String> {
        text::read(Path::new(self.ca), FILE_BYTES_MAX).ok()
    }

    fn jwt(&self) -> Option<Zeroizing<String>> {
        let jwt = text::read(Path::new(self.jwt), FILE_BYTES_MAX)
            .ok()
            .map(Zeroizing::new)?;
        Some(Zeroizing::new(credential::trim(&jwt).to_owned()))
    }
}

const FILE_BYTES_MAX: u64 = 1 << 20;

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
    let mut view = SETTINGS.render(&config);
    view.insert(
        "token_reviewer_jwt_set",
        Value::Bool(!config.reviewer.0.is_empty()),
    );
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let mut config = Config::from_fields(&fields)?;
    PublicKey::require_one_per_entry(&config.public_keys)
        .map_err(|reason| VaultError::field("pem_keys", reason))?;
    let (operations, deadline) = (&call.app.operations, call.deadline());
    if config.uses_annotations {
        // Nodes of an older release would log in without the metadata, which a deny rule may depend on.
        operations
            .wait_briefly_for_version(CHECKED_RETENTION, deadline)
            .await?;
    }
    // A write also replaces a configuration that cannot be read.
    let stored_config = Config::load(&call.app, &call.address, deadline)
        .await
        .ok()
        .flatten();
    config.refuses_metadata = stored_config.is_none_or(|stored_config| stored_config.record.refuses_metadata);
    config.api_server(&PodFiles::STANDARD)?;
    let change = |stored_config: Result<Option<Arc<Config>>, _>| {
        let mut config = config.clone();
        if let Ok(Some(stored_config)) = stored_config {
            config.refuses_metadata = stored_config.refuses_metadata;
        }
        Ok(Some(config))
    };
    operations
        .change_record::<Config>(
            &call.caller,
            call.namespace_path(),
            &record_name(&call.address),
            &change,
            deadline,
        )
        .await?;
    let mut warnings = fields.warnings(&SETTINGS.fields());
    if config.host.starts_with("http://") {
        let warning = "\
            the Kubernetes API server is contacted without TLS: an attacker on the network can log in as \
            any service account";
        warnings.push(warning.to_owned());
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::fs;

    fn parse_config(body: serde_json::Value) -> Result<Config, VaultError> {
        Config::from_fields(&Fields::read(body.to_string().as_bytes())?)
    }

    fn ca_pem() -> String {
        let own = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        own.cert.pem()
    }

    #[test]
    fn only_a_config_of_an_earlier_release_may_name_a_metadata_address() {
        let no_files = PodFiles { ca: "", jwt: "" };
        for (host, is_metadata) in [("169.254.169.254", true), ("127.0.0.1", false)] {
            let stored_json = json!({"host": host, "ignores_own_files": true}).to_string();
            let mut config = Config::read(stored_json.as_bytes()).unwrap();
            assert!(config.api_server(&no_files).is_ok(), "{host}");
            config.refuses_metadata = true;
            assert_eq!(config.api_server(&no_files).is_err(), is_metadata, "{host}");
        }
    }

    #[test]
    fn a_config_needs_a_host_or_signing_keys() {
        let authority = ca_pem();
        let host = "https://10.0.0.1:6443/";
        let config = parse_config(json!({"kubernetes_host": host, "kubernetes_ca_cert": authority}));
        assert_eq!(config.unwrap_or_else(|refusal| panic!("{refusal:?}")).host, host);
        assert!(
            parse_config(json!({"kubernetes_host": "10.0.0.1:6443", "kubernetes_ca_cert": authority}))
                .is_ok()
        );
        assert!(parse_config(json!({"kubernetes_host": host, "disable_local_ca_jwt": true})).is_ok());
        assert!(parse_config(json!({"pem_keys": [authority]})).is_ok());
        for rejected in [
            json!({}),
            json!({"kubernetes_host": ""}),
            json!({"kubernetes_host": host, "kubernetes_ca_cert": "no certificate"}),
            json!({"kubernetes_host": "file:///a", "kubernetes_ca_cert": authority}),
            json!({"kubernetes_host": host, "kubernetes_ca_cert": authority, "pem_keys": "no key"}),
        ] {
            assert!(parse_config(rejected.clone()).is_err(), "{rejected}");
        }
    }

    #[test]
    fn a_nodes_own_jwt_goes_only_to_its_own_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["ca.crt", "token"].map(|name| folder.path().join(name).display().to_string());
        let own = PodFiles {
            ca: &paths[0],
            jwt: &paths[1],
        };
        let (ours, other) = (ca_pem(), ca_pem());
        fs::write(&paths[0], &ours).unwrap();
        fs::write(&paths[1], "own\n").unwrap();
        for (configured_ca, scheme, ignores_own_files, asks_with) in [
            ("", "https", false, Some("own")),
            (ours.as_str(), "https", false, Some("own")),
            (other.as_str(), "https", false, None),
            ("", "https", true, None),
            (ours.as_str(), "http", false, None),
            (ours.as_str(), "https", true, None),
        ] {
            let config = Config {
                host: format!("{scheme}://10.0.0.1"),
                authority: configured_ca.to_owned(),
                ignores_own_files,
                ..Config::default()
            };
            let api_server = config
                .api_server(&own)
                .unwrap_or_else(|error| panic!("{error:?}"));
            let reviewer = api_server.unwrap().reviewer;
            assert_eq!(
                reviewer.as_deref().map(String::as_str),
                asks_with,
                "{scheme} {ignores_own_files}"
            );
        }
    }
}
