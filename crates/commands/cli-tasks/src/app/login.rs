//! The options that say how an application logs in.

use crate::input_files::{read_ca, read_secret};
use clap::{ArgGroup, Args};
use conclave_cli_io::CliError;
use conclave_proto::tasks::apps::{AppLogin, AppSettings, AwsLogin, CiLogin, LoginProvider};
use std::path::PathBuf;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("platform").args(["kubernetes", "github", "gitlab", "aws", "approle"])))]
pub(super) struct LoginArgs {
    /// Log in as this Kubernetes service account
    #[arg(long, value_name = "NAMESPACE/ACCOUNT", value_parser = parse_service_account)]
    kubernetes: Option<(String, String)>,
    /// Log in as a GitHub Actions job of this repository
    #[arg(long, value_name = "OWNER/NAME")]
    github: Option<String>,
    /// Log in as a GitLab CI job of this project
    #[arg(long, value_name = "GROUP/NAME")]
    gitlab: Option<String>,
    /// Log in as this IAM role or user
    #[arg(long, value_name = "ARN")]
    aws: Option<String>,
    /// Log in with a role ID and a secret ID
    #[arg(long)]
    approle: bool,
    /// Bind the repository or project by this immutable ID instead of its name (GitHub, GitLab)
    #[arg(long, value_name = "ID")]
    repository_id: Option<String>,
    /// Accept only jobs on this branch (GitHub, GitLab)
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// Accept only jobs that deploy to this environment (GitHub, GitLab)
    #[arg(long, value_name = "NAME")]
    environment: Option<String>,
    /// Accept jobs on every branch and tag, so that everyone who can push can read the secrets (GitHub, GitLab)
    #[arg(long, conflicts_with_all = ["branch", "environment"])]
    any_branch: bool,
    /// Accept only jobs with this event_name (GitHub) or pipeline_source (GitLab). Can be repeated. Default: the usual ones
    /// that a fork cannot cause
    #[arg(long, value_name = "NAME")]
    event: Vec<String>,
    /// The audience that the token must have. Default: conclave:CLUSTER_NAME for GitHub and GitLab, any for Kubernetes
    #[arg(long, value_name = "AUDIENCE")]
    audience: Option<String>,
    /// The issuer of GitHub Enterprise or a self-managed GitLab, for its first application
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The CA of that issuer. Default: the nodes' system CAs
    #[arg(long, value_name = "FILE")]
    issuer_ca: Option<PathBuf>,
    /// The Kubernetes API server, for its first application. Default: that of the nodes' pod
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// The CA of that API server. Default: that of the nodes' pod
    #[arg(long, value_name = "FILE")]
    kubernetes_ca: Option<PathBuf>,
    /// A token that may use its TokenReview API. Default: that of the nodes' pod, or each login's own
    #[arg(long, value_name = "FILE")]
    reviewer_token_file: Option<PathBuf>,
    /// Bind the IAM principal's unique ID, and fail if it cannot be looked up. Default: if the auth method has AWS credentials
    #[arg(long)]
    by_id: bool,
    /// Bind the IAM principal's name, so that one that is created with that name later can also log in
    #[arg(long, conflicts_with = "by_id")]
    by_name: bool,
    /// The server ID that AWS logins must sign, for the first AWS application. Default: conclave:CLUSTER_NAME
    #[arg(long, value_name = "ID")]
    aws_server_id: Option<String>,
    /// An access key that may call iam:GetRole and iam:GetUser, for the first AWS application
    #[arg(long, value_name = "ID")]
    aws_access_key: Option<String>,
    /// Read that key's secret from this file ("-" is standard input). Default: ask for it
    #[arg(long, value_name = "FILE", requires = "aws_access_key")]
    aws_secret_key_file: Option<PathBuf>,
    /// One URL for STS and IAM instead of AWS's, for the first AWS application
    #[arg(long, value_name = "URL")]
    aws_endpoint: Option<String>,
    /// The path of the auth method, for a second cluster or issuer. Default: kubernetes, github-actions, gitlab, aws or approle
    #[arg(long = "auth-mount", alias = "auth-path", value_name = "PATH")]
    pub(super) auth_path: Option<String>,
}

impl LoginArgs {
    /// The login that the options describe. `None` if they name no platform.
    pub(super) fn login(&self) -> Result<Option<AppLogin>, CliError> {
        self.reject_unused(None)?;
        let ci_login = |repository: &String| CiLogin {
            repository: repository.clone(),
            repository_id: self.repository_id.clone(),
            branch: self.branch.clone(),
            environment: self.environment.clone(),
            any_branch: self.any_branch,
            audience: self.audience.clone(),
            events: self.event.clone(),
        };
        let kubernetes = self
            .kubernetes
            .clone()
            .map(|(namespace, service_account)| AppLogin::Kubernetes {
                namespace,
                service_account,
                audience: self.audience.clone(),
            });
        let aws = self.aws.clone().map(|principal_arn| AwsLogin {
            principal_arn,
            by_name: (self.by_name || self.by_id).then_some(self.by_name),
        });
        Ok(kubernetes
            .or(aws.map(AppLogin::Aws))
            .or(self.github.as_ref().map(ci_login).map(AppLogin::Github))
            .or(self.gitlab.as_ref().map(ci_login).map(AppLogin::Gitlab))
            .or(self.approle.then_some(AppLogin::Approle {})))
    }

    /// The login after an update. It keeps the bindings that the options do not name, because a lost one admits more callers.
    pub(super) fn updated(&self, settings: &AppSettings) -> Result<AppLogin, CliError> {
        // Another auth method has another issuer, at which an ID means another repository.
        let is_same_mount = self
            .auth_path
            .as_ref()
            .is_none_or(|path| path.trim_matches('/').trim_start_matches("auth/") == settings.auth_path);
        let old = &settings.login;
        if !is_same_mount {
            return Ok(self.login()?.unwrap_or_else(|| old.clone()));
        }
        let names_platform = self.kubernetes.is_some()
            || self.github.is_some()
            || self.gitlab.is_some()
            || self.aws.is_some()
            || self.approle;
        let mut login = if names_platform {
            self.login()?.unwrap_or_else(|| old.clone())
        } else {
            self.reject_unused(Some(old))?;
            old.clone()
        };
        match (&mut login, old) {
            (AppLogin::Github(ci), AppLogin::Github(old)) | (AppLogin::Gitlab(ci), AppLogin::Gitlab(old)) => {
                self.update_ci(ci, old);
            }
            (AppLogin::Kubernetes { audience, .. }, AppLogin::Kubernetes { audience: old, .. }) => {
                *audience = self.audience.as_ref().or(old.as_ref()).cloned();
            }
            _ => {}
        }
        Ok(login)
    }

    /// `ci` is a copy of `old`, unless the options name a repository.
    fn update_ci(&self, ci: &mut CiLogin, old: &CiLogin) {
        ci.audience = self.audience.as_ref().or(old.audience.as_ref()).cloned();
        let has_same_id = ci.repository_id.is_some() && ci.repository_id == old.repository_id;
        if !has_same_id && !ci.repository.eq_ignore_ascii_case(&old.repository) {
            return;
        }
        ci.repository_id = self
            .repository_id
            .as_ref()
            .or(old.repository_id.as_ref())
            .cloned();
        ci.events.clone_from(if self.event.is_empty() {
            &old.events
        } else {
            &self.event
        });
        (ci.branch, ci.environment, ci.any_branch) = match (&self.branch, &self.environment) {
            (None, None) if self.any_branch => (None, None, true),
            (None, None) => (old.branch.clone(), old.environment.clone(), old.any_branch),
            (branch, environment) => (
                branch.as_ref().or(ci.branch.as_ref()).cloned(),
                environment.as_ref().or(ci.environment.as_ref()).cloned(),
                false,
            ),
        };
    }

    pub(super) fn names_aws(&self) -> bool {
        self.aws.is_some()
    }

    pub(super) fn provider(&self) -> Result<LoginProvider, CliError> {
        let (ca_file, token_file) = (
            self.issuer_ca.as_ref().or(self.kubernetes_ca.as_ref()),
            &self.reviewer_token_file,
        );
        Ok(LoginProvider {
            url: self
                .issuer
                .clone()
                .or(self.kubernetes_host.clone())
                .or(self.aws_endpoint.clone()),
            server_id: self.aws_server_id.clone(),
            access_key: self.aws_access_key.clone(),
            secret_key: self
                .aws_access_key
                .as_ref()
                .map(|_| read_secret(self.aws_secret_key_file.as_deref(), "Secret key"))
                .transpose()?,
            ca: ca_file.map(|path| read_ca(path)).transpose()?,
            reviewer_token: token_file
                .as_deref()
                .map(|path| read_secret(Some(path), "Reviewer token"))
                .transpose()?,
        })
    }

    /// `kept` is the login that the options change, if they name no platform.
    fn reject_unused(&self, kept: Option<&AppLogin>) -> Result<(), CliError> {
        let ci = (
            self.github.is_some()
                || self.gitlab.is_some()
                || matches!(kept, Some(AppLogin::Github(_) | AppLogin::Gitlab(_))),
            "--github or --gitlab",
        );
        let kubernetes = (
            self.kubernetes.is_some() || matches!(kept, Some(AppLogin::Kubernetes { .. })),
            "--kubernetes",
        );
        let aws = (self.aws.is_some(), "--aws");
        let either = (ci.0 || kubernetes.0, "--kubernetes, --github or --gitlab");
        for (option, is_given, (applies, platforms)) in [
            ("--repository-id", self.repository_id.is_some(), ci),
            ("--by-id", self.by_id, aws),
            ("--by-name", self.by_name, aws),
            ("--aws-server-id", self.aws_server_id.is_some(), aws),
            ("--aws-access-key", self.aws_access_key.is_some(), aws),
            ("--aws-endpoint", self.aws_endpoint.is_some(), aws),
            ("--branch", self.branch.is_some(), ci),
            ("--environment", self.environment.is_some(), ci),
            ("--any-branch", self.any_branch, ci),
            ("--event", !self.event.is_empty(), ci),
            ("--audience", self.audience.is_some(), either),
            ("--issuer", self.issuer.is_some(), ci),
            ("--issuer-ca", self.issuer_ca.is_some(), ci),
            ("--kubernetes-host", self.kubernetes_host.is_some(), kubernetes),
            ("--kubernetes-ca", self.kubernetes_ca.is_some(), kubernetes),
            (
                "--reviewer-token-file",
                self.reviewer_token_file.is_some(),
                kubernetes,
            ),
        ] {
            if is_given && !applies {
                return Err(CliError::Usage(format!("{option} needs {platforms}")));
            }
        }
        Ok(())
    }
}

/// A login in a few words.
pub(super) fn describe(login: &AppLogin) -> String {
    let describe_ci = |platform: &str, ci: &CiLogin| {
        let mut parts = vec![format!("{platform} {}", ci.repository)];
        parts.extend(ci.repository_id.iter().map(|id| format!("ID {id}")));
        parts.extend(ci.branch.iter().map(|branch| format!("branch {branch}")));
        parts.extend(
            ci.environment
                .iter()
                .map(|environment| format!("environment {environment}")),
        );
        parts.extend(ci.any_branch.then(|| "any branch".to_owned()));
        parts.extend(ci.events.iter().map(|event| format!("on {event}")));
        parts.join(", ")
    };
    match login {
        AppLogin::Kubernetes {
            namespace,
            service_account,
            ..
        } => format!("Kubernetes {namespace}/{service_account}"),
        AppLogin::Github(ci) => describe_ci("GitHub", ci),
        AppLogin::Gitlab(ci) => describe_ci("GitLab", ci),
        AppLogin::Aws(aws) if aws.by_name == Some(true) => format!("AWS {}, by name", aws.principal_arn),
        AppLogin::Aws(aws) => format!("AWS {}", aws.principal_arn),
        AppLogin::Approle {} => "AppRole".to_owned(),
    }
}

/// A warning for each binding of a CI login that its successor lacks.
pub(super) fn lost_bindings(old: &AppLogin, new: &AppLogin) -> Vec<String> {
    let is_gitlab = matches!((old, new), (AppLogin::Gitlab(_), AppLogin::Gitlab(_)));
    let (AppLogin::Github(old) | AppLogin::Gitlab(old), AppLogin::Github(new) | AppLogin::Gitlab(new)) =
        (old, new)
    else {
        return Vec::new();
    };
    let events = |ci: &CiLogin| (!ci.events.is_empty()).then(|| ci.events.join(" or "));
    // GitLab's role requires a protected environment only if it has no branch.
    let protected = |ci: &CiLogin| {
        ci.environment
            .clone()
            .filter(|_| is_gitlab && ci.branch.is_none())
    };
    let old_protected = protected(old).filter(|_| new.environment.is_some());
    [
        ("event", &events(old), &events(new)),
        ("protection of the environment", &old_protected, &protected(new)),
        ("repository ID", &old.repository_id, &new.repository_id),
        ("branch", &old.branch, &new.branch),
        ("environment", &old.environment, &new.environment),
    ]
    .into_iter()
    .filter(|(_, _, new)| new.is_none())
    .filter_map(|(noun, old, _)| {
        Some(format!(
            "the new login does not require the {noun} {}",
            old.as_ref()?
        ))
    })
    .collect()
}

pub(super) fn audience(login: &AppLogin) -> Option<String> {
    match login {
        AppLogin::Kubernetes { audience, .. } => audience.clone(),
        AppLogin::Github(ci) | AppLogin::Gitlab(ci) => ci.audience.clone(),
        AppLogin::Aws(_) | AppLogin::Approle {} => None,
    }
}

fn parse_service_account(text: &str) -> Result<(String, String), String> {
    let (namespace, account) = text.split_once('/').ok_or("expected NAMESPACE/ACCOUNT")?;
    Ok((namespace.to_owned(), account.to_owned()))
}
