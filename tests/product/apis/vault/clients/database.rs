//! Terraform's Vault provider, Vault Agent and Spring Vault against the database engine and a real PostgreSQL.

use super::lab::{Lab, require, succeed};
use conclave_testkit::{
    TIMEOUT,
    databases::{ADMIN_PASSWORD, ADMIN_USER, DatabaseKind, DatabaseServer},
    eventually,
    programs::interop,
};
use serde_json::json;
use std::{env, fs, path::Path};

/// PostgreSQL with the user `app`, for a static role.
async fn start_postgres() -> DatabaseServer {
    let postgres = DatabaseServer::start(DatabaseKind::Postgres)
        .await
        .expect("PostgreSQL");
    postgres.create_user("app", "first-password").await;
    postgres
}

/// Mounts the engine with the dynamic role `reader`, whose leases need renewals and soon end, and the static role `app`.
async fn configure(lab: &Lab, postgres: &DatabaseServer) {
    let statements = postgres.creation_statements();
    let reader = json!({"db_name": "pg", "creation_statements": statements, "default_ttl": 5, "max_ttl": 15});
    for (path, body) in [
        ("sys/mounts/database", json!({"type": "database"})),
        ("database/config/pg", postgres.connection_config()),
        ("database/roles/reader", reader),
        (
            "database/static-roles/app",
            json!({"db_name": "pg", "username": "app", "rotation_period": 8}),
        ),
    ] {
        let response = lab.root().post(path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
}

async fn wait_until_only_static_users_remain(postgres: &DatabaseServer) {
    eventually("the dynamic users are dropped", TIMEOUT, async || {
        let users = postgres.users().await;
        if users == ["app"] {
            Ok(())
        } else {
            Err(format!("{users:?}"))
        }
    })
    .await;
}

/// Waits until the file has a user and a password that log in, other than `previous`.
async fn new_credentials(lab: &Lab, postgres: &DatabaseServer, file: &str, previous: &str) -> String {
    eventually(
        "the client writes new credentials that log in",
        TIMEOUT,
        async || {
            let text = fs::read_to_string(lab.path(file)).map_err(|error| error.to_string())?;
            let (user, password) = text.split_once(' ').ok_or("it is incomplete")?;
            if text == previous || !postgres.accepts(user, password).await {
                return Err(format!("the credentials of {user} are old"));
            }
            Ok(text)
        },
    )
    .await
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn the_vault_provider_applies_without_drift_and_destroys_every_user() {
    const ALL: &str = "create read update delete list";
    let (installation, postgres) = (require("opentofu"), start_postgres().await);
    let mut lab = Lab::without_mounts(&[
        ("auth/token/create", "update"),
        ("sys/mounts", "read"),
        ("sys/mounts/*", ALL),
        ("sys/policies/password/*", ALL),
        ("database/*", ALL),
        ("combined/*", ALL),
        ("aws/*", ALL),
    ])
    .await;
    let tofu = |lab: &Lab, arguments: &str| lab.run(&installation.join("bin/tofu"), arguments);
    let apply = |lab: &Lab, variables: &str| {
        tofu(lab, &format!("apply -auto-approve -no-color {variables}"));
        tofu(lab, &format!("plan -detailed-exitcode -no-color {variables}"));
    };
    fs::copy(interop("vault-opentofu/database.tf"), lab.path("main.tf")).expect("the file is copied");
    let variables = json!({"address": postgres.address().to_string(), "username": ADMIN_USER, "password": ADMIN_PASSWORD});
    lab.write("terraform.tfvars.json", &variables.to_string());
    // With this option OpenTofu contacts no registry.
    tofu(
        &lab,
        &format!("init -plugin-dir={}/plugins", installation.display()),
    );
    apply(&lab, "");

    // The update omits the unchanged password, and must keep the rotated one.
    lab.root()
        .post("database/rotate-root/pg", json!({}))
        .await
        .expect(204);
    lab.fail_over().await;
    apply(&lab, "-var=size=8");
    for path in ["database/creds/reader", "database/static-creds/app"] {
        let response = lab.root().get(path).await.expect(200).json();
        let field = |name: &str| response["data"][name].as_str().expect("a text");
        assert!(
            postgres.accepts(field("username"), field("password")).await,
            "{path}"
        );
    }

    // The provider deletes the connection before the mount, while a lease remains.
    tofu(&lab, "destroy -auto-approve -no-color");
    wait_until_only_static_users_remain(&postgres).await;
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn vault_agent_renews_and_replaces_users_and_follows_rotations() {
    let (program, postgres) = (require("vault-server"), start_postgres().await);
    let rules = [
        ("database/creds/reader", "read"),
        ("database/static-creds/app", "read"),
    ];
    let mut lab = Lab::without_mounts(&rules).await;
    configure(&lab, &postgres).await;
    // The agent's node did not write the configuration.
    lab.fail_over().await;
    lab.write("token", &lab.token);
    lab.write(
        "agent.hcl",
        r#"auto_auth {
          method "token_file" { config = { token_file_path = "token" } }
        }
        template {
          contents = "{{ with secret \"database/creds/reader\" }}{{ .Data.username }} {{ .Data.password }}{{ end }}"
          destination = "dynamic"
        }
        template {
          contents = "{{ with secret \"database/static-creds/app\" }}{{ .Data.username }} {{ .Data.password }}{{ end }}"
          destination = "static"
        }"#,
    );
    let command = lab.command(&program, "agent -log-level=warn -config agent.hcl");
    let mut agent = tokio::process::Command::from(command)
        .kill_on_drop(true)
        .spawn()
        .expect("vault starts");
    let first_user = new_credentials(&lab, &postgres, "dynamic", "").await;
    let first_password = new_credentials(&lab, &postgres, "static", "").await;

    let name = first_user.split(' ').next().unwrap_or_default();
    let query = format!("SELECT rolvaliduntil FROM pg_roles WHERE rolname = '{name}'");
    let first_expiry = postgres.run(&query).await;
    eventually("a renewal moves the user's expiry", TIMEOUT, async || {
        let expiry = postgres.run(&query).await;
        if expiry > first_expiry {
            Ok(())
        } else {
            Err(expiry)
        }
    })
    .await;
    new_credentials(&lab, &postgres, "static", &first_password).await;
    new_credentials(&lab, &postgres, "dynamic", &first_user).await;
    agent.kill().await.expect("the agent stops");
    wait_until_only_static_users_remain(&postgres).await;
}

#[tokio::test]
#[ignore = "it installs large programs: make clients"]
async fn spring_vault_renews_replaces_and_revokes_a_user() {
    let (libraries, postgres) = (require("spring-vault"), start_postgres().await);
    let rules = [("database/creds/reader", "read"), ("sys/leases/revoke", "update")];
    let mut lab = Lab::without_mounts(&rules).await;
    configure(&lab, &postgres).await;
    lab.fail_over().await;
    let mut command = lab.command(Path::new("java"), "");
    command.env("PATH", env::var_os("PATH").unwrap_or_default());
    command.arg("-classpath").arg(libraries.join("*"));
    let output = succeed(command.arg(interop("vault-spring/Database.java")));

    // Its last lease was new, so only a revocation explains that the user is already gone.
    let last_user = output.lines().last().expect("a user").to_owned();
    assert!(
        last_user.starts_with("v-") && !postgres.users().await.contains(&last_user),
        "{output}"
    );
    wait_until_only_static_users_remain(&postgres).await;
}
