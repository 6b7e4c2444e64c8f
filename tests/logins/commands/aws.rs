//! AWS logins of the CLI. moto checks their signatures, and a mock on loopback stands for the sources of temporary keys.

use super::{Shell, assert_contains, one_node};
use crate::aws::moto::{Key, Moto, policy};
use conclave_testkit::{
    TIMEOUT, eventually,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use serde_json::json;
use std::{fs, future};

const ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";

pub(super) fn variables(key: &Key) -> String {
    let token = key.token.as_deref().unwrap_or_default();
    format!(
        "AWS_ACCESS_KEY_ID='{}' AWS_SECRET_ACCESS_KEY='{}' AWS_SESSION_TOKEN='{token}'",
        key.id, key.secret
    )
}

/// Serves `key` as STS, a container's endpoint and the instance metadata service do, each only to a request with its token.
async fn start_key_sources(key: &Key) -> MockProviderServer {
    let (id, secret, token) = (&key.id, &key.secret, key.token.as_ref().unwrap());
    let json = json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": secret, "Token": token});
    let xml = format!(
        "<AssumeRoleWithWebIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><AssumeRoleWithWebIdentityResult>\
         <Audience>sts</Audience><Credentials><SessionToken>{token}</SessionToken><SecretAccessKey>{secret}</SecretAccessKey>\
         <Expiration>2099-01-01T00:00:00Z</Expiration><AccessKeyId>{id}</AccessKeyId></Credentials>\
         </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
    );
    let denial = "<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>expired</Message></Error></ErrorResponse>";
    MockProviderServer::start(move |request: ProviderRequest| {
        let has_session = request
            .headers
            .get("x-aws-ec2-metadata-token")
            .is_some_and(|value| value == "session");
        future::ready(match (request.method.as_str(), request.path.as_str()) {
            ("POST", "/sts") if request.body.ends_with("&WebIdentityToken=a.b.c") => Reply::of(&xml),
            ("POST", "/sts") => Reply::with(400, denial),
            ("GET", "/container") if request.authorization == "pod-token" => Reply::of(&json),
            ("GET", "/garbage") => Reply::of("<html>"),
            ("PUT", "/latest/api/token") => Reply::of("session"),
            ("GET", ROLES_PATH) if has_session => Reply::of("web\n"),
            ("GET", path) if has_session && path.strip_prefix(ROLES_PATH) == Some("web") => Reply::of(&json),
            _ => Reply::with(401, ""),
        })
    })
    .await
}

#[tokio::test]
async fn each_source_of_keys_logs_in() {
    let ((cluster, root), Some(moto)) = tokio::join!(one_node(), Moto::start()) else {
        return;
    };
    let user_key = moto.create_user("ci", &policy(&["sts:GetCallerIdentity"])).await;
    let role_arn = moto.create_role("web", "/").await;
    let sources = start_key_sources(&moto.assume_role(&role_arn, "i-1").await).await;
    let mut config = moto.client_config().await;
    config["iam_server_id_header_value"] = json!("prod");
    let role = |arn: &str| json!({"bound_iam_principal_arn": arn, "token_policies": "app"});
    for (path, body) in [
        ("sys/auth/aws", json!({"type": "aws"})),
        ("auth/aws/config/client", config),
        ("auth/aws/role/web", role(&role_arn)),
        ("auth/aws/role/ci", role("arn:aws:iam::123456789012:user/ci")),
    ] {
        let response = root.post(path, body).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    let rules = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    root.write_policy("app", rules).await;
    root.put("app/A", json!({"value": "one"})).await;

    let (mut user, mut job) = (Shell::user(&cluster), Shell::like(&cluster.command_as(None)));
    let (url, keys) = (&sources.url, variables(&user_key));
    for shell in [&mut user, &mut job] {
        shell
            .variables
            .push(("AWS_EC2_METADATA_SERVICE_ENDPOINT".into(), url.into()));
    }
    let login = format!("{keys} conclave login --method aws");
    user.assert_fails(&format!("{login} --aws-server-id other"), 4, "--aws-server-id")
        .await;
    user.assert_fails(&format!("{login} --aws-region example.com/"), 2, "AWS region")
        .await;
    assert_contains(
        user.text(&format!("{login} --aws-server-id prod --aws-region eu-west-1"))
            .await,
        &["app"],
    );
    user.text(&format!("{keys} conclave login")).await;
    // Another server must not get a request that was signed for this one.
    let other_address = url.replace("http:", "https:");
    let script = format!(
        "conclave context set work --addresses {other_address} && {keys} conclave login --context work"
    );
    user.assert_fails(&script, 5, "exactly one token; nothing was sent")
        .await;

    let profile = |key: &Key| {
        let (id, secret) = (&key.id, &key.secret);
        format!("[ci]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n")
    };
    job.write(".aws/credentials", &profile(&user_key));
    job.write("jwt", "a.b.c\n");
    job.write("token", "pod-token\n");
    let run = "conclave run --method aws --aws-server-id prod --env A=app/A#value";
    let web = format!("AWS_ENDPOINT_URL_STS={url}/sts AWS_ROLE_ARN={role_arn} AWS_WEB_IDENTITY_TOKEN_FILE");
    let container = format!("AWS_CONTAINER_CREDENTIALS_FULL_URI={url}");
    for source in [
        "AWS_PROFILE=ci".to_owned(),
        format!("{web}=jwt"),
        format!("{container}/container AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token"),
        "AWS_EC2_METADATA_DISABLED=false".to_owned(),
    ] {
        assert_eq!(
            job.text(&format!("{source} {run} -- printenv A")).await,
            "one\n",
            "{source}"
        );
    }
    for (source, code, part) in [
        (String::new(), 2, "no AWS keys were found"),
        (format!("{web}=token"), 1, "InvalidIdentityToken: expired"),
        (format!("{container}/container"), 1, "401"),
        (format!("{container}/garbage"), 1, "unexpected format"),
    ] {
        job.assert_fails(&format!("{source} {run} -- true"), code, part)
            .await;
    }

    // A watch that has lost its token reads the keys again.
    let script = format!("exec {run} --aws-profile ci --watch -- sh -c 'echo $A >> values; exec sleep 600'");
    let _watch = job.command(&script).spawn().unwrap();
    let wait_for = async |expected: &str| {
        eventually("the program starts", TIMEOUT, async || {
            let values = fs::read_to_string(job.home.path().join("values")).unwrap_or_default();
            if values == expected { Ok(()) } else { Err(values) }
        })
        .await;
    };
    wait_for("one\n").await;
    job.write(".aws/credentials", &profile(&moto.create_key("ci").await));
    moto.iam(
        "DeleteAccessKey",
        &[("UserName", "ci"), ("AccessKeyId", &user_key.id)],
    )
    .await;
    root.post("sys/leases/revoke-prefix/auth/aws", json!({}))
        .await
        .expect(204);
    root.put("app/A", json!({"value": "two"})).await;
    wait_for("one\ntwo\n").await;
}
