//! Everything that release 0.4.0 stored opens in this build: state machine version 14 with every secrets engine and auth
//! method. `tests/released/make-format-4` created the fixtures.

use crate::{
    released::run,
    released_fixture::{Fixture, assert_includes, builder, read_data, string},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use conclave_testkit::{
    TestCluster,
    databases::{DatabaseKind, DatabaseServer},
    programs::json_lines,
    setec::send,
    vault::Vault,
};
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};
use std::sync::LazyLock;
use x509_parser::{parse_x509_crl, pem::parse_x509_pem};

const FORMAT_4: Fixture = Fixture("format-4");

/// What the released build gave its clients: credentials, ciphertexts, signatures and public keys.
static ISSUED: LazyLock<Value> = LazyLock::new(|| FORMAT_4.read_json("issued.json"));
/// The `data` that the released build returned for each path.
static RESPONSES: LazyLock<Value> = LazyLock::new(|| FORMAT_4.read_json("responses.json"));

#[tokio::test]
async fn data_directories_open_and_every_engine_works() {
    let (cluster, database) = tokio::join!(
        FORMAT_4.start(builder()),
        DatabaseServer::start(DatabaseKind::Valkey)
    );
    FORMAT_4.assert_contexts_work(&cluster);
    FORMAT_4
        .assert_stream_resumes(&cluster, &["siem-position", "siem-position.source"])
        .await;
    // This rotates the keys, so the engines use data that this build has re-encrypted. The backup's data is as released.
    FORMAT_4.assert_history_continues(&cluster).await;
    assert_everything_works(&cluster).await;
    if let Some(database) = database {
        assert_database_issues_and_rotates(&cluster, &database).await;
    }
}

#[tokio::test]
async fn the_backup_is_restored_and_the_export_verifies() {
    let cluster = FORMAT_4.restore(builder(), &["--keep-credentials"]).await;
    FORMAT_4.assert_export_verifies(&cluster).await;
    for path in ["pki/crl/confirm", "ssh/krl/confirm"] {
        FORMAT_4.root(&cluster).post(path, json!({})).await.expect(200);
    }
    assert_everything_works(&cluster).await;
}

async fn assert_everything_works(cluster: &TestCluster) {
    let root = FORMAT_4.root(cluster);
    FORMAT_4.assert_responses_are_unchanged(cluster).await;
    for call in ISSUED["transit"].as_array().expect("a list") {
        let path = string(&call["path"]);
        let response = root.post(path, call["request"].clone()).await.expect(200).json();
        assert_includes(&response["data"], &call["response"], path);
    }
    for lease in [&ISSUED["database_lease"], &ISSUED["aws_lease"]] {
        let lookup = json!({"lease_id": lease["lease_id"]});
        root.post("sys/leases/lookup", lookup).await.expect(200);
    }
    let reads = json_lines(
        &run(
            cluster,
            &["--json", "audit", "list", "--mount", "hot", "--action", "get"],
        )
        .await,
    );
    assert!(reads.iter().any(|entry| entry["attempts"] == 9), "{reads:?}");
    assert_eq!(read_data(&root, "hot/data/key").await["data"]["value"], "hot");

    assert_teams_and_applications_log_in(cluster, &root).await;
    assert_pki_issues_and_lists_the_revocation(&root).await;
    assert_acme_account_authenticates(&root).await;
    assert_ssh_issues_and_lists_the_revocation(&root).await;
    assert_identity_tokens_verify(&root).await;
    assert_oidc_client_signs_in(&root).await;
}

async fn assert_teams_and_applications_log_in(cluster: &TestCluster, root: &Vault) {
    for (command, list, name) in [("team", "teams", "payments"), ("app", "apps", "batch")] {
        let listing = json_lines(&run(cluster, &["--json", command, "list"]).await);
        assert_includes(
            &listing[0][list],
            &json!([{"name": name, "state": "complete"}]),
            list,
        );
    }
    // Only the team and the application may read the secret.
    for (path, body, status) in [
        (
            "auth/userpass/login/ada",
            json!({"password": "ada-password"}),
            200,
        ),
        ("auth/approle/login", ISSUED["approle_login"].clone(), 200),
        ("auth/jwt/login", ISSUED["jwt_login"].clone(), 403),
    ] {
        let login = post_without_token(root, path, body).await;
        let caller = root.with(string(&login["auth"]["client_token"]));
        caller.get("secret/data/app/password").await.expect(status);
    }
}

async fn assert_pki_issues_and_lists_the_revocation(root: &Vault) {
    let pem = |text: &Value| parse_x509_pem(string(text).as_bytes()).expect("PEM").1;
    let response = root
        .post("pki/issue/web", json!({"common_name": "new.example.com"}))
        .await;
    let (ca, leaf) = (
        pem(&ISSUED["pki_ca"]),
        pem(&response.expect(200).json()["data"]["certificate"]),
    );
    let (ca, leaf) = (
        ca.parse_x509().expect("a CA"),
        leaf.parse_x509().expect("a certificate"),
    );
    leaf.verify_signature(Some(ca.public_key()))
        .expect("the released CA signed the certificate");

    let response = root.get("pki/crl").await.expect(200);
    let (_, crl) = parse_x509_crl(&response.body).expect("a CRL");
    crl.verify_signature(ca.public_key())
        .expect("the released CA signed the CRL");
    let revoked: Vec<String> = crl
        .iter_revoked_certificates()
        .map(|entry| entry.raw_serial_as_string())
        .collect();
    assert_eq!(revoked, [string(&ISSUED["pki_revoked"])]);
}

async fn assert_acme_account_authenticates(root: &Vault) {
    let url = string(&ISSUED["acme_account"]["url"]);
    let key = KeyPair::from_pem(string(&ISSUED["acme_account"]["key"])).expect("an RSA key");
    let nonce = send(root.without_token("HEAD", "pki/acme/new-nonce"))
        .await
        .expect(200);
    let header = json!({"alg": "RS256", "kid": url, "url": url, "nonce": nonce.header("replay-nonce")});
    let protected = URL_SAFE_NO_PAD.encode(header.to_string());
    let signature = key.sign(format!("{protected}.").as_bytes()).expect("a signature");
    let body = json!({"protected": protected, "payload": "", "signature": URL_SAFE_NO_PAD.encode(signature)});
    let (_, path) = url.split_once("/v1/").expect("a URL of the API");
    let request = root
        .without_token("POST", path)
        .header("Content-Type", "application/jose+json");
    assert_eq!(
        send(request.body(body.to_string())).await.expect(200).json()["status"],
        "valid"
    );
}

async fn assert_ssh_issues_and_lists_the_revocation(root: &Vault) {
    let blob = |line: &Value| {
        let encoded = string(line).split_whitespace().nth(1).expect("an OpenSSH key");
        STANDARD.decode(encoded).expect("base64")
    };
    let contains = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
    let response = root
        .post("ssh/issue/deploy", json!({"key_type": "ed25519"}))
        .await;
    let certificate = blob(&response.expect(200).json()["data"]["signed_key"]);
    assert!(
        contains(&certificate, &blob(&ISSUED["ssh_ca"])),
        "a different CA signed it"
    );

    let serial = u64::from_str_radix(string(&ISSUED["ssh_revoked"]), 16).expect("a serial number");
    let krl = root.get("ssh/krl").await.expect(200);
    assert!(
        contains(&krl.body, &serial.to_be_bytes()),
        "the KRL lacks the revocation"
    );
}

async fn assert_identity_tokens_verify(root: &Vault) {
    let jwks = root
        .get("identity/oidc/.well-known/keys")
        .await
        .expect(200)
        .json();
    assert_eq!(jwks, ISSUED["jwks"]);
    let user = root.with(string(&ISSUED["user_token"]));
    let new = read_data(&user, "identity/oidc/token/billing").await;
    for token in [&ISSUED["identity_token"], &new["token"]] {
        let response = root
            .post("identity/oidc/introspect", json!({"token": token}))
            .await;
        assert_includes(
            &response.expect(200).json(),
            &json!({"active": true}),
            "introspect",
        );
    }
}

async fn assert_oidc_client_signs_in(root: &Vault) {
    let client = &RESPONSES["identity/oidc/client/grafana"];
    let (client_id, redirect_uri) = (&client["client_id"], &client["redirect_uris"][0]);
    let user = root.with(string(&ISSUED["user_token"]));
    let request = json!({"client_id": client_id, "redirect_uri": redirect_uri, "response_type": "code", "scope": "openid profile"});
    let authorization = user.post("identity/oidc/provider/main/authorize", request).await;
    let exchange = json!({
        "grant_type": "authorization_code", "code": authorization.expect(200).json()["code"], "redirect_uri": redirect_uri,
        "client_id": client_id, "client_secret": client["client_secret"],
    });
    let tokens = post_without_token(root, "identity/oidc/provider/main/token", exchange).await;
    let payload = string(&tokens["id_token"]).split('.').nth(1).expect("a JWT");
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).expect("base64")).expect("JSON");
    assert_eq!(
        claims["sub"],
        RESPONSES["identity/oidc/assignment/ada"]["entity_ids"][0]
    );
    assert!(claims["name"].is_string(), "{claims}");
}

/// Points the stored connection at this server, where it logs in with its stored password.
async fn assert_database_issues_and_rotates(cluster: &TestCluster, database: &DatabaseServer) {
    let root = FORMAT_4.root(cluster);
    let old_password = string(&RESPONSES["database/static-creds/app"]["password"]);
    database.create_user("app", old_password).await;
    let address = json!({"host": database.host(), "port": database.port(), "verify_connection": false});
    root.post("database/config/cache", address).await.expect(200);
    run(cluster, &["external-effects", "resume"]).await;

    let dynamic = read_data(&root, "database/creds/reader").await;
    root.post("database/rotate-role/app", json!({})).await.expect(204);
    let (published, _) = root.fields("app/cache").await;
    assert_ne!(published["password"], old_password);
    for user in [dynamic, published] {
        assert!(
            database
                .accepts(string(&user["username"]), string(&user["password"]))
                .await,
            "{user}"
        );
    }
}

async fn post_without_token(vault: &Vault, path: &str, body: Value) -> Value {
    let request = vault.without_token("POST", path).body(body.to_string());
    send(request).await.expect(200).json()
}
