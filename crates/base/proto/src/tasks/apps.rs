//! The messages of `tasks/apps/`.

use super::{Access, Grant, SecretText, SetupStatus, TaskReport};
use serde::{Deserialize, Serialize};

/// The request of `apps/add` and `apps/change`. It describes the whole application.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AppRequest {
    /// Lowercase letters, digits, `-` and `_`; at most 64. It is also the name of the role.
    pub name: String,
    pub access: Vec<Access>,
    /// Default: those that it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Vec<Grant>>,
    pub login: AppLogin,
    /// Stop sharing an entity with the repository's other applications. A new CI application never shares one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_entity: bool,
    /// Bind the IAM role or user that has the ARN now, even if it was re-created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebind: bool,
    /// Whether it repeats a removal that worked, so that an edit by hand must not make it fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats_removal: bool,
    /// Record the mounts that are at the grants' paths now, even if they replaced others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_mounts: bool,
    /// The path of the auth method. Default: `kubernetes`, `github-actions`, `gitlab`, `aws` or `approle`.
    #[serde(default)]
    pub auth_path: Option<String>,
    /// Needed only if the auth method is not configured yet.
    #[serde(default)]
    pub provider: LoginProvider,
    /// The cluster's addresses, for the snippets. Default: that of this request.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// For `apps/change`: fail unless this is still the application's revision.
    #[serde(default)]
    pub revision: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// How an application logs in.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(tag = "method", rename_all = "snake_case", deny_unknown_fields)]
pub enum AppLogin {
    Kubernetes {
        namespace: String,
        service_account: String,
        /// The audience that its token must have. Default: any.
        #[serde(default)]
        audience: Option<String>,
    },
    Github(CiLogin),
    Gitlab(CiLogin),
    Aws(AwsLogin),
    Approle {},
}

/// The IAM role or user that may log in.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AwsLogin {
    /// It has no wildcard.
    pub principal_arn: String,
    /// Whether to bind its name instead of its unique ID. Default: only if the auth method has no AWS credentials. Responses
    /// always have it.
    #[serde(default)]
    pub by_name: Option<bool>,
}

/// What an AWS login must be signed for.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AwsSigning {
    /// The value of `X-Vault-AWS-IAM-Server-ID`. `None` if the auth method requires none.
    pub server_id: Option<String>,
    /// `None` for the global endpoint of STS.
    pub region: Option<String>,
}

/// The jobs of GitHub Actions or GitLab CI that may log in. It needs `branch`, `environment` or `any_branch`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct CiLogin {
    /// `OWNER/NAME`, or the path of a GitLab project.
    pub repository: String,
    /// Its numeric ID. If set, the role is bound to it instead of the name.
    pub repository_id: Option<String>,
    pub branch: Option<String>,
    pub environment: Option<String>,
    /// Waives the branch and the environment.
    pub any_branch: bool,
    /// Default: `conclave:` and the cluster's name. Responses always have it.
    pub audience: Option<String>,
    /// GitHub's `event_name` or GitLab's `pipeline_source`. Empty: the usual ones that a fork cannot cause.
    pub events: Vec<String>,
}

/// What verifies the logins of an auth method. All its applications share it, so a task never changes it.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct LoginProvider {
    /// The Kubernetes API server; default: that of the nodes' pod. Or the issuer of CI tokens; default: that of github.com
    /// or gitlab.com. Or a custom endpoint of STS and IAM.
    pub url: Option<String>,
    /// Its CA in PEM. Default: that of the nodes' pod, or for CI the system's CAs.
    pub ca: Option<String>,
    /// The token with which the nodes call Kubernetes's TokenReview API. Default: that of the nodes' pod, or the login's own.
    pub reviewer_token: Option<SecretText>,
    /// The server ID that AWS logins must sign. Default: `conclave:` and the cluster's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_id: Option<String>,
    /// The ID of an AWS access key that may look up roles and users. Default: the nodes' identity, if they allow that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<SecretText>,
}

/// An application's settings.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct AppSettings {
    pub access: Vec<Access>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<Grant>,
    pub login: AppLogin,
    pub auth_path: String,
    /// Whether a CI application has another entity than the repository's other applications.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_entity: bool,
}

/// An item of `apps/list`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct App {
    pub name: String,
    #[serde(flatten)]
    pub settings: AppSettings,
    #[serde(flatten)]
    pub status: SetupStatus,
}

/// The request of `apps/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ShowAppRequest {
    pub name: String,
    /// As in [`AppRequest`].
    #[serde(default)]
    pub addresses: Vec<String>,
}

/// The response of `apps/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AppDetails {
    pub app: App,
    /// For AppRole, if the role exists and the caller may read this.
    pub role_id: Option<String>,
    /// For AWS, if the caller may read the auth method's configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_signing: Option<AwsSigning>,
    pub snippets: Vec<Snippet>,
}

/// Text that the application needs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Snippet {
    /// What it is, or where it goes.
    pub title: String,
    /// `shell` or `yaml`.
    pub language: String,
    pub text: String,
}

/// The response of `apps/add` and `apps/change`.
#[derive(Clone, Deserialize, Serialize)]
pub struct AppResult {
    #[serde(flatten)]
    pub report: TaskReport,
    #[serde(flatten)]
    pub details: AppDetails,
    /// The first secret ID of an AppRole. No later response has it.
    pub secret_id: Option<NewSecretId>,
    /// `None` in a dry run, or with a warning if the check could not be made.
    pub check: Option<AppCheck>,
}

/// A new secret ID.
#[derive(Clone, Deserialize, Serialize)]
pub struct NewSecretId {
    pub secret_id: SecretText,
    pub accessor: String,
}

/// The request of `apps/secret-id`, which is not idempotent.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SecretIdRequest {
    pub name: String,
    /// Also destroy the role's other secret IDs.
    #[serde(default)]
    pub replace: bool,
}

/// The response of `apps/secret-id`.
#[derive(Clone, Deserialize, Serialize)]
pub struct SecretIdResult {
    pub role_id: String,
    pub secret_id: NewSecretId,
    /// How many others were destroyed.
    pub destroyed: usize,
    /// How many others are still valid.
    pub remaining: usize,
    /// Not empty if `replace` could not destroy them all.
    pub warnings: Vec<String>,
}

/// The request of `apps/check`.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    pub name: String,
    /// A JWT or secret ID of the application, to log in with. For AWS, the JSON of a signed login request.
    #[serde(default)]
    pub credential: Option<SecretText>,
}

/// The response of `apps/check`. It reads no secret's value.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct AppCheck {
    pub method: CheckMethod,
    /// Whether the login, if there was one, succeeded, and every prefix is readable.
    pub passed: bool,
    /// What was tried, and what was not.
    pub summary: String,
    pub prefixes: Vec<PrefixCheck>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckMethod {
    /// A real login, and requests with its token.
    Login,
    /// The node evaluated the role's policies. No login was tried.
    Policies,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PrefixCheck {
    pub mount: String,
    pub prefix: String,
    /// Whether its secrets can be listed and read.
    pub readable: bool,
    /// The secrets and directories directly in it. `None` without a login.
    pub entries: Option<usize>,
}
