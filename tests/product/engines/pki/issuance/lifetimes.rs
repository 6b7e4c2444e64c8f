//! The validity period of certificates.

use super::{certificate, csr, describe, request, write_open_role};
use crate::engines::pki::{assert_rejected, call, call_at, patch, start_with_root};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

const HOUR_S: i64 = 3_600;

/// The lifetime of a certificate that is backdated by the default of 30 seconds.
pub(super) fn ttl_s(view: &Value) -> i64 {
    let seconds = |name: &str| view[name].as_i64().expect("a time");
    seconds("not_after") - seconds("not_before") - 30
}

fn in_hours(hours: i64) -> Timestamp {
    let now = Timestamp::from_second(Timestamp::now().as_second()).expect("a time");
    now + SignedDuration::from_hours(hours)
}

#[tokio::test]
async fn no_field_exceeds_the_maximum_lifetime() {
    let (_cluster, root, _) = start_with_root().await;
    call_at(
        &root,
        "sys/mounts/pki/tune",
        json!({"default_lease_ttl": "10h", "max_lease_ttl": "20h"}),
    )
    .await;
    let far = in_hours(1_000).to_string();
    for (settings, fields, hours, is_capped) in [
        (json!({}), json!({}), 10, false),
        (json!({}), json!({"ttl": "30h"}), 20, true),
        (json!({}), json!({"not_after": far}), 20, true),
        (json!({"ttl": "2h", "max_ttl": "30h"}), json!({}), 2, false),
        (
            json!({"ttl": "2h", "max_ttl": "30h"}),
            json!({"ttl": "25h"}),
            25,
            false,
        ),
        (json!({"max_ttl": "3h"}), json!({}), 3, true),
        (json!({"max_ttl": "3h"}), json!({"not_after": far}), 3, true),
        (json!({"max_ttl": "3h", "not_after": far}), json!({}), 3, true),
    ] {
        write_open_role(&root, settings.clone()).await;
        let mut body = request(fields);
        body["csr"] = csr(json!({"cn": "a.test"})).into();
        for path in ["issue/r", "sign/r", "sign-verbatim/r"] {
            let response = root
                .post(&format!("pki/{path}"), body.clone())
                .await
                .expect(200)
                .json();
            let has_warning = response["warnings"].to_string().contains("maxTTL");
            let actual = (ttl_s(&describe(&response["data"])), has_warning);
            assert_eq!(actual, (hours * HOUR_S, is_capped), "{path} {settings} {body}");
        }
    }
}

#[tokio::test]
async fn an_expiry_can_be_given_as_a_time() {
    let (_cluster, root, _) = start_with_root().await;
    let (soon, far) = (in_hours(1), in_hours(1_000));
    write_open_role(&root, json!({})).await;
    let view = certificate(&root, "issue/r", request(json!({"not_after": soon.to_string()}))).await;
    assert_eq!(view["not_after"], soon.as_second());
    for (fields, message) in [
        (
            json!({"not_after": soon.to_string(), "ttl": "1h"}),
            "Either ttl or not_after",
        ),
        (
            json!({"not_after": in_hours(-1).to_string()}),
            "already have expired",
        ),
        (json!({"not_after": "soon"}), "not_after"),
    ] {
        assert_rejected(&root, "issue/r", request(fields), message).await;
    }
    call_at(
        &root,
        "sys/mounts/pki/tune",
        json!({"default_lease_ttl": "1h", "max_lease_ttl": "2h"}),
    )
    .await;
    write_open_role(&root, json!({"not_after": far.to_string()})).await;
    let view = certificate(&root, "issue/r", request(json!({"not_after": soon.to_string()}))).await;
    assert_eq!(view["not_after"], far.as_second());
}

#[tokio::test]
async fn a_certificate_stays_within_the_validity_of_its_issuer() {
    let (_cluster, root, _) = start_with_root().await;
    let issuer = json!({
        "common_name": "Short", "issuer_name": "short", "key_type": "ec", "ttl": "5h", "not_before_duration": "2h",
    });
    let issuer = call(&root, "root/generate/internal", issuer).await;
    write_open_role(
        &root,
        json!({"issuer_ref": "short", "ttl": "1h", "not_before_duration": "1h"}),
    )
    .await;
    assert_eq!(
        ttl_s(&certificate(&root, "issue/r", request(json!({}))).await) + 30,
        2 * HOUR_S
    );

    let too_long = request(json!({"ttl": "6h"}));
    assert_rejected(
        &root,
        "issue/r",
        too_long.clone(),
        "beyond the expiration of the CA",
    )
    .await;
    patch(
        &root,
        "issuer/short",
        json!({"leaf_not_after_behavior": "truncate"}),
    )
    .await;
    assert_eq!(
        certificate(&root, "issue/r", too_long).await["not_after"],
        issuer["expiration"]
    );
    patch(&root, "roles/r", json!({"not_before_duration": "3h"})).await;
    assert_rejected(&root, "issue/r", request(json!({})), "before signer's notBefore").await;
}
