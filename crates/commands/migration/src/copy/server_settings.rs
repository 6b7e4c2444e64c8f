//! Names the source's audit devices, CORS origins and audited headers. They are not copied, because each node's
//! configuration decides what Conclave allows.

use super::namespace::NamespaceCopy;
use crate::report::{Kind, Status};
use conclave_client::ClientError;
use serde_json::Value;

/// Maps a path's data to the name below that path and the detail of each row.
type DescribeFn = fn(&Value) -> Vec<(String, String)>;

const SETTINGS: [(&str, DescribeFn); 2] = [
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
        if let Some(devices) = self.read_setting("sys/audit", &mut denied_paths).await? {
            self.report_audit_devices(&devices).await?;
        }
        for (path, describe) in SETTINGS {
            let Some(data) = self.read_setting(path, &mut denied_paths).await? else {
                continue;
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

    /// `None` if the source lacks the feature or denies the request.
    async fn read_setting(
        &self,
        path: &'static str,
        denied_paths: &mut Vec<&'static str>,
    ) -> Result<Option<Value>, ClientError> {
        match self.source_server.read(path).await {
            Err(ClientError::Invalid(_)) => Ok(None),
            Err(ClientError::Denied(_)) => {
                denied_paths.push(path);
                Ok(None)
            }
            data => data,
        }
    }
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
