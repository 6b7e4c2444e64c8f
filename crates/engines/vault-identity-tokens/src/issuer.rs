//! The `iss` claim. It is `BASE/v1/NAMESPACE/identity/oidc`, and never depends on a request's headers.
//!
//! `BASE` is the first of these that exists:
//! 1. The namespace's `issuer` setting.
//! 2. That of the root namespace.
//! 3. The default address: what 4 was at the cluster's first write of a key, role or client. Verifiers expect it, so it stays.
//! 4. The cluster's public address, or else this node's own. No token can have been signed yet, because there is no key.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{Draft, HistoryView, Record};
use conclave_cluster::{
    apply::KEY_USES,
    command::Precondition,
    model::Action::{Info, Put},
};
use conclave_service::{mounts::Namespace, operations::OperationError};
use conclave_types::name::NamespacePath;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::Ipv6Addr;

const HOST_BYTES_MAX: usize = 253;
/// What a namespace's name can contain, but would end or change a URL's path, or a value in a configuration file.
const ESCAPED_CHARACTERS: &str = "\"#$%;<>?\\^`{|}";
/// The name of both kinds of records.
const RECORD_NAME: &str = "config";

const ISSUER: Field = field(
    "issuer",
    Kind::Text,
    "The address at which verifiers reach the cluster, such as https://secrets.example.com. Empty: the root namespace's, \
     or else the public address or one node's, as of the first key, role or client.",
);

/// What a namespace has written to `identity/oidc/config`.
#[derive(Serialize, Deserialize)]
struct IssuerSetting {
    issuer: String,
}

json_record!(
    IssuerSetting,
    "identity token issuer",
    are_many: false,
    fn history_view(&self, _: &str) -> Option<HistoryView> {
        const PATH: &str = "identity/oidc/config";
        Some(HistoryView::new("settings", PATH, PATH.to_owned(), json!(self)))
    }
);

/// The cluster's default `BASE`, in the root namespace.
#[derive(Serialize, Deserialize)]
struct DefaultAddress {
    address: String,
    /// The node whose address it is. Empty for the public address.
    node: String,
}

json_record!(DefaultAddress, "default issuer address", are_many: true);

/// Where a `BASE` comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BaseSource {
    /// An operator chose it.
    Setting,
    /// The cluster's default address, which is one node's.
    Default,
    /// The public address, which can change until it becomes the default.
    Public,
    /// This node's own address, which differs between nodes.
    Node,
}

impl BaseSource {
    /// The warning about an issuer that is one node's address.
    pub fn warning(self, app: &AppState) -> Option<String> {
        let warning = "no issuer is set, so verifiers depend on one node; set it to an address that all nodes serve, with \
                       `conclave identity issuer ADDRESS`";
        (matches!(self, Self::Default | Self::Node) && !app.identifier.is_for_development())
            .then(|| warning.to_owned())
    }

    /// The `Cache-Control` of a discovery document. One node's address must not stay in caches after the cluster has an issuer.
    pub fn cache_control(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Setting | Self::Default => "max-age=3600",
            Self::Public | Self::Node => "no-store",
        })
    }
}

/// A namespace's issuer.
pub(crate) struct Issuer {
    pub(crate) url: String,
    pub(crate) source: BaseSource,
    /// The preconditions on the records that decided it.
    pub(crate) unchanged: Vec<Precondition>,
}

impl Issuer {
    /// Reads it from this node's applied state.
    pub(crate) async fn of(app: &AppState, namespace: &Namespace) -> Result<Self, OperationError> {
        let mut unchanged = Vec::new();
        let (base, source) = find_base(app, &namespace.home, &mut unchanged).await?;
        Ok(Self {
            url: url(&base, namespace),
            source,
            unchanged,
        })
    }
}

/// The `BASE` that applies at `home`. Adds the preconditions on the records that decided it.
async fn find_base(
    app: &AppState,
    home: &NamespacePath,
    unchanged: &mut Vec<Precondition>,
) -> Result<(String, BaseSource), OperationError> {
    let (registry, root) = (app.operations.registry(), NamespacePath::root());
    for home in [home, &root] {
        let lookup = registry
            .lookup::<IssuerSetting>(home, RECORD_NAME, app.deadline())
            .await?;
        unchanged.push(lookup.unchanged);
        if let Some(setting) = lookup.record.filter(|setting| !setting.issuer.is_empty()) {
            return Ok((setting.issuer.clone(), BaseSource::Setting));
        }
    }
    let lookup = registry
        .lookup::<DefaultAddress>(&root, RECORD_NAME, app.deadline())
        .await?;
    Ok(match lookup.record {
        Some(record) if record.node.is_empty() => (record.address.clone(), BaseSource::Setting),
        Some(record) => (record.address.clone(), BaseSource::Default),
        None => match app.operator.public_address().await? {
            Some(address) => (address, BaseSource::Public),
            None => (app.api_address.clone(), BaseSource::Node),
        },
    })
}

/// A namespace's `BASE`, from this node's applied state.
pub async fn base(app: &AppState, namespace: &Namespace) -> Result<(String, BaseSource), OperationError> {
    find_base(app, &namespace.home, &mut Vec::new()).await
}

/// The issuer of a namespace's identity tokens.
pub fn url(base: &str, namespace: &Namespace) -> String {
    let mut url = format!("{base}/v1/");
    for character in namespace.path_of("identity/oidc").chars() {
        match ESCAPED_CHARACTERS.contains(character) {
            true => url.push_str(&format!("%{:02X}", u32::from(character))),
            false => url.push(character),
        }
    }
    url
}

/// Checks a `BASE` that a caller sets. The empty text selects the default.
pub fn check_base(text: &str) -> Result<(), VaultError> {
    match text.is_empty() || is_base(text) {
        true => Ok(()),
        false => Err(invalid(
            "invalid issuer, which must include only a scheme, host, and optional port (e.g. https://example.com:8200)",
        )),
    }
}

fn is_base(text: &str) -> bool {
    let Some(("http" | "https", authority)) = text.split_once("://") else {
        return false;
    };
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    let is_port = |port: &str| !port.starts_with(['+', '0']) && port.parse::<u16>().is_ok();
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_name_byte),
    };
    is_host && port.is_none_or(is_port)
}

/// Fails unless all nodes serve identity tokens. Then makes the public address or this node's the default, unless the cluster has one.
pub async fn pin_default(call: &Call) -> Result<(), VaultError> {
    call.require_version(KEY_USES).await?;
    Ok(store_own_address(&call.app, |current| current.is_none()).await?)
}

/// Updates the default address of a development cluster whose node has restarted on another port.
pub(crate) async fn follow_development_node(app: &AppState) -> Result<(), OperationError> {
    if !app.identifier.is_for_development() {
        return Ok(());
    }
    let has_moved =
        |current: &DefaultAddress| current.node == app.node_name && current.address != app.api_address;
    store_own_address(app, |current| current.is_some_and(has_moved)).await
}

async fn store_own_address(
    app: &AppState,
    is_needed: impl Fn(Option<&DefaultAddress>) -> bool + Send + Sync,
) -> Result<(), OperationError> {
    let (operations, root) = (&app.operations, NamespacePath::root());
    let lookup = operations
        .registry()
        .lookup(&root, RECORD_NAME, app.deadline())
        .await?;
    if !is_needed(lookup.record.as_deref()) {
        return Ok(());
    }
    // The choice is permanent, so it must not miss an acknowledged address.
    app.cluster.read_barrier(app.deadline()).await?;
    let (address, node) = match app.operator.public_address().await? {
        Some(address) if lookup.record.is_none() => (address, String::new()),
        _ => (app.api_address.clone(), app.node_name.clone()),
    };
    let own_address = DefaultAddress { address, node };
    let change = |draft: &mut Draft<'_>| {
        if is_needed(draft.get(&root, RECORD_NAME)?.as_deref()) {
            draft.put(&root, RECORD_NAME, &own_address)?;
        }
        Ok(())
    };
    let caller = operations.job_caller();
    operations
        .change_records(&caller, DefaultAddress::KIND, change, app.deadline())
        .await
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("The issuer of identity tokens.")
        .read(Info, read)
        .write(Put, write)
        .fields(&[ISSUER]);
    vec![("/identity/oidc/config", route)]
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(IssuerSetting::KIND).await?;
    let registry = call.app.operations.registry();
    let lookup = registry.lookup::<IssuerSetting>(call.namespace_path(), RECORD_NAME, call.deadline());
    let setting = lookup.await.map_err(OperationError::from)?.record;
    let issuer = Issuer::of(&call.app, &call.address.namespace).await?;
    let view = json!({
        "issuer": setting.as_ref().map_or("", |setting| &setting.issuer),
        "effective_issuer": issuer.url,
    });
    let warnings = Vec::from_iter(issuer.source.warning(&call.app));
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let mut warnings = fields.warnings(&[ISSUER]);
    let Some(issuer) = fields.string(ISSUER.name)? else {
        call.audit_lookup(IssuerSetting::KIND).await?;
        return Ok(envelope::no_content(&call.caller, &warnings));
    };
    check_base(&issuer)?;
    call.require_version(KEY_USES).await?;
    let setting = IssuerSetting {
        issuer: issuer.to_string(),
    };
    let change = |draft: &mut Draft<'_>| Ok(draft.put(call.namespace_path(), RECORD_NAME, &setting)?);
    call.change(IssuerSetting::KIND, change).await?;
    if !issuer.is_empty() {
        warnings.push("verifiers must expect this issuer from now on; tokens of another one no longer pass introspection".to_owned());
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_base_has_only_a_scheme_a_host_and_a_port() {
        for base in [
            "https://a.example",
            "http://a_b:8200",
            "https://10.0.0.1:1",
            "https://[::1]",
            "https://[::1]:8200",
        ] {
            assert!(is_base(base), "{base}");
        }
        let authorities = [
            "", "a/", "a/b", "a?", "a#", "u@a", "a:", "a:0", "a:+1", "a:65536", "a b", "::1", "[a]", "ü",
        ];
        for authority in authorities {
            assert!(!is_base(&format!("https://{authority}")), "{authority}");
        }
        assert!(!is_base("ftp://a") && !is_base("a.example"));
    }
}
