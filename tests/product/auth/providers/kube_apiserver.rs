//! JWT and Kubernetes logins with a real kube-apiserver and etcd on loopback.
//!
//! The programs are taken from `PATH`, or from where `scripts/install-kubernetes-deps` installs them.

use conclave_client::Settings;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    loopback::unique_address,
    providers::{alias_metadata, assert_error, ca, enable, issue, login, params},
    setec::{TestResponse, send},
    skip,
    vault::Vault,
};
use rcgen::KeyPair;
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
};
use tokio::process::{Child, Command};

const ADMIN_TOKEN: &str = "admin-token";
const ACCOUNTS: &str = "/api/v1/namespaces/live/serviceaccounts";

#[tokio::test]
#[ignore = "needs kube-apiserver and etcd"]
async fn service_accounts_of_a_real_api_server_log_in() {
    let (Some(etcd), Some(apiserver)) = (find_program("etcd"), find_program("kube-apiserver")) else {
        return skip("kube-apiserver and etcd are missing: run scripts/install-kubernetes-deps");
    };
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let api = ApiServer::start(&etcd, &apiserver, &cluster.path().join("kubernetes")).await;
    api.create(
        "/api/v1/namespaces",
        json!({"metadata": {"name": "live", "labels": {"team": "blue"}}}),
    )
    .await;
    let annotations = json!({"vault.hashicorp.com/alias-metadata-tier": "frontend"});
    api.create(
        ACCOUNTS,
        json!({"metadata": {"name": "web", "annotations": annotations}}),
    )
    .await;
    api.create(ACCOUNTS, json!({"metadata": {"name": "other"}})).await;
    let (web, other) = (api.token("web").await, api.token("other").await);

    api.allow_anonymous_discovery().await;
    enable(&root, "jwt").await;
    for config in [
        json!({"oidc_discovery_url": api.url, "oidc_discovery_ca_pem": api.ca_pem}),
        json!({"jwks_url": format!("{}/openid/v1/jwks", api.url), "jwks_ca_pem": api.ca_pem}),
    ] {
        root.post("auth/jwt/config", config).await.expect(204);
        let metadata = alias_metadata(&root, login(&root, "jwt", &format!("{web}\n")).await).await;
        assert_eq!(metadata["role"], "web");
    }

    enable(&root, "kubernetes").await;
    let config = json!({
        "kubernetes_host": api.url, "kubernetes_ca_cert": api.ca_pem, "token_reviewer_jwt": ADMIN_TOKEN,
        "disable_local_ca_jwt": true, "use_annotations_as_alias_metadata": true,
    });
    root.post("auth/kubernetes/config", config).await.expect(204);
    let metadata = alias_metadata(&root, login(&root, "kubernetes", &web).await).await;
    assert_eq!(
        (&metadata["service_account_name"], &metadata["tier"]),
        (&json!("web"), &json!("frontend"))
    );
    assert_error(
        &login(&root, "kubernetes", &other).await,
        403,
        "name not authorized",
    );

    for (team, status) in [("red", 403), ("blue", 200)] {
        let role = json!({
            "bound_service_account_namespaces": [],
            "bound_service_account_namespace_selector": json!({"matchLabels": {"team": team}}).to_string(),
        });
        root.post("auth/kubernetes/role/web", role).await.expect(204);
        login(&root, "kubernetes", &web).await.expect(status);
    }

    // The API server caches a successful review for some seconds, so this needs a token that it has not seen.
    let unused = api.token("web").await;
    send(api.request(Method::DELETE, &format!("{ACCOUNTS}/web")))
        .await
        .expect(200);
    assert_error(
        &login(&root, "kubernetes", &unused).await,
        403,
        "permission denied",
    );
}

fn find_program(name: &str) -> Option<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".cache")));
    let installed = cache
        .and_then(|cache| fs::read_dir(cache.join("conclave")).ok())
        .into_iter()
        .flatten()
        .flatten();
    let installed = installed.filter(|entry| entry.file_name().to_string_lossy().starts_with("kubernetes-"));
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = installed
        .map(|entry| entry.path().join("bin"))
        .chain(env::split_paths(&path));
    directories
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
}

/// Both processes are killed when this is dropped.
struct ApiServer {
    url: String,
    ca_pem: String,
    http: reqwest::Client,
    _processes: [Child; 2],
}

impl ApiServer {
    async fn start(etcd: &Path, apiserver: &Path, directory: &Path) -> Self {
        fs::create_dir(directory).expect("a directory");
        let address = unique_address();
        let (url, ca) = (format!("https://{address}"), ca("kubernetes"));
        let mut server_params = params("kube-apiserver");
        server_params.subject_alt_names = vec![rcgen::SanType::IpAddress(address.ip())];
        let (certificate, key) = issue(&ca, &server_params);
        let signing_key = KeyPair::generate().expect("a key");
        for (name, content) in [
            ("ca.pem", ca.pem()),
            ("server.pem", certificate.pem()),
            ("server.key", key.serialize_pem()),
            ("accounts.key", signing_key.serialize_pem()),
            ("accounts.pub", signing_key.public_key_pem()),
            (
                "tokens.csv",
                format!("{ADMIN_TOKEN},admin,admin,system:masters\n"),
            ),
        ] {
            fs::write(directory.join(name), content).expect("a file");
        }
        let spawn = |program: &Path, log: &str, arguments: String| {
            let log = File::create(directory.join(log)).expect("a log");
            let mut command = Command::new(program);
            command
                .args(arguments.split_whitespace())
                .current_dir(directory)
                .stderr(log)
                .kill_on_drop(true);
            command.env("NO_PROXY", "*").spawn().expect("it starts")
        };
        let (clients, peers) = (unique_address(), unique_address());
        let etcd_arguments = format!(
            "--data-dir etcd --unsafe-no-fsync --listen-client-urls http://{clients} --advertise-client-urls \
             http://{clients} --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{peers} \
             --initial-cluster default=http://{peers}"
        );
        let (ip, port) = (address.ip(), address.port());
        let apiserver_arguments = format!(
            "--etcd-servers http://{clients} --bind-address {ip} --advertise-address {ip} --secure-port {port} \
             --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC \
             --token-auth-file tokens.csv --tls-cert-file server.pem --tls-private-key-file server.key \
             --service-account-issuer {url} --service-account-key-file accounts.pub \
             --service-account-signing-key-file accounts.key"
        );
        let processes = [
            spawn(etcd, "etcd.log", etcd_arguments),
            spawn(apiserver, "apiserver.log", apiserver_arguments),
        ];
        let trust = Settings {
            addresses: Vec::new(),
            authority: directory.join("ca.pem"),
            identity: None,
            timeout: TIMEOUT,
        };
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(trust.tls().expect("the CA"))
            .no_proxy()
            .timeout(TIMEOUT);
        let server = Self {
            url,
            ca_pem: ca.pem(),
            http: http.build().expect("a client"),
            _processes: processes,
        };
        eventually("kube-apiserver is ready", TIMEOUT * 3, async || {
            let ready = server
                .request(Method::GET, "/readyz")
                .send()
                .await
                .and_then(reqwest::Response::error_for_status);
            let log = || fs::read_to_string(directory.join("apiserver.log")).unwrap_or_default();
            ready.map(drop).map_err(|error| format!("{error}\n{}", log()))
        })
        .await;
        server
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.http
            .request(method, format!("{}{path}", self.url))
            .bearer_auth(ADMIN_TOKEN)
    }

    async fn create(&self, path: &str, object: Value) -> TestResponse {
        send(self.request(Method::POST, path).json(&object))
            .await
            .expect(201)
    }

    async fn token(&self, account: &str) -> String {
        let request = json!({"spec": {"audiences": ["conclave"]}});
        let created = self
            .create(&format!("{ACCOUNTS}/{account}/token"), request)
            .await
            .json();
        created["status"]["token"].as_str().expect("a token").to_owned()
    }

    /// A JWT mount fetches the keys without a credential.
    async fn allow_anonymous_discovery(&self) {
        let group = "rbac.authorization.k8s.io";
        let binding = json!({
            "metadata": {"name": "anonymous-discovery"},
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "system:service-account-issuer-discovery"},
            "subjects": [{"apiGroup": group, "kind": "Group", "name": "system:unauthenticated"}],
        });
        self.create(&format!("/apis/{group}/v1/clusterrolebindings"), binding)
            .await;
        eventually("the binding is in effect", TIMEOUT, async || {
            let keys = self.http.get(format!("{}/openid/v1/jwks", self.url)).send().await;
            keys.and_then(reqwest::Response::error_for_status)
                .map(drop)
                .map_err(|error| error.to_string())
        })
        .await;
    }
}
