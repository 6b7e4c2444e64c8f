//! Scaleway's official SDKs, unmodified: on every node, after a failover, and without a quorum. Their
//! environment is controlled, so that they can only reach the local nodes.

use conclave_dev::ScalewayCredentials;
use conclave_testkit::{
    TestCluster,
    go::GoModule,
    programs::{assert_succeeded, interop, run},
    skip,
};
use futures::future::join_all;
use std::{env, fs, path::PathBuf, process::Command};

#[tokio::test]
async fn unmodified_sdks_work_at_every_node() {
    let sdks = tokio::task::spawn_blocking(Sdk::available)
        .await
        .expect("the task finishes");
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let access = cluster.scaleway().await;
    cluster.client().put("kept", b"kept").await.expect("a put");
    let check = async |cluster: &TestCluster, nodes: &[usize], stage: &str| {
        let runs = sdks
            .iter()
            .flat_map(|sdk| nodes.iter().map(move |node| (sdk, *node)));
        join_all(runs.map(|(sdk, node)| sdk.check(cluster, node, &access, stage))).await;
    };
    check(&cluster, &[0, 1, 2], "all").await;

    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    let next = cluster.wait_for_new_leader(leader).await;
    let last = 3 - leader - next;
    check(&cluster, &[next, last], "on").await;
    cluster.kill(next).await;
    check(&cluster, &[last], "alone").await;

    let busy = TestCluster::builder()
        .nodes(1)
        .setting("limits.requests_per_s_per_principal", "5")
        .start()
        .await;
    let access = busy.scaleway().await;
    join_all(sdks.iter().map(|sdk| sdk.check(&busy, 0, &access, "crowded"))).await;
}

/// Tests External Secrets, whose provider takes minutes to build.
#[tokio::test]
#[ignore = "it builds large programs: make clients"]
async fn programs_that_use_the_sdks_work() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let provider = Sdk {
        name: "external-secrets",
        program: GoModule::find("external-secrets", "External Secrets")
            .expect("Go is installed")
            .compile_tests("external-secrets-scaleway", &["./scaleway"]),
        script: None,
    };
    provider
        .check(&cluster, 0, &cluster.scaleway().await, "all")
        .await;
}

/// A program in `tests/interop` that exercises one SDK.
struct Sdk {
    name: &'static str,
    program: PathBuf,
    script: Option<PathBuf>,
}

impl Sdk {
    /// The SDKs that can run on this host. The others are skipped.
    fn available() -> Vec<Self> {
        let mut sdks = Vec::new();
        if let Some(module) = GoModule::find("scaleway-go", "Scaleway's SDK for Go") {
            sdks.push(Self {
                name: "go",
                program: module.compile_tests("scaleway-go", &[]),
                script: None,
            });
        }
        // Find the real interpreter, because a shim on PATH may depend on the home directory.
        let output = Command::new("python3")
            .args(["-c", "import scaleway, sys; print(sys.executable)"])
            .output();
        match output {
            Ok(output) if output.status.success() => sdks.push(Self {
                name: "python",
                program: assert_succeeded("python3", &output).trim_end().into(),
                script: Some(interop("scaleway-python/sdk.py")),
            }),
            _ => skip("Scaleway's SDK for Python: it needs python3 and scaleway (pip install scaleway)"),
        }
        if interop("scaleway-node/node_modules/@scaleway").exists() {
            sdks.push(Self {
                name: "node",
                program: "node".into(),
                script: Some(interop("scaleway-node/sdk.mjs")),
            });
        } else {
            skip("Scaleway's SDK for Node.js: it needs node, and `npm ci` in tests/interop/scaleway-node");
        }
        sdks
    }

    /// Runs the program against a node, with unique secret names. The stages `alone` and `crowded` only check
    /// the node's errors; the others run everything.
    async fn check(&self, cluster: &TestCluster, node: usize, access: &ScalewayCredentials, stage: &str) {
        let home = cluster.path().join("home-of-sdks");
        fs::create_dir_all(&home).expect("a directory");
        let configuration = home.join("empty.yaml");
        fs::write(&configuration, "").expect("a file");
        let mut program = Command::new(&self.program);
        program.args(&self.script);
        for (name, _) in env::vars_os() {
            let name = name.to_string_lossy();
            if ["SCW_", "SCALEWAY_", "AWS_"]
                .iter()
                .any(|start| name.starts_with(start))
            {
                program.env_remove(&*name);
            }
        }
        for authority in ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"] {
            program.env(authority, cluster.layout().ca_certificate());
        }
        program
            .env("HOME", &home)
            .env("XDG_CONFIG_HOME", &home)
            .env("SCW_CONFIG_PATH", &configuration)
            .env("SCW_API_URL", cluster.api(node))
            .env("SCW_ACCESS_KEY", &access.access_key)
            .env("SCW_SECRET_KEY", &access.secret_key)
            .env("SCW_DEFAULT_PROJECT_ID", &access.project_id)
            .env("SCW_DEFAULT_REGION", &access.region)
            .env("CONCLAVE_INTEROP_READER", &access.read_only_secret_key)
            .env("CONCLAVE_INTEROP_PREFIX", format!("{stage}-{}-{node}", self.name))
            .env("CONCLAVE_INTEROP_STAGE", stage);
        run(&format!("{} at node {node}, {stage}", self.name), program).await;
    }
}
