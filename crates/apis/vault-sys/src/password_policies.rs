//! `sys/policies/password`: stores password policies and generates passwords from them.

use conclave_api::ApiResponse;
use conclave_catalog::registry::{CorruptRecordError, Record};
use conclave_cluster::model::Action;
use conclave_password_policy::{PasswordPolicy, PasswordRules};
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{self, VaultError, invalid},
    fields::Fields,
    listing,
    paths::PathParameter,
    policies,
    routes::{Kind, RouteSpec, field},
};
use hyper::StatusCode;
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let list_route = || RouteSpec::new("Lists the password policies.").list(List, list);
    vec![
        ("/sys/policies/password", list_route()),
        ("/sys/policies/password/", list_route()),
        (
            "/sys/policies/password/{*name}",
            RouteSpec::new("A password policy. With /generate after its name, generates a password from it.")
                .read(Info, read)
                .write(Put, write)
                .delete(Delete, delete)
                .fields(&[
                    field(
                        "policy",
                        Kind::Text,
                        "The policy in HCL or JSON, optionally in base64: `length`, and a `rule \
                         \"charset\"` for each set of characters.",
                    ),
                    field(
                        "entropy_source",
                        Kind::Text,
                        "Passwords always come from the operating system's generator.",
                    )
                    .rejected_unless(&["platform"]),
                ]),
        ),
    ]
}

/// The path suffix that generates a password.
const GENERATE: &str = "/generate";
const NAME_BYTES_MAX: usize = 512;
/// The maximum length of a policy. Every node keeps it in memory.
const TEXT_BYTES_MAX: usize = 64 * 1024;

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let operations = &call.app.operations;
    let description = "the names of vault password policies";
    let records = operations.see_records(&call.caller, call.namespace_path(), description, call.deadline());
    listing::list_response(&call, records.await?.names::<PasswordPolicy>())
}

/// Reads a policy, or generates a password from it.
async fn read(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    let (name, is_to_generate) = match path.as_str().strip_suffix(GENERATE) {
        Some(name) => (name, true),
        None => (path.as_str(), false),
    };
    let operations = &call.app.operations;
    let description = format!("{} {name}", PasswordPolicy::KIND);
    let records = operations.see_records(&call.caller, call.namespace_path(), &description, call.deadline());
    let policy = records
        .await?
        .get::<PasswordPolicy>(name)
        .map_err(OperationError::from)?;
    let Some(policy) = policy else {
        return Ok(errors::error_response(
            StatusCode::NOT_FOUND,
            "policy does not exist",
        ));
    };
    if !is_to_generate {
        return Ok(envelope::ok(&call.caller, &json!({ "policy": policy.text })));
    }
    #[derive(Serialize)]
    struct GeneratedPassword<'a> {
        password: &'a str,
    }
    let password = policy.rules()?.generate_password()?;
    let view = GeneratedPassword { password: &password };
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, path: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let name = name_to_change(&path)?;
    if name.len() > NAME_BYTES_MAX {
        let reason = format!("a password policy's name can have at most {NAME_BYTES_MAX} bytes");
        return Err(invalid(reason));
    }
    let raw_policy = Fields::read(&body)?.string("policy")?;
    let raw_policy = raw_policy.filter(|text| !text.is_empty());
    let text = policies::decode_policy_text(&raw_policy.ok_or_else(|| invalid("missing policy"))?)?;
    if text.len() > TEXT_BYTES_MAX {
        let reason = format!("a password policy can have at most {} KiB", TEXT_BYTES_MAX / 1024);
        return Err(invalid(reason));
    }
    let rules = PasswordRules::parse(&text);
    let rules = rules.map_err(|error| invalid(format!("invalid password policy: {error}")))?;
    rules.generate_password()?;
    change(&call, name, || Some(PasswordPolicy { text: text.clone() })).await?;
    Ok(envelope::no_content(&call.caller, &rules.warnings()))
}

async fn delete(call: Call, path: PathParameter) -> Result<ApiResponse, VaultError> {
    change(&call, name_to_change(&path)?, || None).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// The policy name in the path of a write or delete. The `generate` path supports neither.
fn name_to_change(path: &PathParameter) -> Result<&str, VaultError> {
    match path.as_str() {
        path if path.ends_with(GENERATE) => Err(VaultError::UnsupportedOperation),
        name => Ok(name),
    }
}

async fn change(
    call: &Call,
    name: &str,
    next: impl Fn() -> Option<PasswordPolicy> + Send + Sync,
) -> Result<(), OperationError> {
    let change = |_: Result<Option<Arc<PasswordPolicy>>, CorruptRecordError>| Ok(next());
    let operations = &call.app.operations;
    operations
        .change_record::<PasswordPolicy>(
            &call.caller,
            call.namespace_path(),
            name,
            &change,
            call.deadline(),
        )
        .await
}
