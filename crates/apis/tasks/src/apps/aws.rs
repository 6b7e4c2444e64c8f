//! Applications that log in as an IAM role or user: the binding of their role, and the configuration of their auth method.

use crate::{
    Api, TaskError,
    people::revoke_app_tokens,
    setup::{
        SetupName,
        auth_mounts::AuthMount,
        input,
        objects::{CONFIGURATION, OwnedObject, SecretField, SharedObject},
        plan::Plan,
    },
};
use conclave_proto::tasks::{
    StepOutcome, TaskReport,
    apps::{AppLogin, AppSettings, AwsLogin, AwsSigning, LoginProvider},
};
use serde_json::{Value, json};

const ARNS: &str = "bound_iam_principal_arn";
const UNIQUE_IDS: &str = "bound_iam_principal_id";
const SERVER_ID: &str = "iam_server_id_header_value";
/// AWS's error codes for a wrong secret key and an unknown access key.
const REJECTED_KEY_CODES: [&str; 2] = ["SignatureDoesNotMatch", "InvalidClientTokenId"];
/// A region of each partition that has no global STS endpoint.
const PARTITION_REGIONS: [(&str, &str); 3] = [
    ("aws-cn", "cn-north-1"),
    ("aws-us-gov", "us-gov-west-1"),
    ("aws-eusc", "eusc-de-east-1"),
];

/// The parts of a bound ARN.
struct Principal<'a> {
    partition: &'a str,
    /// The ARN without its path, which is all that a login reveals of a role.
    canonical_arn: String,
}

impl<'a> Principal<'a> {
    fn parse(arn: &'a str) -> Result<Self, TaskError> {
        input::check_text("ARN", arn)?;
        let parts: Vec<&str> = arn.split(':').collect();
        let is_name = |text: &str| {
            !text.is_empty()
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte))
        };
        let reason = match parts[..] {
            ["arn", _, "sts", ..] => "it is a session; name its role, as in arn:aws:iam::ACCOUNT:role/NAME",
            ["arn", partition, "iam", "", account, resource]
                if is_name(partition)
                    && account.len() == 12
                    && account.bytes().all(|byte| byte.is_ascii_digit()) =>
            {
                let segments: Vec<&str> = resource.split('/').collect();
                match segments[..] {
                    [kind @ ("role" | "user"), .., name] if segments.iter().copied().all(is_name) => {
                        let canonical_arn = format!("arn:{partition}:iam::{account}:{kind}/{name}");
                        return Ok(Self {
                            partition,
                            canonical_arn,
                        });
                    }
                    _ => "it must be one IAM role or user, without a wildcard",
                }
            }
            _ => "it must have the form arn:aws:iam::ACCOUNT:role/NAME",
        };
        Err(input::rejection("ARN", arn, reason))
    }

    fn region(&self) -> Option<&'static str> {
        let mut regions = PARTITION_REGIONS.into_iter();
        regions
            .find(|(partition, _)| *partition == self.partition)
            .map(|(_, region)| region)
    }
}

pub(super) fn check(login: &AwsLogin) -> Result<(), TaskError> {
    Principal::parse(&login.principal_arn).map(drop)
}

pub(super) fn validate_provider(login: &AppLogin, provider: &LoginProvider) -> Result<(), TaskError> {
    let (has_key, has_secret) = (provider.access_key.is_some(), provider.secret_key.is_some());
    let reason = match login {
        AppLogin::Aws(_) if provider.ca.is_some() => {
            "AWS's endpoints are verified with the system's CAs, so it takes no CA"
        }
        AppLogin::Aws(_) if has_key != has_secret => {
            "an access key and its secret key must be given together"
        }
        AppLogin::Aws(_) => {
            return [
                ("server ID", &provider.server_id),
                ("access key", &provider.access_key),
            ]
            .into_iter()
            .try_for_each(|(noun, text)| text.iter().try_for_each(|text| input::check_literal(noun, text)));
        }
        _ if has_key || has_secret || provider.server_id.is_some() => {
            "a server ID and an access key apply only to AWS"
        }
        _ => return Ok(()),
    };
    Err(TaskError::invalid(reason))
}

/// The fields of the role.
pub(super) fn role(login: &AwsLogin) -> Value {
    let by_name = login.by_name == Some(true);
    let arn = match Principal::parse(&login.principal_arn) {
        Ok(principal) if by_name => principal.canonical_arn,
        _ => login.principal_arn.clone(),
    };
    json!({ "auth_type": "iam", ARNS: [arn], "resolve_aws_unique_ids": !by_name })
}

/// Adds the unique ID that the role already binds for its ARN, and returns the stored role if there is one. A write without the ID
/// would admit a re-created principal, although it may only change a policy.
pub(super) async fn keep_binding(
    api: &Api,
    plan: &mut Plan,
    login: &AppLogin,
    role: &mut OwnedObject,
) -> Result<Option<Value>, TaskError> {
    if !matches!(login, AppLogin::Aws(login) if login.by_name == Some(false)) {
        return Ok(None);
    }
    let stored = plan.permissions.read(api, &role.path).await?;
    let stored = stored.filter(|stored| stored[ARNS] == role.data[ARNS] && stored[UNIQUE_IDS][0].is_string());
    if let Some(stored) = &stored {
        role.data[UNIQUE_IDS] = stored[UNIQUE_IDS].clone();
    }
    Ok(stored)
}

/// Binds the principal that has the role's ARN now, and revokes the tokens of an earlier one.
pub(super) async fn rebind(
    api: &Api,
    setup: &SetupName,
    path: &str,
    old_role: &Value,
    report: &mut TaskReport,
) -> Result<(), TaskError> {
    if report.dry_run {
        report
            .warnings
            .push("if the IAM role or user was re-created, this admits the new one".to_owned());
        return Ok(());
    }
    match api.write(path, &json!({ ARNS: old_role[ARNS] })).await {
        // Changing only the prefixes needs no permission to write the role.
        Err(error) if error.is_denied() => {
            report.warnings.push(format!(
                "it is unknown whether the IAM role or user was re-created: {}",
                error.message
            ));
            return Ok(());
        }
        result => drop(result?),
    }
    if api.read(path).await?.unwrap_or_default()[UNIQUE_IDS] == old_role[UNIQUE_IDS] {
        return Ok(());
    }
    for step in report.steps.iter_mut().filter(|step| step.path == path) {
        step.outcome = StepOutcome::Updated;
    }
    report
        .warnings
        .push("the IAM role or user was re-created, and the new one is now admitted".to_owned());
    revoke_app_tokens(api, setup, false, report).await
}

pub(super) fn config_path(auth_path: &str) -> String {
    format!("auth/{auth_path}/config/client")
}

/// What a login must sign for this configuration, which is `null` if there is none.
pub(super) fn signing(login: &AwsLogin, config: &Value) -> AwsSigning {
    let text = |field: &str| config[field].as_str().filter(|text| !text.is_empty());
    let has_fixed_region = config["use_sts_region_from_client"] != true && text("sts_endpoint").is_some();
    let partition_region = Principal::parse(&login.principal_arn)
        .ok()
        .and_then(|principal| principal.region());
    let region = text("sts_region")
        .filter(|_| has_fixed_region)
        .or(partition_region);
    AwsSigning {
        server_id: text(SERVER_ID).map(str::to_owned),
        region: region.map(str::to_owned),
    }
}

/// Plans the configuration if it is missing, and decides how the principal is bound.
pub(super) async fn plan(
    api: &Api,
    plan: &mut Plan,
    mount: &AuthMount,
    login: &mut AwsLogin,
    provider: LoginProvider,
) -> Result<AwsSigning, TaskError> {
    let path = config_path(&mount.path);
    let config = match plan.permissions.read(api, &path).await?.filter(|_| mount.exists) {
        Some(config) => {
            check_agreement(plan, &path, &config, &provider);
            plan.reuse(CONFIGURATION, path.clone());
            config
        }
        // Unlike other methods, this one works without a configuration. A server ID would lock its clients out.
        None if mount.exists && has_roles(api, plan, mount).await? => {
            check_agreement(plan, &path, &Value::Null, &provider);
            json!({ "has_credentials": has_node_identity(api, mount) })
        }
        None => configure(api, plan, mount, login, provider)?,
    };
    let signing = signing(login, &config);
    if signing.server_id.is_none() {
        plan.warn(format!(
            "{path} has no {SERVER_ID}, so any other server that the application logs in to could replay its login here"
        ));
    }
    let role_path = format!("auth/{}/role/{}", mount.path, plan.setup.name);
    let role = plan.permissions.read(api, &role_path).await?;
    let has_unique_id = role.is_some_and(|role| role["resolve_aws_unique_ids"] == true);
    choose_binding(
        plan,
        login,
        &path,
        config["has_credentials"] == true,
        has_unique_id,
    );
    Ok(signing)
}

async fn has_roles(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<bool, TaskError> {
    let directory = format!("auth/{}/role/", mount.path);
    let names = api.list(&directory).await;
    Ok(!plan.permissions.tolerate(&directory, "list", names)?.is_empty())
}

fn has_node_identity(api: &Api, mount: &AuthMount) -> bool {
    api.node().allows_cloud_identity(&format!("auth/{}/", mount.path))
}

/// Plans the configuration, and returns it as a read would.
fn configure(
    api: &Api,
    plan: &mut Plan,
    mount: &AuthMount,
    login: &AwsLogin,
    provider: LoginProvider,
) -> Result<Value, TaskError> {
    let has_credentials =
        provider.access_key.is_some() || (provider.url.is_none() && has_node_identity(api, mount));
    let server_id = provider
        .server_id
        .unwrap_or_else(|| format!("conclave:{}", api.facts().cluster_name));
    let url = provider.url.unwrap_or_default();
    let data = json!({
        SERVER_ID: server_id,
        "access_key": provider.access_key.unwrap_or_default(),
        "sts_endpoint": url,
        "iam_endpoint": url,
        "sts_region": Principal::parse(&login.principal_arn)?.region().unwrap_or_default(),
        "use_sts_region_from_client": url.is_empty(),
    });
    let mut config = data.clone();
    config["has_credentials"] = json!(has_credentials);
    let secret = provider.secret_key.map(|secret_key| SecretField {
        name: "secret_key",
        value: Some(secret_key),
    });
    let object = SharedObject {
        kind: CONFIGURATION,
        path: config_path(&mount.path),
        data,
        secret,
        is_replaceable: true,
        id: None,
    };
    plan.create_shared(object, &["create"]);
    Ok(config)
}

fn check_agreement(plan: &mut Plan, path: &str, config: &Value, provider: &LoginProvider) {
    for (field, requested_value) in [
        (SERVER_ID, &provider.server_id),
        ("sts_endpoint", &provider.url),
        ("access_key", &provider.access_key),
    ] {
        let value = config[field].as_str().unwrap_or_default();
        if requested_value
            .as_ref()
            .is_some_and(|requested_value| requested_value != value)
        {
            return plan.reject(TaskError::conflict(format!(
                "{path} has {field} {value:?}, and other applications may rely on that. Choose another --auth-mount, or change it \
                 with `conclave api write {path}{}`",
                plan.namespace_option
            )));
        }
    }
    if provider.secret_key.is_some() {
        plan.warn(format!("{path} exists, so the secret key was not stored"));
    }
}

/// Adds advice if AWS rejected the method's key. A repetition with the right key would fail again, because the task keeps the stored one.
pub(super) fn explain_rejected_key(api: &Api, mut error: TaskError, auth_path: &str) -> TaskError {
    if REJECTED_KEY_CODES.iter().any(|code| error.message.contains(code)) {
        error.message = format!(
            "{}. The task never replaces the stored key, so first correct it with `conclave api write {} access_key=ID secret_key=@FILE{}`",
            error.message.trim_end_matches('.'),
            config_path(auth_path),
            api.namespace_option()
        );
    }
    error
}

/// Repeating a request keeps the binding that it had. Otherwise the unique ID is bound whenever it can be looked up.
fn choose_binding(
    plan: &mut Plan,
    login: &mut AwsLogin,
    config_path: &str,
    has_credentials: bool,
    has_unique_id: bool,
) {
    let old_choice = match plan.settings::<AppSettings>().map(|settings| settings.login) {
        Some(AppLogin::Aws(old_login)) if old_login.principal_arn == login.principal_arn => old_login.by_name,
        _ => None,
    };
    let by_name = login
        .by_name
        .or(old_choice)
        .unwrap_or(!has_credentials && !has_unique_id);
    login.by_name = Some(by_name);
    let advice = format!("write access_key and secret_key to {config_path}");
    match (by_name, has_unique_id) {
        (true, true) => plan.reject(TaskError::invalid(
            "a role that binds a unique ID cannot be changed to bind a name; remove the application and add it again",
        )),
        (true, false) => plan.warn(format!(
            "the role is bound to the name of {}, so it also admits a principal that is created with that name later. To bind the \
             unique ID, {}change the application with --aws ARN --by-id",
            login.principal_arn,
            if has_credentials { String::new() } else { format!("{advice}, and ") },
        )),
        (false, false) if !has_credentials => plan.reject(TaskError::invalid(format!(
            "the auth method has no AWS credentials with which to look up the unique ID; {advice}, or use --by-name"
        ))),
        (false, _) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_is_one_role_or_user() {
        let principal = Principal::parse("arn:aws-cn:iam::123456789012:role/team/web").unwrap();
        assert_eq!(principal.canonical_arn, "arn:aws-cn:iam::123456789012:role/web");
        assert_eq!(principal.region(), Some("cn-north-1"));
        for arn in [
            "web",
            "arn:aws:iam::123456789012:role/web*",
            "arn:aws:iam::*:role/web",
            "arn:aws:iam::123456789012:role/",
            "arn:aws:iam::123456789012:root",
            "arn:aws:sts::123456789012:assumed-role/web/i-1",
        ] {
            assert!(Principal::parse(arn).is_err(), "{arn}");
        }
    }
}
