//! The settings of a mount and of its roles, and who may change them.

use super::{
    Fixture, arn, assert_error,
    stub::{StubSts, http_response},
};
use conclave_testkit::{TestCluster, loopback::unique_address};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_validated_and_guarded() {
    let (cluster, sts) = (TestCluster::builder().nodes(1).launch(), StubSts::start().await);
    let fixture = Fixture::new(cluster, sts.client_config()).await;
    let web = arn("role/web");
    for (path, body, reason) in [
        ("role/a", json!({}), "at least one bound parameter"),
        (
            "role/a",
            json!({"bound_iam_principal_arn": "*web*"}),
            "must begin with arn:",
        ),
        (
            "role/a",
            json!({"bound_iam_principal_arn": vec![&web; 257]}),
            "more than 256",
        ),
        (
            "role/a",
            json!({"bound_iam_principal_arn": web}),
            "no AWS credentials",
        ),
        (
            "role/a",
            json!({"auth_type": "ec2", "bound_ami_id": "ami-1"}),
            "ec2 auth type",
        ),
        (
            "role/a",
            json!({"bound_iam_principal_arn": web, "inferred_entity_type": "ec2_instance"}),
            "inferred EC2",
        ),
        (
            "role/a",
            json!({"bound_iam_principal_arn": web, "bound_account_id": "1"}),
            "bound_account_id",
        ),
        ("role/a/tag", json!({}), "ec2 auth type"),
        ("config/tidy/roletag-denylist", json!({}), "ec2 auth type"),
        (
            "config/client",
            json!({"allowed_sts_header_values": "Transfer-Encoding"}),
            "cannot be allowed",
        ),
        (
            "config/client",
            json!({"iam_server_id_header_value": "a\nb"}),
            "printable",
        ),
        ("config/client", json!({"rotation_period": "1h"}), "not supported"),
        ("config/identity", json!({"iam_alias": "name"}), "iam_alias"),
        (
            "config/identity",
            json!({"iam_metadata": "default,client_arn"}),
            "iam_metadata",
        ),
        ("config/sts/1", json!({"sts_role": web}), "12 digits"),
        ("config/sts/222222222222", json!({}), "missing sts role"),
    ] {
        assert_error(fixture.post(path, body).await, 400, reason);
    }
    fixture.root.get("auth/aws/role/a").await.expect(404);
    let by_name = json!({"bound_iam_principal_arn": arn("role/team/web"), "resolve_aws_unique_ids": false});
    assert_error(fixture.post("role/a", by_name).await, 200, "leave out the path");

    // The import keeps both kinds of ID, without calling AWS.
    let rules = r#"path "auth/aws/*" { capabilities = ["create", "read", "update"] }"#;
    fixture.root.write_policy("writer", rules).await;
    let (writer, _) = fixture.root.create_token(json!({"policies": ["writer"]})).await;
    let imported =
        json!({"bound_iam_principal_arn": web, "bound_iam_principal_id": "AROAWEB", "role_id": "id-1"});
    assert_error(
        writer.post("auth/aws/role/web", imported.clone()).await,
        400,
        "sudo",
    );
    fixture.write("role/web", imported).await;
    let role = fixture.read("role/web").await;
    assert_eq!(
        (&role["role_id"], &role["bound_iam_principal_id"]),
        (&json!("id-1"), &json!(["AROAWEB"]))
    );
    writer.post("auth/aws/role/web", role.clone()).await.expect(204);
    assert_eq!(fixture.read("role/web").await, role);
    for (body, reason) in [
        (json!({"bound_iam_principal_id": "AROAOTHER"}), "sudo"),
        (json!({"role_id": "id-2"}), "cannot be changed"),
        (json!({"resolve_aws_unique_ids": false}), "from true to false"),
    ] {
        assert_error(writer.post("auth/aws/role/web", body).await, 400, reason);
    }

    // A writer cannot have the stored key sign requests for a server of their choice.
    assert_eq!(fixture.read("config/client").await["has_credentials"], false);
    fixture
        .write(
            "config/client",
            json!({"access_key": "AKIAEXAMPLE", "secret_key": "HIDDEN"}),
        )
        .await;
    let config = fixture.read("config/client").await;
    assert!(
        config["has_credentials"] == true && !config.to_string().contains("HIDDEN"),
        "{config}"
    );
    let other_endpoint = json!({"iam_endpoint": format!("{}/other", sts.url)});
    assert_error(
        writer.post("auth/aws/config/client", other_endpoint).await,
        400,
        "secret_key again",
    );
    assert_eq!(sts.take_requests(), [""; 0]);

    // A lookup that fails stores nothing.
    sts.respond_with(http_response("503 Unavailable", ""));
    fixture
        .write(
            "config/client",
            json!({"max_retries": 1, "sts_region": "cn-northwest-1"}),
        )
        .await;
    assert_error(
        fixture
            .post("role/new", json!({"bound_iam_principal_arn": web}))
            .await,
        424,
        "GetRole",
    );
    let requests = sts.take_requests();
    assert!(
        requests.len() == 2 && requests[0].contains("/cn-north-1/iam/"),
        "{requests:?}"
    );
    fixture.root.get("auth/aws/role/new").await.expect(404);

    an_update_does_not_bring_a_deleted_role_back(&fixture).await;

    // Updates that a deletion overtakes do not create the configuration again.
    let path = "auth/aws/config/client";
    let rules = format!(r#"path "{path}" {{ capabilities = ["update"] }}"#);
    fixture.root.write_policy("configurer", &rules).await;
    let (updater, _) = fixture
        .root
        .create_token(json!({"policies": ["configurer"]}))
        .await;
    let update = |retries: u64| {
        let mut config = sts.client_config();
        config["max_retries"] = json!(retries);
        updater.post(path, config)
    };
    for _ in 0..5 {
        let (_, deletion, _, _) = tokio::join!(update(1), fixture.root.delete(path), update(2), update(3));
        deletion.expect(204);
        fixture.root.get(path).await.expect(404);
        fixture.write("config/client", sts.client_config()).await;
    }

    fixture.root.delete("auth/aws/config/client").await.expect(204);
    fixture.root.get("auth/aws/config/client").await.expect(404);
    fixture.write("config/client", sts.client_config()).await;
    assert_eq!(fixture.read("config/client").await["secret_key_set"], false);
}

/// The role `web` is deleted while its update waits for IAM.
async fn an_update_does_not_bring_a_deleted_role_back(fixture: &Fixture) {
    let (root, address, web) = (&fixture.root, unique_address(), arn("role/web"));
    let listener = TcpListener::bind(address).await.expect("a free port");
    let config = json!({"iam_endpoint": format!("http://{address}")});
    fixture.write("config/client", config).await;
    let rules = r#"path "auth/aws/role/web" { capabilities = ["update"] }"#;
    root.write_policy("updater", rules).await;
    let (updater, _) = root.create_token(json!({"policies": ["updater"]})).await;
    let body = format!(
        "<GetRoleResponse><GetRoleResult><Role><Arn>{web}</Arn><RoleId>AROAWEB</RoleId></Role></GetRoleResult></GetRoleResponse>"
    );
    let iam = async {
        while let Ok((mut stream, _)) = listener.accept().await {
            root.delete("auth/aws/role/web").await.expect(204);
            let response = http_response("200 OK\r\nConnection: close", &body);
            stream
                .write_all(response.as_bytes())
                .await
                .expect("the node waits");
            // Closing with an unread request would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    };
    tokio::select! {
        response = updater.post("auth/aws/role/web", json!({"bound_iam_principal_arn": web})) => response.expect(403),
        () = iam => panic!("IAM no longer accepts connections"),
    };
    root.get("auth/aws/role/web").await.expect(404);
}
