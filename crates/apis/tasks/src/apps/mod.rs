//! Applications: a policy for some prefixes, and a role that has it at the auth method for the application's platform.
//!
//! | module | purpose |
//! |---|---|
//! | `role` | validates how it logs in, and builds the role |
//! | `provider` | the auth method and its configuration, which applications share |
//! | `aws` | the same two for AWS |
//! | `secret_ids` | AppRole's credentials |
//! | `snippets` | what the application needs in order to use the role |
//! | `check` | whether its login can read |

mod aws;
mod check;
mod provider;
mod role;
mod secret_ids;
mod snippets;

pub use crate::setup::access::repair::repair;
pub use check::check;
pub use secret_ids::new_secret_id;

use crate::{
    Api, TaskError,
    people::revoke_all_app_tokens,
    permissions::Permissions,
    race::replanning,
    setup::{
        SetupKind, SetupName, access, input,
        plan::{Expectation, Plan, Wanted},
        status,
    },
};
use conclave_proto::tasks::{
    Access, Grant, ListPage, ListRequest, RemoveRequest, SetupState, TaskReport,
    apps::{App, AppDetails, AppLogin, AppRequest, AppResult, AppSettings, ShowAppRequest},
};
use futures::FutureExt;
use provider::LoginNeeds;
use snippets::SnippetContext;

pub async fn add(api: Api, request: AppRequest) -> Result<AppResult, TaskError> {
    replanning(api, request, |api, request| write(api, request, Expectation::New)).await
}

pub async fn change(api: Api, request: AppRequest) -> Result<AppResult, TaskError> {
    replanning(api, request, |api, request| {
        write(api, request, Expectation::Existing)
    })
    .await
}

pub async fn remove(api: Api, request: RemoveRequest) -> Result<TaskReport, TaskError> {
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let plan = Plan::begin(&api, setup, request.dry_run).await?;
    plan.remove(&api, None).boxed().await
}

/// Revokes the application's tokens. It can still log in.
pub async fn revoke_tokens(api: Api, request: RemoveRequest) -> Result<TaskReport, TaskError> {
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let (settings, _) = status::settings::<AppSettings>(&api, &setup).await?;
    let auth_path = validate_stored(settings)?.auth_path;
    let mut report = TaskReport {
        dry_run: request.dry_run,
        ..TaskReport::default()
    };
    let result = revoke_all_app_tokens(&api, &setup, &auth_path, &mut report)
        .boxed()
        .await;
    match result {
        Err(error) if !report.dry_run => Err(error.after(&report.steps)),
        result => result.map(|()| report),
    }
}

pub async fn list(api: Api, request: ListRequest) -> Result<ListPage<App>, TaskError> {
    status::list(
        &api,
        SetupKind::App,
        request,
        access_of,
        |name, settings, status| App {
            name,
            settings,
            status,
        },
    )
    .await
}

pub async fn show(api: Api, request: ShowAppRequest) -> Result<AppDetails, TaskError> {
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let addresses = input::addresses(&request.addresses, api.facts())?;
    let (settings, mut status, policy) = status::show::<AppSettings>(&api, &setup).await?;
    let settings = validate_stored(settings)?;
    let kv_mounts =
        status::check_mounts(&api, &mut status, &settings.access, &settings.grants, &policy).await?;
    let app = App {
        name: request.name,
        settings,
        status,
    };
    // What the caller may not read is left out of the snippets.
    let mut permissions = Permissions::default();
    let (mut role_id, mut needs) = (None, LoginNeeds::default());
    match &app.settings.login {
        AppLogin::Approle {} => {
            let result = secret_ids::role_id(&api, &role_path(&app.name, &app.settings)).await;
            role_id = permissions.tolerate("", "read", result)?;
        }
        AppLogin::Kubernetes { .. } => {
            let config = permissions
                .read(&api, &format!("auth/{}/config", app.settings.auth_path))
                .await?;
            needs = LoginNeeds::for_kubernetes(
                config.is_none_or(|config| provider::has_reviewer(&config, api.facts())),
            );
        }
        AppLogin::Aws(login) => {
            let config = permissions
                .read(&api, &aws::config_path(&app.settings.auth_path))
                .await?;
            if !permissions.has_denial() {
                needs = LoginNeeds::for_aws(aws::signing(login, &config.unwrap_or_default()));
            }
        }
        AppLogin::Github(_) | AppLogin::Gitlab(_) => {}
    }
    let context = SnippetContext::new(&api, addresses, &kv_mounts, needs);
    Ok(context.details(app, role_id))
}

async fn write(api: Api, request: AppRequest, expectation: Expectation) -> Result<AppResult, TaskError> {
    let api = &api;
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let login = role::validate(request.login, api.facts())?;
    let requested_path = request.auth_path.as_deref().map(input::auth_path).transpose()?;
    let addresses = input::addresses(&request.addresses, api.facts())?;
    provider::validate(&login, &request.provider)?;

    let mut plan = Plan::begin(api, setup.clone(), request.dry_run).await?;
    plan.require_revision(request.revision.as_deref());
    plan.removal.takes_away = request.repeats_removal;
    let default_path = provider::default_path(&login);
    let old_settings = plan.settings::<AppSettings>().map(validate_stored).transpose()?;
    let (old_access, old_grants) = old_settings
        .as_ref()
        .map(|old| (old.access.clone(), old.grants.clone()))
        .unwrap_or_default();
    let same_platform = old_settings.filter(|old| provider::default_path(&old.login) == default_path);
    let own_entity = has_own_entity(api, &login, same_platform.as_ref(), request.own_entity)?;
    if own_entity && same_platform.as_ref().is_some_and(|old| !old.own_entity) {
        plan.warn(
            "its next login creates a new entity, without the groups and policies of the shared one"
                .to_owned(),
        );
    }
    let auth_path = requested_path
        .or(same_platform.map(|old| old.auth_path))
        .unwrap_or_else(|| default_path.to_owned());
    let (access, grants, kv_mounts) = access::resolve(
        api,
        &mut plan,
        &request.access,
        request.grants.as_deref(),
        &old_access,
        &old_grants,
        request.accept_mounts,
    )
    .boxed()
    .await?;
    let mut settings = AppSettings {
        access,
        grants,
        login,
        auth_path,
        own_entity,
    };
    let needs = provider::plan(api, &mut plan, &mut settings, request.provider).await?;
    for warning in role::warnings(&settings.login, !needs.reviews_own_token) {
        plan.warn(warning);
    }
    let path = role_path(&request.name, &settings);
    let is_approle = matches!(settings.login, AppLogin::Approle {});
    let needs_secret_id = is_approle && secret_ids::plan_first(api, &mut plan, &path, &settings).await?;
    let auth_path = settings.auth_path.clone();
    let mut role = role::build(&setup, path.clone(), &settings);
    let binding = aws::keep_binding(api, &mut plan, &settings.login, &mut role).await?;
    let wanted = Wanted {
        rules: kv_mounts.accepted_rules(&plan, &settings.access, &settings.grants),
        objects: vec![role],
        settings,
    };
    let applied = plan.apply(api, expectation, wanted).await;
    let applied = applied.map_err(|error| aws::explain_rejected_key(api, error, &auth_path))?;

    let app = App {
        name: request.name,
        settings: applied.settings,
        status: applied.status,
    };
    let mut report = applied.report;
    if let Some(binding) = binding.filter(|_| request.rebind) {
        let result = aws::rebind(api, &setup, &path, &binding, &mut report)
            .boxed()
            .await;
        result.map_err(|error| error.after(&report.steps))?;
    }
    // A removal leaves a deleted role deleted, and has no step for it.
    let has_role = report.steps.iter().any(|step| step.path == path);
    let (mut role_id, mut secret_id) = (None, None);
    if is_approle {
        role_id = secret_ids::role_id(api, &path)
            .await
            .map_err(|error| error.after(&report.steps))?;
        if needs_secret_id && has_role {
            secret_id = secret_ids::generate_first(api, &mut report, &path).await?;
        } else if expectation == Expectation::New {
            report.warnings.push(format!(
                "the role already has a secret ID, which cannot be shown again; `conclave app secret-id {}{}` generates another",
                app.name, api.namespace_option()
            ));
        }
    }
    // Nothing may fail from here on, or the secret ID would be lost.
    let mut check = None;
    // The check says nothing useful about a replaced mount, of which the report warns.
    if has_role && !report.dry_run && app.status.state != SetupState::Incomplete {
        let credential = secret_id.as_ref().map(|new| &new.secret_id);
        match check::run(api, &app.name, &app.settings, &kv_mounts, credential).await {
            // A removal succeeded even if another grant does not work.
            Ok(result) if !result.passed && applied.is_removal => {
                report.warnings.push(format!(
                    "the application fails its check after this removal; `conclave app check {}{}` shows why",
                    app.name,
                    api.namespace_option()
                ));
            }
            Ok(result) => check = Some(result),
            Err(error) => report.warnings.push(format!(
                "the application is set up, but was not checked: {}",
                error.message
            )),
        }
    }
    let mut details = SnippetContext::new(api, addresses, &kv_mounts, needs).details(app, role_id);
    if !has_role {
        details.snippets.clear();
    }
    Ok(AppResult {
        report,
        details,
        secret_id,
        check,
    })
}

/// An existing CI application keeps a shared entity until that is changed, because it may have access through it.
fn has_own_entity(
    api: &Api,
    login: &AppLogin,
    old: Option<&AppSettings>,
    is_requested: bool,
) -> Result<bool, TaskError> {
    let is_ci = matches!(login, AppLogin::Github(_) | AppLogin::Gitlab(_));
    if is_requested {
        if !is_ci {
            return Err(TaskError::invalid(
                "--own-entity applies only to GitHub Actions and GitLab CI",
            ));
        }
        api.facts().require_version_15("--own-entity")?;
    }
    Ok(is_requested || (is_ci && old.map_or(api.facts().has_version_15(), |old| old.own_entity)))
}

fn access_of(settings: &AppSettings) -> (&[Access], &[Grant]) {
    (&settings.access, &settings.grants)
}

fn role_path(name: &str, settings: &AppSettings) -> String {
    format!("auth/{}/role/{name}", settings.auth_path)
}

/// Validates settings from a policy's header before they are used in paths and snippets. Anyone who may write the policy can
/// forge them.
fn validate_stored(settings: AppSettings) -> Result<AppSettings, TaskError> {
    role::check(&settings.login)?;
    Ok(AppSettings {
        access: access::validate(&settings.access)?,
        auth_path: input::auth_path(&settings.auth_path)?,
        grants: access::validate_grants(&settings.grants)?,
        ..settings
    })
}
