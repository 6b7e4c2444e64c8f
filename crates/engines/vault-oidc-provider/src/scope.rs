//! Scopes: templates for the claims that a client can request about its user.

use crate::{
    provider::Provider,
    resource::{self, Resource, json_record, name_from_path, update},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, HistoryView};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use conclave_vault_identity_tokens::ClaimsTemplate;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The scope that every request has. It adds no claims.
pub(crate) const OPENID: &str = "openid";
const DESCRIPTION_BYTES_MAX: usize = 4096;

const TEMPLATE: Field = field(
    "template",
    Kind::Text,
    "The claims, as a JSON template or its base64, such as {\"groups\": {{identity.entity.groups.names}}}.",
);
const DESCRIPTION: Field = field("description", Kind::Text, "What the scope is for.").informational();
const FIELDS: [Field; 2] = [TEMPLATE, DESCRIPTION];

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Scope {
    pub(crate) template: ClaimsTemplate,
    description: String,
}

json_record!(Scope, "oidc scope");

impl Resource for Scope {
    const COUNT_MAX: usize = 1024;

    fn view_for_history(&self, name: &str) -> HistoryView {
        resource::history_view(
            "scope",
            name,
            json!({"template": self.template.text(), "description": self.description}),
        )
    }

    fn on_delete(&self, call: &Call, draft: &mut Draft<'_>, name: &str) -> Result<(), OperationError> {
        let is_supported = |provider: &Provider| provider.scopes_supported.contains(name);
        match resource::referrers(draft, call.namespace_path(), is_supported)? {
            None => Ok(()),
            Some(providers) => Err(OperationError::Invalid(format!(
                "unable to delete scope {name:?} because it is currently referenced by these providers: {providers}"
            ))),
        }
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list =
        || RouteSpec::new("Lists the OIDC provider's scopes.").list(Action::List, resource::list::<Scope>);
    let scope = RouteSpec::new("A scope: claims that a client can request about its user.")
        .read(Action::Info, read)
        .write(Action::Put, write)
        .delete(Action::Delete, resource::delete::<Scope>)
        .fields(&FIELDS)
        .with_options(RouteOptions::with_existence_check(resource::exists::<Scope>));
    vec![
        ("/identity/oidc/scope", list()),
        ("/identity/oidc/scope/", list()),
        ("/identity/oidc/scope/{name}", scope),
    ]
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let scope = resource::audited_read::<Scope>(&call, name_from_path(&name)?).await?;
    let view = json!({"template": scope.template.text(), "description": scope.description});
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    if name == OPENID {
        return Err(invalid(format!("the {OPENID:?} scope name is reserved")));
    }
    let template = fields.string(TEMPLATE.name)?;
    let template = template.map(|text| ClaimsTemplate::parse(&text)).transpose()?;
    if let Some(template) = &template {
        template.require_support(&call).await?;
    }
    let description = fields.string(DESCRIPTION.name)?.map(|text| text.to_string());
    if description
        .as_ref()
        .is_some_and(|text| text.len() > DESCRIPTION_BYTES_MAX)
    {
        let reason = format!("it has more than {DESCRIPTION_BYTES_MAX} bytes");
        return Err(VaultError::field(DESCRIPTION.name, reason));
    }
    resource::write::<Scope>(&call, name, |stored_scope, _, _| {
        let mut scope = stored_scope.cloned().unwrap_or_default();
        update(&mut scope.template, &template);
        update(&mut scope.description, &description);
        Ok(scope)
    })
    .await?;
    Ok(envelope::no_content(&call.caller, &fields.warnings(&FIELDS)))
}
