//! What `import vault` needs from the engine. The import itself is tested against a real Vault, in `import_all`.

use crate::engines::pki::{assert_rejected, call, call_at, mount, read, start, text};
use serde_json::json;

#[tokio::test]
async fn an_imported_issuer_keeps_its_id() {
    let (_cluster, root) = start().await;
    mount(&root, "source").await;
    let generate = async || {
        let body = json!({"common_name": "Source", "key_type": "ec"});
        call_at(&root, "source/root/generate/internal", body).await
    };
    let (first, second) = (generate().await, generate().await);
    let request = json!({"pem_bundle": first["certificate"], "issuer_id": first["issuer_id"]});
    for field in ["imported_issuers", "existing_issuers"] {
        let result = call(&root, "issuers/import/cert", request.clone()).await;
        assert_eq!(result[field], json!([first["issuer_id"]]));
    }
    let both = format!(
        "{}\n{}",
        text(&first["certificate"]),
        text(&second["certificate"])
    );
    for (bundle, id, message) in [
        (
            &second["certificate"],
            &first["issuer_id"],
            "another issuer has it",
        ),
        (
            &first["certificate"],
            &second["issuer_id"],
            "has this certificate as",
        ),
        (&second["certificate"], &json!("default"), "UUID"),
        (&json!(both), &second["issuer_id"], "one certificate"),
    ] {
        let request = json!({"pem_bundle": bundle, "issuer_id": id});
        assert_rejected(&root, "issuers/import/cert", request, message).await;
    }
    assert_eq!(
        read(&root, "issuers?list=true").await["keys"],
        json!([first["issuer_id"]])
    );
}
