//! Which principals a role admits, at login and at renewal.

use super::{
    ACCOUNT, Fixture, arn, assert_error,
    moto::{Key, Moto, policy},
    signer::login,
    text,
};
use conclave_testkit::{
    requests::{audit, metric},
    setec::send,
};
use serde_json::{Value, json};

const OTHER_ACCOUNT: &str = "222222222222";
const NOT_BOUND: &str = "does not belong to the role";

fn bound_to(arn: &str) -> Value {
    json!({"bound_iam_principal_arn": arn})
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_admit_exactly_their_principals() {
    let Some((fixture, moto)) = Fixture::with_moto().await else {
        return;
    };
    let web = moto
        .assume_role(&moto.create_role("web", "/prod/").await, "i-1")
        .await;
    a_recreated_role_is_another_principal(&fixture, &moto).await;
    wildcards_match_the_path_in_the_right_account(&fixture, &moto, &web).await;
    the_identity_settings_name_the_alias(&fixture, &web).await;
    a_renewal_checks_the_binding(&fixture, &web).await;
    the_key_is_rotated_and_moves_with_the_mount(&fixture, &moto, &web).await;
}

async fn a_recreated_role_is_another_principal(fixture: &Fixture, moto: &Moto) {
    let job_arn = moto.create_role("job", "/").await;
    let job = moto.assume_role(&job_arn, "first").await;
    fixture.write("role/job", bound_to(&job_arn)).await;
    fixture
        .write(
            "role/name",
            json!({"bound_iam_principal_arn": job_arn, "resolve_aws_unique_ids": false}),
        )
        .await;
    assert_error(
        fixture.post("role/none", bound_to(&arn("user/none"))).await,
        400,
        "does not exist",
    );
    fixture.log_in(login(&job, "")).await.expect(200);
    assert_error(
        fixture.log_in(login(&moto.administrator, "job")).await,
        400,
        NOT_BOUND,
    );
    assert_error(
        fixture.log_in(login(&job, "none")).await,
        400,
        "entry for role none not found",
    );
    // Without a valid signature, a missing role looks like any other.
    let wrong_secret = Key {
        secret: "wrong".to_owned(),
        ..job
    };
    for role in ["job", "none"] {
        assert_error(
            fixture.log_in(login(&wrong_secret, role)).await,
            400,
            "SignatureDoesNotMatch",
        );
    }

    moto.iam("DeleteRole", &[("RoleName", "job")]).await;
    let new_job = moto
        .assume_role(&moto.create_role("job", "/").await, "second")
        .await;
    fixture.write("role/job", json!({"token_ttl": 60})).await;
    assert_error(fixture.log_in(login(&new_job, "job")).await, 400, NOT_BOUND);
    fixture.log_in(login(&new_job, "name")).await.expect(200);
    assert_error(
        fixture.post("role/job", bound_to(&job_arn)).await,
        200,
        "new unique ID",
    );
    fixture.log_in(login(&new_job, "job")).await.expect(200);

    let entries = format!("{:?}", audit(&fixture.cluster).await);
    for expected in [
        "assumed-role/job/second",
        "user/administrator with the role job",
        "resolve-principal",
    ] {
        assert!(entries.contains(expected), "{expected}: {entries}");
    }

    let exposure = |identity: &str| fixture.cluster.run(&["report", "exposure", identity]);
    let warnings = String::from_utf8(exposure(&format!("user:{job_arn}")).stderr).expect("text");
    let (_, advice) = warnings.split_once("run the report for '").expect(&warnings);
    let (sessions, _) = advice.split_once('\'').expect(&warnings);
    let rows = String::from_utf8(exposure(sessions).stdout).expect("text");
    assert!(rows.contains("login"), "{sessions}: {rows}");
}

async fn wildcards_match_the_path_in_the_right_account(fixture: &Fixture, moto: &Moto, web: &Key) {
    moto.create_foreign_roles(OTHER_ACCOUNT, &[("web", "/test/"), ("reader", "/")])
        .await;
    let foreign_arn = |resource: &str| format!("arn:aws:iam::{OTHER_ACCOUNT}:{resource}");
    let foreign_web = moto.assume_role(&foreign_arn("role/test/web"), "i-2").await;
    let statuses = async |pattern: &str| {
        fixture.write("role/pattern", bound_to(pattern)).await;
        let mut statuses = Vec::new();
        for key in [web, &foreign_web] {
            statuses.push(fixture.log_in(login(key, "pattern")).await.status);
        }
        statuses
    };
    let lookups = async || metric(&fixture.cluster, 0, "conclave_aws_principal_lookups_total").await;
    let earlier_lookups = lookups().await;
    assert_eq!(statuses(&arn("*")).await, [200, 400]);
    assert_eq!(statuses(&arn("role/prod/*")).await, [200, 400]);
    assert_eq!(statuses(&arn("role/web*")).await, [400, 400]);
    assert_eq!(lookups().await - earlier_lookups, 1.0);

    // The mount's own account has a role with the same name, whose path is cached.
    assert_eq!(statuses(&foreign_arn("role/prod/*")).await, [400, 400]);
    assert_eq!(statuses("arn:aws:iam::*").await, [200, 400]);
    let foreign_role = bound_to(&foreign_arn("role/web"));
    assert_error(
        fixture.post("role/foreign", foreign_role.clone()).await,
        400,
        "config/sts/222222222222",
    );
    let account_path = format!("config/sts/{OTHER_ACCOUNT}");
    fixture
        .write(&account_path, json!({"sts_role": foreign_arn("role/reader")}))
        .await;
    assert_eq!(statuses(&foreign_arn("role/prod/*")).await, [400, 400]);
    assert_eq!(statuses(&foreign_arn("role/test/*")).await, [400, 200]);
    assert_eq!(statuses("arn:aws:iam::*").await, [200, 200]);
    fixture.write("role/foreign", foreign_role).await;
    fixture.log_in(login(&foreign_web, "foreign")).await.expect(200);
    assert_error(fixture.log_in(login(web, "foreign")).await, 400, NOT_BOUND);
    fixture
        .root
        .delete(&format!("auth/aws/{account_path}"))
        .await
        .expect(204);
    assert_eq!(statuses("arn:aws:iam::*").await, [200, 400]);

    let condition = json!({"StringEquals": {"sts:ExternalId": "ours"}});
    let statement = json!({"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole", "Condition": condition});
    let trust = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    moto.iam(
        "CreateRole",
        &[("RoleName", "guarded"), ("AssumeRolePolicyDocument", &trust)],
    )
    .await;
    let document = policy(&["iam:GetRole"]);
    moto.iam(
        "PutRolePolicy",
        &[
            ("RoleName", "guarded"),
            ("PolicyName", "read"),
            ("PolicyDocument", &document),
        ],
    )
    .await;
    for (external_id, status) in [("theirs", 424), ("ours", 204)] {
        let account_role = json!({"sts_role": arn("role/guarded"), "external_id": external_id});
        fixture
            .write(&format!("config/sts/{ACCOUNT}"), account_role)
            .await;
        fixture
            .post("role/web", bound_to(&arn("role/prod/web")))
            .await
            .expect(status);
    }
    fixture
        .root
        .delete(&format!("auth/aws/config/sts/{ACCOUNT}"))
        .await
        .expect(204);
}

async fn the_identity_settings_name_the_alias(fixture: &Fixture, web: &Key) {
    let role = fixture.read("role/web").await;
    let auth = fixture.log_in(login(web, "web")).await.expect(200).json()["auth"].take();
    assert_eq!(
        auth["metadata"],
        json!({"account_id": ACCOUNT, "auth_type": "iam", "role_id": role["role_id"]})
    );
    let session_arn = format!("arn:aws:sts::{ACCOUNT}:assumed-role/web/i-1");
    for (setting, name) in [
        ("role_id", text(&role["role_id"])),
        ("unique_id", text(&role["bound_iam_principal_id"][0])),
        ("full_arn", &session_arn),
        ("canonical_arn", &arn("role/web")),
    ] {
        fixture
            .write(
                "config/identity",
                json!({"iam_alias": setting, "iam_metadata": "client_arn"}),
            )
            .await;
        let auth = fixture.log_in(login(web, "web")).await.expect(200).json()["auth"].take();
        let entity = fixture
            .root
            .get(&format!("identity/entity/id/{}", text(&auth["entity_id"])))
            .await;
        let alias = entity.expect(200).json()["data"]["aliases"][0].take();
        assert_eq!(
            (&alias["name"], &alias["metadata"]),
            (&json!(name), &json!({"client_arn": session_arn}))
        );
    }
}

async fn a_renewal_checks_the_binding(fixture: &Fixture, web: &Key) {
    fixture
        .write("config/identity", json!({"iam_metadata": null}))
        .await;
    let session = fixture.session(fixture.log_in(login(web, "web")).await);
    let renew = async || session.post("auth/token/renew-self", json!({})).await;
    fixture.write("role/web", json!({"token_ttl": 90})).await;
    assert_eq!(renew().await.expect(200).json()["auth"]["lease_duration"], 90);
    fixture.write("role/web", bound_to(&arn("role/deploy"))).await;
    assert_error(renew().await, 400, "no longer bound");
    fixture.write("role/web", bound_to(&arn("role/prod/*"))).await;
    renew().await.expect(200);
    fixture.root.delete("auth/aws/role/web").await.expect(204);
    assert_error(renew().await, 400, "not found");
    let token = session.get("auth/token/lookup-self").await.expect(200).json();
    assert_eq!(token["data"]["display_name"], "aws-web/i-1");
}

async fn the_key_is_rotated_and_moves_with_the_mount(fixture: &Fixture, moto: &Moto, web: &Key) {
    let key = moto
        .create_user(
            "conclave",
            &policy(&["iam:GetRole", "iam:GetUser", "iam:*AccessKey*"]),
        )
        .await;
    fixture
        .write(
            "config/client",
            json!({"access_key": key.id, "secret_key": key.secret}),
        )
        .await;
    let rotation = fixture
        .post("config/rotate-root", json!({}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        moto.key_ids("conclave").await,
        [text(&rotation["data"]["access_key"])]
    );
    assert_eq!(moto.identity(&key).await, None);

    let root = &fixture.root;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("sys/remount", json!({"from": "auth/aws", "to": "auth/moved"}))
        .await
        .expect(200);
    root.post("team/sys/auth/aws", json!({"type": "aws"}))
        .await
        .expect(204);
    root.post("team/auth/aws/config/client", moto.client_config().await)
        .await
        .expect(204);
    root.write_policy("web", r#"path "secret/data/web" { capabilities = ["read"] }"#)
        .await;
    for mount in ["auth/moved", "team/auth/aws"] {
        let role = json!({"bound_iam_principal_arn": arn("role/prod/web"), "token_policies": "web"});
        root.post(&format!("{mount}/role/web"), role).await.expect(204);
        let request = root.without_token("POST", &format!("{mount}/login"));
        send(request.body(login(web, "web").to_string()))
            .await
            .expect(200);
    }
    root.put("web", json!({"a": "b"})).await;
    let report = fixture.cluster.succeed(&["report", "access", "web", "--json"]);
    assert!(report.contains("auth/moved/"), "{report}");
}
