//! Names the source's audit devices, CORS origins and audited headers. They are not copied, because Conclave has a built-in
//! audit log and takes its origins from each node's configuration.

use super::namespace::NamespaceCopy;
use crate::report::{Kind, Status};
use conclave_client::ClientError;
use serde_json::Value;

/// Maps a path's data to the name below that path and the detail of each row.
type DescribeFn = fn(&Value) -> Vec<(String, String)>;

const SETTINGS: [(&str, DescribeFn); 3] = [
    ("sys/audit", audit_devices),
    ("sys/config/cors", cors_origins),
    ("sys/config/auditing/request-headers", audited_headers),
];
/// The headers that Vault audits without being configured to.
const DEFAULT_HEADERS: [&str; 3] = ["correlation-id", "user-agent", "x-correlation-id"];

impl NamespaceCopy<'_> {
    pub(super) async fn report_server_settings(&mut self) -> Result<(), ClientError> {
        if !self.source.path.is_empty() {
            return Ok(());
        }
        let mut denied_paths = Vec::new();
        for (path, describe) in SETTINGS {
            let data = match self.source_server.read::<Value>(path).await {
                Ok(Some(data)) => data,
                // The source does not have this feature either.
                Ok(None) | Err(ClientError::Invalid(_)) => continue,
                Err(ClientError::Denied(_)) => {
                    denied_paths.push(path);
                    continue;
                }
                Err(error) => return Err(error),
            };
            for (name, detail) in describe(&data) {
                let label = format!("{path}/{name}");
                self.report.record(
                    Kind::Other,
                    label.trim_end_matches('/'),
                    Status::Unsupported,
                    detail,
                );
            }
        }
        if !denied_paths.is_empty() {
            self.report.note(format!(
                "The source token needs `read` and `sudo` on {}, so it is unknown what is configured there. None of it is copied.",
                denied_paths.join(", ")
            ));
        }
        Ok(())
    }
}

/// A device's options are left out, because an address can contain a credential.
fn audit_devices(data: &Value) -> Vec<(String, String)> {
    let devices = data.as_object().into_iter().flatten();
    let devices = devices.filter_map(|(name, device)| {
        let kind = device["type"].as_str().filter(|kind| *kind != "conclave")?;
        let detail = format!(
            "Conclave has no {kind} audit device; forward its log with `conclave audit follow --format vault`"
        );
        Some((name.clone(), detail))
    });
    devices.collect()
}

fn cors_origins(data: &Value) -> Vec<(String, String)> {
    if data["enabled"] != true {
        return Vec::new();
    }
    let origins = data["allowed_origins"].as_array().into_iter().flatten();
    let origins: Vec<&str> = origins.filter_map(Value::as_str).collect();
    let detail = format!(
        "the source allows {}; set api.allowed_origins in each node's configuration",
        origins.join(", ")
    );
    vec![(String::new(), detail)]
}

fn audited_headers(data: &Value) -> Vec<(String, String)> {
    let names = data["headers"]
        .as_object()
        .into_iter()
        .flat_map(|headers| headers.keys());
    let names = names.filter(|name| !DEFAULT_HEADERS.contains(&name.as_str()));
    names
        .map(|name| (name.clone(), "Conclave does not audit this header".to_owned()))
        .collect()
}
