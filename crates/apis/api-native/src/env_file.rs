//! Parses a .env, JSON or YAML file for a client, so that every client reads it as `conclave import` does. Nothing is stored.

use crate::{audit::invalid_field, call::Call, errors::NativeError, views::confirm_caller};
use axum::response::{IntoResponse, Response};
use conclave_api::ApiResponse;
use conclave_env::{document, dotenv};
use conclave_proto::browse::{EnvVariable, EnvVariables, FileFormat, ParseEnvFile};
use conclave_types::plaintext::{self, Plaintext};
use hyper::StatusCode;

/// It bounds the time that parsing takes, and the size of the response.
const FILE_BYTES_MAX: usize = 256 << 10;

pub(super) async fn parse(call: Call) -> Result<Response, NativeError> {
    let request: ParseEnvFile = call.parse_body()?;
    confirm_caller(&call).await?;
    let file = request.file.0.as_bytes();
    let (command, read): (_, fn(_) -> _) = match request.format {
        FileFormat::Env => ("env", dotenv::read_from),
        FileFormat::Json => ("json", document::read_json),
        FileFormat::Yaml => ("yaml", document::read_yaml),
    };
    if file.len() > FILE_BYTES_MAX {
        let reason =
            format!("has more than {FILE_BYTES_MAX} bytes; import it with `conclave import {command}`");
        return Err(invalid_field("file", &reason));
    }
    let entries = read(file).map_err(|error| invalid_field("file", &error.to_string()))?;
    let mut response = EnvVariables::default();
    for entry in entries {
        let value = Plaintext::new(entry.value.as_bytes().to_vec());
        let warning = entry.warning.map(str::to_owned);
        response
            .variables
            .push(EnvVariable::new(entry.name, value, entry.line, warning));
    }
    // `Json` would reallocate its buffer, and leave copies of the values behind.
    Ok(ApiResponse::json_bytes(StatusCode::OK, plaintext::json(&response)).into_response())
}
