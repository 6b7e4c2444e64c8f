//! The text that an application needs in order to log in and get its secrets with `conclave run`.

use super::provider::LoginNeeds;
use crate::{
    Api,
    setup::access::{self, KvMounts},
};
use conclave_proto::tasks::{
    Access,
    apps::{App, AppDetails, AppLogin, CiLogin, Snippet},
};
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
        let mut snippets = match &app.settings.login {
            AppLogin::Kubernetes {
                namespace,
                service_account,
                audience,
            } => {
                let mut snippets = vec![self.pod(&app, service_account, audience.as_deref())];
                if self.needs.reviews_own_token {
                    snippets.push(review_binding(namespace, service_account));
                }
                snippets
            }
            AppLogin::Github(ci) => vec![self.github_job(&app, ci)],
            AppLogin::Gitlab(ci) => vec![self.gitlab_job(&app, ci)],
            AppLogin::Aws(_) => vec![self.aws_command(&app)],
            AppLogin::Approle {} => vec![self.shell_command(&app, role_id.as_deref())],
        };
        let access = self.directories(&app);
        if access.iter().any(|entry| entry.mount != access[0].mount) {
            let title = &mut snippets[0].title;
            title.push_str(&format!(
                ". One command reads one mount, here {}",
                access[0].mount
            ));
        }
        let title = &mut snippets[0].title;
        title.push_str(". Omit the CA if the system trusts it");
        AppDetails {
            app,
            role_id,
            aws_signing: self.needs.aws_signing.clone(),
            snippets,
        }
    }

    /// The entries that are not the credentials of a role.
    fn directories<'app>(&self, app: &'app App) -> Vec<&'app Access> {
        let entries = app.settings.access.iter();
        entries
            .filter(|entry| self.mounts.credentials(entry).is_none())
            .collect()
    }

    /// The `--credentials` options. Several roles need names, or they would set the same variables.
    fn credential_options(&self, app: &App) -> Vec<String> {
        let entries = app.settings.access.iter();
        let roles: Vec<_> = entries
            .filter_map(|entry| self.mounts.credentials(entry))
            .collect();
        let mut words = Vec::new();
        for credentials in &roles {
            let name = credentials.role.to_ascii_uppercase();
            let name = name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            let value = match roles.len() {
                1 => credentials.path.clone(),
                _ => format!("ROLE_{name}={}", credentials.path),
            };
            words.extend(["--credentials".to_owned(), value]);
        }
        // A service outlasts its token, and the leases end with that. A CI job must not be restarted.
        let is_service = matches!(
            app.settings.login,
            AppLogin::Approle {} | AppLogin::Aws(_) | AppLogin::Kubernetes { .. }
        );
        if is_service && !roles.is_empty() {
            words.push("--watch".to_owned());
        }
        words
    }

    /// The words of `conclave run`, up to the program. `options` are those of the login.
    fn command(&self, app: &App, method: &str, options: &[&str]) -> Vec<String> {
        let (settings, directories) = (&app.settings, self.directories(app));
        let mount = directories
            .first()
            .map_or(&self.mounts.default_path, |entry| &entry.mount);
        let mut words = vec!["conclave", "run", "--method", method];
        if settings.auth_path != method {
            words.extend(["--path", &settings.auth_path]);
        }
        words.extend(options);
        if !self.namespace.is_empty() {
            words.extend(["--namespace", &self.namespace]);
        }
        if *mount != self.mounts.default_path {
            words.extend(["--mount", mount.trim_end_matches('/')]);
        }
        let mut words: Vec<String> = words.into_iter().map(str::to_owned).collect();
        for entry in settings.access.iter().filter(|entry| entry.mount == *mount) {
            match access::name_prefix(entry) {
                _ if settings.access.iter().any(|outer| access::is_below(entry, outer)) => {}
                prefix if prefix.starts_with('-') => words.push(format!("--prefix={prefix}")),
                prefix => words.extend(["--prefix".to_owned(), prefix.to_owned()]),
            }
        }
        words.extend(self.credential_options(app));
        words.extend(["--".to_owned(), format!("./{}", app.name)]);
        words
    }

    fn shell_command(&self, app: &App, role_id: Option<&str>) -> Snippet {
        let options = [
            "--role-id",
            role_id.unwrap_or("ROLE_ID"),
            "--secret-id-file",
            "secret-id",
        ];
        let text = self.shell_script(&self.command(app, "approle", &options));
        snippet(
            "Start it with the secret ID in the file secret-id, and the cluster's CA in conclave-ca.pem",
            "shell",
            text,
        )
    }

    fn aws_command(&self, app: &App) -> Snippet {
        let mut options = vec!["--role", app.name.as_str()];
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
        snippet(
            "Start it where it has its AWS credentials, with the cluster's CA in conclave-ca.pem",
            "shell",
            self.shell_script(&self.command(app, "aws", &options)),
        )
    }

    fn shell_script(&self, command: &[String]) -> String {
        format!(
            "export CONCLAVE_ADDRESSES={} CONCLAVE_CA=conclave-ca.pem\n{}\n",
            shell_word(&self.addresses),
            shell_line(command)
        )
    }

    fn pod(&self, app: &App, service_account: &str, audience: Option<&str>) -> Snippet {
        let token_file = format!("{PROJECTED_TOKEN_DIRECTORY}/token");
        let mut options = vec!["--role", app.name.as_str()];
        let (mut token_mount, mut token_volume) = (String::new(), String::new());
        if let Some(audience) = audience {
            options.extend(["--jwt-file", &token_file]);
            token_mount = format!(
                "        - {{name: conclave-token, mountPath: {PROJECTED_TOKEN_DIRECTORY}, readOnly: true}}\n"
            );
            token_volume = format!(
                "    - name: conclave-token\n      projected:\n        sources:\n          - serviceAccountToken: {{path: token, audience: {}}}\n",
                json!(audience)
            );
        }
        let words: Vec<String> = self
            .command(app, "kubernetes", &options)
            .iter()
            .map(|word| json!(word).to_string())
            .collect();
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

    fn github_job(&self, app: &App, ci: &CiLogin) -> Snippet {
        let options = [
            "--role",
            &app.name,
            "--github-audience",
            ci.audience.as_deref().unwrap_or_default(),
        ];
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
            command = json!(shell_line(&self.command(app, "jwt", &options))),
        );
        snippet(
            "Add this to a workflow whose runner has conclave, and commit the cluster's CA as conclave-ca.pem",
            "yaml",
            text,
        )
    }

    fn gitlab_job(&self, app: &App, ci: &CiLogin) -> Snippet {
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
            command = json!(shell_line(&self.command(app, "jwt", &["--role", &app.name]))),
        );
        snippet(
            "Add this to .gitlab-ci.yml with an image that has conclave, and commit the cluster's CA as conclave-ca.pem",
            "yaml",
            text,
        )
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
    let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
    words.join(" ")
}

fn shell_word(text: &str) -> String {
    if !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/._-:@,=".contains(&byte))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
