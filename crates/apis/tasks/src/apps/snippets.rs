//! The text that an application needs in order to log in, and get its secrets and certificates with `conclave run`.

use super::provider::LoginNeeds;
use crate::{
    Api,
    setup::access::{self, CredentialKind, KvMounts},
};
use conclave_proto::tasks::{
    Access,
    apps::{App, AppDetails, AppLogin, CiLogin, Snippet},
};
use conclave_types::shell::shell_word;
use serde_json::json;

const PROJECTED_TOKEN_DIRECTORY: &str = "/var/run/secrets/conclave";

/// What the snippets depend on besides the application.
pub(super) struct SnippetContext<'a> {
    /// Separated by commas.
    addresses: String,
    namespace: String,
    mounts: &'a KvMounts,
    needs: LoginNeeds,
}

impl<'a> SnippetContext<'a> {
    pub(super) fn new(api: &Api, addresses: Vec<String>, mounts: &'a KvMounts, needs: LoginNeeds) -> Self {
        Self {
            addresses: addresses.join(","),
            namespace: api.namespace().to_owned(),
            mounts,
            needs,
        }
    }

    pub(super) fn details(&self, app: App, role_id: Option<String>) -> AppDetails {
        let login = self.login_options(&app, role_id.as_deref());
        let certificates = self.certificate_commands(&app);
        let mut snippets = Vec::new();
        // `conclave run` has nothing to give an application that only uses keys, or a CI job that only gets certificates.
        if certificates.len() < access::entries(&app.settings.access, &app.settings.grants).len() {
            snippets.push(self.program(&app, &self.command(&app, &login)));
        }
        if !certificates.is_empty() || snippets.is_empty() {
            snippets.push(self.login_script(&app, &login, &certificates));
        }
        if let AppLogin::Kubernetes {
            namespace,
            service_account,
            ..
        } = &app.settings.login
            && self.needs.reviews_own_token
        {
            snippets.push(review_binding(namespace, service_account));
        }
        let access = self.kv_entries(&app);
        if access.iter().any(|entry| entry.mount != access[0].mount) {
            let title = &mut snippets[0].title;
            title.push_str(&format!(
                ". One command reads one mount, here {}",
                access[0].mount
            ));
        }
        let title = &mut snippets[0].title;
        if self.run_certificate(&app).is_some() {
            title.push_str(". Replace DNS_NAME with the name for its certificate");
        }
        title.push_str(". Omit the CA if the system trusts it");
        AppDetails {
            app,
            role_id,
            aws_signing: self.needs.aws_signing.clone(),
            snippets,
        }
    }

    /// The entries that are not the credentials of a role.
    fn kv_entries(&self, app: &App) -> Vec<Access> {
        let mut entries = access::entries(&app.settings.access, &app.settings.grants);
        entries.retain(|entry| self.mounts.credentials(entry).is_none());
        entries
    }

    /// The route of the PKI role for `--certificate`, which takes only one, and needs `--watch`.
    fn run_certificate(&self, app: &App) -> Option<String> {
        let entries = app.settings.access.iter();
        let role = entries
            .filter_map(|entry| self.mounts.credentials(entry))
            .find(|credentials| credentials.kind == CredentialKind::Certificate)?;
        is_service(app).then_some(role.path)
    }

    /// The `--credentials` and `--certificate` options. Several roles need names, or they would set the same variables.
    fn credential_options(&self, app: &App) -> Vec<String> {
        let entries = app.settings.access.iter();
        let roles: Vec<_> = entries
            .filter_map(|entry| self.mounts.credentials(entry))
            .filter(|credentials| credentials.kind != CredentialKind::Certificate)
            .collect();
        let mut words = Vec::new();
        for credentials in &roles {
            let name = variable_name(&credentials.role);
            let value = match roles.len() {
                1 => credentials.path.clone(),
                _ => format!("ROLE_{name}={}", credentials.path),
            };
            words.extend(["--credentials".to_owned(), value]);
        }
        if let Some(path) = self.run_certificate(app) {
            let role = certificate_role(&path);
            words.extend(["--certificate", role.as_str(), "--common-name", "DNS_NAME"].map(str::to_owned));
        }
        // A service outlasts its token, and the leases end with that.
        if is_service(app) && !words.is_empty() {
            words.push("--watch".to_owned());
        }
        words
    }

    /// The options with which `conclave run` and `conclave login` log in as the application.
    fn login_options(&self, app: &App, role_id: Option<&str>) -> Vec<String> {
        let token_file = format!("{PROJECTED_TOKEN_DIRECTORY}/token");
        let mut options = vec!["--role", app.name.as_str()];
        let method = match &app.settings.login {
            AppLogin::Kubernetes { audience, .. } => {
                if audience.is_some() {
                    options.extend(["--jwt-file", &token_file]);
                }
                "kubernetes"
            }
            AppLogin::Github(ci) => {
                options.extend(["--github-audience", ci.audience.as_deref().unwrap_or_default()]);
                "jwt"
            }
            AppLogin::Gitlab(_) => "jwt",
            AppLogin::Aws(_) => {
                let (server_id, region) = match &self.needs.aws_signing {
                    Some(signing) => (signing.server_id.as_deref(), signing.region.as_deref()),
                    None => (Some("SERVER_ID"), None),
                };
                options.extend(
                    server_id
                        .into_iter()
                        .flat_map(|server_id| ["--aws-server-id", server_id]),
                );
                options.extend(region.into_iter().flat_map(|region| ["--aws-region", region]));
                "aws"
            }
            AppLogin::Approle {} => {
                options = vec![
                    "--role-id",
                    role_id.unwrap_or("ROLE_ID"),
                    "--secret-id-file",
                    "secret-id",
                ];
                "approle"
            }
        };
        let mut words = vec!["--method", method];
        if app.settings.auth_path != method {
            words.extend(["--auth-mount", &app.settings.auth_path]);
        }
        words.extend(options);
        if !self.namespace.is_empty() {
            words.extend(["--namespace", &self.namespace]);
        }
        words.into_iter().map(str::to_owned).collect()
    }

    /// The words of `conclave run`, including the program.
    fn command(&self, app: &App, login: &[String]) -> Vec<String> {
        let entries = self.kv_entries(app);
        let mount = entries
            .first()
            .map_or(&self.mounts.default_path, |entry| &entry.mount);
        let mut words = vec!["conclave".to_owned(), "run".to_owned()];
        words.extend_from_slice(login);
        let is_in_child = self.mounts.is_in_child(mount);
        if *mount != self.mounts.default_path && !is_in_child {
            words.extend(["--mount".to_owned(), mount.trim_end_matches('/').to_owned()]);
        }
        for entry in entries.iter().filter(|entry| entry.mount == *mount) {
            let path = access::name_prefix(entry);
            let name = if is_in_child {
                self.mounts.printed(entry)
            } else {
                path.to_owned()
            };
            match name {
                _ if app
                    .settings
                    .access
                    .iter()
                    .any(|outer| access::is_below(entry, outer)) => {}
                name if !entry.prefix.ends_with('/') => {
                    words.extend([
                        "--env".to_owned(),
                        format!("SECRET_{}={name}", variable_name(path)),
                    ]);
                }
                prefix if prefix.starts_with('-') => words.push(format!("--prefix={prefix}")),
                prefix => words.extend(["--prefix".to_owned(), prefix]),
            }
        }
        words.extend(self.credential_options(app));
        // The platforms mask only the secrets that they store.
        if matches!(app.settings.login, AppLogin::Github(_) | AppLogin::Gitlab(_)) {
            words.push("--mask".to_owned());
        }
        words.extend(["--".to_owned(), format!("./{}", app.name)]);
        words
    }

    /// The snippet that starts the program with this command.
    fn program(&self, app: &App, command: &[String]) -> Snippet {
        let title = match &app.settings.login {
            AppLogin::Kubernetes {
                service_account,
                audience,
                ..
            } => return self.pod(app, command, service_account, audience.as_deref()),
            AppLogin::Github(ci) => return self.github_job(app, command, ci),
            AppLogin::Gitlab(ci) => return self.gitlab_job(app, command, ci),
            AppLogin::Aws(_) => {
                "Start it where it has its AWS credentials, with the cluster's CA in conclave-ca.pem"
            }
            AppLogin::Approle {} => {
                "Start it with the secret ID in the file secret-id, and the cluster's CA in conclave-ca.pem"
            }
        };
        snippet(title, "shell", self.shell_script(command))
    }

    /// A line with `conclave pki issue` for each PKI role that `conclave run` does not cover.
    fn certificate_commands(&self, app: &App) -> Vec<String> {
        let covered_path = self.run_certificate(app);
        let command = |entry: &Access| {
            let credentials = self.mounts.credentials(entry);
            let credentials = credentials.filter(|role| Some(&role.path) != covered_path.as_ref())?;
            let (mount, role) = (entry.mount.trim_end_matches('/'), credentials.role.as_str());
            let output = format!("{}-{mount}-{role}", app.name).replace('/', "-");
            let mut words = vec![
                "conclave", "pki", "issue", "DNS_NAME", "--mount", mount, "--role", role,
            ];
            if !self.namespace.is_empty() {
                words.extend(["--namespace", &self.namespace]);
            }
            words.extend(["--output", &output, "--replace"]);
            let words: Vec<String> = words.into_iter().map(str::to_owned).collect();
            (credentials.kind == CredentialKind::Certificate).then(|| shell_line(&words))
        };
        app.settings.access.iter().filter_map(command).collect()
    }

    fn login_script(&self, app: &App, login: &[String], commands: &[String]) -> Snippet {
        // Unlike `run`, `login` does not read the variable.
        let input = match app.settings.login {
            AppLogin::Gitlab(_) => "printf %s \"$CONCLAVE_JWT\" | ",
            _ => "",
        };
        // Without the option, the CONCLAVE_ADDRESSES that `run` needs would hide the login.
        let context = format!("--context app-{}", app.name);
        let mut text = format!(
            "{input}conclave login {context} --addresses {} --ca conclave-ca.pem {}\n",
            shell_word(&self.addresses),
            shell_line(login),
        );
        for command in commands {
            text.push_str(&format!("{command} {context}\n"));
        }
        let title = match commands {
            [] => "Log in where it runs, with the cluster's CA in conclave-ca.pem",
            _ => {
                "Get or renew its certificate where it runs, with its name in place of DNS_NAME and the cluster's CA in conclave-ca.pem"
            }
        };
        snippet(title, "shell", text)
    }

    fn shell_script(&self, command: &[String]) -> String {
        format!(
            "export CONCLAVE_ADDRESSES={} CONCLAVE_CA=conclave-ca.pem\n{}\n",
            shell_word(&self.addresses),
            shell_line(command)
        )
    }

    fn pod(&self, app: &App, command: &[String], service_account: &str, audience: Option<&str>) -> Snippet {
        let (mut token_mount, mut token_volume) = (String::new(), String::new());
        if let Some(audience) = audience {
            token_mount = format!(
                "        - {{name: conclave-token, mountPath: {PROJECTED_TOKEN_DIRECTORY}, readOnly: true}}\n"
            );
            token_volume = format!(
                "    - name: conclave-token\n      projected:\n        sources:\n          - serviceAccountToken: {{path: token, audience: {}}}\n",
                json!(audience)
            );
        }
        let words: Vec<String> = command.iter().map(|word| json!(word).to_string()).collect();
        let watch_advice = match self.credential_options(app).is_empty() {
            true => "      # To restart it after a rotation, add \"--watch\" before \"--\".\n",
            false => "",
        };
        let text = format!(
            "spec:
  serviceAccountName: {service_account}
  containers:
    - name: {name}
      image: YOUR_IMAGE  # must contain conclave
{watch_advice}      command: [{command}]
      env:
        - {{name: CONCLAVE_ADDRESSES, value: {addresses}}}
        - {{name: CONCLAVE_CA, value: /etc/conclave/ca.pem}}
      volumeMounts:
        - {{name: conclave-ca, mountPath: /etc/conclave, readOnly: true}}
{token_mount}  volumes:
    - name: conclave-ca
      configMap: {{name: conclave-ca}}
{token_volume}",
            service_account = json!(service_account),
            name = json!(app.name.replace('_', "-")),
            command = words.join(", "),
            addresses = json!(self.addresses),
        );
        snippet(
            "Add this to its pod, with Conclave's CA as ca.pem in the ConfigMap conclave-ca",
            "yaml",
            text,
        )
    }

    fn github_job(&self, app: &App, command: &[String], ci: &CiLogin) -> Snippet {
        let text = format!(
            "jobs:
  {name}:
    runs-on: ubuntu-latest
{environment}    permissions: {{id-token: write, contents: read}}
    env:
      CONCLAVE_ADDRESSES: {addresses}
      CONCLAVE_CA: conclave-ca.pem
    steps:
      - uses: actions/checkout@v4
      - run: {command}
",
            name = json!(format!("run-{}", app.name)),
            environment = environment_line(ci, "    "),
            addresses = json!(self.addresses),
            command = json!(shell_line(command)),
        );
        snippet(
            "Add this to a workflow whose runner has conclave, and commit the cluster's CA as conclave-ca.pem",
            "yaml",
            text,
        )
    }

    fn gitlab_job(&self, app: &App, command: &[String], ci: &CiLogin) -> Snippet {
        let text = format!(
            "{name}:
{environment}  id_tokens:
    CONCLAVE_JWT: {{aud: {audience}}}
  variables:
    CONCLAVE_ADDRESSES: {addresses}
    CONCLAVE_CA: conclave-ca.pem
  script:
    - {command}
",
            name = json!(format!("run-{}", app.name)),
            environment = environment_line(ci, "  "),
            audience = json!(ci.audience),
            addresses = json!(self.addresses),
            command = json!(shell_line(command)),
        );
        snippet(
            "Add this to .gitlab-ci.yml with an image that has conclave, and commit the cluster's CA as conclave-ca.pem",
            "yaml",
            text,
        )
    }
}

/// Whether `--watch` suits the application. A CI job must not be restarted.
fn is_service(app: &App) -> bool {
    matches!(
        app.settings.login,
        AppLogin::Approle {} | AppLogin::Aws(_) | AppLogin::Kubernetes { .. }
    )
}

/// `MOUNT/ROLE` for `MOUNT/issue/ROLE`, unless `--certificate` would take the mount's last segment for a route.
fn certificate_role(path: &str) -> String {
    match path.rsplit_once("/issue/") {
        Some((mount, role)) if !matches!(mount.rsplit_once('/'), Some((_, "roles" | "issue" | "sign"))) => {
            format!("{mount}/{role}")
        }
        _ => path.to_owned(),
    }
}

fn review_binding(namespace: &str, service_account: &str) -> Snippet {
    let text = format!(
        "kubectl create clusterrolebinding conclave-{namespace}-{service_account} --clusterrole system:auth-delegator \
         --serviceaccount {namespace}:{service_account}\n"
    );
    snippet(
        "The auth method has no reviewer token, so let the service account review its own",
        "shell",
        text,
    )
}

fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase()
        .replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

fn environment_line(ci: &CiLogin, indent: &str) -> String {
    let line = |environment: &String| format!("{indent}environment: {}\n", json!(environment));
    ci.environment.as_ref().map(line).unwrap_or_default()
}

fn snippet(title: &str, language: &str, text: String) -> Snippet {
    Snippet {
        title: title.to_owned(),
        language: language.to_owned(),
        text,
    }
}

fn shell_line(words: &[String]) -> String {
    let words: Vec<_> = words.iter().map(|word| shell_word(word)).collect();
    words.join(" ")
}
