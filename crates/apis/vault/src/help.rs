//! Path help (`?help=1`), for callers who have any capability on the path.

use super::{
    address::RequestTarget,
    errors::VaultError,
    fields::{Field, Kind},
    openapi,
    routes::RouteSpec,
};
use conclave_api::ApiResponse;
use conclave_vault_policy::Operation;
use hyper::StatusCode;
use serde_json::json;
use std::fmt::Write;

/// The descriptions of all routes.
pub(super) struct Help {
    paths: Vec<RouteDescription>,
}

/// The description of one route.
pub(super) struct RouteDescription {
    /// The router's pattern, such as `/kv2/data/{*path}`.
    pub(super) route: &'static str,
    pub(super) description: &'static str,
    pub(super) fields: Vec<Field>,
    pub(super) operations: Vec<Operation>,
    pub(super) is_public: bool,
    pub(super) requires_sudo: bool,
}

impl RouteDescription {
    pub(super) fn new(route: &'static str, spec: &RouteSpec) -> Self {
        Self {
            route,
            description: spec.description,
            fields: spec.fields.clone(),
            operations: spec.operations().collect(),
            is_public: spec.is_public(),
            requires_sudo: spec.requires_sudo(),
        }
    }

    /// Splits the route into the backend's prefix and the rest: `kv2` and `data/{path}`.
    pub(super) fn split_route(&self) -> (&'static str, String) {
        let route = self.route.trim_start_matches('/');
        let (engine, path) = route.split_once('/').unwrap_or((route, ""));
        (engine, path.replace("{*", "{"))
    }
}

impl Help {
    pub(super) fn new(paths: &[(&'static str, RouteSpec)]) -> Self {
        let is_documented = |(route, spec): &&(&str, RouteSpec)| !(spec.is_catch_all || route.ends_with('/'));
        let paths = paths.iter().filter(is_documented);
        Self {
            paths: paths
                .map(|(route, spec)| RouteDescription::new(route, spec))
                .collect(),
        }
    }

    /// Returns the help for a request's path. `route` is the route that matched, if any.
    pub(super) fn respond(
        &self,
        route: Option<&str>,
        target: &RequestTarget,
    ) -> Result<ApiResponse, VaultError> {
        let no_route = || target.no_route_error();
        let located_mount = target.mounted.as_ref().ok_or_else(no_route)?;
        let (text, paths) = if target.rest() == Some("") {
            let paths = self.routes_for_backend(target.backend.route_prefix);
            (mount_help(&target.path, &paths), paths)
        } else {
            // A trailing slash makes no difference.
            let route = route.map(|route| route.trim_end_matches('/'));
            let path = self.paths.iter().find(|path| Some(path.route) == route);
            let path = path.ok_or_else(no_route)?;
            (self::path_help(&target.path, path), vec![path])
        };
        let openapi = openapi::document(openapi::paths(&paths, &located_mount.path, None));
        let help = json!({ "help": text, "see_also": null, "openapi": openapi });
        Ok(ApiResponse::json(StatusCode::OK, &help))
    }

    /// The routes of the backend with this route prefix.
    pub(super) fn routes_for_backend(&self, engine: &str) -> Vec<&RouteDescription> {
        let paths = self.paths.iter();
        paths.filter(|path| path.split_route().0 == engine).collect()
    }
}

/// The help text for a mount, which lists its routes.
fn mount_help(path: &str, paths: &[&RouteDescription]) -> String {
    let mut text = format!("{path}\n\n## PATHS\n");
    for path in paths {
        let (_, route) = path.split_route();
        let _ = write!(
            text,
            "\n    {}\n        {}\n",
            display_route(&route),
            path.description
        );
    }
    text.push_str("\nAdd `?help=1` to any of these paths for details.\n");
    text
}

/// Shows the mount's own, empty route as `/`.
fn display_route(route: &str) -> &str {
    if route.is_empty() { "/" } else { route }
}

fn path_help(request_path: &str, path: &RouteDescription) -> String {
    let (_, route) = path.split_route();
    let mut text = format!(
        "Request:        {request_path}\nMatching Route: {}\n\n{}\n",
        display_route(&route),
        path.description
    );
    let operations = path.operations.iter().map(|operation| match operation {
        Operation::Read => "GET",
        Operation::List => "LIST",
        Operation::Scan => "SCAN",
        Operation::Create | Operation::Update => "POST",
        Operation::Patch => "PATCH",
        Operation::Delete => "DELETE",
        Operation::Help => "HELP",
    });
    let operations: Vec<&str> = operations.collect();
    let _ = write!(text, "\n## METHODS\n\n    {}\n", operations.join(", "));
    if !path.fields.is_empty() {
        text.push_str("\n## PARAMETERS\n");
    }
    for field in &path.fields {
        let (name, kind, class) = (field.name, type_name(field.kind), field.class.name());
        let _ = write!(text, "\n    {name} ({kind})\n        {} [{class}]\n", field.about);
    }
    text
}

fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "text",
        Kind::Texts => "list of strings",
        Kind::Integer => "whole number",
        Kind::Flag => "true or false",
        Kind::Duration => "duration",
        Kind::Pairs | Kind::KeyValues => "object of strings",
        Kind::Object => "object",
        Kind::Versions => "list of versions",
        Kind::Any => "anything",
        Kind::Base64 => "base64",
        Kind::Batch(_) => "list of objects",
    }
}
