//! Unmodified Vault clients, run against every node and after a failover.

mod acme;
mod audit_devices;
mod database;
mod lab;
mod openssh;
mod pki;
mod read_window;
mod transit;

use conclave_testkit::{
    TestCluster,
    go::GoModule,
    prerequisites::install_blocking,
    programs::{assert_succeeded, has_python_module, interop, run},
    skip,
};
use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

#[tokio::test]
async fn unmodified_clients_work_at_every_node() {
    let clients = tokio::task::spawn_blocking(Client::available)
        .await
        .expect("the task finishes");
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    for client in &clients {
        for node in 0..cluster.len() {
            client.check(&cluster, node, "all", None).await;
        }
    }

    cluster.client().put("kept", b"kept").await.expect("a put");
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    let others = (0..cluster.len()).filter(|node| *node != leader);
    for is_patient in [true, false] {
        if !is_patient {
            cluster.wait_for_new_leader(leader).await;
        }
        for client in clients.iter().filter(|client| client.is_patient == is_patient) {
            for node in others.clone() {
                client.check(&cluster, node, "on", Some("kept")).await;
            }
        }
    }
}

#[tokio::test]
async fn hvac_passes_its_own_tests() {
    let Some(folder) = install("hvac-tests") else {
        return;
    };
    let cluster = TestCluster::builder().nodes(3).with_shamir_seal().launch();
    let shares = cluster.unseal().await;
    let mut tests = Command::new(folder.join("bin/python"));
    tests
        .arg(interop("vault-hvac/own_tests.py"))
        .env("CONCLAVE_UNSEAL_KEYS", serde_json::json!(shares).to_string())
        .env("PYTHONPATH", folder);
    run_at("hvac's own tests", &cluster, 0, tests).await;
}

/// The official Vault CLI on a new cluster: first the operator commands, then the everyday ones.
#[tokio::test]
async fn the_vault_cli_works() {
    let Some(program) = install("vault-server") else {
        return;
    };
    let cluster = TestCluster::builder().nodes(3).with_shamir_seal().launch();
    for script in ["try_operator.py", "try_vault.py"] {
        let mut command = Command::new("python3");
        command
            .arg(interop("vault-command").join(script))
            .arg(&program)
            .args((0..cluster.len()).map(|node| cluster.api(node)));
        run_at(script, &cluster, 0, command).await;
    }
}

/// Terraform and External Secrets, which are built on these clients.
#[tokio::test]
#[ignore = "it builds large programs: make clients"]
async fn programs_that_use_vault_work() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    for (node, module) in [(1, "external-secrets"), (2, "terraform")] {
        let mut tests = Command::new("go");
        // The Terraform tests need verbose output.
        tests
            .args(["test", "-v", "-count=1", "."])
            .current_dir(interop(module));
        run_at(module, &cluster, node, tests).await;
    }
}

/// A program in `tests/interop` that exercises one client library.
struct Client {
    name: &'static str,
    program: PathBuf,
    arguments: Vec<PathBuf>,
    /// Whether the client retries until a new leader is elected.
    is_patient: bool,
}

impl Client {
    /// The clients that can run on this host. The others are skipped.
    fn available() -> Vec<Self> {
        let mut clients = Vec::new();
        if let Some(module) = GoModule::find("vault-go", "OpenBao's and HashiCorp's clients for Go") {
            for (name, arguments) in [
                ("openbao-go", [].as_slice()),
                ("hashicorp-go", &["-modfile=hashicorp.mod", "-tags=hashicorp"]),
            ] {
                clients.push(Self {
                    is_patient: true,
                    ..Self::new(name, module.compile_tests(name, arguments), None)
                });
            }
        }
        if has_python_module("hvac") {
            clients.push(Self::new("hvac", "python3".into(), Some("vault-hvac/check.py")));
        } else {
            skip("Vault's client for Python: it needs python3 and hvac (pip install hvac)");
        }
        if interop("vault-node/node_modules/node-vault").exists() {
            clients.push(Self::new(
                "node-vault",
                "node".into(),
                Some("vault-node/check.mjs"),
            ));
        } else {
            skip("Vault's client for Node.js: it needs node, and `npm ci` in tests/interop/vault-node");
        }
        clients.push(Self::new("vaultrs", compile_vault_rust(), None));
        clients
    }

    fn new(name: &'static str, program: PathBuf, script: Option<&str>) -> Self {
        Self {
            name,
            program,
            arguments: script.map(interop).into_iter().collect(),
            is_patient: false,
        }
    }

    /// Runs the program against a node, with unique secret names. `existing_secret` names a secret written before the
    /// failover.
    async fn check(&self, cluster: &TestCluster, node: usize, run: &str, existing_secret: Option<&str>) {
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .env("CONCLAVE_INTEROP_PREFIX", format!("{run}-{}-{node}/", self.name))
            .env("CONCLAVE_INTEROP_KEPT", existing_secret.unwrap_or_default());
        run_at(self.name, cluster, node, command).await;
    }
}

/// Runs a program with the variables that Vault's clients read.
async fn run_at(name: &str, cluster: &TestCluster, node: usize, mut program: Command) {
    let token = cluster.layout().root_token().expect("a root token");
    program
        .env("VAULT_ADDR", cluster.api(node))
        .env("VAULT_CACERT", cluster.layout().ca_certificate())
        .env("VAULT_TOKEN", token.as_str());
    run(&format!("{name} at node {node}"), program).await;
}

/// A client that runs in `home`. It inherits no variables, so that the user's own addresses and credentials are not used.
fn client_command(program: &Path, home: &Path, cluster: &TestCluster, node: usize, token: &str) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(home)
        .env_clear()
        .env("HOME", home)
        .env("VAULT_ADDR", cluster.api(node))
        .env("VAULT_CACERT", cluster.layout().ca_certificate())
        .env("VAULT_TOKEN", token);
    command
}

/// Runs an installation script, and returns the path that it prints.
fn install(name: &str) -> Option<PathBuf> {
    install_blocking(name).map(PathBuf::from)
}

/// Builds the vaultrs program, which has its own workspace to keep its dependencies out of the product's.
fn compile_vault_rust() -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("vault-rust");
    let built = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--quiet", "--locked", "--manifest-path"])
        .arg(interop("vault-rust/Cargo.toml"))
        .arg("--target-dir")
        .arg(&target)
        .output();
    assert_succeeded("building vaultrs", &built.expect("cargo runs"));
    target.join("debug/vault-rust")
}
