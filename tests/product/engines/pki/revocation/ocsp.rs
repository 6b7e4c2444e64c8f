//! OCSP, and what callers without a token can cause.

use super::{
    count_entries, create_ca, fetch, issue, issue_at, ocsp_request, ocsp_status, post_ocsp, revoke,
    single_response, start, status_in,
};
use crate::engines::pki::{call, mount, patch};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TIMEOUT, eventually, requests::audit, setec::send};
use futures::future::join_all;
use serde_json::json;

const MALFORMED: [u8; 5] = [0x30, 3, 0x0a, 1, 1];
const UNAUTHORIZED: [u8; 5] = [0x30, 3, 0x0a, 1, 6];

#[tokio::test]
async fn a_serial_number_that_was_never_issued_is_unknown_unless_a_role_stores_nothing() {
    let (_cluster, root, ca) = start().await;
    let (valid, revoked) = (issue(&root, "pki").await, issue(&root, "pki").await);
    revoke(&root, "pki", &revoked).await;
    // In base64, this one has consecutive slashes.
    let never_issued = "01:ff:ff:ff:ff:ff:ff:ff";
    assert!(STANDARD.encode(ocsp_request(&ca, never_issued)).contains("//"));
    for (serial, expected) in [
        (&*valid.serial, "good"),
        (&*revoked.serial, "revoked"),
        (never_issued, "unknown"),
    ] {
        assert_eq!(ocsp_status(&root, "pki", &ca, serial).await, expected);
        let request = ocsp_request(&ca, serial);
        let text = STANDARD.encode(&request);
        let escaped = text.replace('/', "%2F").replace('+', "%2B").replace('=', "%3D");
        for path in [format!("/{text}"), text, escaped] {
            let response = fetch(&root, &format!("pki/ocsp/{path}")).await.expect(200);
            assert_eq!(response.header("content-type"), "application/ocsp-response");
            assert_eq!(status_in(&request, &response.body), expected, "{path}");
        }
    }
    // Elsewhere, such a path is still cleaned.
    root.put("ocsp/a", json!({"key": "value"})).await;
    root.get("secret/data/ocsp//a").await.expect(200);

    let role = json!({"allow_any_name": true, "key_type": "ec", "no_store": true});
    let response = root.post("pki/roles/unstored", role).await.expect(200).text();
    assert!(response.contains("unknown serial numbers as good"), "{response}");
    let request = ocsp_request(&ca, never_issued);
    let response = post_ocsp(&root, "pki", &request).await.expect(200).body;
    assert_eq!(status_in(&request, &response), "unknown");
    assert_eq!(lifetime_in(&request, &response), Some(30));
    call(&root, "issue/unstored", json!({"common_name": "b", "ttl": "1s"})).await;
    eventually("the unstored certificate has expired", TIMEOUT, async || {
        let status = ocsp_status(&root, "pki", &ca, never_issued).await;
        (status == "unknown").then_some(()).ok_or(status.to_owned())
    })
    .await;
    let unstored = issue_at(
        &root,
        "pki/issue/unstored",
        json!({"common_name": "b", "ttl": "1h"}),
    )
    .await;
    root.delete("pki/roles/unstored").await.expect(204);
    call(&root, "config/crl", json!({"expiry": "24h"})).await;
    assert_eq!(ocsp_status(&root, "pki", &ca, &unstored.serial).await, "good");
    assert_eq!(ocsp_status(&root, "pki", &ca, &revoked.serial).await, "revoked");
}

#[tokio::test]
async fn callers_without_a_token_cause_one_certification_and_no_entries_of_their_own() {
    let (cluster, root, ca) = start().await;
    let leaf = issue(&root, "pki").await;
    mount(&root, "other").await;
    let foreign_request = ocsp_request(&create_ca(&root, "other").await, &leaf.serial);
    let statuses = join_all((0..12).map(|_| ocsp_status(&root, "pki", &ca, &leaf.serial))).await;
    assert_eq!(statuses, ["good"; 12]);
    assert_eq!(
        post_ocsp(&root, "pki", &foreign_request).await.expect(401).body,
        UNAUTHORIZED
    );
    assert_eq!(post_ocsp(&root, "pki", b"{}").await.expect(400).body, MALFORMED);
    assert_eq!(
        post_ocsp(&root, "pki", &[0; 9_000]).await.expect(413).body,
        MALFORMED
    );
    assert_eq!(fetch(&root, "pki/ocsp/abc").await.expect(400).body, MALFORMED);
    for (path, status) in [
        ("pki/crl", 200),
        ("pki/issuer/missing/crl/der", 404),
        (&format!("pki/cert/{}", leaf.serial), 200),
        ("pki/cert/01", 404),
        ("pki/cert/zz", 400),
    ] {
        fetch(&root, path).await.expect(status);
        root.with("s.invalid").get(path).await.expect(status);
        let request = root
            .without_token("GET", path)
            .header("Authorization", "Basic YTpi");
        send(request).await.expect(status);
    }

    assert_eq!(count_entries(&cluster, "OCSP responder").await, 1);
    for entry in audit(&cluster).await {
        let path = entry.asked.as_ref().map_or("", |request| &request.path);
        assert!(
            !["/ocsp", "/crl", "/cert/"].iter().any(|part| path.contains(part)),
            "{entry:?}"
        );
    }
}

#[tokio::test]
async fn the_settings_and_the_issuers_usage_restrict_responses() {
    let (_cluster, root, ca) = start().await;
    let request = ocsp_request(&ca, &issue(&root, "pki").await.serial);
    let lifetime_s = async || {
        let response = post_ocsp(&root, "pki", &request).await.expect(200).body;
        lifetime_in(&request, &response)
    };
    assert_eq!(lifetime_s().await, Some(12 * 3_600));
    for (expiry, expected) in [
        ("48h", Some(48 * 3_600)),
        ("30d", Some(7 * 24 * 3_600)),
        ("0", None),
    ] {
        call(&root, "config/crl", json!({"ocsp_expiry": expiry})).await;
        assert_eq!(lifetime_s().await, expected, "{expiry}");
    }

    call(&root, "config/crl", json!({"ocsp_disable": true})).await;
    assert_eq!(
        post_ocsp(&root, "pki", &request).await.expect(401).body,
        UNAUTHORIZED
    );
    call(&root, "config/crl", json!({"ocsp_disable": false})).await;
    post_ocsp(&root, "pki", &request).await.expect(200);
    patch(&root, "issuer/root", json!({"usage": "issuing-certificates"})).await;
    post_ocsp(&root, "pki", &request).await.expect(401);
    fetch(&root, "pki/crl").await.expect(400);
}

fn lifetime_in(request: &[u8], response: &[u8]) -> Option<i64> {
    // The status has 2 bytes and a time 17. The optional `nextUpdate` follows them, in 2 more.
    let rest = single_response(request, response);
    let seconds = |digits: &[u8]| {
        let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%S", digits).expect("a time");
        time.duration_since(jiff::civil::DateTime::ZERO).as_secs()
    };
    (rest[19] == 0xa0).then(|| seconds(&rest[23..37]) - seconds(&rest[4..18]))
}
