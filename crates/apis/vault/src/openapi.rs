//! `sys/internal/specs/openapi`: an OpenAPI document of all mounts that the caller has access to.

use crate::{
    call::Call,
    errors::VaultError,
    fields::{Field, Kind, Location, field},
    help::{Help, RouteDescription},
    query,
    routes::{RouteOptions, RouteSpec},
    version::VERSION,
};
use axum::Extension;
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_vault_policy::Operation;
use hyper::StatusCode;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// The router gives this route the descriptions of all others.
pub(super) const ROUTE: &str = "/sys/internal/specs/openapi";

const FIELDS: [Field; 2] = [
    field(
        "generic_mount_paths",
        Kind::Flag,
        "Whether mount paths are replaced by parameters.",
    )
    .in_query(),
    field(
        "context",
        Kind::Text,
        "Vault appends it to operation IDs; this document has none.",
    )
    .informational()
    .in_query(),
];

/// The route of the document.
pub fn route() -> (&'static str, RouteSpec) {
    let spec = RouteSpec::new("An OpenAPI document of every mount in which the token has any capability.");
    (
        ROUTE,
        spec.read(Action::Info, read)
            .fields(&FIELDS)
            .with_options(RouteOptions::ANY_TOKEN),
    )
}

async fn read(call: Call, Extension(help): Extension<Arc<Help>>) -> Result<ApiResponse, VaultError> {
    let is_generic = query::flag_parameter(call.query(), "generic_mount_paths")?;
    let mounts = call
        .app
        .mounts
        .all(&call.address.namespace, call.deadline())
        .await?;
    let mut paths = Map::new();
    for located_mount in mounts
        .iter()
        .filter(|located_mount| call.bearer.has_capability_below(&located_mount.path))
    {
        let routes = help.routes_for_backend(
            call.address
                .backends
                .for_engine(located_mount.mount.engine)
                .route_prefix,
        );
        let parameter =
            mount_parameter(&located_mount.path).filter(|_| is_generic && !located_mount.is_built_in());
        paths.extend(self::paths(&routes, &located_mount.path, parameter.as_deref()));
    }
    Ok(ApiResponse::json(StatusCode::OK, &document(paths)))
}

/// The name of the parameter that replaces a mount's path with `generic_mount_paths`.
fn mount_parameter(mount: &str) -> Option<String> {
    let name = mount.trim_end_matches('/').rsplit('/').next()?;
    Some(format!("{}_mount_path", name.replace('-', "_")))
}

/// Builds a document from its path items.
pub(super) fn document(paths: Map<String, Value>) -> Value {
    json!({
        "openapi": "3.0.2",
        "info": {
            "title": "Vault's API, as Conclave serves it",
            "description": "All paths are prefixed with `/v1/`.",
            "version": VERSION,
        },
        "paths": paths,
        "components": { "schemas": {} },
    })
}

/// Builds the path items for a mount. `parameter`, if given, replaces the mount's path.
pub(super) fn paths(
    routes: &[&RouteDescription],
    mount: &str,
    parameter: Option<&str>,
) -> Map<String, Value> {
    let mount = match parameter {
        Some(parameter) => generic_mount_path(mount, parameter),
        None => mount.to_owned(),
    };
    let paths = routes.iter().map(|path| {
        let (_, route) = path.split_route();
        (format!("/{mount}{route}"), path_item(path, &route, parameter))
    });
    paths.collect()
}

/// Auth methods stay below `auth/`.
fn generic_mount_path(mount: &str, parameter: &str) -> String {
    let auth = if mount.starts_with("auth/") { "auth/" } else { "" };
    format!("{auth}{{{parameter}}}/")
}

fn path_item(path: &RouteDescription, route: &str, mount: Option<&str>) -> Value {
    let route_parameters = route.split('{').skip(1).filter_map(|part| part.split('}').next());
    let parameters = mount
        .into_iter()
        .chain(route_parameters)
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let mut item = Map::from_iter([
        ("description".to_owned(), path.description.into()),
        ("parameters".to_owned(), parameters.collect()),
    ]);
    if path.requires_sudo {
        item.insert("x-vault-sudo".to_owned(), true.into());
    }
    if path.is_public {
        item.insert("x-vault-unauthenticated".to_owned(), true.into());
    }
    let has_operation = |operation| path.operations.contains(&operation);
    let lists = [(Operation::List, "list"), (Operation::Scan, "scan")];
    let lists = lists
        .into_iter()
        .filter(|(operation, _)| has_operation(*operation));
    // OpenAPI has no `LIST` method, so a list is a `GET` with a parameter.
    let lists: Vec<Value> = lists
        .map(|(_, name)| {
            json!({
                "name": name, "in": "query", "required": false,
                "schema": { "type": "string", "enum": ["true"] },
            })
        })
        .collect();
    if has_operation(Operation::Read) || !lists.is_empty() {
        let query_fields = path
            .fields
            .iter()
            .filter(|field| field.location == Location::Query);
        let query_parameters = query_fields.map(
            |field| json!({ "name": field.name, "in": "query", "required": false, "schema": schema(field) }),
        );
        let parameters = lists.into_iter().chain(query_parameters).collect();
        item.insert("get".to_owned(), operation(path, Some(parameters), false));
    }
    for (route_operation, method, has_body) in [
        (Operation::Update, "post", true),
        (Operation::Patch, "patch", true),
        (Operation::Delete, "delete", false),
    ] {
        if has_operation(route_operation) {
            item.insert(method.to_owned(), operation(path, None, has_body));
        }
    }
    item.into()
}

fn operation(path: &RouteDescription, parameters: Option<Vec<Value>>, has_body: bool) -> Value {
    let mut operation =
        json!({ "summary": path.description, "responses": { "200": { "description": "OK" } } });
    if let Some(parameters) = parameters {
        operation["parameters"] = parameters.into();
    }
    let body_fields = path
        .fields
        .iter()
        .filter(|field| field.location == Location::Body);
    let properties: Map<String, Value> = body_fields
        .map(|field| (field.name.to_owned(), schema(field)))
        .collect();
    if has_body && !properties.is_empty() {
        let schema = json!({ "type": "object", "properties": properties });
        operation["requestBody"] = json!({ "content": { "application/json": { "schema": schema } } });
    }
    operation
}

fn schema(field: &Field) -> Value {
    let mut schema = type_schema(field.kind);
    schema["description"] = field.about.into();
    schema["x-conclave-class"] = field.class.name().into();
    field.hints.add_to_schema(&mut schema);
    schema
}

fn type_schema(kind: Kind) -> Value {
    match kind {
        Kind::Text => json!({ "type": "string" }),
        Kind::Texts => json!({ "type": "array", "items": { "type": "string" } }),
        Kind::Integer => json!({ "type": "integer" }),
        Kind::Flag => json!({ "type": "boolean" }),
        Kind::Duration => json!({ "type": "string", "format": "duration" }),
        Kind::Pairs | Kind::KeyValues => {
            json!({ "type": "object", "additionalProperties": { "type": "string" } })
        }
        Kind::Object => json!({ "type": "object" }),
        Kind::Versions => json!({ "type": "array", "items": { "type": "integer" } }),
        Kind::Any => json!({}),
        Kind::Base64 => json!({ "type": "string" }),
        Kind::Batch(_) => json!({ "type": "array", "items": { "type": "object" } }),
    }
}
