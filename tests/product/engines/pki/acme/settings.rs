//! What `config/acme` allows in each kind of directory.

use super::{
    AcmeServer,
    client::{AcmeClient, assert_problem, new_key},
    enable, one_node,
};
use crate::engines::pki::{assert_rejected, call, call_at, parse};
use serde_json::json;

#[tokio::test]
async fn operators_are_warned_of_what_no_client_can_use() {
    let server = AcmeServer::start(one_node()).await;
    let settings = json!({"default_directory_policy": "forbid"});
    assert!(server.configure(settings).await["warnings"].is_null());
    for (directory, reason) in [
        ("roles/wbe/acme", "does not exist"),
        ("acme", "forbids"),
        ("roles/web/acme", "null"),
    ] {
        let response = server
            .root
            .post(&format!("pki/{directory}/new-eab"), json!({}))
            .await;
        let warnings = response.expect(200).json()["warnings"].to_string();
        assert!(warnings.contains(reason), "{warnings}");
    }

    let paths = json!({"from": "pki", "to": "moved"});
    let client = server.account("pki/roles/web/acme").await;
    server.root.post("sys/remount", paths).await.expect(200);
    server.obtain(&client, "a.example.test", &new_key()).await;
    assert!(
        !server
            .root
            .get("moved/config/acme")
            .await
            .text()
            .contains("must end in")
    );
    call_at(
        &server.root,
        "moved/config/cluster",
        json!({"path": "https://a.test/v1/other"}),
    )
    .await;
    let warnings = server.root.get("moved/config/acme").await.expect(200).json()["warnings"].to_string();
    assert!(warnings.contains("must end in /v1/moved"), "{warnings}");

    server
        .root
        .post("sys/namespaces/team", json!({}))
        .await
        .expect(200);
    enable(&server.cluster, &server.root, "team/pki").await;
    let response = server.root.get("team/pki/config/acme").await.expect(200);
    assert!(!response.text().contains("must end in"), "{}", response.text());
}

#[tokio::test]
async fn the_settings_restrict_directories() {
    let server = AcmeServer::start(one_node()).await;
    let directory = async |path: &str| {
        AcmeClient::new(&server.cluster, &format!("pki/{path}"))
            .get("directory")
            .await
    };
    assert!(
        server.configure(json!({})).await["warnings"]
            .to_string()
            .contains("sign-verbatim")
    );
    call(&server.root, "roles/other", json!({"allow_any_name": true})).await;
    call(&server.root, "roles/unstored", json!({"no_store": true})).await;
    let issuer = json!({"common_name": "Second", "issuer_name": "second", "key_type": "ec", "ttl": "1h"});
    call(&server.root, "root/generate/internal", issuer).await;
    for (settings, message) in [
        (json!({"allowed_roles": "*,web"}), "* alone"),
        (json!({"allowed_roles": "missing"}), "does not exist"),
        (json!({"allowed_issuers": "missing"}), "missing"),
        (json!({"default_directory_policy": "role:unstored"}), "no_store"),
        (
            json!({"default_directory_policy": "role:other", "allowed_roles": "web"}),
            "allowed_roles",
        ),
        (
            json!({"default_directory_policy": "external-policy"}),
            "role:NAME",
        ),
        (json!({"eab_policy": "sometimes"}), "always-required"),
        (json!({"max_ttl": 0}), "greater than 0"),
    ] {
        assert_rejected(&server.root, "config/acme", settings, message).await;
    }

    // A certificate ends with its issuer at the latest.
    let client = server.account("pki/issuer/second/roles/other/acme").await;
    let order = server.ready_order(&client, &["a.test"]).await;
    let wrong_type = client
        .finalize(&order, &super::client::parameters(&["a.test"]), &new_key())
        .await;
    assert_problem(&wrong_type, 400, "badCSR");
    call(
        &server.root,
        "roles/other",
        json!({"allow_any_name": true, "key_type": "ec"}),
    )
    .await;
    let chain = client.certificates(&order, &["a.test"], &new_key()).await;
    assert_eq!(
        parse(&chain[0]).validity().not_after,
        parse(&chain[1]).validity().not_after
    );

    let settings =
        json!({"allowed_roles": "web", "allowed_issuers": "root", "default_directory_policy": "role:web"});
    assert!(server.configure(settings).await["warnings"].is_null());
    for path in [
        "roles/other/acme",
        "issuer/second/acme",
        "issuer/second/roles/web/acme",
    ] {
        assert_problem(&directory(path).await, 403, "unauthorized");
    }
    let client = server.account("pki/issuer/root/acme").await;
    for name in ["a.test", "127.0.0.1"] {
        assert_problem(&client.try_order(&[name]).await, 400, "rejectedIdentifier");
    }
    for is_allowed in [false, true] {
        server
            .configure(json!({"allow_role_ext_key_usage": is_allowed, "max_ttl": "2h"}))
            .await;
        let der = server.obtain(&client, "a.example.test", &new_key()).await;
        let certificate = parse(&der);
        let usage = certificate
            .extended_key_usage()
            .expect("one extension")
            .expect("usages")
            .value;
        assert_eq!((usage.server_auth, usage.client_auth), (true, is_allowed));
        let lifetime_s = certificate.validity().not_after.timestamp() - jiff::Timestamp::now().as_second();
        assert!((7_000..=7_201).contains(&lifetime_s), "{lifetime_s}");
    }

    server
        .configure(json!({"default_directory_policy": "forbid"}))
        .await;
    assert_problem(&directory("acme").await, 403, "unauthorized");
    directory("roles/web/acme").await.expect(200);
    server.configure(json!({"enabled": false})).await;
    assert_problem(&directory("roles/web/acme").await, 404, "malformed");
    call(&server.root, "config/cluster", json!({"path": ""})).await;
    assert_rejected(
        &server.root,
        "config/acme",
        json!({"enabled": true}),
        "config/cluster",
    )
    .await;
}

#[tokio::test]
async fn the_setup_of_one_role_leaves_the_clients_of_another_alone() {
    let server = AcmeServer::start(one_node()).await;
    for (mount, first, second) in [("a", "bound", "open"), ("b", "open", "bound")] {
        let set_up = |role: &str, access: &str| {
            let line =
                format!("pki setup --mount {mount} --role {role} --domain {role}.test --acme {access}");
            server.cluster.succeed(&Vec::from_iter(line.split(' ')));
        };
        let assert_access = async |directory: &str, name: &str, access: &str| {
            let directory = format!("{mount}/{directory}");
            let mut client = AcmeClient::new(&server.cluster, &directory);
            let mut response = client.register(json!({})).await;
            if access == "bound" {
                assert_problem(&response, 400, "externalAccountRequired");
                let binding = call_at(&server.root, &format!("{directory}/new-eab"), json!({})).await;
                response = client.register_bound(&binding).await;
            }
            response.expect(201);
            client.order(&[name]).await;
        };
        for _ in 0..2 {
            set_up("web", first);
            set_up("lab", second);
        }
        assert_access("acme", "web.test", first).await;
        assert_access("roles/web/acme", "web.test", first).await;
        assert_access("roles/lab/acme", "lab.test", second).await;
        set_up("lab", &format!("{first} --update"));
        set_up("web", &format!("{second} --update"));
        assert_access("acme", "web.test", second).await;
        assert_access("roles/lab/acme", "lab.test", first).await;
        call_at(
            &server.root,
            &format!("{mount}/config/acme"),
            json!({"eab_policy": "always-required"}),
        )
        .await;
        assert_access("acme", "web.test", "bound").await;
    }
    for settings in [
        json!({"eab_exempt_roles": "*"}),
        json!({"eab_exempt_roles": "web", "eab_required_roles": "web"}),
    ] {
        assert_rejected(&server.root, "config/acme", settings, "names of roles").await;
    }
}
