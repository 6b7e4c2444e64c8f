//! One Terraform configuration with all engines and logins: it applies to Vault and to Conclave, and one import moves it.

use super::{
    command::Import,
    server::{Api, VaultServer},
    sessions::{describe, github_user, identity_claims, ldap_user, log_in, sign_in},
    start_github, text,
};
use crate::{
    aws::moto::{Key, Moto},
    github::mock::GitHub,
    ldap::server::{BIND_DN, BIND_PASSWORD, Directory, GROUP_DN, USER_DN},
};
use conclave_testkit::{
    TestCluster,
    databases::{ADMIN_PASSWORD, ADMIN_USER, DatabaseKind, DatabaseServer},
    programs::{assert_succeeded, interop},
    repository,
};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// The systems that the configuration names.
struct Company {
    postgres: DatabaseServer,
    directory: Directory,
    moto: Moto,
    github: GitHub,
    build_role_arn: String,
}

/// A working directory of OpenTofu, for one server.
struct Workspace<'a> {
    directory: TempDir,
    installation: PathBuf,
    cluster: &'a TestCluster,
    server: &'a Api,
}

impl Company {
    async fn start() -> Self {
        let (postgres, directory, moto) = tokio::join!(
            DatabaseServer::start(DatabaseKind::Postgres),
            Directory::start(),
            Moto::start()
        );
        let (postgres, moto) = (postgres.expect("PostgreSQL"), moto.expect("moto"));
        postgres.create_user("app", "first-password").await;
        Self {
            build_role_arn: moto.create_role("builds", "/").await,
            github: start_github(),
            postgres,
            directory,
            moto,
        }
    }

    fn variables(&self) -> Value {
        let key = &self.moto.administrator;
        json!({
            "postgres": {"address": self.postgres.address().to_string(), "username": ADMIN_USER, "password": ADMIN_PASSWORD},
            "ldap": {"url": self.directory.url(), "binddn": BIND_DN, "bindpass": BIND_PASSWORD, "userdn": USER_DN, "groupdn": GROUP_DN},
            "aws": {"endpoint": self.moto.url(), "access_key": key.id, "secret_key": key.secret, "principal": self.build_role_arn},
            "github": {"base_url": self.github.base_url(), "organization": "acme"},
        })
    }

    fn credentials(&self) -> Value {
        json!({
            "auth/approle/role/web": {"secret_ids": ["HIDDEN-secret-id"]},
            "auth/aws/config/client": {"secret_key": self.moto.administrator.secret},
            "auth/ldap/config": {"bindpass": BIND_PASSWORD},
            "auth/userpass/users/ada": {"password": "HIDDEN-ada"},
            "aws/config/root": {"secret_key": "example"},
            "combined/config/unused": {"password": "example"},
            "database/config/mysql": {"password": "example"},
            "database/config/pg": {"password": ADMIN_PASSWORD},
            "database/config/redis": {"password": "example"},
        })
    }
}

impl<'a> Workspace<'a> {
    fn new(company: &Company, cluster: &'a TestCluster, server: &'a Api) -> Self {
        let output = Command::new(repository().join("scripts/install-opentofu")).output();
        let installation = assert_succeeded("installing OpenTofu", &output.expect("the script runs"));
        let workspace = Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
            installation: installation.trim_end().into(),
            cluster,
            server,
        };
        let root = workspace.directory.path();
        for (name, directory) in [
            ("everything", ""),
            ("transit", "transit"),
            ("pki", "pki"),
            ("database", "database"),
            ("logins", "logins"),
        ] {
            fs::create_dir_all(root.join(directory)).expect("the directory is created");
            let source = interop(&format!("vault-opentofu/{name}.tf"));
            fs::copy(source, root.join(directory).join("main.tf")).expect("the file is copied");
        }
        fs::write(
            root.join("terraform.tfvars.json"),
            company.variables().to_string(),
        )
        .expect("the file is written");
        // With this option OpenTofu contacts no registry.
        workspace.run(&format!(
            "init -plugin-dir={}/plugins",
            workspace.installation.display()
        ));
        workspace
    }

    fn run(&self, arguments: &str) {
        let mut command = client_command(
            &self.installation.join("bin/tofu"),
            self.directory.path(),
            self.cluster,
            self.server,
        );
        let output = command
            .args(arguments.split_whitespace())
            .arg("-no-color")
            .output();
        assert_succeeded(arguments, &output.expect("OpenTofu runs"));
    }

    /// Applies the configuration, and asserts that the next plan is empty.
    fn apply(&self, variables: &str) {
        self.run(&format!("apply -auto-approve {variables}"));
        self.run(&format!("plan -detailed-exitcode {variables}"));
    }
}

/// A client that inherits no variables, so that the user's own addresses and credentials are not used.
fn client_command(program: &Path, home: &Path, cluster: &TestCluster, server: &Api) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(home)
        .env_clear()
        .env("HOME", home)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("VAULT_ADDR", &server.url)
        .env("VAULT_CACERT", cluster.layout().ca_certificate())
        .env("VAULT_TOKEN", &server.token);
    command
}

/// Logs in with Vault's CLI, which only signs the request to STS.
fn aws_principal(program: &str, cluster: &TestCluster, server: &Api, role: &str, key: &Key) -> Option<Api> {
    let mut command = client_command(
        Path::new(program),
        cluster.path(),
        cluster,
        &server.with_token(""),
    );
    command
        .args([
            "login",
            "-token-only",
            "-method=aws",
            "header_value=vault.example.com",
            "region=us-east-1",
        ])
        .arg(format!("role={role}"))
        .env("AWS_ACCESS_KEY_ID", &key.id)
        .env("AWS_SECRET_ACCESS_KEY", &key.secret)
        .env("AWS_SESSION_TOKEN", key.token.as_deref().unwrap_or_default());
    let output = command.output().expect("the CLI runs");
    let token = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| server.with_token(token.trim()))
}

/// What each caller gets at a server: `null` if the login is rejected.
async fn outcomes(
    company: &Company,
    cluster: &TestCluster,
    program: &str,
    server: &Api,
    client: &Value,
) -> Value {
    let mut sessions = Vec::new();
    for name in ["alice", "bob", "carol", "nobody"] {
        sessions.push((name, ldap_user(server, name).await));
    }
    for name in ["octocat", "hubot", "stranger"] {
        sessions.push((name, github_user(server, name).await));
    }
    let build_key = company.moto.assume_role(&company.build_role_arn, "job").await;
    let approle = json!({"role_id": "HIDDEN-role", "secret_id": "HIDDEN-secret-id"});
    sessions.extend([
        (
            "builds",
            aws_principal(program, cluster, server, "builds", &build_key),
        ),
        (
            "wrong role",
            aws_principal(program, cluster, server, "by-name", &build_key),
        ),
        (
            "ada",
            log_in(
                server,
                "auth/userpass/login/ada",
                json!({"password": "HIDDEN-ada"}),
            )
            .await,
        ),
        ("web", log_in(server, "auth/approle/login", approle).await),
    ]);
    let mut outcomes = json!({});
    for (name, session) in sessions {
        outcomes[name] = Value::Null;
        let Some(session) = session else { continue };
        outcomes[name] = describe(server, &session).await;
        outcomes[name]["id_token"] = json!(sign_in(&session, client).await);
        if outcomes[name]["readable"] != json!([]) {
            outcomes[name]["identity_token"] = identity_claims(&session).await;
        }
    }
    outcomes
}

/// Asserts what the configuration means, so that two equal outcomes cannot both be empty.
fn assert_intended(outcomes: &Value) {
    for (name, readable, may_sign_in) in [
        ("alice", json!(["admins", "grouped", "staff"]), true),
        ("bob", json!(["admins", "grouped", "named", "staff"]), false),
        ("carol", json!(["staff"]), false),
        ("octocat", json!(["admins", "builds", "grouped", "named"]), true),
        ("hubot", json!([]), false),
        ("builds", json!(["builds"]), false),
        ("ada", json!(["staff"]), false),
        ("web", json!(["builds"]), false),
        ("nobody", Value::Null, false),
        ("stranger", Value::Null, false),
        ("wrong role", Value::Null, false),
    ] {
        let outcome = &outcomes[name];
        assert_eq!(
            (&outcome["readable"], outcome["id_token"].is_object()),
            (&readable, may_sign_in),
            "{name}"
        );
    }
}

/// Asserts that Conclave continues with the keys, CAs and database accounts of Vault.
async fn assert_engines_continue(company: &Company, vault: &Api, conclave: &Api) {
    let request = json!({"plaintext": "Y2FyZA==", "context": "YQ=="});
    let ciphertext = vault.write("transit/encrypt/orders", request).await["data"]["ciphertext"].take();
    let request = json!({"ciphertext": ciphertext, "context": "YQ=="});
    assert_eq!(
        conclave.write("transit/decrypt/orders", request).await["data"]["plaintext"],
        "Y2FyZA=="
    );
    let certificate = conclave
        .write("pki/issue/web", json!({"common_name": "a.example.com"}))
        .await;
    let ca = vault.read("pki/cert/ca").await;
    assert_eq!(
        text(&certificate["data"]["issuing_ca"]).trim(),
        text(&ca["certificate"]).trim()
    );
    let ssh_key = async |server: &Api| {
        text(&server.read("ssh/config/ca").await["public_key"])
            .trim()
            .to_owned()
    };
    assert_eq!(ssh_key(conclave).await, ssh_key(vault).await);
    for path in ["database/creds/reader", "database/static-creds/app"] {
        let user = conclave.read(path).await;
        assert!(
            company
                .postgres
                .accepts(&text(&user["username"]), &text(&user["password"]))
                .await,
            "{path}"
        );
    }
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn one_import_moves_everything_and_the_same_logins_get_the_same_permissions() {
    let (cluster, company) = tokio::join!(TestCluster::builder().nodes(3).start(), Company::start());
    let server = VaultServer::start(&cluster).await.expect("Vault");
    let (vault, conclave) = (&server.root, &Api::of_cluster(&cluster));
    let workspace = Workspace::new(&company, &cluster, vault);
    workspace.apply("");
    workspace.apply("-var=ttl=900");
    let client = vault.read("identity/oidc/client/grafana").await;
    let expected = outcomes(&company, &cluster, &server.program, vault, &client).await;
    assert_intended(&expected);

    let import = Import::new(&cluster, &vault.url, &vault.token);
    let signing_keys = ["default", "tools", "workloads"]
        .map(|name| format!("identity/oidc/key/{name}/private-key not_copied"));
    let open_items = import
        .report(&["--dry-run", "--raw-storage"], 0)
        .await
        .open_items();
    let missing_credentials = [
        "auth/approle/role/web secret_id",
        "auth/aws/config/client secret_key",
        "auth/ldap/config bindpass",
        "auth/userpass/users/ada password",
        "aws/config/root secret_key",
        "combined/config/unused password",
        "database/config/mysql password",
        "database/config/pg password",
        "database/config/redis password",
    ];
    assert_eq!(
        open_items,
        [&missing_credentials.map(str::to_owned)[..], &signing_keys].concat()
    );

    let options = [
        "--raw-storage",
        "--credentials",
        &import.file(&company.credentials().to_string()),
    ];
    assert_eq!(import.report(&options, 0).await.open_items(), signing_keys);
    assert_eq!(
        outcomes(&company, &cluster, &server.program, conclave, &client).await,
        expected
    );
    assert_engines_continue(&company, vault, conclave).await;
    import.report(&options, 0).await.assert_nothing_copied();
    // The source is as Terraform left it.
    workspace.run("plan -detailed-exitcode -var=ttl=900");

    // The role is bound to the unique ID that Vault resolved, which a new IAM role of the same name lacks.
    company.moto.iam("DeleteRole", &[("RoleName", "builds")]).await;
    let arn = company.moto.create_role("builds", "/").await;
    let key = company.moto.assume_role(&arn, "job").await;
    for root in [vault, conclave] {
        assert!(aws_principal(&server.program, &cluster, root, "builds", &key).is_none());
    }
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_same_terraform_configuration_applies_to_conclave_without_drift() {
    let (cluster, company) = tokio::join!(TestCluster::builder().nodes(3).start(), Company::start());
    let conclave = &Api::of_cluster(&cluster);
    let workspace = Workspace::new(&company, &cluster, conclave);
    workspace.apply("");
    workspace.apply("-var=ttl=900");
    let output = Command::new(repository().join("scripts/install-vault-server")).output();
    let program = assert_succeeded("installing Vault", &output.expect("the script runs"));
    let client = conclave.read("identity/oidc/client/grafana").await;
    assert_intended(&outcomes(&company, &cluster, program.trim_end(), conclave, &client).await);
    workspace.run("destroy -auto-approve");
    assert_eq!(conclave.status("identity/oidc/client/grafana").await, 404);
}
