//! Providers: an issuer, with the clients that may use it and the scopes that they may request.

use crate::{
    resource::{self, Resource, json_record, name_from_path, set_field, update},
    scope::Scope,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, HistoryView, Records};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    listing,
    paths::PathParameter,
    query,
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_identity_tokens::issuer::{self, BaseSource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const DEFAULT: &str = "default";
const EVERY_CLIENT: &str = "*";
const CLIENT_IDS_MAX: usize = 4096;
const SCOPES_MAX: usize = 128;

const ISSUER: Field = field(
    "issuer",
    Kind::Text,
    "The scheme, host and port at which browsers and applications reach the cluster. Default: the cluster's issuer address.",
);
const ALLOWED_CLIENT_IDS: Field = field(
    "allowed_client_ids",
    Kind::Texts,
    "The IDs of the clients that may use the provider, or `*` for all.",
);
const SCOPES_SUPPORTED: Field = field(
    "scopes_supported",
    Kind::Texts,
    "The scopes that clients may request in addition to `openid`.",
);
const FIELDS: [Field; 3] = [ISSUER, ALLOWED_CLIENT_IDS, SCOPES_SUPPORTED];
const ALLOWED_CLIENT_ID: Field = field(
    "allowed_client_id",
    Kind::Text,
    "Lists only the providers that this client may use.",
)
.in_query();

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Provider {
    /// The scheme, host and port of its issuer. Empty: the namespace's.
    issuer_base: String,
    allowed_client_ids: BTreeSet<String>,
    pub(crate) scopes_supported: BTreeSet<String>,
}

/// The addresses of a provider. They come from replicated state, never from a request's headers.
pub(crate) struct ProviderUrls {
    pub(crate) issuer: String,
    pub(crate) authorization_page: String,
    pub(crate) source: BaseSource,
}

json_record!(Provider, "oidc provider");

impl Resource for Provider {
    const COUNT_MAX: usize = 1024;
    const BUILT_IN_NAME: Option<&'static str> = Some(DEFAULT);

    fn built_in() -> Option<Self> {
        let allowed_client_ids = BTreeSet::from([EVERY_CLIENT.to_owned()]);
        Some(Self {
            allowed_client_ids,
            ..Self::default()
        })
    }

    fn view_for_history(&self, name: &str) -> HistoryView {
        let fields = json!({
            "issuer": self.issuer_base,
            "allowed_client_ids": self.allowed_client_ids,
            "scopes_supported": self.scopes_supported,
        });
        resource::history_view("provider", name, fields)
    }

    fn on_delete(&self, _: &Call, _: &mut Draft<'_>, name: &str) -> Result<(), OperationError> {
        match name {
            DEFAULT => Err(OperationError::Invalid(format!(
                "deletion of OIDC provider {name:?} not allowed"
            ))),
            _ => Ok(()),
        }
    }
}

impl Provider {
    pub(crate) fn allows(&self, client_id: &str) -> bool {
        self.allowed_client_ids.contains(EVERY_CLIENT) || self.allowed_client_ids.contains(client_id)
    }

    pub(crate) async fn urls<B>(&self, call: &Call<B>, name: &str) -> Result<ProviderUrls, OperationError> {
        let (base, source) = match self.issuer_base.as_str() {
            "" => issuer::base(&call.app, &call.address.namespace).await?,
            base => (base.to_owned(), BaseSource::Setting),
        };
        let path = format!("{}/provider/{name}", issuer::url("", &call.address.namespace));
        Ok(ProviderUrls {
            issuer: format!("{base}{path}"),
            authorization_page: format!("{base}{}/authorize", path.replacen("/v1/", "/ui/vault/", 1)),
            source,
        })
    }

    async fn view(&self, call: &Call, name: &str) -> Result<Value, OperationError> {
        Ok(json!({
            "issuer": self.urls(call, name).await?.issuer,
            "allowed_client_ids": self.allowed_client_ids,
            "scopes_supported": self.scopes_supported,
        }))
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let providers = || {
        RouteSpec::new("Lists the OIDC providers.")
            .list(Action::List, list)
            .fields(&[ALLOWED_CLIENT_ID])
    };
    let provider = RouteSpec::new("An OIDC provider: an issuer, with its clients and scopes.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .delete(Action::Delete, resource::delete::<Provider>)
        .fields(&FIELDS)
        .with_options(RouteOptions::with_existence_check(resource::exists::<Provider>));
    vec![
        ("/identity/oidc/provider", providers()),
        ("/identity/oidc/provider/", providers()),
        ("/identity/oidc/provider/{name}", provider),
    ]
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let client_id = query::parameter(call.query(), ALLOWED_CLIENT_ID.name).unwrap_or_default();
    let mut views = BTreeMap::new();
    for (name, provider) in resource::audited_all::<Provider>(&call).await? {
        if client_id.is_empty() || provider.allows(&client_id) {
            let view = provider.view(&call, &name).await?;
            views.insert(name, view);
        }
    }
    listing::key_info_response(&call, views, |names| call.bearer.retain_visible(names))
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let name = name_from_path(&name)?;
    let provider = resource::audited_read::<Provider>(&call, name).await?;
    let source = provider.urls(&call, name).await?.source;
    let (view, warnings) = (
        provider.view(&call, name).await?,
        Vec::from_iter(source.warning(&call.app)),
    );
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    let issuer_base = fields.string(ISSUER.name)?.map(|base| base.to_string());
    issuer::check_base(issuer_base.as_deref().unwrap_or_default())?;
    let allowed_client_ids = set_field(&fields, ALLOWED_CLIENT_IDS.name, CLIENT_IDS_MAX)?;
    let scopes_supported = set_field(&fields, SCOPES_SUPPORTED.name, SCOPES_MAX)?;
    issuer::pin_default(&call).await?;
    resource::write::<Provider>(&call, name, |stored_provider, records, _| {
        let mut provider = stored_provider.cloned().unwrap_or_default();
        update(&mut provider.issuer_base, &issuer_base);
        update(&mut provider.allowed_client_ids, &allowed_client_ids);
        update(&mut provider.scopes_supported, &scopes_supported);
        for scope in &provider.scopes_supported {
            if resource::find::<Scope>(records, scope)?.is_none() {
                return Err(OperationError::Invalid(format!("scope {scope:?} does not exist")));
            }
        }
        Ok(provider)
    })
    .await?;
    let mut warnings = fields.warnings(&FIELDS);
    // The write has succeeded, so a failure to find warnings is not its error.
    if let Ok(records) = resource::applied_records(&call).await {
        warnings.extend(conflict_warnings(&records, &scopes_supported.unwrap_or_default()));
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

/// Warns of each scope that sets a claim of an earlier one.
fn conflict_warnings(records: &Records, scope_names: &BTreeSet<String>) -> Vec<String> {
    let (mut scopes_by_claim, mut warnings) = (BTreeMap::new(), BTreeMap::new());
    for name in scope_names {
        let scope = resource::find::<Scope>(records, name).ok().flatten();
        for claim in scope.iter().flat_map(|scope| scope.template.claim_names()) {
            if let Some(other_name) = scopes_by_claim.insert(claim.clone(), name) {
                let warning = format!(
                    "The scopes {other_name:?} and {name:?} both set the claim {claim:?}. A sign-in that requests both fails."
                );
                warnings.insert(name, warning);
            }
        }
    }
    warnings.into_values().collect()
}
