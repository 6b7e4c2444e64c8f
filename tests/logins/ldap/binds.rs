//! The ways in which a user is found and authenticated.

use super::{
    fixture::{Fixture, assert_error, direct, merged, policies},
    server::{BIND_DN, BIND_PASSWORD, Directory, USER_DN, password_of},
};
use conclave_testkit::requests::{audit, metrics};
use serde_json::json;

#[tokio::test]
async fn users_log_in_by_a_search_or_a_direct_bind() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    fixture.directory.modify(&format!(
        "dn: cn=other bob,{USER_DN}\nobjectClass: inetOrgPerson\ncn: other bob\nsn: b\nuid: bob\nuserPassword: bob-password\n"
    ));
    let anonymous = merged(direct(), json!({"discoverdn": true}));
    for (path, fields, is_search) in [
        ("direct", direct(), false),
        ("anonymous", anonymous, true),
        ("service", json!({}), true),
    ] {
        let mount = fixture.mount(path, fields).await;
        let auth = mount.login("alice").await;
        assert_eq!(policies(&auth), "admins default dev", "{path}");
        assert_eq!(auth["metadata"], json!({"username": "alice"}));
        assert_eq!(mount.alias(&auth).await["name"], "alice");
        assert_eq!(
            fixture
                .directory
                .log()
                .contains(&format!("BIND dn=\"{BIND_DN}\"")),
            path == "service"
        );
        tokio::join!(
            mount.assert_rejects("alice", "wrong"),
            mount.assert_rejects("nobody", "wrong")
        );
        // Two entries have the name bob.
        let response = mount.try_login("bob", &password_of("bob")).await;
        assert_eq!(response.status, if is_search { 400 } else { 200 }, "{path}");

        // This directory accepts any name with an empty password.
        mount.configure(json!({"deny_null_bind": false})).await;
        assert_error(&mount.try_login("carol", "").await, 400, "zero length");
        assert_error(&mount.try_login("carol", "\0").await, 400, "no NUL");
        fixture
            .root
            .with("")
            .post(&format!("auth/{path}/login/carol"), json!({}))
            .await
            .expect(400);

        let filter = "(&({{.UserAttr}}={{.Username}})(!(mail=carol@example.com)))";
        mount.configure(json!({"userfilter": filter})).await;
        mount.login("alice").await;
        mount.assert_rejects("carol", &password_of("carol")).await;
    }

    let entries = serde_json::to_string(&audit(&fixture.cluster).await).unwrap();
    assert!(
        entries.contains("service-alice") && entries.contains("login as "),
        "{entries}"
    );
    for text in [entries, fixture.cluster.logs()] {
        assert!(!text.contains("alice-password") && !text.contains(BIND_PASSWORD));
    }
    let metrics = metrics(&fixture.cluster, 0).await;
    assert!(
        metrics.contains("conclave_ldap_authentications_total{outcome=\"accepted\"} 7"),
        "{metrics}"
    );
}

#[tokio::test]
async fn the_entry_names_the_alias_and_the_mount_sets_the_token() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    let by_mail = json!({"userfilter": "(mail={{.Username}})"});
    for (path, fields, expected_alias) in [
        ("attribute", json!({"userattr": "cn"}), "alice Example"),
        (
            "typed",
            json!({"userattr": "cn", "username_as_alias": true}),
            "alice@example.com",
        ),
        ("dn", json!({"username_as_alias": true}), "alice"),
    ] {
        let mount = fixture.mount(path, merged(by_mail.clone(), fields)).await;
        let auth = mount.login_with("Alice@example.com", &password_of("alice")).await;
        assert_eq!(mount.alias(&auth).await["name"], expected_alias);
    }

    fixture.directory.modify(&format!(
        "dn: ou=aliases,dc=example,dc=com\nobjectClass: organizationalUnit\nou: aliases\n\n\
         dn: uid=alice,ou=aliases,dc=example,dc=com\nobjectClass: alias\nobjectClass: extensibleObject\nuid: alice\n\
         aliasedObjectName: uid=alice,{USER_DN}\n"
    ));
    let mount = fixture
        .mount("ldap", json!({"userdn": "ou=aliases,dc=example,dc=com"}))
        .await;
    mount.assert_rejects("alice", &password_of("alice")).await;
    mount.configure(json!({"dereference_aliases": "finding"})).await;
    mount.assert_rejects("alice", &password_of("alice")).await;
    mount.configure(json!({"dereference_aliases": "searching"})).await;
    mount.login("alice").await;

    mount
        .configure(json!({
            "token_policies": "all", "token_no_default_policy": true, "token_ttl": 600, "token_max_ttl": 300_000,
            "token_num_uses": 9, "token_explicit_max_ttl": 7_000, "alias_metadata": {"site": "eu"},
            "token_strictly_bind_ip": true,
        }))
        .await;
    let auth = mount.login("alice").await;
    assert_eq!(
        (policies(&auth).as_str(), &auth["lease_duration"]),
        ("admins all dev", &json!(600))
    );
    assert_eq!(mount.alias(&auth).await["custom_metadata"]["site"], "eu");
    let lookup = fixture
        .root
        .post("auth/token/lookup", json!({"token": auth["client_token"]}))
        .await;
    let token = lookup.expect(200).json()["data"].take();
    assert_eq!(
        (&token["num_uses"], &token["explicit_max_ttl"]),
        (&json!(9), &json!(7_000))
    );
    assert_eq!(token["bound_cidrs"].as_array().map(Vec::len), Some(1));
    mount
        .configure(json!({"token_ttl": 0, "token_max_ttl": 90}))
        .await;
    assert_eq!(mount.login("alice").await["lease_duration"], 90);
    mount.configure(json!({"token_period": 45})).await;
    assert_eq!(mount.login("alice").await["lease_duration"], 45);
    mount
        .configure(json!({"token_period": 0, "token_num_uses": 0, "token_type": "batch"}))
        .await;
    assert_eq!(mount.login("alice").await["renewable"], false);
    mount
        .configure(json!({"token_strictly_bind_ip": false, "token_bound_cidrs": "192.0.2.0/24"}))
        .await;
    mount.try_login("alice", &password_of("alice")).await.expect(403);
}
