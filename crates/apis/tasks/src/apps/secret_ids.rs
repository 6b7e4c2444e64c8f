//! The role ID and the secret IDs of an application that logs in with AppRole.

use super::{role_path, validate_stored};
use crate::{
    Api, TaskError,
    permissions::Permissions,
    setup::{SetupKind, SetupName, plan::Plan, record::Phase, status},
};
use conclave_proto::tasks::{
    SecretText, Step, StepOutcome, TaskReport,
    apps::{AppLogin, AppSettings, NewSecretId, SecretIdRequest, SecretIdResult},
};
use serde::Deserialize;
use serde_json::{Value, json};

/// Generates another secret ID. With `replace`, the others are destroyed afterwards.
pub async fn new_secret_id(api: Api, request: SecretIdRequest) -> Result<SecretIdResult, TaskError> {
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let (settings, _) = status::settings::<AppSettings>(&api, &setup).await?;
    let settings = validate_stored(settings)?;
    if settings.login != (AppLogin::Approle {}) {
        return Err(TaskError::invalid(format!(
            "{setup} does not log in with AppRole"
        )));
    }
    let path = role_path(&request.name, &settings);
    let mut permissions = Permissions::default();
    permissions.require(&format!("{path}/role-id"), &["read"]);
    permissions.require(&format!("{path}/secret-id"), &["update"]);
    permissions.require(&format!("{path}/secret-id/"), &["list"]);
    if request.replace {
        permissions.require(&destroy_path(&path), &["update"]);
    }
    permissions.check(&api).await?;
    let missing = || {
        TaskError::conflict(format!(
            "the role {path} does not exist; `conclave app update {}{}` creates it",
            setup.name,
            api.namespace_option()
        ))
    };
    let role_id = role_id(&api, &path).await?.ok_or_else(missing)?;
    let accessors = api.list(&format!("{path}/secret-id/")).await?;
    let mut result = SecretIdResult {
        role_id,
        secret_id: generate(&api, &path, json!({})).await?,
        destroyed: 0,
        remaining: accessors.len(),
        warnings: Vec::new(),
    };
    if request.replace {
        for accessor in &accessors {
            // An error would lose the new secret ID.
            if let Err(error) = destroy(&api, &path, accessor).await {
                result.warnings.push(format!(
                    "not all other secret IDs were destroyed: {}",
                    error.message
                ));
                break;
            }
            result.destroyed += 1;
            result.remaining -= 1;
        }
    }
    Ok(result)
}

/// `None` if the role does not exist.
pub(super) async fn role_id(api: &Api, role_path: &str) -> Result<Option<String>, TaskError> {
    let view = api.read(&format!("{role_path}/role-id")).await?;
    Ok(view.and_then(|view| view["role_id"].as_str().map(str::to_owned)))
}

/// Whether the task is to generate a secret ID, because the role has none. A change of other settings does not, because an
/// administrator may have destroyed them all on purpose. One that changes nothing may repeat a task that stopped just before.
pub(super) async fn plan_first(
    api: &Api,
    plan: &mut Plan,
    role_path: &str,
    settings: &AppSettings,
) -> Result<bool, TaskError> {
    let list_path = format!("{role_path}/secret-id/");
    plan.permissions
        .require(&format!("{role_path}/role-id"), &["read"]);
    if plan.settings::<AppSettings>().is_some_and(|old| old != *settings)
        && plan.phase() == Some(Phase::Complete)
        && plan.permissions.read(api, role_path).await?.is_some()
    {
        return Ok(false);
    }
    let page = api.query(&list_path, &[("list", "true"), ("limit", "1")]).await;
    let is_needed = plan.permissions.tolerate(&list_path, "list", page)?.is_none();
    if is_needed {
        plan.permissions
            .require(&format!("{role_path}/secret-id"), &["update"]);
    }
    Ok(is_needed)
}

/// Generates the secret ID that [`plan_first`] decided on, and reports the step.
pub(super) async fn generate_first(
    api: &Api,
    report: &mut TaskReport,
    role_path: &str,
) -> Result<Option<NewSecretId>, TaskError> {
    let mut secret_id = None;
    if !report.dry_run {
        let result = generate(api, role_path, json!({})).await;
        secret_id = Some(result.map_err(|error| error.after(&report.steps))?);
    }
    report.steps.push(Step {
        kind: "secret ID".to_owned(),
        path: format!("{role_path}/secret-id"),
        outcome: StepOutcome::Created,
        data: None,
    });
    Ok(secret_id)
}

pub(super) async fn generate(api: &Api, role_path: &str, limits: Value) -> Result<NewSecretId, TaskError> {
    #[derive(Deserialize)]
    struct Envelope {
        data: Generated,
    }
    #[derive(Deserialize)]
    struct Generated {
        secret_id: SecretText,
        secret_id_accessor: String,
    }
    let Envelope { data } = api
        .write(&format!("{role_path}/secret-id"), &limits)
        .await?
        .parse()?;
    Ok(NewSecretId {
        secret_id: data.secret_id,
        accessor: data.secret_id_accessor,
    })
}

pub(super) async fn destroy(api: &Api, role_path: &str, accessor: &str) -> Result<(), TaskError> {
    let request = json!({ "secret_id_accessor": accessor });
    api.write(&destroy_path(role_path), &request).await.map(drop)
}

fn destroy_path(role_path: &str) -> String {
    format!("{role_path}/secret-id-accessor/destroy")
}
