//! Group searches and mappings.

use super::{
    fixture::{Fixture, assert_error},
    server::{BIND_DN, Directory, GROUP_DN, USER_DN, group_ldif, password_of},
};
use serde_json::json;

#[tokio::test]
async fn groups_are_complete_or_the_login_fails() {
    if !Directory::is_available().await {
        return;
    }
    let settings = format!(
        "sizelimit size.soft=4 size.hard=4 size.prtotal=unlimited\n\
         access to dn.exact=\"cn=ops,{GROUP_DN}\" by dn.exact=\"{BIND_DN}\" read by * none"
    );
    let fixture = Fixture::start_with(1, &settings).await;
    let mount = fixture.mount("ldap", json!({})).await;
    assert_eq!(mount.policies("bob").await, "default dev ops");
    mount.configure(json!({"anonymous_group_search": true})).await;
    assert_eq!(mount.policies("bob").await, "default dev");

    let member_of =
        json!({"groupdn": USER_DN, "groupfilter": "(uid={{.Username}})", "groupattr": "memberOf"});
    let by_user = fixture.mount("member-of", member_of).await;
    assert_eq!(by_user.policies("alice").await, "admins default dev");
    // A user without groups is not a member of a group that has the user's own name.
    fixture.directory.modify(&format!(
        "dn: cn=admins,{USER_DN}\nobjectClass: inetOrgPerson\ncn: admins\nsn: a\nuid: eve\nuserPassword: eve-password\n"
    ));
    assert_eq!(by_user.policies("eve").await, "default");
    by_user
        .configure(json!({"use_pre111_group_cn_behavior": true}))
        .await;
    by_user
        .write(&format!("groups/cn=dev,{GROUP_DN}"), json!({"policies": "by-dn"}))
        .await;
    assert_eq!(by_user.policies("alice").await, "by-dn default");

    fixture.directory.modify(&format!(
        "dn: cn=cn\\=admins,{GROUP_DN}\nobjectClass: groupOfNames\ncn: cn=admins\nmember: uid=carol,{USER_DN}\n"
    ));
    assert_eq!(mount.policies("carol").await, "default");
    let many_groups = |numbers: std::ops::Range<u32>| -> String {
        numbers
            .map(|number| group_ldif(&format!("g{number}"), &["alice"]))
            .collect()
    };
    fixture.directory.modify(&many_groups(0..20));
    mount.configure(json!({"max_page_size": -1})).await;
    assert_eq!(mount.read("config").await["max_page_size"], -1);
    mount.assert_fails("set max_page_size").await;
    mount.configure(json!({"max_page_size": 3})).await;
    for number in 0..20 {
        mount
            .write(
                &format!("groups/g{number}"),
                json!({"policies": format!("p{number}")}),
            )
            .await;
    }
    assert_eq!(mount.policies("alice").await.split(' ').count(), 23);
    let names: Vec<_> = (0..1_024).map(|number| format!("cn: name {number}\n")).collect();
    fixture.directory.modify(&format!(
        "dn: cn=g0,{GROUP_DN}\nchangetype: modify\nadd: cn\n{}",
        names.concat()
    ));
    mount.assert_fails("more than 1024 groups").await;
    mount.configure(json!({"use_token_groups": true})).await;
    mount.assert_fails("tokenGroups cannot be read").await;
    mount
        .configure(json!({"use_token_groups": false, "groupdn": "ou=gone,dc=example,dc=com"}))
        .await;
    mount
        .assert_fails("the search in groupdn failed: no such object")
        .await;
    mount.configure(json!({"groupdn": ""})).await;
    assert_eq!(mount.policies("alice").await, "default");
}

#[tokio::test]
async fn mappings_give_policies_and_appear_in_the_access_report() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    let (root, mount) = (&fixture.root, fixture.mount("ldap", json!({})).await);
    mount
        .write(
            "users/Carol",
            json!({"policies": "B, a,a", "groups": "OPS,Sales/EU"}),
        )
        .await;
    mount
        .write("groups/Sales/EU", json!({"policies": ["sales"]}))
        .await;
    assert_eq!(
        mount.read("users/CAROL").await,
        json!({"policies": ["a", "b"], "groups": "ops,sales/eu"})
    );
    assert_eq!(
        mount.read("groups?list=true").await["keys"],
        json!(["admins", "dev", "ops", "sales/eu"])
    );
    assert_eq!(mount.policies("carol").await, "a b default ops sales");

    root.write_policy(
        "sales",
        r#"path "secret/data/prices" { capabilities = ["read"] }"#,
    )
    .await;
    root.put("prices", json!({"a": "b"})).await;
    let output = fixture
        .cluster
        .command_as(None)
        .env("CONCLAVE_TOKEN", root.token())
        .args(["report", "access", "prices"])
        .output();
    let report = conclave_testkit::programs::assert_succeeded("report access", &output.unwrap());
    assert!(
        report.contains("group:sales/eu") && !report.contains("group:dev"),
        "{report}"
    );

    mount.write("users/carol", json!({"policies": "root"})).await;
    assert_eq!(mount.read("users/carol").await["groups"], "");
    assert_error(
        &mount.try_login("carol", &password_of("carol")).await,
        400,
        "root",
    );
    root.delete("auth/ldap/users/CAROL").await.expect(204);
    root.get("auth/ldap/users/carol").await.expect(404);
    assert_eq!(mount.policies("carol").await, "default");

    let policy = r#"
        path "auth/ldap/groups/*" { capabilities = ["update"] }
        path "auth/ldap/groups/admins" { capabilities = ["deny"] }
    "#;
    root.write_policy("mapper", policy).await;
    let (mapper, _) = root.create_token(json!({"policies": ["mapper"]})).await;
    mapper
        .post("auth/ldap/groups/New", json!({"policies": "a"}))
        .await
        .expect(204);
    mapper
        .post("auth/ldap/groups/ADMINS", json!({"policies": "a"}))
        .await
        .expect(403);

    mount.configure(json!({"case_sensitive_names": true})).await;
    assert_eq!(mount.policies("alice").await, "default dev");
    mount.write("groups/Admins", json!({"policies": "exact"})).await;
    assert_eq!(mount.policies("alice").await, "default dev exact");
    mount.configure(json!({"case_sensitive_names": false})).await;
    root.delete("auth/ldap/groups/Admins").await.expect(204);
    assert_eq!(
        mount.read("groups?list=true").await["keys"],
        json!(["admins", "dev", "new", "ops", "sales/eu"])
    );
}
