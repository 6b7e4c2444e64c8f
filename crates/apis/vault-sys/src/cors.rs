//! The `sys/config/cors` and `sys/config/ui/headers` routes.

use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Info, List, Put};
use conclave_vault::{
    call::Call,
    cors::ALLOWED_HEADERS,
    envelope,
    errors::{VaultError, invalid},
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use hyper::StatusCode;
use serde_json::json;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = |description| {
        RouteSpec::new(description)
            .with_options(RouteOptions::REQUIRES_SUDO)
            .only_in_root()
    };
    let headers = || route("Not supported: the headers of the web console are fixed.");
    vec![
        (
            "/sys/config/cors",
            route("The allowed CORS origins. They are set in each node's configuration.")
                .read(Info, show)
                .write(Put, reject_config_write)
                .delete(Put, reject_config_write)
                .fields(&[
                    field(
                        "allowed_origins",
                        Kind::Texts,
                        "Set them in the node's configuration.",
                    )
                    .rejected_by_handler(),
                    field("allowed_headers", Kind::Texts, "The allowed headers are fixed.")
                        .rejected_by_handler(),
                    field(
                        "enable",
                        Kind::Flag,
                        "CORS is on if the node's configuration lists origins.",
                    )
                    .rejected_by_handler(),
                ]),
        ),
        ("/sys/config/ui/headers", headers().list(List, read_ui_header)),
        ("/sys/config/ui/headers/", headers().list(List, read_ui_header)),
        (
            "/sys/config/ui/headers/{header}",
            headers()
                .read(Info, read_ui_header)
                .write(Put, reject_ui_header_write)
                .delete(Put, delete_ui_header)
                .fields(&[
                    field("values", Kind::Texts, "Not supported.").rejected_by_handler(),
                    field("multivalue", Kind::Flag, "Not supported.").rejected_by_handler(),
                ]),
        ),
    ]
}

async fn show(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("which pages may call").await?;
    let origins = &call.app.allowed_origins;
    let view = if origins.is_empty() {
        json!({ "enabled": false })
    } else {
        let headers: Vec<&str> = ALLOWED_HEADERS.split(", ").collect();
        json!({
            "enabled": true,
            "allowed_origins": origins,
            "allowed_headers": headers,
            "allow_credentials": false,
        })
    };
    Ok(envelope::ok_flattened(&call.caller, &view))
}

/// Origins cannot be stored in the cluster: they are checked before authentication, also on a sealed node.
async fn reject_config_write() -> VaultError {
    invalid(
        "CORS origins cannot be changed through the API: set api.allowed_origins in each node's \
         configuration, and restart the node",
    )
}

async fn read_ui_header() -> VaultError {
    VaultError::Nothing
}

async fn delete_ui_header() -> ApiResponse {
    ApiResponse::empty(StatusCode::NO_CONTENT)
}

async fn reject_ui_header_write() -> VaultError {
    invalid("UI headers are not supported, because the headers of the web console are fixed")
}
