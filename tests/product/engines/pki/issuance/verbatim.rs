//! `sign-verbatim`.

use super::{certificate, csr, write_role};
use crate::engines::pki::{assert_rejected, start_with_root};
use serde_json::json;

#[tokio::test]
async fn a_csr_is_copied_whatever_the_role_allows() {
    let (_cluster, root, _) = start_with_root().await;
    write_role(&root, json!({"key_type": "rsa", "organization": "Role"})).await;
    let content = json!({
        "cn": "a.test", "o": "Chosen", "dns": ["b.test"], "ip": ["192.0.2.1"],
        "extensions": ["no ca", "digital signature", "code signing", "private"],
    });
    let usages =
        json!({"key_usage": "KeyAgreement", "ext_key_usage": "ServerAuth", "ext_key_usage_oids": "1.2.3.9"});
    for path in [
        "sign-verbatim",
        "sign-verbatim/r",
        "issuer/root/sign-verbatim",
        "issuer/root/sign-verbatim/r",
    ] {
        let mut body = usages.clone();
        body["csr"] = csr(content.clone()).into();
        let view = certificate(&root, path, body).await;
        assert_eq!(view["subject"], "O=Chosen, CN=a.test");
        assert_eq!(view["names"], json!(["dns:b.test", "ip:192.0.2.1"]));
        assert_eq!(
            (&view["key_usage"], &view["extended"]),
            (&json!("Digital Signature"), &json!(["code"]))
        );
        assert!(
            view["is_ca"] == false && view["extensions"]["1.2.9"].is_array(),
            "{view}"
        );
    }

    let mut body = usages;
    body["csr"] = csr(json!({"cn": "a.test", "dns": ["b.test"]})).into();
    body["other_sans"] = "1.2.3.4;UTF8:ada".into();
    let view = certificate(&root, "sign-verbatim", body).await;
    assert_eq!(view["names"], json!(["dns:b.test", "other:1.2.3.4:ada"]));
    assert_eq!(
        (&view["key_usage"], &view["extended"]),
        (&json!("Key Agreement"), &json!(["1.2.3.9", "server"]))
    );

    let mut body = json!({"csr": csr(json!({"cn": "Not a host..."}))});
    assert_rejected(&root, "sign-verbatim", body.clone(), "not a valid DNS name").await;
    body["exclude_cn_from_sans"] = true.into();
    assert_eq!(
        certificate(&root, "sign-verbatim", body).await["subject"],
        "CN=Not a host..."
    );
}

#[tokio::test]
async fn a_csr_never_becomes_a_ca() {
    let (_cluster, root, _) = start_with_root().await;
    let with = |extension: &str| json!({"csr": csr(json!({"cn": "a.test", "extensions": [extension]}))});
    let mut by_field = with("private");
    by_field["key_usage"] = "CertSign".into();
    for (body, message) in [
        (with("ca"), "isCA=true"),
        (with("cert sign"), "CertSign"),
        (by_field, "CertSign"),
        (with("registered id"), "audit log"),
        (with("critical"), "critical"),
    ] {
        assert_rejected(&root, "sign-verbatim", body, message).await;
    }
    assert_rejected(&root, "sign-verbatim/missing", with("private"), "unknown role").await;
    let view = certificate(&root, "sign-verbatim", with("netscape ca")).await;
    assert_eq!(view["is_ca"], false, "basic constraints must override it: {view}");
}
