//! Creation of API keys with `conclave keys`. Only operators can create one, and not one that could read more
//! than they can. Keys created with an API key have the same owner.

use conclave_testkit::{
    TestCluster,
    tailscale::{Tailnet, secret},
};
use serde_json::{Value, json};
use std::process::Output;

/// A principal with only the `operate` permission.
pub(super) const OPERATOR: &str = "uri:operator";

#[tokio::test]
async fn only_operators_create_api_keys() {
    super::run(1, check_api_key_creation).await;
}

async fn check_api_key_creation(cluster: &TestCluster, tailnet: &Tailnet) {
    let run = |who: &str, arguments: &[&str]| -> Output {
        let mut command = cluster.command_as(Some(&cluster.identity(who)));
        let command = command.args(["--json", "keys"]).args(arguments);
        command.output().expect("it runs")
    };
    for (who, arguments, code) in [
        ("uri:app", &["create-api", "--scope", "all:read"][..], 4),
        ("uri:app", &["create"], 4),
        ("uri:app", &["list"], 4),
        ("uri:app", &["delete", tailnet.key_id()], 4),
        // These keys would let the operator read secrets, or let others read them.
        (OPERATOR, &["create-api", "--scope", "all"], 4),
        (OPERATOR, &["create-api", "--scope", "secrets"], 4),
        (OPERATOR, &["create", "--tag", "tag:ci"], 4),
        (OPERATOR, &["create"], 0),
        (OPERATOR, &["list"], 0),
        (OPERATOR, &["create-api"], 2),
        (OPERATOR, &["create-api", "--scope", "all:write"], 2),
    ] {
        let output = run(who, arguments);
        assert_eq!(
            output.status.code(),
            Some(code),
            "{who} {arguments:?}: {output:?}"
        );
        assert!(!String::from_utf8_lossy(&output.stderr).contains("tskey-"));
    }
    let output = run(OPERATOR, &["create", "--ttl", "91d"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("90 days"), "{stderr}");

    let output = run(OPERATOR, &["create-api", "--scope", "all:read"]);
    let key: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    tailnet.issued_secrets().add(secret(&key));
    let reader = tailnet.with(secret(&key));
    assert_eq!(owner_of(&reader).await, OPERATOR);
    let owner = owner_of(tailnet).await;
    assert!(!owner.is_empty());
    assert_eq!(tailnet.auth_key(json!({})).await["userId"], owner);
}

/// The owner of the client's API key.
async fn owner_of(holder: &Tailnet) -> String {
    let response = holder.get(&format!("tailnet/-/keys/{}", holder.key_id())).await;
    let key_view = response.expect(200).json();
    key_view["userId"].as_str().unwrap_or_default().to_owned()
}
