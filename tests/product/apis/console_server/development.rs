//! The link that `conclave dev` prints, and `conclave dev --demo`.

use super::texts;
use crate::tools::dev_mode::DevProcess;
use conclave_client::Settings;
use conclave_dev::DevClusterInfo;
use conclave_testkit::{BINARY, TIMEOUT, setec::send};
use serde_json::{Value, json};
use std::process::Command;

#[tokio::test]
async fn the_link_logs_in_once_to_a_cluster_with_demo_data() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let directory = directory.path().join("dev");
    let mut dev = DevProcess::start(&directory, &["--nodes", "1", "--demo"]);
    let cluster: DevClusterInfo = serde_json::from_str(&dev.line().await).expect("an announcement");
    let api = cluster.nodes[0].api.clone();
    let settings = Settings {
        addresses: vec![api.clone()],
        authority: cluster.ca.clone(),
        identity: None,
        timeout: TIMEOUT,
    };
    let http = reqwest::Client::builder()
        .no_proxy()
        .tls_backend_preconfigured(settings.tls().expect("TLS"));
    let http = http.build().expect("a client");
    let post = |path: &str| http.post(format!("{api}/{path}")).header("origin", &api);
    let unwrap = |link: &str| {
        let code = link
            .trim()
            .strip_prefix(&format!("{api}/ui/#code="))
            .expect("a link to the console");
        send(post("v1/sys/wrapping/unwrap").header("x-vault-token", code))
    };
    let dev_command = |arguments: &[&str]| {
        let output = Command::new(*BINARY)
            .arg("dev")
            .args(arguments)
            .arg("--data-dir")
            .arg(&directory)
            .output();
        output.expect("it runs")
    };

    // A page is not `dev`, although it connects from loopback without a certificate.
    send(post("conclave/v1/store/list")).await.expect(401);
    let link = cluster.console_link.as_deref().expect("a link");
    let unwrapped = unwrap(link).await.expect(200).json();
    unwrap(link).await.expect(400);
    unwrap(&String::from_utf8_lossy(&dev_command(&["link"]).stdout))
        .await
        .expect(200);
    let token = unwrapped["data"]["token"].as_str().expect("a token");
    let created = send(post("conclave/v1/session/create").header("x-vault-token", token))
        .await
        .expect(200);
    let cookie = created.header("set-cookie").split(';').next().expect("a cookie");
    let secret = created.json()["secret"].as_str().expect("a secret").to_owned();
    let call = |route: &str, body: Value| {
        let request = post(&format!("conclave/v1/{route}")).header("cookie", cookie);
        send(
            request
                .header(super::SESSION_HEADER, &secret)
                .body(body.to_string()),
        )
    };

    let response = call("store/search", json!({"query": "prod gateway"}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        texts(&response["matches"], "path"),
        ["eu/shop/prod/gateway", "payments/prod/gateway"]
    );
    let database = call("store/info", json!({"secret": "prod/checkout/database"}))
        .await
        .expect(200)
        .json();
    assert_eq!(texts(&database["versions"], "author").len(), 4, "{database}");
    let denials = call(
        "audit/search",
        json!({"selection": {"identity": "user:linus", "outcome": "denied"}}),
    )
    .await;
    assert_eq!(texts(&denials.expect(200).json()["records"], "path").len(), 2);
    let key = http.get(format!("{api}/v1/transit/keys/orders"));
    let key = send(key.header("x-vault-token", token)).await.expect(200).json();
    assert_eq!(key["data"]["latest_version"], 3, "{key}");
    for (mount, count) in [("pki", 5), ("ssh", 3)] {
        let page = http.get(format!("{api}/v1/{mount}/inventory"));
        let page = send(page.header("x-vault-token", token)).await.expect(200).json();
        assert_eq!(
            texts(&page["data"]["certificates"], "role").len(),
            count,
            "{page}"
        );
    }
    // Approving needs an administrator.
    call("devices/approve", json!({"device": "build-3"}))
        .await
        .expect(200);
    let login = post("v1/auth/userpass/login/grace").body(r#"{"password":"demo"}"#);
    send(login).await.expect(200);

    // The session's own root token ends with it.
    let count_tokens = async || {
        let list = http
            .get(format!("{api}/v1/auth/token/accessors?list=true"))
            .header("x-vault-token", token);
        send(list).await.expect(200).json()["data"]["keys"]
            .as_array()
            .map_or(0, Vec::len)
    };
    let before = count_tokens().await;
    call("session/logout", json!({})).await.expect(200);
    assert_eq!(count_tokens().await, before - 1);

    dev.interrupt().await;
    let again = dev_command(&["--demo"]);
    assert!(
        String::from_utf8_lossy(&again.stderr).contains("--fresh"),
        "{again:?}"
    );
}
