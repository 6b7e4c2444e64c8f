//! Sends the same requests to a real Vault 2.0 and to Conclave. Both use the same moto.

// The import's tests include it too, and its items are private to the including module.
#[allow(dead_code, clippy::duplicate_mod)]
#[path = "../../product/commands/import_all/clients/server.rs"]
mod server;

use super::{
    Fixture, arn,
    moto::policy,
    signer::{SERVER_ID, StsRequest},
};
use serde_json::{Value, json};
use server::{Api, VaultServer};

/// What only Conclave returns, and what is random.
const OWN_FIELDS: [&str; 4] = [
    "has_credentials",
    "secret_key_set",
    "token_strictly_bind_ip",
    "role_id",
];

fn comparable(mut data: Value) -> Value {
    if let Some(fields) = data.as_object_mut() {
        fields.retain(|name, _| !OWN_FIELDS.contains(&name.as_str()));
    }
    data
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real Vault: make references"]
async fn reads_and_logins_are_those_of_vault() {
    let Some((fixture, moto)) = Fixture::with_moto().await else {
        return;
    };
    let Some(vault) = VaultServer::start(&fixture.cluster).await else {
        return;
    };
    vault.root.write("sys/auth/aws", json!({"type": "aws"})).await;
    vault
        .root
        .write("auth/aws/config/client", moto.client_config().await)
        .await;
    let servers = [vault.root.clone(), Api::of_cluster(&fixture.cluster)];
    let web = moto
        .assume_role(&moto.create_role("web", "/prod/").await, "i-1")
        .await;
    let alice = moto
        .create_user("Alice", &policy(&["sts:GetCallerIdentity"]))
        .await;

    let bound = |resource: &str, resolves: bool| json!({"bound_iam_principal_arn": arn(resource), "resolve_aws_unique_ids": resolves});
    let writes = [
        (
            "config/client",
            json!({"iam_server_id_header_value": "ours", "allowed_sts_header_values": "x-amz-extra", "max_retries": 2}),
        ),
        ("config/identity", json!({})),
        (
            "config/identity",
            json!({"iam_alias": "unique_id", "iam_metadata": "client_user_id,canonical_arn,client_arn", "ec2_metadata": null}),
        ),
        (
            "config/sts/222222222222",
            json!({"sts_role": "arn:aws:iam::222222222222:role/reader", "external_id": "a"}),
        ),
        ("role/web", bound("role/web", true)),
        (
            "role/web",
            json!({"policies": "b,a", "ttl": "1h", "token_max_ttl": "2h"}),
        ),
        ("role/web", json!({"resolve_aws_unique_ids": false})),
        ("role/Alice", bound("user/Alice", false)),
        ("role/case", bound("user/alice", false)),
        ("role/with-path", bound("role/prod/web", false)),
        ("role/account", bound("*", true)),
        ("role/path", bound("role/prod/*", true)),
        ("role/name", bound("role/web*", true)),
        ("role/missing", bound("role/missing", true)),
        ("role/empty", json!({})),
    ];
    for (path, body) in &writes {
        let (path, mut outcomes) = (format!("auth/aws/{path}"), Vec::new());
        for server in &servers {
            let is_accepted = server.call("POST", &path, body.clone()).await.status < 300;
            let read = server.call("GET", &path, Value::Null).await;
            outcomes.push((is_accepted, read.status, comparable(read.json()["data"].take())));
        }
        assert_eq!(outcomes[0], outcomes[1], "{path} {body}");
    }
    for path in ["role", "roles", "config/sts"].map(|path| format!("auth/aws/{path}?list=true")) {
        assert_eq!(
            servers[0].read(&path).await,
            servers[1].read(&path).await,
            "{path}"
        );
    }

    let mut accepted_logins = 0;
    for role in [
        "",
        "web",
        "alice",
        "case",
        "with-path",
        "account",
        "path",
        "name",
        "missing",
    ] {
        for (key, server_id) in [(&web, "ours"), (&alice, "ours"), (&web, "theirs")] {
            let (body, mut outcomes) = (
                StsRequest::new()
                    .with(SERVER_ID, server_id)
                    .signed(key)
                    .login(role),
                Vec::new(),
            );
            for server in &servers {
                let response = server
                    .with_token("")
                    .call("POST", "auth/aws/login", body.clone())
                    .await;
                let auth = response.json()["auth"].take();
                let mut display_name = Value::Null;
                if let Some(token) = auth["client_token"].as_str() {
                    display_name =
                        server.with_token(token).read("auth/token/lookup-self").await["display_name"].take();
                }
                let metadata = comparable(auth["metadata"].clone());
                outcomes.push(json!([
                    response.status,
                    auth["policies"],
                    auth["lease_duration"],
                    metadata,
                    display_name
                ]));
            }
            assert_eq!(outcomes[0], outcomes[1], "{role} {server_id}");
            accepted_logins += usize::from(outcomes[0][0] == 200);
        }
    }
    assert_eq!(accepted_logins, 7);
}
