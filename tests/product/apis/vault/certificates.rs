//! The TLS certificate auth method. A certificate that matches a role gets a token on every node, and no
//! other access.

use conclave_client::ClientError;
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use futures::future::join_all;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use reqwest::Method;
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    sign::{CertifiedKey, SingleCertAndKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use serde_json::{Value, json};
use std::{fs, sync::Arc, time::Duration};
use x509_parser::prelude::{FromDer, X509Certificate};

type Ca = CertifiedIssuer<'static, KeyPair>;

/// Starts a cluster with the role `web`, and checks that every node accepts its certificate. Returns the cluster, a client
/// with the root token, the CA of the role, and that certificate.
async fn start(nodes: usize) -> (TestCluster, Vault, Ca, Identity) {
    let cluster = TestCluster::builder().nodes(nodes).start().await;
    let root = Vault::root(&cluster);
    root.put("app", json!({"a": "b"})).await;
    let policy = r#"path "secret/data/app" { capabilities = ["read"] }"#;
    root.write_policy("app", policy).await;
    let enabled = json!({"type": "cert"});
    root.post("sys/auth/cert", enabled).await.expect(204);

    let ours = new_ca("workloads");
    let web = issue(&cluster, "web", &ours, |_| {});
    assert!(
        cannot_connect(&cluster, &web).await,
        "no role matches the certificate yet"
    );
    role(
        &root,
        "web",
        json!({"certificate": ours.pem(), "allowed_common_names": "web*"}),
    )
    .await;
    // Includes nodes that may lag.
    for node in 0..nodes {
        let http = Setec::new(&cluster, Some(&web)).at(node);
        log_in(&http, None).await.expect(200);
    }

    (cluster, root, ours, web)
}

#[tokio::test]
async fn a_certificate_logs_in_at_every_node_and_grants_nothing_else() {
    let (cluster, _, _, web) = &start(3).await;
    let http = Setec::new(cluster, Some(web));
    let token = log_in(&http, Some("WEB")).await.expect(200).json()["auth"].clone();
    assert_eq!(token["policies"], json!(["app", "default"]));
    assert_eq!(token["metadata"]["cert_name"], "web");
    assert_eq!(token["metadata"]["common_name"], "web");
    let token = token["client_token"].as_str().expect("a token");
    for node in 0..3 {
        let http = http.at(node);
        http.json("list", json!({})).await.expect(403);
        http.json("get", json!({"Name": "app"})).await.expect(403);
        for path in ["/conclave/v1/status", "/v1/secret/data/app"] {
            send(http.bare_request(Method::GET, path)).await.expect(403);
        }
        // The token works on the same connection.
        let read = http.bare_request(Method::GET, "/v1/secret/data/app");
        send(read.header("X-Vault-Token", token)).await.expect(200);
    }
    for arguments in [&["list"][..], &["get", "app"], &["audit", "list"]] {
        let output = cluster.command_as(Some(web)).args(arguments).output();
        let output = output.expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            !output.status.success() && stderr.contains("denied"),
            "{arguments:?}: {stderr}"
        );
    }
}

#[tokio::test]
async fn a_certificate_without_a_role_cannot_log_in() {
    let (cluster, root, ours, _) = &start(1).await;
    let other = issue(cluster, "db", ours, |_| {});
    let refused = log_in(&Setec::new(cluster, Some(&other)), Some("web"))
        .await
        .expect(400);
    assert!(refused.text().contains("no chain matching all constraints"));
    let without = log_in(&Setec::new(cluster, None), None).await.expect(400);
    assert!(without.text().contains("no client certificate found"));

    let stranger = issue(cluster, "stranger", &new_ca("workloads"), |_| {});
    let expired = issue(cluster, "expired", ours, |params| {
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    for (identity, reason) in [
        (&stranger, "no CA that the node trusts"),
        (&expired, "expired on"),
    ] {
        assert!(cannot_connect(cluster, identity).await);
        match cluster.client_as(Some(identity)).list().await.err() {
            Some(ClientError::Denied(message)) => assert!(message.contains(reason), "{message}"),
            other => panic!("{other:?}"),
        }
    }

    // The cluster's client CA is not special: a role has to name it.
    let client = Setec::principal(cluster, "uri:app");
    log_in(&client, None).await.expect(400);
    let clients = fs::read_to_string(cluster.layout().client_authority().0).expect("the CA");
    role(
        root,
        "clients",
        json!({"certificate": clients, "allowed_uri_sans": "app"}),
    )
    .await;
    let response = log_in(&client, None).await.expect(200).json();
    assert_eq!(response["auth"]["metadata"]["cert_name"], "clients");

    // A role may name a single certificate. It then does not match certificates that its key signs.
    let single = new_ca_with("single", |_| {});
    role(root, "single", json!({"certificate": single.pem()})).await;
    let itself = identity(cluster, "single", &single.pem(), single.key());
    log_in(&Setec::new(cluster, Some(&itself)), None)
        .await
        .expect(200);
    assert!(cannot_connect(cluster, &issue(cluster, "below", &single, |_| {})).await);

    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(
        log.contains("login as web") && log.contains("token:cert-web"),
        "{log}"
    );
}

/// The handshake advertises the same CAs with or without roles, so clients keep their identity.
#[tokio::test]
async fn roles_do_not_change_which_certificate_a_client_chooses() {
    let (cluster, _, _, web) = &start(1).await;
    let administrator = cluster.administrator();
    let both = client_selecting_by_ca(cluster, &[web, &administrator]);
    both.json("list", json!({})).await.expect(200);
    let refused = log_in(&client_selecting_by_ca(cluster, &[web]), None).await;
    let body = refused.expect(400).text();
    assert!(body.contains("tls.api_asks_for_any_certificate"), "{body}");
}

/// A role neither admits nor blocks logins in another namespace, even with a hundred CAs of the same name.
#[tokio::test]
async fn roles_apply_only_in_their_namespace() {
    let (cluster, root, _, web) = &start(3).await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let enabled = json!({"type": "cert"});
    root.post("team/sys/auth/cert", enabled).await.expect(204);
    for number in 0..7 {
        let authorities: String = (0..16).map(|_| new_ca("workloads").pem()).collect();
        let named = json!({ "certificate": authorities });
        let path = format!("team/auth/cert/certs/web-{number}");
        root.post(&path, named).await.expect(204);
        for node in 0..3 {
            let http = Setec::new(cluster, Some(web)).at(node);
            log_in(&http, Some("web")).await.expect(200);
            let elsewhere = http.bare_request(Method::POST, "/v1/team/auth/cert/login");
            send(elsewhere.body("{}")).await.expect(400);
        }
    }
    let theirs = new_ca("theirs");
    let named = json!({"certificate": theirs.pem()});
    root.post("team/auth/cert/certs/own", named).await.expect(204);
    let own = Setec::new(cluster, Some(&issue(cluster, "web", &theirs, |_| {})));
    send(
        own.bare_request(Method::POST, "/v1/team/auth/cert/login")
            .body("{}"),
    )
    .await
    .expect(200);
    for name in [None, Some("web")] {
        log_in(&own, name).await.expect(400);
    }
}

/// Calls the next node immediately after each change, to catch a lagging node that uses stale state.
#[tokio::test]
async fn a_changed_role_applies_immediately_at_every_node() {
    let (cluster, root, _, _) = &start(3).await;
    for turn in 0..10 {
        let [first, second, third] = [turn, turn + 1, turn + 2].map(|node| node % 3);
        let (old, new) = (new_ca("turn"), new_ca("turn"));
        let [by_old, by_new] =
            [&old, &new].map(|by| Setec::new(cluster, Some(&issue(cluster, "turn", by, |_| {}))));
        role(&root.at(first), "turn", json!({"certificate": old.pem()})).await;
        log_in(&by_old.at(second), Some("turn")).await.expect(200);
        role(&root.at(second), "turn", json!({"certificate": new.pem()})).await;
        // On an open connection and on a new one.
        log_in(&by_old.at(second), Some("turn")).await.expect(400);
        log_in(&by_new.at(third), Some("turn")).await.expect(200);
        root.at(third).delete("auth/cert/certs/turn").await.expect(204);
        log_in(&by_new.at(third), None).await.expect(400);
    }
}

#[tokio::test]
async fn a_token_is_renewed_only_with_the_same_certificate() {
    let (cluster, root, ours, _) = &start(1).await;
    let own = Setec::new(cluster, Some(&issue(cluster, "web-1", ours, |_| {})));
    let namesake = Setec::new(cluster, Some(&issue(cluster, "web-1", ours, |_| {})));
    let response = log_in(&own, Some("web")).await.expect(200).json();
    let token = response["auth"]["client_token"]
        .as_str()
        .expect("a token")
        .to_owned();
    let renewed = async |http: &Setec| {
        let request = http.bare_request(Method::POST, "/v1/auth/token/renew-self");
        send(request.header("X-Vault-Token", &token)).await.status
    };
    let nobody = Setec::new(cluster, None);
    assert_eq!(renewed(&own).await, 200);
    assert_eq!((renewed(&namesake).await, renewed(&nobody).await), (400, 400));
    let binding = async |disabled: bool| {
        let config = json!({ "disable_binding": disabled });
        root.post("auth/cert/config", config).await.expect(204);
    };
    binding(true).await;
    assert_eq!(renewed(&nobody).await, 200);
    binding(false).await;

    // A renewal fails if the role's policies have changed.
    role(root, "web", json!({"token_policies": "default"})).await;
    assert_eq!(renewed(&own).await, 400);
    role(root, "web", json!({})).await;
    assert_eq!(renewed(&own).await, 200);
    role(root, "web", json!({"allowed_common_names": "db*"})).await;
    assert_eq!(renewed(&own).await, 400);
    role(root, "web", json!({"allowed_common_names": "web*"})).await;
}

#[tokio::test]
async fn a_revoked_certificate_cannot_log_in() {
    let (cluster, root, ours, _) = &start(3).await;
    let numbered = |number: u64| {
        issue(cluster, "web", ours, |params| {
            params.serial_number = Some(SerialNumber::from(number));
        })
    };
    let (listed, other, stolen) = (numbered(7), numbered(200), numbered(9));
    let [by_listed, by_other, by_stolen] =
        [&listed, &other, &stolen].map(|identity| Setec::new(cluster, Some(identity)));
    for http in [&by_listed, &by_other, &by_stolen] {
        for node in 0..3 {
            log_in(&http.at(node), None).await.expect(200);
        }
    }
    let crl = json!({"crl": revocation_list(ours, 7)});
    root.at(0).post("auth/cert/crls/Ours", crl).await.expect(204);
    let names = root.get("auth/cert/crls?list=true").await.expect(200).json();
    assert_eq!(names["data"]["keys"], json!(["ours"]));
    let crl = root.get("auth/cert/crls/ours").await.expect(200).json();
    assert_eq!(crl["data"], json!({"serials": {"7": {}}}));
    log_in(&by_listed.at(1), None).await.expect(400);
    log_in(&by_other.at(1), None).await.expect(200);
    root.at(1).delete("auth/cert/crls/ours").await.expect(204);
    log_in(&by_listed.at(2), None).await.expect(200);
    // An import knows only the serial numbers. 200 has a leading zero byte in DER.
    root.post("auth/cert/crls/imported", json!({"serials": ["200"]}))
        .await
        .expect(204);
    log_in(&by_other.at(1), None).await.expect(400);
    log_in(&by_listed.at(1), None).await.expect(200);
    root.post("auth/cert/crls/imported", json!({"serials": ["0xc8"]}))
        .await
        .expect(400);
    let url = json!({"url": "https://ca.example/list"});
    let refused = root.post("auth/cert/crls/ours", url).await.expect(400);
    assert!(refused.text().contains("nodes do not fetch CRLs"));

    // A certificate that the cluster revoked is rejected everywhere.
    let file = stolen.certificate.to_str().expect("a path in UTF-8");
    cluster.succeed(&["pki", "revoke", file]);
    for node in 0..3 {
        eventually(
            "the certificate is rejected on an open connection",
            TIMEOUT,
            async || {
                let login = by_stolen
                    .at(node)
                    .bare_request(Method::POST, "/v1/auth/cert/login");
                match login.send().await.map(|response| response.status().as_u16()) {
                    Ok(200) => Err("it still logs in".to_owned()),
                    _ => Ok(()),
                }
            },
        )
        .await;
    }
    assert!(cannot_connect(cluster, &stolen).await);
}

/// A CRL is written during concurrent logins. No token is issued afterwards.
#[tokio::test]
async fn no_login_succeeds_after_a_concurrent_revocation() {
    let (cluster, root, ours, _) = &start(3).await;
    let racer = issue(cluster, "racer", ours, |params| {
        params.serial_number = Some(SerialNumber::from(77_u64));
    });
    let racer = Setec::new(cluster, Some(&racer));
    let named = json!({"certificate": ours.pem(), "allowed_common_names": "racer"});
    role(root, "racing", named).await;
    // Log in once first, because on a busy host the revocation can win every race below.
    log_in(&racer, Some("racing")).await.expect(200);
    for _ in 0..5 {
        let logins = (0..12).map(|number| {
            let http = racer.at(number % 3);
            async move { while log_in(&http, Some("racing")).await.status != 400 {} }
        });
        let revoke = async {
            let list = json!({"crl": revocation_list(ours, 77)});
            root.post("auth/cert/crls/racing", list).await.expect(204);
        };
        tokio::join!(join_all(logins), revoke);
        root.delete("auth/cert/crls/racing").await.expect(204);
    }
    let records = cluster.succeed(&["--json", "audit", "list", "--limit", "0"]);
    let records = records
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"));
    let mut records: Vec<Value> = records.collect();
    records.sort_by_key(|record| {
        let id = record["id"].as_str().expect("an id").split('-');
        id.map(|part| part.parse::<u64>().expect("a number"))
            .collect::<Vec<_>>()
    });
    let (mut is_revoked, mut logins, mut lists) = (false, 0, 0);
    for record in records.iter().filter(|record| record["outcome"] == "done") {
        let field_text = |field: &str| record[field].as_str().unwrap_or_default();
        if field_text("detail").starts_with("cert revocation lists ") && field_text("action") != "info" {
            is_revoked = field_text("action") == "put";
            lists += u32::from(is_revoked);
        }
        if field_text("action") == "login" && field_text("principal").starts_with("token:cert-racing") {
            assert!(!is_revoked, "{record}");
            logins += 1;
        }
    }
    assert!(logins > 0 && lists >= 5, "{logins} logins, {lists} lists");
}

/// A sealed node cannot read the roles, so it must not deny the login.
#[tokio::test]
async fn a_login_at_a_sealed_node_is_503() {
    let (cluster, _, _, web) = &mut start(3).await;
    let web = &*web;
    cluster.stop(2).await;
    replace(cluster, 2, "key_file", "");
    cluster.spawn(2);
    let login = Setec::new(cluster, Some(web)).at(2);
    eventually("the node is up, and sealed", TIMEOUT, async || {
        let request = login
            .bare_request(Method::POST, "/v1/auth/cert/login")
            .send()
            .await;
        let response = request.map_err(|error| error.to_string())?;
        let (status, body) = (
            response.status().as_u16(),
            response.text().await.unwrap_or_default(),
        );
        if status == 503 && body.contains("Vault is sealed") {
            Ok(())
        } else {
            Err(format!("{status}: {body}"))
        }
    })
    .await;
    log_in(&Setec::new(cluster, Some(web)).at(0), None)
        .await
        .expect(200);
}

/// Without a client CA the handshake accepts any certificate, but a login still needs a matching role.
#[tokio::test]
async fn roles_decide_logins_without_a_client_ca() {
    let mut cluster = TestCluster::builder().nodes(1).start_only(&[]).launch();
    let any = "api_asks_for_any_certificate = true";
    replace(&cluster, 0, "client_authority", any);
    cluster.restart(0).await;
    let root = Vault::root(&cluster);
    let enabled = json!({"type": "cert"});
    root.post("sys/auth/cert", enabled).await.expect(204);
    let (ours, others) = (new_ca("ours"), new_ca("others"));
    let known = client_selecting_by_ca(&cluster, &[&issue(&cluster, "known", &ours, |_| {})]);
    let stranger = Setec::new(&cluster, Some(&issue(&cluster, "stranger", &others, |_| {})));
    let expired = issue(&cluster, "expired", &ours, |params| {
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    let expired = Setec::new(&cluster, Some(&expired));
    log_in(&known, None).await.expect(400);
    role(&root, "ours", json!({"certificate": ours.pem()})).await;
    log_in(&known, None).await.expect(200);
    for http in [&stranger, &expired] {
        log_in(http, Some("ours")).await.expect(400);
    }
}

/// Writes a role, which has the policy `app` unless `fields` overrides it.
async fn role(root: &Vault, name: &str, fields: Value) {
    // Repeat the name in the body, as hvac does. That must cause no warning.
    let mut role = json!({"name": name, "token_policies": "app"});
    let fields = fields.as_object().expect("an object").clone();
    role.as_object_mut().expect("an object").extend(fields);
    let path = format!("auth/cert/certs/{name}");
    root.post(&path, role).await.expect(204);
}

async fn log_in(http: &Setec, name: Option<&str>) -> TestResponse {
    let body = name.map_or(json!({}), |name| json!({ "name": name }));
    let login = http.bare_request(Method::POST, "/v1/auth/cert/login");
    send(login.body(body.to_string())).await
}

/// Whether the handshake fails at every node.
async fn cannot_connect(cluster: &TestCluster, identity: &Identity) -> bool {
    for node in 0..cluster.len() {
        let http = Setec::new(cluster, Some(identity)).at(node);
        if http
            .bare_request(Method::GET, "/v1/sys/health")
            .send()
            .await
            .is_ok()
        {
            return false;
        }
    }
    true
}

fn new_ca(name: &str) -> Ca {
    new_ca_with(name, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    })
}

fn new_ca_with(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Ca {
    let key = KeyPair::generate().expect("a key");
    CertifiedIssuer::self_signed(params(name, change), key).expect("a certificate")
}

fn params(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);
    params
}

/// Issues a client certificate with this common name.
fn issue(
    cluster: &TestCluster,
    name: &str,
    by: &Ca,
    change: impl FnOnce(&mut CertificateParams),
) -> Identity {
    let mut params = params(name, change);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, by).expect("a certificate");
    identity(cluster, name, &certificate.pem(), &key)
}

fn identity(cluster: &TestCluster, name: &str, certificate: &str, key: &KeyPair) -> Identity {
    let folder = tempfile::Builder::new().prefix(name).tempdir_in(cluster.path());
    let folder = folder.expect("a directory").keep();
    let identity = Identity {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
    };
    fs::write(&identity.certificate, certificate).expect("a file");
    fs::write(&identity.key, key.serialize_pem()).expect("a file");
    identity
}

fn revocation_list(of: &Ca, revoked: u64) -> String {
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2200, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from(revoked),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = params.signed_by(of).expect("a list");
    list.pem().expect("by PEM")
}

/// Replaces the line of a node's configuration that starts with `key`.
fn replace(cluster: &TestCluster, node: usize, key: &str, other: &str) {
    let path = &cluster.node(node).config;
    let config = fs::read_to_string(path).expect("a configuration");
    let lines = config.lines().map(|line| match line.starts_with(key) {
        true => other,
        false => line,
    });
    let changed: String = lines.flat_map(|line| [line, "\n"]).collect();
    assert_ne!(changed, config, "{key} is missing");
    fs::write(path, changed).expect("a configuration");
}

/// Selects a certificate as Java and Go clients do: the first whose CA the server advertises, or the very
/// first if it advertises none.
#[derive(Debug)]
struct CertificateSelector(Vec<(Vec<u8>, SingleCertAndKey)>);

fn client_selecting_by_ca(cluster: &TestCluster, identities: &[&Identity]) -> Setec {
    let provider = rustls::crypto::ring::default_provider();
    let own = identities.iter().map(|identity| {
        let certificate = CertificateDer::from_pem_file(&identity.certificate).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(&identity.key).expect("a key");
        let (_, parsed) = X509Certificate::from_der(&certificate).expect("a certificate");
        let issuer = parsed.issuer().as_raw().to_vec();
        let own = CertifiedKey::from_der(vec![certificate], key, &provider).expect("a pair");
        (issuer, own.into())
    });
    let mut tls = cluster
        .settings(None)
        .tls()
        .expect("the client's files are there");
    tls.client_auth_cert_resolver = Arc::new(CertificateSelector(own.collect()));
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .timeout(Duration::from_secs(30))
        .build();
    Setec::with(http.expect("an HTTP client"), cluster)
}

impl ResolvesClientCert for CertificateSelector {
    fn resolve(&self, authorities: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_asked_for = |issuer: &[u8]| authorities.is_empty() || authorities.contains(&issuer);
        let (_, chosen) = self.0.iter().find(|(issuer, _)| is_asked_for(issuer))?;
        ResolvesClientCert::resolve(chosen, authorities, schemes)
    }

    fn has_certs(&self) -> bool {
        true
    }
}
