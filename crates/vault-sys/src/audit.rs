//! `sys/audit` and `sys/audit-hash`. The only audit device is the cluster's own audit log, which is always
//! on. The hashes are those that `conclave audit follow --format vault` writes.

use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_service::{operations::OperationError, stream};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    paths::PathParameter,
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use hyper::StatusCode;
use serde_json::json;

/// The path of the built-in device, with a trailing slash as in OpenBao.
const DEVICE: &str = "conclave/";

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Info, Put};
    let list_route = || {
        let terms = RouteOptions {
            is_unaudited: true,
            ..RouteOptions::REQUIRES_SUDO
        };
        RouteSpec::new("Lists the audit devices. There is one, which is always on.")
            .read(Info, devices)
            .with_options(terms)
            .only_in_root()
    };
    vec![
        ("/sys/audit", list_route()),
        ("/sys/audit/", list_route()),
        (
            "/sys/audit/{*path}",
            RouteSpec::new("Not supported: audit devices cannot be enabled or disabled.")
                .write(Put, enable)
                .delete(Action::Delete, disable)
                .fields(&[
                    field("type", Kind::Text, "The built-in device is the only one.").rejected_by_handler(),
                    field("description", Kind::Text, "No device can be added.").rejected_by_handler(),
                    field("options", Kind::Pairs, "No device can be added.").rejected_by_handler(),
                    field("local", Kind::Flag, "No device can be added.").rejected_by_handler(),
                ])
                .with_options(RouteOptions::REQUIRES_SUDO)
                .only_in_root(),
        ),
        (
            "/sys/audit-hash/{*path}",
            RouteSpec::new("Hashes a string as `conclave audit follow --format vault` does.")
                .write(Info, hash)
                .fields(&[field(
                    "input",
                    Kind::Text,
                    "The string to hash: a token or an accessor.",
                )])
                .only_in_root(),
        ),
    ]
}

async fn devices(call: Call) -> ApiResponse {
    let device = json!({
        "path": DEVICE,
        "type": "conclave",
        "description": "records every request in the cluster itself; `conclave audit follow --format vault` writes them",
        "options": {},
        "local": false,
    });
    envelope::ok_flattened(&call.caller, &json!({ DEVICE: device }))
}

async fn enable(_: Call) -> VaultError {
    invalid(
        "cannot enable an audit device: the cluster's built-in audit log is always on; use `conclave \
         audit follow --format vault` to stream it to a file or another program",
    )
}

/// Disabling a device that does not exist succeeds.
async fn disable(path: PathParameter) -> Result<ApiResponse, VaultError> {
    if is_device(&path) {
        return Err(invalid(
            "cannot disable this audit device: the cluster's built-in audit log is always on",
        ));
    }
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

fn is_device(path: &PathParameter) -> bool {
    path.as_str().trim_end_matches('/') == DEVICE.trim_end_matches('/')
}

async fn hash(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let input = Fields::read(&body)?.string("input")?;
    let input = input.filter(|input| !input.is_empty());
    let input = input.ok_or_else(|| invalid("the \"input\" parameter is empty"))?;
    if !is_device(&path) {
        return Err(invalid(format!("unknown audit backend {:?}", path.as_str())));
    }
    call.audit_lookup("what stands for a text in audit records")
        .await?;
    let keyring = call.app.sealer.keyring().map_err(OperationError::from)?;
    let hash = stream::hashed(&keyring, &input);
    Ok(envelope::ok_flattened(&call.caller, &json!({ "hash": hash })))
}
