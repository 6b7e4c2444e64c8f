//! `config/acme`: whether a mount serves ACME, for which roles and issuers, and how it validates.

use crate::{
    authority::{Authority, DEFAULT_REFERENCE, Issuer, moves},
    roles::{self, FoundRole},
    scope::Scope,
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::{
    apply::CLUSTER_SETTINGS,
    model::Action::{Info, Put},
};
use conclave_connector::{AddressPolicy, Resolver};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid, not_ready},
    fields::{
        Fields, Kind, Table,
        codec::{Codec, Flag, Millis, Text, Texts},
    },
    history,
    logins::{names::is_valid_name, networks, records},
    routes::RouteSpec,
    setting,
};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use zeroize::Zeroizing;

const RECORD_NAME: &str = "acme";
const EVERYTHING: &str = "*";
const SIGN_VERBATIM: &str = "sign-verbatim";
const FORBID: &str = "forbid";
/// The maximum length of a list of roles or issuers.
const NAMES_MAX: usize = 1_024;

#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AcmeConfig {
    pub(super) is_enabled: bool,
    allowed_issuers: Vec<String>,
    allowed_roles: Vec<String>,
    pub(super) allow_role_ext_key_usage: bool,
    default_directory_policy: String,
    dns_resolver: String,
    pub(super) binding_policy: BindingPolicy,
    /// These two lists need state machine version 15.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exempt_roles: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bound_roles: Vec<String>,
    pub(super) max_ttl_ms: u64,
    permitted_networks: Vec<IpNet>,
    excluded_networks: Vec<IpNet>,
}

/// `eab_policy`
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BindingPolicy {
    #[serde(rename = "not-required")]
    Optional,
    #[serde(rename = "new-account-required")]
    ForNewAccounts,
    #[serde(rename = "always-required")]
    ForAllAccounts,
}

/// A list of addresses and CIDR blocks.
struct Networks;

const SETTINGS: Table<AcmeConfig> = Table::new(&[
    setting!("enabled", Flag, AcmeConfig.is_enabled, "Whether the mount serves ACME. It needs the `path` of `config/cluster`."),
    setting!("allowed_issuers", Texts, AcmeConfig.allowed_issuers, "The issuers that ACME may use, or `*`."),
    setting!("allowed_roles", Texts, AcmeConfig.allowed_roles, "The roles that have a directory, or `*`."),
    setting!(
        "allow_role_ext_key_usage",
        Flag,
        AcmeConfig.allow_role_ext_key_usage,
        "Whether certificates get the role's extended key usages, instead of only ServerAuth."
    ),
    setting!(
        "default_directory_policy",
        Text,
        AcmeConfig.default_directory_policy,
        "What a directory without a role issues: `sign-verbatim` (any name), `role:NAME` or `forbid`."
    ),
    setting!(
        "dns_resolver",
        Text,
        AcmeConfig.dns_resolver,
        "The DNS server for validations, as `IP:PORT`. If empty, each node's own."
    ),
    setting!(
        "eab_policy",
        BindingPolicy,
        AcmeConfig.binding_policy,
        "Which accounts need an external account binding: `not-required`, `new-account-required` or `always-required`."
    ),
    setting!("eab_exempt_roles", Texts, AcmeConfig.exempt_roles, "The roles for which `eab_policy` is `not-required`.").omitted_if_empty(),
    setting!("eab_required_roles", Texts, AcmeConfig.bound_roles, "The roles for which `eab_policy` is `always-required`.").omitted_if_empty(),
    setting!("max_ttl", Millis, AcmeConfig.max_ttl_ms, "The longest lifetime of a certificate. Default: 90 days."),
    setting!(
        "challenge_permitted_ip_ranges",
        Networks,
        AcmeConfig.permitted_networks,
        "If set, the only addresses to which validations connect. The node's configuration must allow them too."
    )
    .null_if_empty(),
    setting!(
        "challenge_excluded_ip_ranges",
        Networks,
        AcmeConfig.excluded_networks,
        "Addresses to which validations never connect."
    )
    .null_if_empty(),
]);

impl Default for AcmeConfig {
    fn default() -> Self {
        Self {
            is_enabled: false,
            allowed_issuers: vec![EVERYTHING.to_owned()],
            allowed_roles: vec![EVERYTHING.to_owned()],
            allow_role_ext_key_usage: false,
            default_directory_policy: SIGN_VERBATIM.to_owned(),
            dns_resolver: String::new(),
            binding_policy: BindingPolicy::Optional,
            exempt_roles: Vec::new(),
            bound_roles: Vec::new(),
            max_ttl_ms: 90 * 24 * 60 * 60 * 1_000,
            permitted_networks: Vec::new(),
            excluded_networks: Vec::new(),
        }
    }
}

impl Record for AcmeConfig {
    const KIND: &'static str = "acme config";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::settings_view("config/acme", name, SETTINGS.writable(self))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl AcmeConfig {
    /// The configuration in this node's applied state.
    pub(super) async fn local<B: Sync>(call: &Call<B>) -> Result<Arc<Self>, OperationError> {
        Self::of_mount(&call.app, &call.address.mounted).await
    }

    pub(crate) async fn of_mount(app: &AppState, mount: &LocatedMount) -> Result<Arc<Self>, OperationError> {
        let (registry, name) = (
            app.operations.registry(),
            format!("{}/{RECORD_NAME}", mount.mount.accessor),
        );
        let lookup = registry
            .lookup::<Self>(&mount.namespace.home, &name, app.deadline())
            .await?;
        Ok(lookup.record.unwrap_or_default())
    }

    /// The role of a directory whose path names `role`, or none.
    pub(super) async fn role<B: Send + Sync>(
        &self,
        call: &Call<B>,
        role: Option<&str>,
    ) -> Result<FoundRole, VaultError> {
        let Some(name) = role.or(self.default_role()) else {
            return match self.default_directory_policy.as_str() {
                SIGN_VERBATIM => Ok(FoundRole::verbatim()),
                _ => Err(invalid(
                    "default_directory_policy forbids this directory; use that of a role",
                )),
            };
        };
        if !is_everything(&self.allowed_roles) && !self.allowed_roles.iter().any(|allowed| allowed == name) {
            return Err(invalid(format!("the role {name:?} is not in allowed_roles")));
        }
        match roles::find(call, name).await? {
            None => Err(not_ready(format!("the role {name:?} does not exist"))),
            Some(found_role) if found_role.role.no_store => Err(invalid(format!(
                "the role {name:?} has no_store, and ACME needs stored certificates"
            ))),
            Some(found_role) => Ok(found_role),
        }
    }

    /// This configuration with the binding policy of a role.
    pub(super) fn for_role(mut self: Arc<Self>, role: &FoundRole) -> Arc<Self> {
        if self.bound_roles.contains(&role.name) {
            Arc::make_mut(&mut self).binding_policy = BindingPolicy::ForAllAccounts;
        } else if self.exempt_roles.contains(&role.name) {
            Arc::make_mut(&mut self).binding_policy = BindingPolicy::Optional;
        }
        self
    }

    /// Whether the settings name a role, but exclude its issuer.
    pub(crate) fn blocks_role(&self, name: &str, issuer: &Issuer) -> bool {
        let is_named =
            self.default_role() == Some(name) || self.allowed_roles.iter().any(|role| role == name);
        self.is_enabled && is_named && !self.allows_issuer(&issuer.authority, &issuer.id)
    }

    pub(super) fn allows_issuer(&self, authority: &Authority, issuer_id: &str) -> bool {
        let mut issuers = self
            .allowed_issuers
            .iter()
            .filter_map(|reference| authority.find_issuer(reference));
        is_everything(&self.allowed_issuers) || issuers.any(|issuer| issuer.id == issuer_id)
    }

    /// Where validations connect, and look up names. The mount's networks do not apply to its DNS server.
    pub(super) fn network<B>(&self, call: &Call<B>) -> Result<(AddressPolicy, Resolver), VaultError> {
        let (app, namespace) = (&call.app, call.address.namespace.path.as_str());
        let policy = AddressPolicy::new(&app.outbound, namespace, app.identifier.is_for_development());
        let resolver = match self.dns_resolver.parse() {
            Ok(address) => Resolver::server(address, &policy)
                .map_err(|denial| VaultError::field("dns_resolver", denial))?,
            Err(_) => Resolver::system_without_search(),
        };
        let policy = policy.narrowed(self.permitted_networks.clone(), self.excluded_networks.clone());
        Ok((policy, resolver))
    }

    fn default_role(&self) -> Option<&str> {
        self.default_directory_policy.strip_prefix("role:")
    }

    /// This configuration with a request's fields, which are checked for their form.
    fn updated(mut self, fields: &Fields) -> Result<Self, VaultError> {
        // Setting the policy is how Vault's users close a mount, so exemptions stay only if the request repeats them.
        if fields.has("eab_policy") {
            self.exempt_roles.clear();
        }
        SETTINGS.update(&mut self, fields)?;
        for (name, list) in [
            ("allowed_roles", &self.allowed_roles),
            ("allowed_issuers", &self.allowed_issuers),
        ] {
            let is_mixed = list.len() > 1 && list.iter().any(|item| item == EVERYTHING);
            if !(1..=NAMES_MAX).contains(&list.len()) || is_mixed {
                return Err(VaultError::field(
                    name,
                    format!("it must be * alone, or 1 to {NAMES_MAX} names"),
                ));
            }
        }
        for (name, list, other_list) in [
            ("eab_exempt_roles", &self.exempt_roles, &self.bound_roles),
            ("eab_required_roles", &self.bound_roles, &self.exempt_roles),
        ] {
            if list.len() > NAMES_MAX
                || list
                    .iter()
                    .any(|role| !is_valid_name(role) || other_list.contains(role))
            {
                let reason = format!(
                    "it must have at most {NAMES_MAX} names of roles, and no role can have two policies"
                );
                return Err(VaultError::field(name, reason));
            }
        }
        let has_role = self.default_role().is_some_and(|name| !name.is_empty());
        if !has_role && ![SIGN_VERBATIM, FORBID].contains(&self.default_directory_policy.as_str()) {
            let reason = "it must be sign-verbatim, forbid or role:NAME";
            return Err(VaultError::field("default_directory_policy", reason));
        }
        let server = self.dns_resolver.parse::<std::net::SocketAddr>();
        if !self.dns_resolver.is_empty() && !server.is_ok_and(|address| address.port() > 0) {
            let reason = "it must be an IP address and a port, such as 10.0.0.2:53";
            return Err(VaultError::field("dns_resolver", reason));
        }
        if self.max_ttl_ms < 1_000 {
            return Err(VaultError::field("max_ttl", "it must be greater than 0"));
        }
        Ok(self)
    }

    /// Rejects what no request could use. Each request checks again, because roles and issuers change.
    async fn check_references(&self, call: &Call, authority: &Authority) -> Result<(), VaultError> {
        if authority.cluster.path.is_empty() {
            return Err(not_ready(super::directory::NO_CLUSTER_PATH));
        }
        let roles = self
            .allowed_roles
            .iter()
            .map(String::as_str)
            .filter(|name| *name != EVERYTHING);
        let roles: Vec<&str> = roles.chain(self.default_role()).collect();
        for name in roles {
            self.role(call, Some(name)).await?;
        }
        for reference in self
            .allowed_issuers
            .iter()
            .filter(|reference| *reference != EVERYTHING)
        {
            authority.issuer(reference)?;
        }
        self.network(call).map(drop)
    }

    fn warnings(&self, call: &Call, authority: &Authority) -> Vec<String> {
        if !self.is_enabled {
            return Vec::new();
        }
        let warnings = [
            self.openness_warning(),
            path_warning(call, &authority.cluster.path),
        ];
        warnings.into_iter().flatten().collect()
    }

    fn openness_warning(&self) -> Option<String> {
        let is_open = self.binding_policy == BindingPolicy::Optional;
        (is_open && self.default_directory_policy == SIGN_VERBATIM).then(|| {
            "anyone who can reach this mount gets a certificate for any name whose challenge they can pass: the default \
             directory is sign-verbatim, whatever allowed_roles has, and needs no account binding. Set \
             default_directory_policy to role:NAME or forbid, or eab_policy to always-required"
                .to_owned()
        })
    }
}

/// Whether ACME is enabled and may not use this issuer once it is the default.
pub(crate) async fn excludes_issuer(call: &Call, issuer: &Issuer) -> Result<bool, OperationError> {
    let config = AcmeConfig::local(call).await?;
    let follows_default = config
        .allowed_issuers
        .iter()
        .any(|reference| reference == DEFAULT_REFERENCE);
    Ok(config.is_enabled && !follows_default && !config.allows_issuer(&issuer.authority, &issuer.id))
}

/// A wrong `path` sends clients where nothing can tell them why they fail.
fn path_warning(call: &Call, url: &str) -> Option<String> {
    let mount = &call.address.mounted;
    let to_suffix = |path: &String| format!("/v1/{}", mount.namespace.path_of(path.trim_end_matches('/')));
    let is_served = moves::paths(mount).any(|path| url.trim_end_matches('/').ends_with(&to_suffix(path)));
    (!is_served).then(|| {
        let suffix = to_suffix(&mount.path);
        format!(
            "path in config/cluster is {url:?}, and ACME clients send their requests there. Unless a proxy rewrites them, \
             it must end in {suffix}"
        )
    })
}

fn is_everything(list: &[String]) -> bool {
    list == [EVERYTHING]
}

impl Codec for BindingPolicy {
    type Stored = Self;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self>, VaultError> {
        let policy = fields
            .string(name)?
            .map(|text| serde_json::from_value(json!(text.trim().to_lowercase())));
        let reason = "it must be not-required, new-account-required or always-required";
        policy.transpose().map_err(|_| VaultError::field(name, reason))
    }

    fn render(policy: &Self) -> Value {
        json!(policy)
    }
}

impl Codec for Networks {
    type Stored = Vec<IpNet>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<IpNet>>, VaultError> {
        let list = networks::parse(fields, name)?;
        // Addresses are compared in their IPv4 form, so such an entry would exclude nothing.
        if list
            .iter()
            .flatten()
            .any(|network| network.addr().to_canonical() != network.addr())
        {
            return Err(VaultError::field(name, "write an IPv4-mapped address as IPv4"));
        }
        Ok(list)
    }

    fn render(list: &Vec<IpNet>) -> Value {
        json!(networks::render(list))
    }
}

pub(super) fn route() -> (&'static str, RouteSpec) {
    let route = RouteSpec::new("The settings of the mount's ACME server.")
        .read(Info, read)
        .write(Put, write);
    ("/pki/config/acme", route.fields(&SETTINGS.fields()))
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(AcmeConfig::KIND).await?;
    let config = AcmeConfig::local(&call).await?;
    let authority = Authority::local(&call.app, &call.address.mounted).await?;
    let warnings = config.warnings(&call, &authority);
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &SETTINGS.render(&config),
        &warnings,
    ))
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let authority = Authority::current(Scope::of(&call)).await?;
    let update = |config: Option<&AcmeConfig>| config.cloned().unwrap_or_default().updated(&fields);
    let config = update(Some(&*AcmeConfig::local(&call).await?))?;
    if !config.exempt_roles.is_empty() || !config.bound_roles.is_empty() {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    // ACME can always be disabled, also after one of its roles was deleted.
    if config.is_enabled {
        config.check_references(&call, &authority).await?;
    }
    records::change(&call, RECORD_NAME, update).await?;
    let mut warnings = fields.warnings(&SETTINGS.fields());
    warnings.extend(config.warnings(&call, &authority));
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &SETTINGS.render(&config),
        &warnings,
    ))
}
