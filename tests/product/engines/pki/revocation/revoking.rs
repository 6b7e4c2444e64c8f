//! Revoking certificates and issuers, and finding stored certificates.

use super::{
    count_entries, create_ca, create_intermediate, fetch, fetch_crl, issue, issue_at, ocsp_status, revoke,
    serials, start,
};
use crate::engines::pki::{assert_rejected, call, der, mount, parse, read, text, token_with};
use serde_json::{Value, json};

#[tokio::test]
async fn a_certificate_is_revoked_by_serial_number_or_by_presenting_it() {
    let (cluster, root, ca) = start().await;
    let (stored, valid) = (issue(&root, "pki").await, issue(&root, "pki").await);
    let path = format!("pki/cert/{}", stored.serial.replace(':', "-"));
    let view = fetch(&root, &path).await.expect(200).json()["data"].take();
    assert_eq!(
        (text(&view["certificate"]), &view["revocation_time"]),
        (&*stored.pem, &json!(0))
    );
    assert_eq!(fetch(&root, &format!("{path}/raw")).await.body, der(&stored.pem));
    assert_eq!(fetch(&root, &format!("{path}/raw/pem")).await.text(), stored.pem);
    fetch(&root, "pki/cert/01").await.expect(404);
    fetch(&root, "pki/cert/01/raw").await.expect(204);

    let revoker = token_with(&root, r#"path "pki/revoke" { capabilities = ["update"] }"#).await;
    let first = call(
        &revoker,
        "revoke",
        json!({"serial_number": stored.serial.to_uppercase()}),
    )
    .await;
    assert_eq!(first["state"], "revoked");
    assert_eq!(
        call(&revoker, "revoke", json!({"certificate": stored.pem})).await,
        first
    );
    assert_eq!(
        count_entries(&cluster, &format!("{} revoked", stored.serial)).await,
        1
    );
    let view = fetch(&root, &path).await.json()["data"].take();
    assert_eq!(view["revocation_time_rfc3339"], first["revocation_time_rfc3339"]);

    call(
        &root,
        "roles/unstored",
        json!({"allow_any_name": true, "key_type": "ec", "no_store": true}),
    )
    .await;
    let unstored = issue_at(
        &root,
        "pki/issue/unstored",
        json!({"common_name": "b", "ttl": "1h"}),
    )
    .await;
    assert_rejected(
        &revoker,
        "revoke",
        json!({"serial_number": unstored.serial}),
        "not found",
    )
    .await;
    call(&revoker, "revoke", json!({"certificate": unstored.pem})).await;
    fetch(&root, &format!("pki/cert/{}", unstored.serial))
        .await
        .expect(200);

    // This CA has the same name, but another key.
    mount(&root, "other").await;
    create_ca(&root, "other").await;
    let foreign = issue(&root, "other").await;
    for (body, message) in [
        (json!({}), "must be provided"),
        (
            json!({"serial_number": valid.serial, "certificate": valid.pem}),
            "not both",
        ),
        (json!({"serial_number": "zz"}), "is not a serial number"),
        (json!({"certificate": "leaf.pem"}), "PEM"),
        (json!({"certificate": foreign.pem}), "unable to verify"),
        (json!({"certificate": ca}), "to its own CRL"),
    ] {
        assert_rejected(&revoker, "revoke", body, message).await;
    }
    let revoked = serials(&[&stored, &unstored]);
    assert_eq!(fetch_crl(&root, "pki/crl", &ca).await.serials, revoked);
    assert_eq!(
        read(&root, "certs/revoked?list=true").await["keys"],
        json!(revoked)
    );
    let path = format!("certs/revoked?list=true&after={}", revoked[0]);
    assert_eq!(read(&root, &path).await["keys"], json!(revoked[1..]));

    let page = read(&root, "certs?list=true&limit=3").await["keys"].take();
    let rest = read(&root, &format!("certs?list=true&after={}", text(&page[2]))).await;
    assert_eq!(rest["keys"], json!([parse(&der(&ca)).raw_serial_as_string()]));
    assert_eq!(
        read(&root, "certs?list=true").await["keys"]
            .as_array()
            .map(Vec::len),
        Some(4)
    );
    fetch(&root, "pki/certs?list=true").await.expect(403);
}

#[tokio::test]
async fn only_the_holder_of_a_key_revokes_with_it() {
    let (_cluster, root, ca) = start().await;
    let (own, other) = (issue(&root, "pki").await, issue(&root, "pki").await);
    let holder = token_with(
        &root,
        r#"path "pki/revoke-with-key" { capabilities = ["update"] }"#,
    )
    .await;
    for (body, message) in [
        (json!({"serial_number": other.serial}), "Must have private key"),
        (
            json!({"serial_number": other.serial, "private_key": own.key}),
            "does not match",
        ),
        (
            json!({"certificate": other.pem, "private_key": own.key}),
            "does not match",
        ),
        (
            json!({"certificate": other.pem, "private_key": other.pem}),
            "private key",
        ),
    ] {
        assert_rejected(&holder, "revoke-with-key", body, message).await;
    }
    let body = json!({"serial_number": own.serial, "private_key": own.key});
    holder.post("pki/revoke", body.clone()).await.expect(403);
    call(&holder, "revoke-with-key", body).await;
    assert_eq!(fetch_crl(&root, "pki/crl", &ca).await.serials, serials(&[&own]));
}

#[tokio::test]
async fn an_expired_certificate_is_not_revoked() {
    let (mut cluster, root, ca) = start().await;
    let leaf = issue_at(&root, "pki/issue/any", json!({"common_name": "a", "ttl": "10m"})).await;
    cluster.advance_clock_s(660).await;
    let page = read(&root, "inventory?state=expired").await;
    assert!(page["certificates"].get(0).is_some(), "{page}");
    let response = root
        .post("pki/revoke", json!({"serial_number": leaf.serial}))
        .await;
    assert!(text(&response.expect(200).json()["warnings"][0]).contains("already expired"));
    assert!(fetch_crl(&root, "pki/crl", &ca).await.serials.is_empty());
}

#[tokio::test]
async fn a_revoked_issuer_stops_issuing_and_is_on_the_crl_of_its_parent() {
    let (_cluster, root, ca) = start().await;
    let intermediate = create_intermediate(&root, "pki", "pki", "ec").await;
    let serial = parse(&der(&intermediate)).raw_serial_as_string();
    let leaf = issue(&root, "pki").await;
    let view = call(&root, "issuer/default/revoke", json!({})).await;
    assert_eq!(view["revoked"], true);
    assert_eq!(call(&root, "issuer/default/revoke", json!({})).await, view);
    assert_rejected(&root, "issue/any", json!({"common_name": "a"}), "revoked").await;
    assert_eq!(ocsp_status(&root, "pki", &ca, &serial).await, "revoked");

    revoke(&root, "pki", &leaf).await;
    assert_eq!(
        fetch_crl(&root, "pki/crl", &intermediate).await.serials,
        serials(&[&leaf])
    );
    call(&root, "issuer/root/revoke", json!({})).await;
    assert_eq!(
        fetch_crl(&root, "pki/issuer/root/crl/der", &ca).await.serials,
        [serial]
    );
}

#[tokio::test]
async fn the_inventory_is_filtered_and_paginated() {
    let (_cluster, root, _) = start().await;
    call(
        &root,
        "roles/web",
        json!({"allow_any_name": true, "key_type": "ec"}),
    )
    .await;
    let (requester, accessor) = root.create_token(json!({})).await;
    let old = issue(&root, "pki").await;
    let renewed = issue_at(
        &root,
        "pki/issue/any",
        json!({"common_name": "a.example.com", "ttl": "3h"}),
    )
    .await;
    let web = issue_at(
        &requester,
        "pki/issue/web",
        json!({"common_name": "b.example.com", "ttl": "5h"}),
    )
    .await;
    revoke(&root, "pki", &web).await;

    let search = async |query: &str| {
        let (mut serials, mut cursor) = (Vec::<Value>::new(), String::new());
        loop {
            let page = read(&root, &format!("inventory?{query}&limit=1&cursor={cursor}")).await;
            let certificates = page["certificates"].as_array().expect("a list");
            assert!(certificates.len() <= 1);
            serials.extend(certificates.iter().map(|row| row["serial_number"].clone()));
            match page["next_cursor"].as_str() {
                Some(next_cursor) => cursor = next_cursor.to_owned(),
                None => return json!(serials),
            }
        }
    };
    for (query, expected) in [
        (
            "name=*.example.com",
            json!([old.serial, renewed.serial, web.serial]),
        ),
        ("role=web", json!([web.serial])),
        (&format!("requester={accessor}"), json!([web.serial])),
        ("state=revoked", json!([web.serial])),
        ("expires_after=2h&expires_before=4h", json!([renewed.serial])),
        (
            "name=a.example.com&without_successor=true",
            json!([renewed.serial]),
        ),
    ] {
        assert_eq!(search(query).await, expected, "{query}");
    }
    root.get("pki/inventory?state=lost").await.expect(400);
}

#[tokio::test]
async fn tidying_succeeds_and_its_settings_read_back() {
    let (_cluster, root, _) = start().await;
    root.post("pki/tidy", json!({"tidy_cert_store": true}))
        .await
        .expect(202);
    assert_eq!(read(&root, "tidy-status").await["state"], "Finished");
    assert!(read(&root, "tidy-status").await["time_finished"].is_string());
    root.post("pki/tidy-cancel", json!({})).await.expect(200);
    let mut expected = read(&root, "config/auto-tidy").await;
    assert_eq!(expected["safety_buffer"], 259_200);
    call(
        &root,
        "config/auto-tidy",
        json!({"enabled": true, "interval_duration": "1h"}),
    )
    .await;
    let body = json!({"tidy_revocation_list": true, "pause_duration": "1m", "tidy_expired_issuers": true});
    let response = root.post("pki/config/auto-tidy", body).await.expect(200).json();
    assert!(text(&response["warnings"][0]).starts_with("tidy_expired_issuers has no effect"));
    for flag in ["enabled", "tidy_revoked_certs", "tidy_expired_issuers"] {
        expected[flag] = json!(true);
    }
    (expected["interval_duration"], expected["pause_duration"]) = (json!(3_600), json!("1m0s"));
    assert_eq!(read(&root, "config/auto-tidy").await, expected);
}

#[tokio::test]
async fn a_deny_on_a_path_of_vault_covers_the_new_route_that_does_the_same() {
    let (_cluster, root, _) = start().await;
    let allow = r#"path "pki/*" { capabilities = ["read", "update", "sudo"] }"#;
    for (denied, statuses) in [
        ("tidy", [200, 200]),
        ("certs", [403, 200]),
        ("revoke", [200, 403]),
    ] {
        let policy = format!("{allow}\npath \"pki/{denied}\" {{ capabilities = [\"deny\"] }}");
        let client = token_with(&root, &policy).await;
        client.get("pki/inventory").await.expect(statuses[0]);
        let body = json!({"certificates": []});
        client.post("pki/certs/import", body).await.expect(statuses[1]);
    }
}
