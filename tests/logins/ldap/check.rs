//! The route that tries a configuration.

use super::{
    fixture::{Fixture, assert_error, direct},
    server::{BIND_PASSWORD, Directory, USER_DN},
};
use conclave_testkit::requests::audit;
use serde_json::json;

#[tokio::test]
async fn a_check_reports_each_server_and_what_a_user_would_get() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    let (root, directory) = (&fixture.root, &fixture.directory);
    let mount = fixture.mount("ldap", json!({})).await;
    let check = async |body| mount.write("check", body).await["data"].take();
    let expected = json!({
        "ok": true,
        "servers": [{"url": directory.url(), "ok": true, "encrypted": false, "verified": false, "bind": "service", "error": null}],
        "user": {
            "status": "found", "error": null, "username": "alice", "dn": format!("uid=alice,{USER_DN}"), "alias": "alice",
            "groups": ["Admins", "dev"], "policies": ["admins", "default", "dev"],
        },
    });
    assert_eq!(check(json!({"username": "ALICE"})).await, expected);
    assert!(
        serde_json::to_string(&audit(&fixture.cluster).await)
            .unwrap()
            .contains("ldap directory")
    );
    let report = check(json!({"username": "nobody"})).await;
    assert_eq!(
        (&report["ok"], &report["user"]["status"]),
        (&json!(false), &json!("not_found"))
    );
    let report = check(json!({"username": "Example", "config": {"userattr": "sn"}})).await;
    assert_eq!(report["user"]["status"], "ambiguous");
    // A login would search groups with the user's own permissions.
    let report = check(json!({"username": "alice", "config": direct()})).await;
    assert_eq!(
        (&report["user"]["status"], &report["user"]["groups"]),
        (&json!("found"), &json!(null))
    );
    assert_eq!(
        check(json!({"username": "nobody", "config": direct()})).await["user"]["status"],
        "unknown"
    );

    let urls = format!("{},{}", directory.url(), directory.tls_url());
    for (config, server, cause) in [
        (json!({"bindpass": "wrong"}), 0, "invalid credentials"),
        (
            json!({"userdn": "ou=gone,dc=example,dc=com"}),
            0,
            "reading userdn failed",
        ),
        (
            json!({"groupdn": "ou=gone,dc=example,dc=com"}),
            0,
            "reading groupdn failed",
        ),
        (json!({"url": urls, "bindpass": BIND_PASSWORD}), 1, "certificate"),
    ] {
        let report = check(json!({"config": config})).await;
        let error = report["servers"][server]["error"].as_str().unwrap_or_default();
        assert!(report["ok"] == false && error.contains(cause), "{report}");
    }
    assert_eq!(check(json!({})).await["ok"], true);
    assert_error(
        &root
            .post("auth/ldap/check", json!({"config": {"url": urls}}))
            .await,
        400,
        "bindpass again",
    );

    root.write_policy(
        "checker",
        r#"path "auth/ldap/check" { capabilities = ["update"] }"#,
    )
    .await;
    let (checker, _) = root.create_token(json!({"policies": ["checker"]})).await;
    checker
        .post("auth/ldap/check", json!({"username": "bob"}))
        .await
        .expect(200);
    checker
        .post("auth/ldap/check", json!({"config": {"userattr": "sn"}}))
        .await
        .expect(403);
    root.with("").post("auth/ldap/check", json!({})).await.expect(403);
}
