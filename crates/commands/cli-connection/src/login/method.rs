//! The auth methods of `conclave login`: what each reads from the user, and the request that it sends.

use super::{
    api::{AuthMount, IssuedToken},
    aws::AwsLogin,
    github,
    oidc::BrowserOptions,
};
use crate::CliError;
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use conclave_client::ClientError;
use conclave_files::text;
use conclave_proto::kinds::AuthKind;
use conclave_types::credential;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    env,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::Zeroizing;

pub(super) const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Twice the largest JWT that the nodes accept.
const SECRET_BYTES_MAX: u64 = 128 << 10;

/// How to log in.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Method {
    /// Single sign-on in a browser
    Oidc,
    /// A user name and a password
    Userpass,
    /// A user name and a password of an LDAP directory
    Ldap,
    /// A personal access token of GitHub
    Github,
    /// A request signed with your AWS keys
    Aws,
    /// A role ID and a secret ID
    Approle,
    /// A JWT, such as that of a CI job
    Jwt,
    /// The pod's service account
    Kubernetes,
    /// The client certificate, with the cert auth method
    Cert,
    /// An existing token
    Token,
}

// The options that a context remembers. None of them is secret.
#[derive(Args, Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct LoginOptions {
    /// The auth method. Default: that of the context's last login, otherwise token
    #[arg(long, value_enum)]
    method: Option<Method>,
    /// The path at which the auth method is enabled, below auth/. Default: the method's name
    #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
    path: Option<String>,
    /// The role to log in with (oidc, jwt, kubernetes, aws, cert)
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// The user's name (userpass, ldap)
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// The server ID to sign, which keeps other servers from accepting the request (aws)
    #[arg(long, value_name = "ID")]
    aws_server_id: Option<String>,
    /// Sign for STS in this region (aws). Default: the global endpoint
    #[arg(long, value_name = "REGION")]
    aws_region: Option<String>,
    /// Use the keys of this profile (aws). Default: the first keys that are found
    #[arg(long, value_name = "NAME")]
    aws_profile: Option<String>,
}

// The options that apply to one login only.
#[derive(Args, Debug)]
pub(crate) struct LoginInput {
    /// The role ID (approle)
    #[arg(long, value_name = "ID", conflicts_with = "role_id_file")]
    role_id: Option<String>,
    /// Read the role ID from this file (approle)
    #[arg(long, value_name = "FILE")]
    role_id_file: Option<PathBuf>,
    /// Read the password, secret ID, JWT or token from this file ("-" is standard input). Default: standard input, or a
    /// hidden prompt on a terminal; for kubernetes, the pod's service account token
    #[arg(long, value_name = "FILE", group = "credential_source")]
    file: Option<PathBuf>,
    /// Read the secret ID from this file, as --file does (approle)
    #[arg(long, value_name = "FILE", group = "credential_source")]
    secret_id_file: Option<PathBuf>,
    /// Read the JWT from this file, as --file does (jwt, kubernetes)
    #[arg(long, value_name = "FILE", group = "credential_source")]
    jwt_file: Option<PathBuf>,
    /// Read the personal access token from this file, as --file does (github)
    #[arg(long, value_name = "FILE", group = "credential_source")]
    github_token_file: Option<PathBuf>,
    /// Request the ID token of this GitHub Actions job, with this audience (jwt)
    #[arg(long, value_name = "AUDIENCE", conflicts_with = "credential_source", value_parser = NonEmptyStringValueParser::new())]
    github_audience: Option<String>,
    /// Use the token in VAULT_TOKEN
    #[arg(long, conflicts_with = "credential_source")]
    use_vault_token: bool,
    #[command(flatten)]
    browser: BrowserOptions,
}

impl Method {
    pub(crate) fn name(self) -> &'static str {
        let kind = match self {
            Self::Oidc => AuthKind::Oidc,
            Self::Userpass => AuthKind::Userpass,
            Self::Ldap => AuthKind::Ldap,
            Self::Github => AuthKind::Github,
            Self::Aws => AuthKind::Aws,
            Self::Approle => AuthKind::Approle,
            Self::Jwt => AuthKind::Jwt,
            Self::Kubernetes => AuthKind::Kubernetes,
            Self::Cert => AuthKind::Cert,
            Self::Token => AuthKind::Token,
        };
        kind.name()
    }

    /// What to do after the nodes rejected a login. They give no reason for a 403, so this lists the possible ones.
    fn advice(self, is_forbidden: bool) -> &'static str {
        match (self, is_forbidden) {
            (Self::Userpass | Self::Ldap, false) => "check the user name and the password, and try again",
            (Self::Userpass | Self::Ldap, true) => {
                "by default, after five failed logins a user is locked out for 15 minutes, and a user may be disabled or limited to \
                 other addresses; wait, or ask an administrator"
            }
            (Self::Github, _) => {
                "check that the token is current and may read the organization's members (read:org), and that you are one"
            }
            (Self::Aws, _) => {
                "check --role, --aws-server-id and --aws-region, and whether that role is bound to the principal that `aws sts \
                 get-caller-identity` prints"
            }
            (Self::Approle, true) => {
                "check the role ID and the secret ID. The role may be locked out after failed logins, or limited to other addresses"
            }
            (Self::Approle, false) => {
                "check the role ID, and whether the secret ID has expired or is used up"
            }
            (Self::Jwt | Self::Kubernetes, _) => {
                "check --role, and whether the JWT is current and matches that role"
            }
            (Self::Cert, _) => "check --role, and whether that role trusts the certificate",
            (Self::Oidc, true) => "your account may be disabled in this cluster; ask an administrator",
            (Self::Oidc | Self::Token, _) => "check --role and log in again, or ask an administrator",
        }
    }
}

impl LoginOptions {
    pub(super) fn new(method: Method, path: Option<String>, role: Option<String>) -> Self {
        Self {
            method: Some(method),
            path,
            role,
            ..Self::default()
        }
    }

    pub(super) fn with_aws(
        self,
        server_id: Option<String>,
        region: Option<String>,
        profile: Option<String>,
    ) -> Self {
        Self {
            aws_server_id: server_id,
            aws_region: region,
            aws_profile: profile,
            ..self
        }
    }

    /// The options of a login with a password.
    pub(super) fn with_username(self, username: Option<String>) -> Self {
        Self { username, ..self }
    }

    /// Whether a login with these options sends a credential that the user does not enter.
    pub(crate) fn signs_implicitly(&self) -> bool {
        self.method() == Method::Aws
    }

    pub(crate) fn method(&self) -> Method {
        self.method.unwrap_or(Method::Token)
    }

    /// Empty for the auth method's default role.
    pub(super) fn role(&self) -> &str {
        self.role.as_deref().unwrap_or_default()
    }

    /// Whether nothing selects an auth method. Without a user name, a file holds a token.
    pub(super) fn leaves_method_open(&self, input: &LoginInput) -> bool {
        self.method.is_none()
            && self.path.is_none()
            && !input.use_vault_token
            && (input.file().is_none() || self.has_username())
    }

    pub(super) fn has_username(&self) -> bool {
        self.username.is_some()
    }

    /// Fills in what is not given from the context's last login, unless that used another method or path.
    pub(crate) fn complete(mut self, last: Option<&Self>, input: &LoginInput) -> Result<Self, CliError> {
        if input.use_vault_token {
            self.method.get_or_insert(Method::Token);
        }
        let is_same = |last: &&Self| {
            self.method.is_none_or(|method| method == last.method())
                && (self.path.is_none() || self.path == last.path)
        };
        if let Some(last) = last.filter(is_same).cloned() {
            self = Self {
                role: self.role.or(last.role),
                username: self.username.or(last.username),
                aws_server_id: self.aws_server_id.or(last.aws_server_id),
                aws_region: self.aws_region.or(last.aws_region),
                aws_profile: self.aws_profile.or(last.aws_profile),
                ..last
            };
        }
        self.method = Some(self.method());
        self.reject_unused(input)?;
        self.aws().check()?;
        Ok(self)
    }

    fn reject_unused(&self, input: &LoginInput) -> Result<(), CliError> {
        use Method::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
        let options: [(&str, bool, &[Method]); 13] = [
            (
                "--auth-mount",
                self.path.is_some(),
                &[Oidc, Userpass, Ldap, Github, Aws, Approle, Jwt, Kubernetes, Cert],
            ),
            ("--role", self.role.is_some(), &[Oidc, Jwt, Kubernetes, Cert, Aws]),
            ("--username", self.username.is_some(), &[Userpass, Ldap]),
            ("--aws-server-id", self.aws_server_id.is_some(), &[Aws]),
            ("--aws-region", self.aws_region.is_some(), &[Aws]),
            ("--aws-profile", self.aws_profile.is_some(), &[Aws]),
            ("--role-id", input.role_id.is_some(), &[Approle]),
            ("--role-id-file", input.role_id_file.is_some(), &[Approle]),
            (
                "--file",
                input.file().is_some(),
                &[Userpass, Ldap, Github, Approle, Jwt, Kubernetes, Token],
            ),
            ("--github-audience", input.github_audience.is_some(), &[Jwt]),
            ("--use-vault-token", input.use_vault_token, &[Token]),
            ("--no-browser", input.browser.no_browser, &[Oidc]),
            ("--callback-port", input.browser.callback_port.is_some(), &[Oidc]),
        ];
        reject_unused(Some(self.method()), &options)
    }

    /// The options that were given, with their values.
    pub(super) fn arguments(&self) -> Vec<(&'static str, &str)> {
        let options = [
            ("--method", self.method.map(Method::name)),
            ("--auth-mount", self.path.as_deref()),
            ("--role", self.role.as_deref()),
            ("--username", self.username.as_deref()),
            ("--aws-server-id", self.aws_server_id.as_deref()),
            ("--aws-region", self.aws_region.as_deref()),
        ];
        let options = options.into_iter();
        options
            .filter_map(|(option, value)| Some((option, value?)))
            .collect()
    }

    /// The auth method's path below `auth/`.
    pub(crate) fn mount_path(&self) -> &str {
        let path = self
            .path
            .as_deref()
            .unwrap_or(self.method().name())
            .trim_matches('/');
        path.strip_prefix("auth/").unwrap_or(path)
    }

    /// Obtains a token. A user name that is entered at the prompt is added to the options.
    pub(crate) async fn log_in(
        &mut self,
        input: &LoginInput,
        mount: &AuthMount,
        timeout: Duration,
    ) -> Result<IssuedToken, CliError> {
        let method = self.method();
        let role = self.role.as_deref().unwrap_or_default();
        let result = match method {
            Method::Token => return input.read_token().map(IssuedToken::existing),
            Method::Oidc => input.browser.log_in(mount, role).await,
            Method::Userpass | Method::Ldap => {
                return self.log_in_with_password(mount, input.file()).await;
            }
            Method::Github => {
                let text = read_secret(input.file(), "GitHub token")?;
                return self
                    .log_in_with_github(mount, single_word(&text, "GitHub token")?)
                    .await;
            }
            Method::Aws => return self.log_in_with_aws(mount, timeout).await,
            Method::Approle => {
                let role_id = input.read_role_id()?;
                let text = read_secret(input.file(), "Secret ID")?;
                // A role with `bind_secret_id=false` has none.
                let secret_id = match credential::trim(&text) {
                    "" => "",
                    text => single_word(text, "secret ID")?,
                };
                return self.log_in_with_approle(mount, &role_id, secret_id).await;
            }
            Method::Jwt | Method::Kubernetes => {
                self.check_role()?;
                let default_file = (method == Method::Kubernetes).then_some(Path::new(SERVICE_ACCOUNT_TOKEN));
                let text = match &input.github_audience {
                    Some(audience) => github::request_id_token(audience, timeout).await?,
                    None => read_secret(input.file().or(default_file), "JWT")?,
                };
                return self.log_in_with_jwt(mount, single_word(&text, "JWT")?).await;
            }
            Method::Cert => mount.log_in("login", &fields([("name", role)])).await,
        };
        result.map_err(|error| self.explain(error))
    }

    pub(super) fn check_role(&self) -> Result<(), CliError> {
        if self.method() == Method::Kubernetes && self.role.as_deref().unwrap_or_default().is_empty() {
            return Err(CliError::Usage("--method kubernetes needs --role".into()));
        }
        Ok(())
    }

    pub(super) fn aws(&self) -> AwsLogin<'_> {
        AwsLogin {
            role: self.role.as_deref().unwrap_or_default(),
            region: self.aws_region.as_deref(),
            server_id: self.aws_server_id.as_deref(),
            profile: self.aws_profile.as_deref(),
        }
    }

    pub(super) async fn log_in_with_password(
        &mut self,
        mount: &AuthMount,
        file: Option<&Path>,
    ) -> Result<IssuedToken, CliError> {
        let username = match &self.username {
            Some(username) => username.clone(),
            None => prompt_username(self.method())?,
        };
        let route = format!("login/{username}");
        self.username = Some(username);
        let text = read_secret(file, "Password")?;
        let password = without_line_ending(&text);
        if password.is_empty() {
            return Err(CliError::Invalid(
                "the password is empty; nothing was sent".into(),
            ));
        }
        let body = fields([("password", password)]);
        let result = match self.method() {
            Method::Ldap => mount.log_in_at_provider(&route, &body).await,
            _ => mount.log_in(&route, &body).await,
        };
        result.map_err(|error| match error {
            // An editor's extra line is invisible, and each further attempt counts towards the lockout.
            CliError::Client(ClientError::Invalid(reason)) if password.trim() != password => {
                let note = "the password that was read starts or ends with a space or an extra line break";
                self.explain(ClientError::Invalid(format!("{reason} ({note})")).into())
            }
            other => self.explain(other),
        })
    }

    pub(super) async fn log_in_with_github(
        &self,
        mount: &AuthMount,
        token: &str,
    ) -> Result<IssuedToken, CliError> {
        let result = mount
            .log_in_at_provider("login", &fields([("token", token)]))
            .await;
        result.map_err(|error| self.explain(error))
    }

    pub(super) async fn log_in_with_aws(
        &self,
        mount: &AuthMount,
        timeout: Duration,
    ) -> Result<IssuedToken, CliError> {
        let result = self.aws().log_in(mount, timeout).await;
        result.map_err(|error| self.explain(error))
    }

    pub(super) async fn log_in_with_approle(
        &self,
        mount: &AuthMount,
        role_id: &str,
        secret_id: &str,
    ) -> Result<IssuedToken, CliError> {
        let body = fields([("role_id", role_id), ("secret_id", secret_id)]);
        mount
            .log_in("login", &body)
            .await
            .map_err(|error| self.explain(error))
    }

    pub(super) async fn log_in_with_jwt(
        &self,
        mount: &AuthMount,
        jwt: &str,
    ) -> Result<IssuedToken, CliError> {
        let body = fields([("role", self.role.as_deref().unwrap_or_default()), ("jwt", jwt)]);
        mount
            .log_in("login", &body)
            .await
            .map_err(|error| self.explain(error))
    }

    /// Names the auth method and the next step in the error of a rejected login. Vault's API reports wrong credentials
    /// with 400 or 403, and both become a denial.
    fn explain(&self, error: CliError) -> CliError {
        let (method, path) = (self.method(), self.mount_path());
        let (reason, is_forbidden) = match error {
            CliError::Client(ClientError::Invalid(reason)) => (reason, false),
            CliError::Client(ClientError::Denied(reason)) => (reason, true),
            CliError::Client(ClientError::NotFound(reason)) => {
                let name = method.name();
                let message = format!(
                    "no {name} auth method at auth/{path}/ ({reason}); check --auth-mount and --namespace"
                );
                return ClientError::NotFound(message).into();
            }
            other => return other,
        };
        let (reason, advice) = (reason.trim_end_matches('.'), method.advice(is_forbidden));
        let mount_advice = match is_forbidden {
            true => ". If no auth method is enabled there, check --auth-mount and --namespace",
            false => "",
        };
        ClientError::Denied(format!(
            "the login at auth/{path}/ failed: {reason}; {advice}{mount_advice}"
        ))
        .into()
    }
}

impl LoginInput {
    fn file(&self) -> Option<&Path> {
        let files = [
            &self.file,
            &self.secret_id_file,
            &self.jwt_file,
            &self.github_token_file,
        ];
        files.into_iter().find_map(Option::as_deref)
    }

    fn read_token(&self) -> Result<Zeroizing<String>, CliError> {
        let text = if self.use_vault_token {
            let unset = |_| CliError::Usage("--use-vault-token needs a token in VAULT_TOKEN".into());
            Zeroizing::new(env::var("VAULT_TOKEN").map_err(unset)?)
        } else {
            read_secret(self.file(), "Token")?
        };
        Ok(Zeroizing::new(single_word(&text, "token")?.to_owned()))
    }

    fn read_role_id(&self) -> Result<Zeroizing<String>, CliError> {
        let text = match (&self.role_id, &self.role_id_file) {
            (Some(id), _) => return Ok(Zeroizing::new(id.clone())),
            (None, Some(path)) => read_secret(Some(path), "Role ID")?,
            (None, None) => {
                return Err(CliError::Usage(
                    "--method approle needs --role-id or --role-id-file".into(),
                ));
            }
        };
        Ok(Zeroizing::new(single_word(&text, "role ID")?.to_owned()))
    }
}

/// Fails if an option is given that the method does not use. Each option has its name, whether it is given, and the
/// methods that use it.
pub(super) fn reject_unused(
    method: Option<Method>,
    options: &[(&str, bool, &[Method])],
) -> Result<(), CliError> {
    for (option, is_given, methods) in options {
        if *is_given && !method.is_some_and(|method| methods.contains(&method)) {
            let names: Vec<&str> = methods.iter().map(|method| method.name()).collect();
            let conflict =
                method.map(|method| format!(" does not apply to the method {}; it", method.name()));
            return Err(CliError::Usage(format!(
                "{option}{} needs --method {}",
                conflict.unwrap_or_default(),
                names.join(" or ")
            )));
        }
    }
    Ok(())
}

/// A request body with the fields that are not empty. It borrows them, so that no copy of a secret outlives the request.
fn fields<'a, const COUNT: usize>(pairs: [(&'a str, &'a str); COUNT]) -> BTreeMap<&'a str, &'a str> {
    pairs.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Reads a file, standard input or a hidden prompt.
pub(super) fn read_secret(file: Option<&Path>, prompt: &str) -> Result<Zeroizing<String>, CliError> {
    let text = match file {
        Some(path) if path != Path::new("-") => {
            text::read(path, SECRET_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?
        }
        _ if io::stdin().is_terminal() => rpassword::prompt_password(format!("{prompt}: "))?,
        _ => {
            let mut bytes = Zeroizing::new(Vec::new());
            io::stdin()
                .lock()
                .take(SECRET_BYTES_MAX + 1)
                .read_to_end(&mut bytes)?;
            let text = text::decode(&bytes)
                .ok()
                .filter(|_| bytes.len() as u64 <= SECRET_BYTES_MAX);
            text.ok_or_else(|| {
                CliError::Invalid(format!(
                    "standard input is not text of at most {SECRET_BYTES_MAX} bytes"
                ))
            })?
        }
    };
    Ok(Zeroizing::new(text))
}

fn prompt_username(method: Method) -> Result<String, CliError> {
    let mut line = String::new();
    if io::stdin().is_terminal() {
        eprint!("Username: ");
        io::stdin().read_line(&mut line)?;
    }
    match line.trim() {
        "" => Err(CliError::Usage(format!(
            "--method {} needs --username",
            method.name()
        ))),
        name => Ok(name.to_owned()),
    }
}

/// Removes the line ending that `echo` or an editor adds. Other white space may be part of a password.
pub fn without_line_ending(text: &str) -> &str {
    text.strip_suffix("\r\n")
        .or_else(|| text.strip_suffix('\n'))
        .unwrap_or(text)
}

fn single_word<'a>(text: &'a str, noun: &str) -> Result<&'a str, CliError> {
    credential::parse(text).ok_or_else(|| {
        CliError::Invalid(format!(
            "expected exactly one {noun}; nothing was sent. `conclave login --help` lists the other methods"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_forbidden_single_sign_on_suggests_a_disabled_account() {
        assert!(Method::Oidc.advice(true).contains("may be disabled"));
        assert!(Method::Oidc.advice(false).contains("--role"));
    }
}
