//! A name stays text, and its spelling changes neither lockout nor policies.

use super::{
    fixture::{Fixture, assert_error, direct, merged, policies},
    server::{Directory, GROUP_DN, USER_DN, password_of},
};
use futures::future::join_all;
use serde_json::json;

/// OpenLDAP treats all of them as `alice`.
const SPELLINGS: [&str; 5] = ["ALICE", " alice", "aLice  ", "ａlice", "alice\u{a0}"];

#[tokio::test]
async fn filter_and_dn_characters_stay_text() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    let (name, dn) = (r"#o,b+c*(d)\e/f", format!(r"uid=\#o\,b\+c*(d)\\e/f,{USER_DN}"));
    fixture.directory.modify(&format!(
        "dn: {dn}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: odd\nsn: odd\nuserPassword: {}\n\n\
         dn: cn=ops,{GROUP_DN}\nchangetype: modify\nadd: member\nmember: {dn}\n",
        password_of(name)
    ));
    // In a direct bind, the last of these would complete alice's DN if its comma were not escaped.
    let names = [
        "*",
        "ali*",
        "alice)(uid=alice",
        r"\61lice",
        "{{.UserAttr}}",
        "alice,ou=people",
    ];
    for (path, fields) in [("search", json!({})), ("direct", direct())] {
        let mount = fixture.mount(path, fields).await;
        let auth = mount.login(name).await;
        assert_eq!(
            (policies(&auth).as_str(), &auth["metadata"]["username"]),
            ("default ops", &json!(name))
        );
        let password = password_of("alice");
        join_all(
            names[..5]
                .iter()
                .map(|name| mount.assert_rejects(name, &password)),
        )
        .await;
        mount.configure(json!({"userdn": "dc=example,dc=com"})).await;
        mount.assert_rejects(names[5], &password).await;
        assert_error(&mount.try_login(&"a".repeat(257), "a").await, 400, "256 bytes");
    }
}

#[tokio::test]
async fn no_spelling_evades_a_mapping_or_the_lockout() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    // Unlike `uid`, `memberUid` is case-sensitive.
    let group = format!(
        "dn: cn=posix,{GROUP_DN}\nobjectClass: posixGroup\ncn: posix\ngidNumber: 1\nmemberUid: alice\n"
    );
    fixture.directory.modify(&group);
    let (password, sensitive) = (password_of("alice"), json!({"case_sensitive_names": true}));
    for (path, fields, expected_policies) in [
        ("search", json!({}), "admins default dev own posix"),
        // The directory's group is `Admins`.
        ("direct", merged(direct(), sensitive), "default dev own posix"),
    ] {
        let mount = fixture.mount(path, fields).await;
        mount.write("users/alice", json!({"policies": "own"})).await;
        mount.write("groups/posix", json!({"policies": "posix"})).await;
        let first = mount.login("alice").await;
        for name in SPELLINGS {
            let auth = mount.login_with(name, &password).await;
            assert_eq!(policies(&auth), expected_policies, "{path} {name}");
            assert_eq!(
                (&auth["entity_id"], &auth["metadata"]),
                (&first["entity_id"], &first["metadata"])
            );
            assert_eq!(mount.alias(&auth).await["metadata"]["name"], "alice");
        }
        // An unknown user is locked out in the same way.
        let unknown_names = SPELLINGS.map(|name| name.replace('e', "a").replace('E', "A"));
        let names = SPELLINGS
            .into_iter()
            .chain(unknown_names.iter().map(String::as_str));
        join_all(names.map(|name| mount.assert_rejects(name, "wrong"))).await;
        let responses =
            join_all(["alice", "Alice ", "alica"].map(|name| mount.try_login(name, &password))).await;
        assert!(responses.iter().all(|response| response.status == 403), "{path}");
        mount.login("bob").await;
    }

    // One entry with two names has one count, and concurrent guesses beyond it do not reach the directory.
    let filter = "(|(uid={{.Username}})(mail={{.Username}}))";
    let mount = fixture.mount("ldap", json!({"userfilter": filter})).await;
    let guesses = ["carol", "carol@example.com"].into_iter().cycle().take(12);
    let responses = join_all(guesses.map(|name| mount.try_login(name, "wrong"))).await;
    assert_eq!(
        responses.iter().filter(|response| response.status == 403).count(),
        7
    );
    assert_eq!(fixture.directory.log().matches("BIND dn=\"uid=carol").count(), 5);
    let accessor = fixture.root.get("sys/auth/ldap").await.json()["data"]["accessor"].take();
    let path = format!("sys/locked-users/{}/unlock/carol", accessor.as_str().unwrap());
    fixture.root.post(&path, json!({})).await.expect(204);
    mount.login("carol").await;
}
