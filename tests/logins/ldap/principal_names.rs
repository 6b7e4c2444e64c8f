//! Active Directory's two names of a user, at OpenLDAP with their attributes. `active_directory` tests them at Samba.

use super::{
    fixture::{Fixture, Mount},
    server::{BIND_DN, BIND_PASSWORD, Directory, USER_DN, password_of},
};
use serde_json::json;

const SCHEMA: &str = "\
attributetype ( 1.2.840.113556.1.4.656 NAME 'userPrincipalName' SUP name )
attributetype ( 1.2.840.113556.1.4.221 NAME 'sAMAccountName' SUP name )";

#[tokio::test]
async fn a_service_account_finds_users_by_their_upn_or_account_name() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start_with(1, SCHEMA).await;
    fixture.directory.modify(&format!(
        "dn: uid=alice,{USER_DN}\nchangetype: modify\nadd: objectClass\nobjectClass: extensibleObject\n-\n\
         add: userPrincipalName\nuserPrincipalName: a.example@example.com\n-\n\
         add: sAMAccountName\nsAMAccountName: aexample\n"
    ));
    let config = json!({
        "url": fixture.directory.url(), "binddn": BIND_DN, "bindpass": BIND_PASSWORD, "userdn": USER_DN, "userattr": "uid",
        "upndomain": "example.com",
    });
    let (mount, password) = (
        Mount::enable(&fixture.root, "ldap", config).await,
        password_of("alice"),
    );
    let request = fixture
        .root
        .post("auth/ldap/login/a.example", json!({ "password": password }));
    assert_eq!(
        mount.alias(&request.await.expect(200).json()["auth"]).await["name"],
        "alice"
    );
    mount.assert_rejects("a.example", "wrong").await;
    // With a service account, only a mount with a custom filter searches for the account name.
    let filter = "(|({{.UserAttr}}={{.Username}})(mail=alice@example.com))";
    mount.configure(json!({ "userfilter": filter })).await;
    mount.assert_rejects("aexample", &password).await;

    mount
        .configure(json!({"enable_samaccountname_login": true}))
        .await;
    assert_eq!(
        mount.alias(&mount.login_with("aexample", &password).await).await["name"],
        "alice"
    );
    mount.configure(json!({"upndomain": "other.example.com"})).await;
    mount.assert_rejects("a.example", &password).await;

    mount.configure(json!({"bindpass": "wrong"})).await;
    mount.try_login("aexample", &password).await.expect(424);
}
