//! Checks that an application's login has the access that it was given.
//!
//! No check reads a value: that would count as a use of the secret, and could be its last allowed read. A real login instead
//! requests a name that does not exist, which is authorized before it is found missing.

use super::{role_path, secret_ids, validate_stored};
use crate::{
    Api, TaskError,
    api::strings,
    effective,
    node::StepCredential,
    permissions::Permissions,
    setup::{
        SetupKind, SetupName,
        access::{KvMounts, misses_namesake},
        status,
    },
};
use conclave_proto::{
    messages::ErrorCode,
    tasks::{
        Access, AccessLevel, SecretText,
        apps::{AppCheck, AppLogin, AppSettings, CheckMethod, CheckRequest, PrefixCheck},
        effective::{AccessQuery, TokenQuery},
    },
};
use conclave_types::random::random_bytes;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Stands for a secret that no rule names.
const ANY_NAME: &str = "…";

/// A path, and a capability that the application needs on it.
type Need = (String, &'static str);

pub async fn check(api: Api, request: CheckRequest) -> Result<AppCheck, TaskError> {
    let setup = SetupName::new(SetupKind::App, &request.name)?;
    let (settings, policy) = status::settings::<AppSettings>(&api, &setup).await?;
    let (settings, mut permissions) = (validate_stored(settings)?, Permissions::default());
    let mounts = KvMounts::find(&api, &mut permissions, &settings.access, &settings.grants).await?;
    permissions.check(&api).await?;
    let mut targets = mounts.targets(&settings.access, &settings.grants);
    targets.retain(|target| target.is_replaced(policy.accessor(&target.key)));
    if !targets.is_empty() {
        let paths = BTreeSet::from_iter(targets.iter().map(|target| format!("{}/", target.path)));
        let summary = format!(
            "The access in {} was granted in a different mount than the one there now; `app show` says how to continue.",
            Vec::from_iter(paths).join(", ")
        );
        return Ok(failure(CheckMethod::Policies, summary));
    }
    let (name, path) = (&request.name, role_path(&request.name, &settings));
    let mut needs = other_needs(&settings, &mounts);
    // An empty directory with the name of a secret was probably meant as that secret. A change checks its new prefixes itself.
    for entry in &settings.access {
        if misses_namesake(&api, &mounts, entry).await {
            needs.extend(
                mounts
                    .directories(entry)
                    .map(|(data, _)| (data.trim_end_matches('/').to_owned(), "read")),
            );
        }
    }
    let mut temporary = None;
    if request.credential.is_none() && matches!(settings.login, AppLogin::Approle {}) {
        permissions.require(&format!("{path}/secret-id"), &["update"]);
        if permissions.missing(&api).await?.is_empty() && secret_ids::role_id(&api, &path).await?.is_some() {
            temporary = Some(secret_ids::generate(&api, &path, json!({ "num_uses": 1, "ttl": 60 })).await?);
        }
    }
    let credential = request
        .credential
        .as_ref()
        .or(temporary.as_ref().map(|new| &new.secret_id));
    let mut result = run_with(&api, name, &settings, &mounts, credential, needs)
        .boxed()
        .await;
    if let Some(temporary) = &temporary {
        if !result.as_ref().is_ok_and(|check| check.passed) {
            // The login may not have used it up. It expires within a minute in any case.
            let _ = secret_ids::destroy(&api, &path, &temporary.accessor).await;
        }
        if let Ok(check) = &mut result {
            check
                .summary
                .push_str(" The secret ID was a temporary one, not the application's own.");
        }
    }
    result
}

/// Logs in if there is a credential, and otherwise evaluates the role's policies.
pub(super) async fn run(
    api: &Api,
    name: &str,
    settings: &AppSettings,
    mounts: &KvMounts,
    credential: Option<&SecretText>,
) -> Result<AppCheck, TaskError> {
    run_with(
        api,
        name,
        settings,
        mounts,
        credential,
        other_needs(settings, mounts),
    )
    .await
}

/// `needs` are checked in addition to reading the prefixes.
async fn run_with(
    api: &Api,
    name: &str,
    settings: &AppSettings,
    mounts: &KvMounts,
    credential: Option<&SecretText>,
    needs: Vec<Need>,
) -> Result<AppCheck, TaskError> {
    if let Some(line) = mounts.missing(&[], &settings.grants).first() {
        return Ok(failure(
            CheckMethod::Policies,
            format!("No mount serves `{line}`."),
        ));
    }
    let Some(credential) = credential else {
        return evaluate_policies(api, name, settings, mounts, needs).await;
    };
    let token = match log_in(api, name, settings, credential).await? {
        Ok(token) => token,
        Err(reason) => {
            return Ok(failure(
                CheckMethod::Login,
                format!("The login failed: {reason}."),
            ));
        }
    };
    let app = api.presenting(StepCredential::Token(token.0));
    let prefixes = try_prefixes(&app, &settings.access, mounts).await;
    let denied = try_needs(&app, needs).await;
    let revocation = match app.write("auth/token/revoke-self", &json!({})).await {
        Ok(_) => "The token was revoked.".to_owned(),
        Err(error) => format!("The token could not be revoked ({}).", error.message),
    };
    let summary = format!(
        "Logged in as the application, and tried to list and read with its token. No value was read. {revocation}"
    );
    Ok(conclude(CheckMethod::Login, summary, prefixes?, &denied?))
}

/// The token, or why the login was rejected.
async fn log_in(
    api: &Api,
    name: &str,
    settings: &AppSettings,
    credential: &SecretText,
) -> Result<Result<SecretText, String>, TaskError> {
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Login<'a> {
        Approle {
            role_id: String,
            secret_id: &'a SecretText,
        },
        Jwt {
            role: &'a str,
            jwt: &'a SecretText,
        },
        Aws {
            role: &'a str,
            #[serde(flatten)]
            request: SignedRequest,
        },
    }
    #[derive(Deserialize, Serialize)]
    struct SignedRequest {
        iam_http_request_method: String,
        iam_request_url: SecretText,
        iam_request_body: String,
        iam_request_headers: SecretText,
    }
    #[derive(Deserialize)]
    struct Envelope {
        auth: Auth,
    }
    #[derive(Deserialize)]
    struct Auth {
        client_token: SecretText,
    }
    let path = role_path(name, settings);
    let login = match settings.login {
        AppLogin::Approle {} => match secret_ids::role_id(api, &path).await? {
            Some(role_id) => Login::Approle {
                role_id,
                secret_id: credential,
            },
            None => return Ok(Err(format!("the role {path} does not exist"))),
        },
        AppLogin::Aws(_) => Login::Aws {
            role: name,
            // serde's message is dropped because it can quote the credential.
            request: serde_json::from_str(credential.as_str()).map_err(|_| {
                TaskError::invalid("the credential of an AWS application is a JSON object with the four iam_ fields of a login, as strings")
            })?,
        },
        _ => Login::Jwt {
            role: name,
            jwt: credential,
        },
    };
    let anonymous = api.presenting(StepCredential::Anonymous);
    match anonymous
        .write(&format!("auth/{}/login", settings.auth_path), &login)
        .await
    {
        Ok(reply) => reply
            .parse()
            .map(|envelope: Envelope| Ok(envelope.auth.client_token)),
        Err(error) if error.code == ErrorCode::RateLimited => Err(error),
        Err(error) => Ok(Err(error.message)),
    }
}

async fn try_prefixes(
    app: &Api,
    access: &[Access],
    mounts: &KvMounts,
) -> Result<Vec<PrefixCheck>, TaskError> {
    let (mut checks, missing_name) = (Vec::new(), missing_name());
    for entry in access {
        let mut check = unreadable(entry);
        if let Some((data, metadata)) = mounts.directories(entry) {
            let attempt = async {
                app.read(&format!("{data}{missing_name}")).await?;
                app.list(&metadata).await
            };
            match attempt.await {
                Ok(keys) => (check.readable, check.entries) = (true, Some(keys.len())),
                Err(error) if error.is_denied() => {}
                Err(error) => return Err(error),
            }
        } else if mounts.credentials(entry).is_some() {
            // A request would create a user or a certificate, or return a password.
            check.readable = try_needs(app, read_needs(entry, mounts)).await?.is_empty();
        }
        checks.push(check);
    }
    Ok(checks)
}

/// Those that the application's token lacks.
async fn try_needs(app: &Api, mut needs: Vec<Need>) -> Result<Vec<Need>, TaskError> {
    if !needs.is_empty() {
        let paths: Vec<&String> = needs.iter().map(|(path, _)| path).collect();
        let reply: Value = app
            .write("sys/capabilities-self", &json!({ "paths": paths }))
            .await?
            .parse()?;
        needs.retain(|(path, capability)| {
            !strings(&reply["data"][path])
                .iter()
                .any(|name| name == capability)
        });
    }
    Ok(needs)
}

/// What reading an entry takes. Empty if its mount is gone.
fn read_needs(entry: &Access, mounts: &KvMounts) -> Vec<Need> {
    match (mounts.directories(entry), mounts.credentials(entry)) {
        (Some((data, metadata)), _) => vec![(format!("{data}{ANY_NAME}"), "read"), (metadata, "list")],
        (None, Some(credentials)) => vec![(credentials.path.clone(), credentials.capability())],
        (None, None) => Vec::new(),
    }
}

/// What the grants and writing the prefixes take.
fn other_needs(settings: &AppSettings, mounts: &KvMounts) -> Vec<Need> {
    let mut needs: Vec<Need> = settings
        .grants
        .iter()
        .flat_map(|grant| mounts.requests(grant))
        .collect();
    for entry in settings
        .access
        .iter()
        .filter(|entry| entry.level == AccessLevel::Write)
    {
        needs.extend(
            mounts
                .directories(entry)
                .map(|(data, _)| (format!("{data}{ANY_NAME}"), "update")),
        );
    }
    needs
}

async fn evaluate_policies(
    api: &Api,
    name: &str,
    settings: &AppSettings,
    mounts: &KvMounts,
    needs: Vec<Need>,
) -> Result<AppCheck, TaskError> {
    let path = role_path(name, settings);
    let Some(role) = api.read(&path).await? else {
        return Ok(failure(
            CheckMethod::Policies,
            format!("The role {path} does not exist."),
        ));
    };
    let (role, mut denied) = (effective::role_query(&path, Some(&role)), needs);
    let mut policies = role.policies.clone().unwrap_or_default();
    let mut query = AccessQuery {
        role: Some(role),
        ..AccessQuery::default()
    };
    for entry in &settings.access {
        query
            .paths
            .extend(read_needs(entry, mounts).into_iter().map(|(path, _)| path));
    }
    query.paths.extend(denied.iter().map(|(path, _)| path.clone()));
    let mut access = effective::access(api, &query).await;
    let unknown = std::mem::take(&mut access.unknown);
    if access.rows.is_none() {
        // A caller need not be allowed to read the entity's groups and their policies.
        query.role = None;
        query.tokens.insert(TokenQuery {
            policies: policies.clone(),
            entity: None,
        });
        access = effective::try_access(api, &query).await?;
    }
    if let Some(gap) = access.unknown.first().filter(|_| access.capabilities.is_empty()) {
        return Err(TaskError::new(
            ErrorCode::Denied,
            format!("the role cannot be checked. {gap}"),
        ));
    }
    access.policies.retain(|name| !policies.contains(name));
    policies.extend(access.policies);
    let allows = |(path, capability): &Need| {
        access
            .capabilities
            .get(path)
            .is_some_and(|names| names.iter().any(|name| name == capability))
    };
    denied.retain(|need| !allows(need));
    let evaluate = |entry: &Access| {
        let needs = read_needs(entry, mounts);
        PrefixCheck {
            readable: !needs.is_empty() && needs.iter().all(allows),
            ..unreadable(entry)
        }
    };
    let option = match settings.login {
        AppLogin::Approle {} => "",
        AppLogin::Aws(_) => " --aws",
        _ => " --jwt-file FILE",
    };
    let mut summary = format!(
        "Evaluated the role's policies ({}). No login was tried; `conclave app check {name}{option}` tries one.",
        policies.join(", ")
    );
    summary.extend(unknown.iter().map(|gap| format!(" Unknown: {gap}.")));
    Ok(conclude(
        CheckMethod::Policies,
        summary,
        settings.access.iter().map(evaluate).collect(),
        &denied,
    ))
}

fn missing_name() -> String {
    format!("conclave-check-{}", hex::encode(random_bytes::<8>()))
}

fn unreadable(access: &Access) -> PrefixCheck {
    PrefixCheck {
        mount: access.mount.clone(),
        prefix: access.prefix.clone(),
        readable: false,
        entries: None,
    }
}

fn conclude(
    method: CheckMethod,
    mut summary: String,
    prefixes: Vec<PrefixCheck>,
    denied: &[Need],
) -> AppCheck {
    let passed = denied.is_empty() && prefixes.iter().all(|prefix| prefix.readable);
    for (path, capability) in denied {
        summary.push_str(&format!(" It lacks `{capability}` on {path}."));
    }
    if denied.iter().any(|(path, _)| {
        prefixes
            .iter()
            .any(|entry| format!("{path}/").ends_with(&format!("/{}", entry.prefix)))
    }) {
        summary
            .push_str(" A prefix does not include the secret of the same name; --read-secret grants that.");
    }
    AppCheck {
        method,
        passed,
        summary,
        prefixes,
    }
}

fn failure(method: CheckMethod, summary: String) -> AppCheck {
    AppCheck {
        method,
        passed: false,
        summary,
        prefixes: Vec::new(),
    }
}
