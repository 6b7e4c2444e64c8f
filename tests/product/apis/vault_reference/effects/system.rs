//! Fields of mounts, policies, tools and KV reads.

use super::{PASSWORD, PASSWORD_HASH, client_with_issued_token, read, renewed_ttl_s, start, text, write};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

const READER: &str = r#"path "secret/data/app" { capabilities = ["read"] }"#;

#[tokio::test]
async fn the_settings_of_an_auth_mount_apply_on_both_tune_paths() {
    let (_cluster, root) = start().await;
    for (mount, tune) in [("a", "sys/auth/a/tune"), ("b", "sys/mounts/auth/b/tune")] {
        let body =
            json!({"type": "plugin", "plugin_name": "userpass", "config": {"default_lease_ttl": "5m"}});
        write(&root, &format!("sys/auth/{mount}"), body).await;
        write(
            &root,
            &format!("auth/{mount}/users/ada"),
            json!({"password_hash": PASSWORD_HASH}),
        )
        .await;
        let (login, password) = (format!("auth/{mount}/login/ada"), json!({"password": PASSWORD}));
        assert_eq!(
            write(&root, &login, password.clone()).await["auth"]["lease_duration"],
            300
        );

        write(
            &root,
            tune,
            json!({"default_lease_ttl": "10m", "max_lease_ttl": "1h"}),
        )
        .await;
        let created = write(&root, &login, password.clone()).await;
        assert_eq!(created["auth"]["lease_duration"], 600);
        assert!(renewed_ttl_s(&root, &created).await <= 3_600, "{tune}");

        for is_enabled in [false, true] {
            let visibility = if is_enabled { "unauth" } else { "hidden" };
            write(
                &root,
                tune,
                json!({"listing_visibility": visibility, "trim_request_trailing_slashes": is_enabled}),
            )
            .await;
            let listed = read(&root.with(""), "sys/internal/ui/mounts").await;
            assert_eq!(
                listed["auth"][format!("{mount}/")].is_object(),
                is_enabled,
                "{tune}"
            );
            let response = root.post(&format!("{login}/"), password.clone()).await;
            assert_eq!(response.status == 200, is_enabled, "{tune}: {}", response.text());
        }
    }
    // Only a KV mount has versions.
    root.post(
        "sys/auth/c",
        json!({"type": "userpass", "options": {"version": "2"}}),
    )
    .await
    .expect(400);
}

#[tokio::test]
async fn the_settings_of_a_secrets_mount_apply() {
    let (_cluster, root) = start().await;
    let body = json!({"type": "plugin", "plugin_name": "kv", "options": {"version": "2"}, "config": {"listing_visibility": "unauth"}});
    write(&root, "sys/mounts/team", body).await;
    assert_eq!(
        write(&root, "team/data/app", json!({"data": {"a": "b"}})).await["data"]["version"],
        1
    );
    assert!(read(&root.with(""), "sys/internal/ui/mounts").await["secret"]["team/"].is_object());
}

#[tokio::test]
async fn a_policy_stops_granting_when_it_expires() {
    let (mut cluster, root) = start().await;
    root.put("app", json!({"a": "b"})).await;
    let reader = client_with_issued_token(
        &root,
        &write(&root, "auth/token/create", json!({"policies": ["reader"]})).await,
    );
    for (name, clock_advance_s) in [("ttl", 0), ("expiration", 600)] {
        for seconds in [3_600, 600] {
            let expiration = Timestamp::now() + SignedDuration::from_secs(clock_advance_s + seconds);
            let value = if name == "ttl" {
                json!(seconds)
            } else {
                json!(expiration.to_string())
            };
            write(
                &root,
                "sys/policies/acl/reader",
                json!({"policy": READER, name: value}),
            )
            .await;
            reader.get("secret/data/app").await.expect(200);
        }
        cluster.advance_clock_s(600).await;
        reader.get("secret/data/app").await.expect(403);
    }
}

#[tokio::test]
async fn only_the_deprecated_policy_path_takes_rules() {
    let (_cluster, root) = start().await;
    root.put("app", json!({"a": "b"})).await;
    let reader = client_with_issued_token(
        &root,
        &write(&root, "auth/token/create", json!({"policies": ["reader"]})).await,
    );
    root.post("sys/policies/acl/reader", json!({"rules": READER}))
        .await
        .expect(400);
    reader.get("secret/data/app").await.expect(403);
    write(&root, "sys/policy/reader", json!({"rules": READER})).await;
    reader.get("secret/data/app").await.expect(200);
}

#[tokio::test]
async fn capabilities_are_returned_for_one_path_or_several() {
    let (_cluster, root) = start().await;
    root.write_policy("reader", READER).await;
    let created = write(&root, "auth/token/create", json!({"policies": ["reader"]})).await;
    let (reader, auth) = (client_with_issued_token(&root, &created), &created["auth"]);
    for name in ["path", "paths"] {
        for (caller, path, body) in [
            (&reader, "sys/capabilities-self", json!({name: "secret/data/app"})),
            (
                &root,
                "sys/capabilities",
                json!({name: "secret/data/app", "token": auth["client_token"]}),
            ),
            (
                &root,
                "sys/capabilities-accessor",
                json!({name: "secret/data/app", "accessor": auth["accessor"]}),
            ),
        ] {
            assert_eq!(
                write(caller, path, body).await["data"]["secret/data/app"],
                json!(["read"]),
                "{path} {name}"
            );
        }
    }
}

#[tokio::test]
async fn the_tools_take_their_parameters_from_the_body() {
    let (_cluster, root) = start().await;
    // The SHA-224 digest of "abc", from FIPS 180.
    let digest = "23097d223405d8228642a477bda255b32aadbce4bda0b3f7e36c9da7";
    let body = json!({"input": "YWJj", "algorithm": "sha2-224", "format": "hex"});
    assert_eq!(write(&root, "sys/tools/hash", body).await["data"]["sum"], digest);
    let random = write(&root, "sys/tools/random", json!({"bytes": 5, "format": "hex"})).await;
    assert_eq!(text(&random["data"]["random_bytes"]).len(), 10);
}

#[tokio::test]
async fn the_openapi_document_can_replace_mount_paths_by_parameters() {
    let (_cluster, root) = start().await;
    for (is_generic, path) in [
        ("false", "/secret/config"),
        ("true", "/{secret_mount_path}/config"),
    ] {
        let response = root
            .get(&format!(
                "sys/internal/specs/openapi?generic_mount_paths={is_generic}"
            ))
            .await;
        assert!(response.expect(200).json()["paths"][path].is_object(), "{path}");
    }
}

#[tokio::test]
async fn subkeys_are_read_for_a_version_and_to_a_depth() {
    let (_cluster, root) = start().await;
    root.put("app", json!({"old": 1})).await;
    root.put("app", json!({"a": {"b": 1}})).await;
    for (query, subkeys) in [
        ("", json!({"a": {"b": null}})),
        ("?depth=1", json!({"a": null})),
        ("?version=1", json!({"old": null})),
    ] {
        assert_eq!(
            read(&root, &format!("secret/subkeys/app{query}")).await["subkeys"],
            subkeys,
            "{query}"
        );
    }
}

#[tokio::test]
async fn a_detailed_listing_can_exclude_deleted_secrets() {
    let (_cluster, root) = start().await;
    for (prefix, path) in [
        ("", "secret/detailed-metadata"),
        ("d/", "secret/detailed-metadata/d"),
    ] {
        root.put(&format!("{prefix}live"), json!({"a": "b"})).await;
        root.put(&format!("{prefix}deleted"), json!({"a": "b"})).await;
        root.delete(&format!("secret/data/{prefix}deleted"))
            .await
            .expect(204);
        assert_eq!(
            read(&root, &format!("{path}?list=true")).await["keys"],
            json!(["deleted", "live"])
        );
        assert_eq!(
            read(&root, &format!("{path}?list=true&exclude_deleted=true")).await["keys"],
            json!(["live"])
        );
    }
}

#[tokio::test]
async fn versions_are_deleted_undeleted_and_destroyed_by_number() {
    let (_cluster, root) = start().await;
    root.put("app", json!({"a": 1})).await;
    root.put("app", json!({"a": 2})).await;
    for (action, status) in [
        ("delete", 404),
        ("undelete", 200),
        ("destroy", 404),
        ("undelete", 404),
    ] {
        write(&root, &format!("secret/{action}/app"), json!({"versions": [1]})).await;
        root.get("secret/data/app?version=1").await.expect(status);
        root.get("secret/data/app?version=2").await.expect(200);
    }
}
