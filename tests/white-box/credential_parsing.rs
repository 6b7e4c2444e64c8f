//! Parsing of PEM, tokens and JWTs: every input that takes one is tested with the same table of variants.

use conclave_client::Client;
use conclave_config::{Config, CrudSection};
use conclave_identity::{CrudSettings, jwt::ProviderCache};
use conclave_pki::{CaKind, CertificateAuthority, CsrPublicKey, NewKeyPair, write_private_key};
use conclave_proto::messages::RevokeCertificate;
use conclave_testkit::{
    TestCluster,
    providers::{
        MockProvider, assert_error, ca, cert_login, claims, client_identity, enable, import_from, issue,
        login, params,
    },
    setec::send,
    signer::Signer,
    vault::Vault,
};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, SerialNumber, date_time_ymd};
use serde_json::json;
use std::{fs, time::Duration};
use tokio::time::Instant;

type Variant = (&'static str, fn(&str) -> String);

const PEM_VARIANTS: [Variant; 10] = [
    ("plain", |pem| pem.to_owned()),
    ("byte-order marks", |pem| {
        pem.replace("-----BEGIN", "\u{feff}-----BEGIN")
    }),
    ("CRLF", |pem| pem.replace('\n', "\r\n")),
    ("CR", |pem| pem.replace('\n', "\r")),
    ("no newline after a block", |pem| {
        pem.trim_end().replace("-----\n-----", "----------")
    }),
    ("one line with spaces", |pem| pem.replace('\n', " ")),
    ("one line without spaces", |pem| pem.replace('\n', "")),
    ("trailing white space", |pem| pem.replace('\n', " \t\n")),
    ("indented", |pem| {
        pem.lines().flat_map(|line| ["    ", line, "\n"]).collect()
    }),
    ("comments", |pem| {
        pem.replace("-----BEGIN", "\n# subject=CN = Büro\n-----BEGIN")
    }),
];

/// Corruptions of a bundle's last block. Accepting the bundle would lose that block silently.
const PEM_CORRUPTIONS: [Variant; 4] = [
    ("truncated", |pem| pem[..pem.len() / 2].to_owned()),
    ("text before BEGIN", |pem| format!("ca: {pem}")),
    ("escaped newlines", |pem| pem.replace('\n', "\\n")),
    ("OpenSSL's trusted form", |pem| {
        pem.replace(" CERT", " TRUSTED CERT")
    }),
];

const TOKEN_VARIANTS: [Variant; 6] = [
    ("plain", |token| token.to_owned()),
    ("LF", |token| format!("{token}\n")),
    ("CRLF", |token| format!("{token}\r\n")),
    ("blank lines", |token| format!("\n{token}\n\n")),
    ("spaces and tabs", |token| format!(" \t{token}\t ")),
    ("byte-order mark", |token| format!("\u{feff}{token}\r\n")),
];

#[tokio::test]
async fn every_api_field_reads_every_form_of_pem() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for method in ["jwt", "kubernetes", "cert"] {
        enable(&root, method).await;
    }
    let (signer, cas) = (Signer::new("one"), [ca("first"), ca("second")]);
    let (jwt, bundle) = (signer.sign(&claims()), cas[0].pem() + &cas[1].pem());
    let mut users = Vec::new();
    for ca in &cas {
        let provider = MockProvider::start(&signer, Some(&issue(ca, &params("provider")))).await;
        users.push((provider, client_identity(&cluster, ca, &params("client"))));
    }
    let crl = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2200, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let crl = crl.signed_by(&cas[0]).expect("a CRL").pem().expect("PEM");
    let ca_configs = |provider: &MockProvider, pem: &str| {
        [
            (
                "jwt",
                json!({"jwks_url": provider.jwks_url(), "jwks_ca_pem": pem}),
            ),
            (
                "jwt",
                json!({"jwks_pairs": [{"jwks_url": provider.jwks_url(), "jwks_ca_pem": pem}]}),
            ),
            (
                "jwt",
                json!({"oidc_discovery_url": provider.url(), "oidc_discovery_ca_pem": pem}),
            ),
            (
                "kubernetes",
                json!({"kubernetes_host": provider.url(), "kubernetes_ca_cert": pem, "disable_local_ca_jwt": true}),
            ),
        ]
    };

    for (name, variant) in PEM_VARIANTS {
        println!("variant: {name}");
        root.post("auth/cert/certs/web", json!({"certificate": variant(&bundle)}))
            .await
            .expect(204);
        root.post("auth/cert/crls/web", json!({"crl": variant(&crl)}))
            .await
            .expect(204);
        let mut configs = vec![
            ("jwt", json!({"jwt_validation_pubkeys": [variant(&signer.pem())]})),
            ("kubernetes", json!({"pem_keys": [variant(&signer.pem())]})),
        ];
        for (provider, client) in &users {
            cert_login(&cluster, client).await.expect(200);
            configs.extend(ca_configs(provider, &variant(&bundle)));
        }
        for (mount, config) in configs {
            root.post(&format!("auth/{mount}/config"), config)
                .await
                .expect(204);
            login(&root, mount, &jwt).await.expect(200);
        }
        let revocation = RevokeCertificate {
            certificate: Some(variant(&issue(&cas[0], &params(name)).0.pem())),
            ..RevokeCertificate::default()
        };
        cluster
            .client()
            .revoke_certificate(&revocation)
            .await
            .expect(name);
    }

    for (name, damage) in PEM_CORRUPTIONS {
        println!("damage: {name}");
        let damaged = cas[0].pem() + &damage(&cas[1].pem());
        assert_error(
            &root
                .post("auth/cert/certs/web", json!({"certificate": damaged}))
                .await,
            400,
            "line ",
        );
        for (mount, config) in ca_configs(&users[0].0, &damaged) {
            assert_error(
                &root.post(&format!("auth/{mount}/config"), config).await,
                400,
                "line ",
            );
        }
    }
    let two_keys = json!({"jwt_validation_pubkeys": [signer.pem() + &Signer::new("two").pem()]});
    assert_error(
        &root.post("auth/jwt/config", two_keys).await,
        400,
        "give each key as its own list entry",
    );
}

#[tokio::test]
async fn every_file_reads_every_form_of_pem() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let [ca_file, key_file, token_file] =
        ["variant.pem", "variant.key", "variant.token"].map(|name| cluster.path().join(name));
    fs::write(&token_file, "s.token").expect("a file");
    let ours = ca("provider");
    let provider = MockProvider::start(&Signer::new("one"), Some(&issue(&ours, &params("provider")))).await;
    let nodes_ca = fs::read_to_string(cluster.layout().ca_certificate()).expect("the cluster's CA");
    let bundle = ours.pem() + &nodes_ca;
    let request = NewKeyPair::from_pem(&ours.key().serialize_pem())
        .expect("a key")
        .request_pem()
        .expect("a request");

    for (name, variant) in PEM_VARIANTS {
        println!("variant: {name}");
        fs::write(&ca_file, variant(&bundle)).expect("a file");
        fs::write(&key_file, variant(&ours.key().serialize_pem())).expect("a file");

        let mut settings = cluster.settings(Some(&cluster.administrator()));
        settings.authority.clone_from(&ca_file);
        Client::new(&settings).expect(name).list().await.expect(name);

        let output = import_from(&cluster, provider.url(), &token_file, Some(&ca_file)).await;
        assert_eq!(provider.take_last_token(), "s.token", "{output:?}");

        let crud = crud_settings(CrudSection {
            jwks_url: Some(provider.jwks_url()),
            provider_authority: Some(ca_file.clone()),
            ..CrudSection::default()
        });
        let deadline = Instant::now() + Duration::from_secs(30);
        ProviderCache::default()
            .check(&crud.provider.expect("a provider").keys, deadline)
            .await
            .expect(name);

        let loaded = CertificateAuthority::load(CaKind::Clients, &ca_file, &key_file).expect(name);
        assert_eq!(loaded.certificate_pem(), bundle);
        assert!(CsrPublicKey::of_request(&variant(&request)).is_ok());
    }
}

#[tokio::test]
async fn every_input_reads_every_form_of_a_token() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for method in ["jwt", "kubernetes", "approle"] {
        enable(&root, method).await;
    }
    let signer = Signer::new("one");
    let (jwt, provider) = (signer.sign(&claims()), MockProvider::start(&signer, None).await);
    root.post(
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
    )
    .await
    .expect(204);
    root.post("auth/approle/role/web", json!({"role_id": "the-role-id"}))
        .await
        .expect(204);
    let secret_id = root
        .post("auth/approle/role/web/secret-id", json!({}))
        .await
        .expect(200)
        .json();
    let secret_id = secret_id["data"]["secret_id"].as_str().expect("a secret ID");

    for (name, variant) in TOKEN_VARIANTS {
        println!("variant: {name}");
        login(&root, "jwt", &variant(&jwt)).await.expect(200);

        for (reviewer, sent) in [(String::new(), jwt.as_str()), (variant("reviewer"), "reviewer")] {
            let config = json!({"kubernetes_host": provider.url(), "token_reviewer_jwt": reviewer, "disable_local_ca_jwt": true});
            root.post("auth/kubernetes/config", config).await.expect(200);
            login(&root, "kubernetes", &variant(&jwt)).await.expect(200);
            assert_eq!(provider.take_last_token(), sent);
        }

        let body = json!({"role_id": variant("the-role-id"), "secret_id": variant(secret_id)});
        send(
            root.without_token("POST", "auth/approle/login")
                .body(body.to_string()),
        )
        .await
        .expect(200);

        let file = cluster.path().join(name);
        write_private_key(&file, &variant("s.token")).expect("a file");
        let output = import_from(&cluster, provider.url(), &file, None).await;
        assert_eq!(provider.take_last_token(), "s.token", "{output:?}");

        let crud = crud_settings(CrudSection {
            decision_point: Some(provider.url().to_owned()),
            decision_point_token_file: Some(file),
            ..CrudSection::default()
        });
        assert_eq!(
            crud.decision_point
                .and_then(|point| point.token)
                .expect("a token")
                .as_str(),
            "s.token"
        );
    }
}

fn crud_settings(crud: CrudSection) -> CrudSettings {
    CrudSettings::of(&Config {
        crud,
        ..Config::default()
    })
    .expect("valid settings")
}
