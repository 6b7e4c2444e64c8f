//! The route that lists the issued certificates.

use crate::issuers::Issuers;
use conclave_api::ApiResponse;
use conclave_certificates::{CertificateStore, InventoryQuery};
use conclave_cluster::model::Action::List;
use conclave_vault::{
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Kind, field},
    query,
    routes::RouteSpec,
};
use serde_json::json;

const ISSUER: Field = field("issuer_ref", Kind::Text, "The issuer that signed it.");
const PARAMETERS: [Field; 10] = [
    ISSUER,
    field(
        "name",
        Kind::Text,
        "A principal or key ID, in which * matches anything.",
    ),
    field("role", Kind::Text, "The role that signed it."),
    field(
        "requester",
        Kind::Text,
        "Who requested it, such as user:ada or a token's accessor.",
    ),
    field(
        "state",
        Kind::Text,
        "valid, revoked, expired or all. The default is all but expired.",
    ),
    field(
        "expires_after",
        Kind::Text,
        "A time in RFC 3339, or a duration from now.",
    ),
    field(
        "expires_before",
        Kind::Text,
        "A time in RFC 3339, or a duration from now.",
    ),
    field(
        "without_successor",
        Kind::Flag,
        "Only those for whose principals no later one is valid.",
    ),
    field("cursor", Kind::Text, "The next_cursor of the previous page."),
    field("limit", Kind::Integer, "The size of a page, up to 1000."),
];

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("The issued certificates, those that expire first at the top.")
        .read(List, read)
        .fields(&PARAMETERS.map(Field::in_query));
    vec![("/ssh/inventory", route)]
}

async fn read(call: Call) -> Result<ApiResponse, VaultError> {
    let mut query = InventoryQuery::parse(&|name| query::parameter(call.query(), name))?;
    let issuers = Issuers::current(&call).await?;
    let issuer_id = match query::parameter(call.query(), ISSUER.name).as_deref() {
        None | Some("") => None,
        Some(id) if issuers.revoked.contains_key(id) => Some(id.to_owned()),
        Some(reference) => Some(issuers.require(reference)?.id.clone()),
    };
    query.issuer.clone_from(&issuer_id);
    query.revoked_issuers.extend(issuers.revoked.clone());
    let store = CertificateStore::new(&call.app, &call.address.mounted);
    let mut page = json!(store.inventory(&call.caller, query).await?);
    if let Some(id) = issuer_id {
        page["issuer_id"] = json!(id);
    }
    Ok(envelope::ok(&call.caller, &page))
}
