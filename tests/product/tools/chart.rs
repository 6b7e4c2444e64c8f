//! The Helm chart: its manifests are valid Kubernetes objects, nodes accept the configuration in them, and
//! the leader's pod is labelled.

use crate::commands::init::{AWS_KEYS, KMS_KEY, Workstation};
use conclave_testkit::{
    BINARY, TIMEOUT, TestCluster,
    go::GoModule,
    programs::assert_succeeded,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tokio::{sync::mpsc, time::timeout};

fn deployment(path: &str) -> PathBuf {
    conclave_testkit::repository().join("deployment").join(path)
}

#[tokio::test]
async fn the_chart_renders_valid_manifests_and_node_configuration() {
    let Some(module) = GoModule::find("helm-chart", "rendering the Helm chart") else {
        return;
    };
    let folder = tempfile::tempdir().expect("a directory");
    let mut environment = Command::new("true");
    environment.env("CONFIGURATIONS", folder.path());
    let tried = module.go(&environment, &["test", "-count=1", "./..."]).await;
    assert_succeeded("the chart", &tried);

    // Create the keys as docs/reference/installation.md describes.
    let program = Path::new(*BINARY).parent().expect("a directory");
    let path = env::join_paths(
        [program.to_owned()]
            .into_iter()
            .chain(env::split_paths(&env::var_os("PATH").expect("a path"))),
    );
    let mut make_keys = Command::new(deployment("make-keys"));
    make_keys
        .arg(folder.path().join("keys"))
        .env("PATH", path.expect("a path"))
        .env("NODES", "conclave-0 conclave-1 conclave-2")
        .env("HOSTS", "conclave.secrets.svc");
    assert_succeeded("make-keys", &make_keys.output().expect("it runs"));
    // A second run renews the nodes' certificates, issues no further operator certificate, and names only paths that exist.
    let certificates = || {
        ["conclave-0/node.pem", "client/client.pem"]
            .map(|file| fs::read(folder.path().join("keys").join(file)).expect("a certificate"))
    };
    let [node, operator] = certificates();
    let renewed = make_keys.output().expect("it runs");
    assert_succeeded("make-keys", &renewed);
    let [renewed_node, renewed_operator] = certificates();
    assert!(node != renewed_node && operator == renewed_operator);
    for line in String::from_utf8_lossy(&renewed.stdout).lines() {
        assert!(
            line.split_once(": ")
                .is_some_and(|(path, _)| Path::new(path).exists()),
            "{line}"
        );
    }
    let keys = folder.path().join("keys/conclave-1");
    for kind in [
        "beside-certificates",
        "secret",
        "shares",
        "cert-manager",
        "slots",
        "standby",
        "ingress",
    ] {
        let etc = folder.path().join(kind);
        if kind != "cert-manager" {
            copy(&keys, &etc.join("keys"));
        }
        copy(&keys, &etc.join("seal"));
        let checked = Command::new(*BINARY)
            .args(["config", "check", "--config"])
            .arg(etc.join("node.toml"))
            .env("CONCLAVE_NODE_NAME", "conclave-1")
            .env("AWS_ACCESS_KEY_ID", "unused")
            .env("AWS_SECRET_ACCESS_KEY", "unused")
            .env("CONCLAVE_DATA_DIR", folder.path().join("data"))
            .output();
        assert_succeeded(kind, &checked.expect("it runs"));
    }
}

#[tokio::test]
async fn the_chart_runs_with_the_values_and_secrets_from_init() {
    let Some(module) = GoModule::find("helm-chart", "rendering the Helm chart") else {
        return;
    };
    let workstation = Workstation::new();
    workstation.write("aws", AWS_KEYS);
    workstation.write("token", "s.dummy");
    let text = "no\"\n- {{ .Values }}: #'\\é😀";
    let no_storage = "--backups none --audit-archive none";
    let kinds = [
        (
            "awskms",
            format!(
                "--kms-key {KMS_KEY} --kms-endpoint http://127.0.0.1:1 --s3-endpoint http://127.0.0.1:1 \
                 --aws-credentials-file aws --backups s3://acme/b --audit-archive s3://acme/$(HOME)"
            ),
        ),
        (
            "transit",
            format!(
                "--transit-address https://127.0.0.1:1 --transit-key 123 --transit-token-file token {no_storage}"
            ),
        ),
        (
            "command",
            format!("--seal-program /bin/true {no_storage} --seal-arg"),
        ),
        ("shares", format!("{no_storage} --set limits.connections=2000")),
        (
            "file",
            format!("{no_storage} --proxy-passthrough-addresses 10.0.0.5"),
        ),
    ];
    for (kind, answers) in &kinds {
        let mut init = workstation.command(&format!(
            "init --name no --context {kind} --dir {kind} --kubernetes secrets --image registry.example.org/conclave \
             --public-address secrets.example.org --seal {kind} {answers}"
        ));
        init.args((*kind == "command").then_some(text));
        assert_succeeded(kind, &init.output().expect("it runs"));
    }
    let shared_files = || {
        ["values", "credentials"]
            .map(|name| fs::read(workstation.path(&format!("file/helm/{name}.yaml"))).expect(name))
    };
    let before = shared_files();
    for (arguments, next) in [
        ("renew", "rollout restart statefulset/conclave"),
        ("replace conclave-2", "delete pvc/data-conclave-2 pod/conclave-2"),
        ("add --nodes 5", "--set nodes=5"),
        ("remove conclave-3 conclave-4", "--set nodes=3,fewerNodes=true"),
    ] {
        let output = workstation.succeed(&format!("init {arguments} --dir file"));
        assert!(output.contains(next), "{output}");
    }
    assert!(before == shared_files());

    let directories = env::join_paths(kinds.iter().map(|(kind, _)| workstation.path(kind)));
    let mut environment = Command::new("true");
    environment.env("INIT_DIRECTORIES", directories.expect("paths"));
    let rendering = module
        .go(&environment, &["test", "-count=1", "-run=FromInit", "./..."])
        .await;
    assert_succeeded("the chart", &rendering);
    let read = |name: &str| fs::read_to_string(workstation.path(name)).expect(name);
    for (kind, _) in &kinds {
        let variables: BTreeMap<String, String> =
            serde_json::from_str(&read(&format!("{kind}/pod/variables.json"))).expect("JSON");
        let mut check = workstation.command(&format!("config check --config {kind}/pod/node.toml"));
        let output = check
            .envs(variables)
            .env("CONCLAVE_NODE_NAME", "conclave-2")
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .output();
        let output = output.expect("it runs");
        let report = assert_succeeded(kind, &output) + &String::from_utf8_lossy(&output.stderr);
        let mut warnings = report.lines().filter(|line| line.contains("warning:"));
        let is_expected = |line: &str| line.contains("same file system");
        assert!(warnings.all(is_expected), "{kind}: {report}");
    }
    let config: toml::Value = toml::from_str(&read("command/pod/node.toml")).expect("TOML");
    assert_eq!(config["seal"]["command"]["main"]["args"][0].as_str(), Some(text));
    assert_eq!(config["cluster_name"].as_str(), Some("no"));
    assert!(read("awskms/helm/values.yaml").contains("s3://acme/$$(HOME)"));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a directory");
    for file in fs::read_dir(from).expect("it exists") {
        let file = file.expect("a file");
        fs::copy(file.path(), to.join(file.file_name())).expect("it is copied");
    }
}

#[tokio::test]
async fn the_pod_of_the_leader_has_its_label() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let (label_sender, mut labels) = mpsc::unbounded_channel();
    let kubernetes = MockProviderServer::start_with_tls(move |question: ProviderRequest| {
        let label_sender = label_sender.clone();
        async move {
            assert_eq!(question.authorization, "Bearer a-token");
            assert_eq!(
                (question.method.as_str(), question.path.as_str()),
                ("PATCH", "/api/v1/namespaces/secrets/pods/n/status")
            );
            label_sender
                .send(question.body)
                .expect("the test is still running");
            Reply::of("{}")
        }
    });
    let kubernetes = kubernetes.await;
    let account = tempfile::tempdir().expect("a directory");
    for (file, text) in [
        ("ca.crt", &*kubernetes.authority),
        ("token", "a-token\n"),
        ("namespace", "secrets"),
    ] {
        fs::write(account.path().join(file), text).expect("a file");
    }
    let leader = cluster.leader().await;
    for (node, role) in [(leader, "leader"), ((leader + 1) % 3, "follower")] {
        let mut command = cluster.command_as(None);
        command
            .args([
                "kubernetes",
                "label-leader",
                "--pod",
                "n",
                "--kubernetes",
                &kubernetes.url,
                "--account-dir",
            ])
            .arg(account.path())
            .env("CONCLAVE_ADDRESSES", cluster.api(node))
            .stderr(Stdio::null());
        let mut labelling = command.spawn().expect("it runs");
        let label = timeout(TIMEOUT, labels.recv()).await.expect("it is labelled");
        let expected = format!(r#"{{"metadata":{{"labels":{{"conclave/role":"{role}"}}}}}}"#);
        assert_eq!(label, Some(expected));
        // Kubernetes stops the sidecar with SIGTERM, and would wait 30 s if it ignored that.
        let process = Pid::from_raw(labelling.id() as i32).expect("a process ID");
        kill_process(process, Signal::TERM).expect("the signal is sent");
        let ended = tokio::task::spawn_blocking(move || labelling.wait()).await;
        assert!(ended.expect("the task finishes").expect("it finishes").success());
    }
}
