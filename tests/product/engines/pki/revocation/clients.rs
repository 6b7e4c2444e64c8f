//! OpenSSL and Go verify what the running engine signs.

use super::{create_intermediate, fetch, issue, post_ocsp, revoke, serials};
use crate::engines::pki::{call_at, mount, start, text};
use conclave_testkit::{vault::Vault, x509::Verifiers};
use serde_json::json;

#[tokio::test]
async fn openssl_and_go_verify_the_certificates_crls_and_ocsp_responses_of_every_kind_of_issuer() {
    let Some(verifiers) = Verifiers::find() else {
        return;
    };
    let (_cluster, root) = start().await;
    for (key_type, key_bits, algorithm) in [
        ("rsa", 2048, "SHA256WithRSA"),
        ("rsa", 2048, "SHA384WithRSAPSS"),
        ("ec", 256, ""),
        ("ec", 384, ""),
        ("ec", 521, ""),
        ("ed25519", 0, ""),
    ] {
        let (name, path) = (
            format!("{key_type}{key_bits}{algorithm}"),
            "root/generate/internal",
        );
        mount(&root, &name).await;
        let body = json!({"common_name": name, "issuer_name": "root", "key_type": key_type, "key_bits": key_bits, "ttl": "700h"});
        let ca = call_at(&root, &format!("{name}/{path}"), body).await["certificate"].take();
        let body = json!({"revocation_signature_algorithm": algorithm});
        root.patch(&format!("{name}/issuer/root"), body).await.expect(200);
        verify_mount(&verifiers, &root, &name, text(&ca)).await;

        if key_bits == 384 {
            let intermediate = create_intermediate(&root, &name, "pki", "ec").await;
            verify_mount(
                &verifiers,
                &root,
                "pki",
                &format!("{intermediate}\n{}", text(&ca)),
            )
            .await;
        }
    }
}

async fn verify_mount(verifiers: &Verifiers, root: &Vault, mount: &str, chain: &str) {
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"});
    call_at(root, &format!("{mount}/roles/any"), role).await;
    let leaf = issue(root, mount).await;
    let request = verifiers.ocsp_request(&leaf.pem, chain);
    for expected in ["good", "revoked"] {
        let crl = fetch(root, &format!("{mount}/crl")).await.expect(200).body;
        assert_eq!(
            verifiers.is_revoked(&leaf.pem, chain, &crl),
            expected == "revoked",
            "{mount}"
        );
        let response = post_ocsp(root, mount, &request).await.expect(200).body;
        assert_eq!(
            verifiers.ocsp(&request, &response, &leaf.pem, chain),
            expected,
            "{mount}"
        );
        revoke(root, mount, &leaf).await;
    }
    let complete = verifiers.crl(&fetch(root, &format!("{mount}/crl")).await.body, chain);
    let delta = verifiers.crl(&fetch(root, &format!("{mount}/crl/delta")).await.body, chain);
    assert_eq!(complete.serial_numbers, serials(&[&leaf]));
    assert!(delta.serial_numbers.is_empty() && delta.number > complete.number);
}
