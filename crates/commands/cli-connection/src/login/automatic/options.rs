//! The options and variables of an automatic login.
//!
//! The variables are read here and not by clap, because only those of the chosen method apply. An option that does not
//! apply is an error.

use super::{AutomaticLogin, Credentials, command_login, source::Source, wrapped::WrappedSecretId};
use crate::{
    CliError,
    connection::{Connection, ResolvedConnection},
    login::{
        api::AuthMount,
        method::{LoginOptions, Method, SERVICE_ACCOUNT_TOKEN, reject_unused},
    },
};
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use conclave_client::store::Location;
use std::{env, path::PathBuf};
use zeroize::Zeroizing;

const METHOD_VARIABLE: &str = "CONCLAVE_LOGIN_METHOD";

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(next_help_heading = "Login", next_help_heading(None::<&str>))]
pub struct AutomaticLoginArgs {
    /// Log in with this auth method instead of using another credential. The token is kept in memory, and revoked when it
    /// is no longer needed. Default: CONCLAVE_LOGIN_METHOD
    #[arg(long, value_enum, value_name = "METHOD")]
    method: Option<AutomaticMethod>,
    /// The path at which the auth method is enabled, below auth/. Default: CONCLAVE_LOGIN_PATH, or the method's name
    #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
    path: Option<String>,
    /// The namespace of the auth method, or "root". Default: CONCLAVE_LOGIN_NAMESPACE, --namespace, or that of the context
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    login_namespace: Option<String>,
    /// The role to log in with (jwt, kubernetes, aws). Default: CONCLAVE_LOGIN_ROLE
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    role: Option<String>,
    /// The role ID (approle). Default: CONCLAVE_ROLE_ID
    #[arg(long, value_name = "ID", conflicts_with = "role_id_file")]
    role_id: Option<String>,
    /// Read the role ID from this file (approle). Default: CONCLAVE_ROLE_ID_FILE
    #[arg(long, value_name = "FILE")]
    role_id_file: Option<PathBuf>,
    /// Read the secret ID from this file, for each login (approle). Default: CONCLAVE_SECRET_ID_FILE, or the value in
    /// CONCLAVE_SECRET_ID
    #[arg(long, value_name = "FILE")]
    secret_id_file: Option<PathBuf>,
    /// The secret ID's file or variable holds a wrapping token (approle). Default: CONCLAVE_SECRET_ID_WRAPPED
    #[arg(long)]
    secret_id_wrapped: bool,
    /// Read the JWT from this file, for each login (jwt, kubernetes). Default: CONCLAVE_JWT_FILE, the value in CONCLAVE_JWT,
    /// or for kubernetes the pod's service account token
    #[arg(long, value_name = "FILE")]
    jwt_file: Option<PathBuf>,
    /// Request the ID token of this GitHub Actions job, with this audience (jwt). Default: CONCLAVE_GITHUB_AUDIENCE
    #[arg(long, value_name = "AUDIENCE", conflicts_with = "jwt_file", value_parser = NonEmptyStringValueParser::new())]
    github_audience: Option<String>,
    /// Read the personal access token from this file, for each login (github). Default: CONCLAVE_GITHUB_TOKEN_FILE, or the
    /// value in CONCLAVE_GITHUB_TOKEN
    #[arg(long, value_name = "FILE")]
    github_token_file: Option<PathBuf>,
    /// The server ID to sign, which keeps other servers from accepting the request (aws). Default: CONCLAVE_AWS_SERVER_ID
    #[arg(long, value_name = "ID")]
    aws_server_id: Option<String>,
    /// Sign for STS in this region (aws). Default: CONCLAVE_AWS_REGION, or the global endpoint
    #[arg(long, value_name = "REGION")]
    aws_region: Option<String>,
    /// Use the keys of this profile (aws). Default: the first keys that are found, as for `conclave login`
    #[arg(long, value_name = "NAME")]
    aws_profile: Option<String>,
}

/// The methods of `conclave login` that need no person. Passwords are left out, because repeating an outdated one would lock
/// its account.
#[derive(ValueEnum, Clone, Copy, Debug)]
enum AutomaticMethod {
    /// A role ID and a secret ID
    Approle,
    /// A JWT, such as that of a CI job
    Jwt,
    /// The pod's service account
    Kubernetes,
    /// A request signed with the workload's AWS keys
    Aws,
    /// A personal access token of GitHub
    Github,
}

impl AutomaticLoginArgs {
    /// Selects the cluster and the credential. With a login, the connection has no credential of its own. `namespace` is
    /// the value of `--namespace`. No request is sent.
    pub fn resolve(
        &self,
        connection: &Connection,
        namespace: Option<&str>,
    ) -> Result<(ResolvedConnection, Option<AutomaticLogin>), CliError> {
        match command_login::options() {
            Some(options) if matches!(self.has_method(), Ok(false)) => options.prepare(connection, namespace),
            Some(_) => Err(CliError::Usage(
                "give the login options either before the command or after it".to_owned(),
            )),
            None => self.prepare(connection, namespace),
        }
    }

    /// Whether `--method` is given. Fails if only other options are.
    pub(super) fn has_method(&self) -> Result<bool, CliError> {
        if self.method.is_none() {
            self.reject_unused(None)?;
        }
        Ok(self.method.is_some())
    }

    /// Like [`Self::resolve`], with these options only.
    pub(super) fn prepare(
        &self,
        connection: &Connection,
        namespace: Option<&str>,
    ) -> Result<(ResolvedConnection, Option<AutomaticLogin>), CliError> {
        let method = self.method(connection)?;
        self.reject_unused(method)?;
        let Some(method) = method else {
            return Ok((connection.resolve()?, None));
        };
        let role = match method {
            Method::Approle | Method::Github => None,
            _ => option_or_variable(&self.role, "CONCLAVE_LOGIN_ROLE")?,
        };
        let mut options = LoginOptions::new(
            method,
            option_or_variable(&self.path, "CONCLAVE_LOGIN_PATH")?,
            role,
        );
        options.check_role()?;
        let credentials = match method {
            Method::Approle => self.approle_credentials(options.mount_path())?,
            Method::Aws => {
                options = options.with_aws(
                    option_or_variable(&self.aws_server_id, "CONCLAVE_AWS_SERVER_ID")?,
                    option_or_variable(&self.aws_region, "CONCLAVE_AWS_REGION")?,
                    self.aws_profile.clone(),
                );
                options.aws().check()?;
                Credentials::Aws
            }
            Method::Github => self.github_credentials()?,
            _ => self.jwt_credentials(method)?,
        };
        let resolved_connection = connection.resolve_anonymous()?;
        let login_namespace = option_or_variable(&self.login_namespace, "CONCLAVE_LOGIN_NAMESPACE")?;
        let namespace = login_namespace.as_deref().or(namespace);
        let namespace = Location::new(namespace.or(resolved_connection.namespace.as_deref()), None).namespace;
        let anonymous = resolved_connection.client()?;
        let login = AutomaticLogin {
            mount: AuthMount::new(&anonymous, namespace.as_deref(), options.mount_path())?,
            anonymous,
            namespace,
            options,
            credentials,
        };
        Ok((resolved_connection, Some(login)))
    }

    fn method(&self, connection: &Connection) -> Result<Option<Method>, CliError> {
        let method = match self.method {
            Some(_) if connection.has_certificate_option() => {
                return Err(CliError::Usage(
                    "--method and --client-cert both select the credential; remove one".to_owned(),
                ));
            }
            None if !connection.has_credential_option() => {
                let invalid = |_| {
                    CliError::Usage(format!(
                        "{METHOD_VARIABLE} must be approle, jwt, kubernetes, aws or github"
                    ))
                };
                let parse = |name: String| AutomaticMethod::from_str(&name, false).map_err(invalid);
                variable(METHOD_VARIABLE)?.map(parse).transpose()?
            }
            method => method,
        };
        Ok(method.map(|method| match method {
            AutomaticMethod::Approle => Method::Approle,
            AutomaticMethod::Jwt => Method::Jwt,
            AutomaticMethod::Kubernetes => Method::Kubernetes,
            AutomaticMethod::Aws => Method::Aws,
            AutomaticMethod::Github => Method::Github,
        }))
    }

    fn reject_unused(&self, method: Option<Method>) -> Result<(), CliError> {
        use Method::{Approle, Aws, Github, Jwt, Kubernetes};
        let all: &[Method] = &[Approle, Jwt, Kubernetes, Aws, Github];
        let options: [(&str, bool, &[Method]); 13] = [
            ("--auth-mount", self.path.is_some(), all),
            ("--login-namespace", self.login_namespace.is_some(), all),
            ("--role", self.role.is_some(), &[Jwt, Kubernetes, Aws]),
            ("--role-id", self.role_id.is_some(), &[Approle]),
            ("--role-id-file", self.role_id_file.is_some(), &[Approle]),
            ("--secret-id-file", self.secret_id_file.is_some(), &[Approle]),
            ("--secret-id-wrapped", self.secret_id_wrapped, &[Approle]),
            ("--jwt-file", self.jwt_file.is_some(), &[Jwt, Kubernetes]),
            ("--github-audience", self.github_audience.is_some(), &[Jwt]),
            ("--github-token-file", self.github_token_file.is_some(), &[Github]),
            ("--aws-server-id", self.aws_server_id.is_some(), &[Aws]),
            ("--aws-region", self.aws_region.is_some(), &[Aws]),
            ("--aws-profile", self.aws_profile.is_some(), &[Aws]),
        ];
        reject_unused(method, &options)
    }

    fn approle_credentials(&self, mount_path: &str) -> Result<Credentials, CliError> {
        let role_id = match &self.role_id {
            Some(id) => Some(Source::value("role ID", "--role-id", id)?),
            None => source("role ID", &self.role_id_file, "CONCLAVE_ROLE_ID")?,
        };
        let role_id = role_id.ok_or_else(|| {
            CliError::Usage("--method approle needs --role-id or --role-id-file".to_owned())
        })?;
        let is_wrapped = match variable("CONCLAVE_SECRET_ID_WRAPPED")?.as_deref() {
            None | Some("false") => self.secret_id_wrapped,
            Some("true") => true,
            Some(_) => {
                return Err(CliError::Usage(
                    "CONCLAVE_SECRET_ID_WRAPPED must be true or false".to_owned(),
                ));
            }
        };
        match source("secret ID", &self.secret_id_file, "CONCLAVE_SECRET_ID")? {
            Some(source) if is_wrapped => Ok(Credentials::WrappedAppRole {
                role_id,
                secret_id: WrappedSecretId::new(source, mount_path),
            }),
            None if is_wrapped => Err(CliError::Usage(
                "--secret-id-wrapped needs --secret-id-file or CONCLAVE_SECRET_ID".to_owned(),
            )),
            secret_id => Ok(Credentials::AppRole { role_id, secret_id }),
        }
    }

    /// GITHUB_TOKEN is not read: it is set for other programs, and the server could do all that it allows.
    fn github_credentials(&self) -> Result<Credentials, CliError> {
        let source = source("GitHub token", &self.github_token_file, "CONCLAVE_GITHUB_TOKEN")?;
        source.map(Credentials::GitHubToken).ok_or_else(|| {
            CliError::Usage("--method github needs --github-token-file or CONCLAVE_GITHUB_TOKEN".to_owned())
        })
    }

    fn jwt_credentials(&self, method: Method) -> Result<Credentials, CliError> {
        if let Some(audience) = self.github_audience.clone() {
            return Ok(Credentials::GitHub { audience });
        }
        let audience = match (method, &self.jwt_file) {
            (Method::Jwt, None) => variable("CONCLAVE_GITHUB_AUDIENCE")?,
            _ => None,
        };
        match (source("JWT", &self.jwt_file, "CONCLAVE_JWT")?, audience) {
            (Some(source), None) => Ok(Credentials::Jwt(source)),
            (None, Some(audience)) => Ok(Credentials::GitHub { audience }),
            (None, None) if method == Method::Kubernetes => {
                Source::file("JWT", SERVICE_ACCOUNT_TOKEN.into()).map(Credentials::Jwt)
            }
            _ => Err(CliError::Usage(
                "--method jwt needs exactly one of --jwt-file, CONCLAVE_JWT and --github-audience".to_owned(),
            )),
        }
    }
}

/// The file in the option, or otherwise the value in the variable `name` or the file in `NAME_FILE`.
fn source(noun: &'static str, file: &Option<PathBuf>, name: &str) -> Result<Option<Source>, CliError> {
    if let Some(path) = file {
        return Source::file(noun, path.clone()).map(Some);
    }
    match (
        variable(name)?.map(Zeroizing::new),
        variable(&format!("{name}_FILE"))?,
    ) {
        (Some(_), Some(_)) => Err(CliError::Usage(format!(
            "{name} and {name}_FILE are both set; unset one"
        ))),
        (Some(text), None) => Source::value(noun, name, &text).map(Some),
        (None, path) => path.map(|path| Source::file(noun, path.into())).transpose(),
    }
}

fn option_or_variable(option: &Option<String>, name: &str) -> Result<Option<String>, CliError> {
    match option {
        Some(value) => Ok(Some(value.clone())),
        None => variable(name),
    }
}

/// An empty value is an error, so that a script with a failed substitution does not continue under another identity.
fn variable(name: &str) -> Result<Option<String>, CliError> {
    match env::var(name) {
        Ok(value) if !value.is_empty() => Ok(Some(value)),
        Err(env::VarError::NotPresent) => Ok(None),
        _ => Err(CliError::Usage(format!(
            "{name} is empty or not UTF-8; set or unset it"
        ))),
    }
}
