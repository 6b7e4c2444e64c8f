//! `sys/audit` and `sys/audit-hash`. The built-in device is the cluster's own audit log, which is always on. The others
//! follow it, and all have the hashes that `conclave audit follow --format vault` writes.

use conclave_api::ApiResponse;
use conclave_audit::Subject;
use conclave_audit_devices::{BUILT_IN_DEVICE, DeviceSettings};
use conclave_cluster::model::Action;
use conclave_service::{operations::OperationError, stream};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::Fields,
    native_tokens::AUDIT_PATH,
    paths::PathParameter,
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use hyper::StatusCode;
use serde_json::{Map, Value, json};

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Info, Put};
    // With a read barrier, so that the policies which `require_audit` evaluates are current too.
    let options = RouteOptions {
        is_unaudited: true,
        ..RouteOptions::REQUIRES_SUDO
    };
    let list_route = || {
        RouteSpec::new("Lists the audit devices. The built-in one is always on.")
            .read(Info, devices)
            .with_options(options)
            .only_in_root()
    };
    vec![
        ("/sys/audit", list_route()),
        ("/sys/audit/", list_route()),
        (
            "/sys/audit/{*path}",
            RouteSpec::new(
                "Enables or disables an audit device. It also needs `read` on sys/conclave/audit.",
            )
            .write(Put, enable)
            .delete(Action::Delete, disable)
            .fields(&[
                field("type", Kind::Text, "`file`, `socket` or `syslog`."),
                field("description", Kind::Text, "A description of the device.").informational(),
                field(
                    "options",
                    Kind::Pairs,
                    "The device's options. Unknown ones are rejected.",
                ),
                field(
                    "local",
                    Kind::Flag,
                    "Stored only: nothing is replicated to other clusters.",
                )
                .informational(),
            ])
            .with_options(options)
            .only_in_root(),
        ),
        (
            "/sys/audit-hash/{*path}",
            RouteSpec::new(
                "Hashes a string as the audit devices and `conclave audit follow --format vault` do.",
            )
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

async fn devices(call: Call) -> Result<ApiResponse, VaultError> {
    let built_in = DeviceSettings {
        kind: "conclave".to_owned(),
        description:
            "records every request in the cluster itself; `conclave audit follow --format vault` writes them"
                .to_owned(),
        local: false,
        options: Default::default(),
    };
    let mut views = Map::new();
    let devices = call.app.audit_devices.settings().await?;
    for (path, settings) in devices
        .into_iter()
        .chain([(BUILT_IN_DEVICE.to_owned(), built_in)])
    {
        let (path, mut view) = (format!("{path}/"), json!(settings));
        view["path"] = path.clone().into();
        views.insert(path, view);
    }
    Ok(envelope::ok_flattened(&call.caller, &Value::Object(views)))
}

async fn enable(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    require_audit(&call).await?;
    let fields = Fields::read(&body)?;
    let text = |name| {
        Ok::<_, VaultError>(
            fields
                .string(name)?
                .map(|text| text.to_string())
                .unwrap_or_default(),
        )
    };
    let options = fields.pairs("options")?.flatten().unwrap_or_default().into_iter();
    let settings = DeviceSettings {
        kind: text("type")?,
        description: text("description")?,
        local: fields.flag("local")?.unwrap_or(false),
        options: options.filter_map(|(name, value)| Some((name, value?))).collect(),
    };
    call.app
        .audit_devices
        .enable(&call.caller, path.as_str(), settings)
        .await?;
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

/// Disabling a device that does not exist succeeds.
async fn disable(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let (devices, path) = (&call.app.audit_devices, path.as_str().trim_end_matches('/'));
    if path == BUILT_IN_DEVICE {
        return Err(invalid(
            "cannot disable this audit device: the cluster's built-in audit log is always on",
        ));
    }
    if devices.exists(path).await? {
        require_audit(&call).await?;
        devices.disable(&call.caller, path).await?;
    }
    Ok(ApiResponse::empty(StatusCode::NO_CONTENT))
}

/// A device shows the audit log to whoever reads its output, so `sudo` on its path is not enough.
async fn require_audit(call: &Call) -> Result<(), VaultError> {
    if call.bearer.require_audit() {
        return Ok(());
    }
    let subject = Subject::Other("changing an audit device");
    let denial = call
        .app
        .operations
        .deny(&call.caller, Action::AuditRead, subject, call.deadline());
    Err(match denial.await {
        OperationError::Denied => VaultError::Forbidden(format!(
            "permission denied: changing an audit device also needs `audit`, which is `read` on {AUDIT_PATH}"
        )),
        error => error.into(),
    })
}

async fn hash(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let input = Fields::read(&body)?.string("input")?;
    let input = input.filter(|input| !input.is_empty());
    let input = input.ok_or_else(|| invalid("the \"input\" parameter is empty"))?;
    call.audit_lookup("what stands for a text in audit records")
        .await?;
    let device = path.as_str().trim_end_matches('/');
    if device != BUILT_IN_DEVICE && !call.app.audit_devices.exists(device).await? {
        return Err(invalid(format!("unknown audit backend {:?}", path.as_str())));
    }
    let keyring = call.app.sealer.keyring().map_err(OperationError::from)?;
    let hash = stream::hashed(&keyring, &input);
    Ok(envelope::ok_flattened(&call.caller, &json!({ "hash": hash })))
}
