//! Sends random roles and requests to Vault and to Conclave, and compares the certificates.
//!
//! Conclave must issue nothing that Vault refuses. It must issue the same as Vault, except where [`listed_refusal`] and
//! [`cap_not_after`] say otherwise. `CONCLAVE_PKI_SEED` selects other cases.

mod cases;

use super::server::{ROOT_TOKEN, RealServer, send_as};
use crate::engines::pki::leaf;
use cases::{Case, Generator, KEYS};
use conclave_testkit::{TestCluster, vault::Vault};
use rcgen::KeyPair;
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use x509_parser::pem::parse_x509_pem;

const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const CASES: usize = 2_000;
const MOUNT_MAX_TTL_S: i64 = 2_000 * 3_600;
/// How far apart the two servers may handle one request. The lifetimes of the cases differ by more.
const TIME_TOLERANCE_S: i64 = 9;

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn conclave_issues_what_vault_issues_and_nothing_else() {
    let seed = std::env::var("CONCLAVE_PKI_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let real = RealServer::start().await;
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let to_vault = |method: &str, path: &str| real.without_token(method, path);
    let to_conclave = |method: &str, path: &str| root.without_token(method, path);
    let issuer_expiry = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(1_500);
    let vault = Server::set_up(&to_vault, ROOT_TOKEN, issuer_expiry).await;
    let conclave = Server::set_up(&to_conclave, root.token(), issuer_expiry).await;
    let keys = vault.generate_keys().await;

    let (mut generator, mut counts, mut failures) = (Generator::new(seed), BTreeMap::new(), Vec::new());
    for number in 0..CASES {
        let case = generator.case();
        match compare(&case, &vault, &conclave, &keys).await {
            Ok(outcome) => *counts.entry(outcome).or_insert(0) += 1,
            Err(failure) => failures.push(format!(
                "case {number}: {failure}\n  role {}\n  {} {}\n  CSR {}",
                case.role,
                case.path,
                case.fields,
                json!(case.csr)
            )),
        }
    }
    println!("seed {seed}: {counts:#?}");
    let (count, first_failures) = (failures.len(), &failures[..failures.len().min(20)]);
    assert!(
        count == 0,
        "seed {seed}: {count} cases differ\n{}",
        first_failures.join("\n")
    );
    assert!(
        counts[ISSUED] * 3 >= CASES && counts[REFUSED] * 5 >= CASES,
        "{counts:?}"
    );
}

const ISSUED: &str = "both issue the same certificate";
const REFUSED: &str = "both refuse";

/// Returns the kind of outcome, or what is wrong.
async fn compare(
    case: &Case,
    vault: &Server<'_>,
    conclave: &Server<'_>,
    keys: &[KeyPair],
) -> Result<&'static str, String> {
    // Only Conclave generates a key for a role with any key type. It must then behave like a role for P-256.
    let mut role_at_vault = case.role.clone();
    if case.csr.is_none() && case.role["key_type"] == "any" {
        role_at_vault["key_type"] = "ec".into();
        role_at_vault["key_bits"] = 0.into();
    }
    let (theirs, ours) = tokio::join!(vault.write_role(&role_at_vault), conclave.write_role(&case.role));
    match (theirs, ours) {
        (Err(_), Err((400, _))) => return Ok("both reject the role"),
        (Ok(_), Err((400, error))) if error.contains("an OID twice") => {
            return Ok("the role repeats a policy");
        }
        (Ok(theirs), Ok(ours)) if role_at_vault != case.role || theirs["data"] == ours["data"] => {}
        (theirs, ours) => {
            return Err(format!(
                "the roles differ\n  Vault {theirs:?}\n  Conclave {ours:?}"
            ));
        }
    }
    let mut body = case.fields.clone();
    if let Some((content, key)) = &case.csr {
        body["csr"] = leaf::csr(content, &keys[*key]).into();
    }
    match tokio::join!(vault.issue(&case.path, &body), conclave.issue(&case.path, &body)) {
        (Err(_), Err((400, _))) => Ok(REFUSED),
        (_, Err((status, error))) if status != 400 => Err(format!("Conclave returns {status}: {error}")),
        (_, Err((_, error))) => listed_refusal(case, &error).ok_or(format!("only Vault issues: {error}")),
        (Err((_, error)), Ok(ours)) => {
            match error.contains("beyond the expiration") && is_capped(case, &ours) {
                true => Ok(CAPPED),
                false => Err(format!("ONLY CONCLAVE ISSUES: {error}\n  {ours}")),
            }
        }
        (Ok(mut theirs), Ok(ours)) => {
            let outcome = if cap_not_after(case, &mut theirs) {
                CAPPED
            } else {
                ISSUED
            };
            for name in ["not_before", "not_after"] {
                if (seconds(&theirs[name]) - seconds(&ours[name])).abs() <= TIME_TOLERANCE_S {
                    theirs[name] = ours[name].clone();
                }
            }
            // Vault's `issue` ignores `use_pss` if the role's own issuer has no RSA key.
            let may_lack_pss = case.csr.is_none()
                && case.path.contains("issuer/rsa/")
                && case.role["signature_bits"].is_null();
            if may_lack_pss && case.role["use_pss"] == true {
                theirs["signature"] = RSA_PSS.into();
            }
            // Vault encodes the strings of a CSR's subject again, and Conclave copies their bytes.
            if case.path.contains("sign-verbatim") {
                theirs["subject_der"] = ours["subject_der"].clone();
            }
            match theirs == ours {
                true => Ok(outcome),
                false => Err(format!(
                    "the certificates differ\n  Vault    {theirs}\n  Conclave {ours}"
                )),
            }
        }
    }
}

/// The reason why only Conclave refuses a case, if the differences page lists it.
fn listed_refusal(case: &Case, error: &str) -> Option<&'static str> {
    let request = format!("{} {}", case.fields, json!(case.csr));
    let quotes = |value: &str| request.contains(value) && error.contains(value);
    let has_special_value = |setting: &str| {
        let entries = case.role[setting].to_string();
        case.role[format!("{setting}_template")] == true
            && (entries.contains(".star}}") || entries.contains(".empty}}"))
    };
    let is_about_uri = error.contains("URI");
    let list = if is_about_uri {
        "allowed_uri_sans"
    } else {
        "allowed_domains"
    };
    if quotes("evil.test@a.example.com") {
        Some("a DNS name has an @")
    } else if quotes("SPIFFE://") || quotes("/a b") && is_about_uri {
        Some("Vault rewrites the URI")
    } else if error.contains("cannot parse DNS name") && request.contains("\".example.com\"") {
        Some("name constraints cannot apply to a malformed name")
    } else if case.path.contains("sign-verbatim") && error.contains("CertSign") {
        Some("sign-verbatim with CertSign")
    } else if error.contains("not allowed by this role") && has_special_value(list) {
        Some("a template's value is empty or has a *")
    } else {
        None
    }
}

const CAPPED: &str = "not_after exceeds the maximum TTL";

/// The latest expiry that Conclave allows a case with `not_after`, which Vault does not limit.
fn latest_expiry(case: &Case) -> Option<i64> {
    let has_role = case.path.ends_with("/r");
    let is_fixed = case.role["not_after"].is_string() && !case.path.contains("sign-verbatim");
    let max_ttl = case.role["max_ttl"]
        .as_str()
        .filter(|text| has_role && *text != "0");
    let max_ttl_s = max_ttl.map(|text| {
        text.parse::<jiff::SignedDuration>()
            .expect("a duration")
            .as_secs()
    });
    let max_ttl_s = match (is_fixed, case.fields["not_after"].is_string()) {
        (true, _) => max_ttl_s?,
        (false, true) => max_ttl_s.unwrap_or(MOUNT_MAX_TTL_S),
        (false, false) => return None,
    };
    Some(jiff::Timestamp::now().as_second() + max_ttl_s)
}

/// Shortens Vault's certificate as Conclave would, and returns whether that was needed.
fn cap_not_after(case: &Case, view: &mut Value) -> bool {
    let latest = latest_expiry(case).filter(|latest| *latest < seconds(&view["not_after"]));
    latest
        .inspect(|latest| view["not_after"] = (*latest).into())
        .is_some()
}

fn is_capped(case: &Case, view: &Value) -> bool {
    latest_expiry(case).is_some_and(|latest| (latest - seconds(&view["not_after"])).abs() <= TIME_TOLERANCE_S)
}

fn seconds(value: &Value) -> i64 {
    value.as_i64().expect("a time")
}

/// A response's body, or its status and text.
type Outcome = Result<Value, (u16, String)>;

/// One of the two servers, with a mount, three issuers and a user with metadata.
struct Server<'a> {
    request: &'a dyn Fn(&str, &str) -> RequestBuilder,
    root_token: &'a str,
    user_token: String,
}

impl<'a> Server<'a> {
    async fn set_up(
        request: &'a dyn Fn(&str, &str) -> RequestBuilder,
        root_token: &'a str,
        issuer_expiry: jiff::Timestamp,
    ) -> Self {
        let mut server = Self {
            request,
            root_token,
            user_token: String::new(),
        };
        let ttls = json!({"default_lease_ttl": "100h", "max_lease_ttl": MOUNT_MAX_TTL_S.to_string()});
        server
            .write("sys/mounts/pki", json!({"type": "pki", "config": ttls}))
            .await;
        for (name, key_type, behavior, domains) in [
            ("ec", "ec", "err", ""),
            ("rsa", "rsa", "truncate", ""),
            ("narrow", "ec", "permit", "example.com"),
        ] {
            let issuer = json!({
                "common_name": name, "issuer_name": name, "key_type": key_type, "permitted_dns_domains": domains,
                "not_after": issuer_expiry.to_string(), "not_before_duration": "1h",
            });
            server.write("pki/root/generate/internal", issuer).await;
            let settings = json!({"issuer_name": name, "leaf_not_after_behavior": behavior});
            server.write(&format!("pki/issuer/{name}"), settings).await;
        }
        let urls =
            json!({"crl_distribution_points": "http://pki.test/crl", "ocsp_servers": "http://pki.test/ocsp"});
        server.write("pki/config/urls", urls).await;
        let policy = r#"path "pki/*" { capabilities = ["update"] }"#;
        server
            .write("sys/policies/acl/issue", json!({"policy": policy}))
            .await;
        server
            .write("sys/auth/userpass", json!({"type": "userpass"}))
            .await;
        let user = json!({"password": "secret", "token_policies": "issue"});
        server.write("auth/userpass/users/ada", user).await;
        let login = server
            .write("auth/userpass/login/ada", json!({"password": "secret"}))
            .await;
        let entity = format!(
            "identity/entity/id/{}",
            login["auth"]["entity_id"].as_str().expect("an ID")
        );
        let metadata = json!({"team": "web", "star": "*", "empty": ""});
        server
            .write(&entity, json!({"name": "ada", "metadata": metadata}))
            .await;
        server.user_token = login["auth"]["client_token"]
            .as_str()
            .expect("a token")
            .to_owned();
        server
    }

    /// The keys of [`KEYS`]. The test's own library cannot generate RSA keys.
    async fn generate_keys(&self) -> Vec<KeyPair> {
        let mut keys = Vec::new();
        for (key_type, key_bits) in KEYS {
            self.write("pki/roles/r", json!({"key_type": key_type, "key_bits": key_bits}))
                .await;
            let body = json!({"common_name": "localhost", "private_key_format": "pkcs8"});
            let issued = self.write("pki/issue/r", body).await;
            keys.push(
                KeyPair::from_pem(issued["data"]["private_key"].as_str().expect("PEM")).expect("a key"),
            );
        }
        keys
    }

    async fn write_role(&self, role: &Value) -> Outcome {
        self.post(self.root_token, "pki/roles/r", role).await
    }

    /// Describes the certificate, and the shape of the response.
    async fn issue(&self, path: &str, body: &Value) -> Outcome {
        let response = self.post(&self.user_token, path, body).await?;
        let data = response["data"].as_object().expect("data");
        let pem = parse_x509_pem(data["certificate"].as_str().expect("PEM").as_bytes())
            .expect("PEM")
            .1;
        let certificate = pem.parse_x509().expect("a certificate");
        let mut view = leaf::describe(&certificate);
        view["subject_der"] = certificate.subject().as_raw().escape_ascii().to_string().into();
        view["members"] = json!(data.keys().collect::<Vec<_>>());
        view["has_lease"] = (response["lease_id"] != "").into();
        Ok(view)
    }

    async fn write(&self, path: &str, body: Value) -> Value {
        let outcome = self.post(self.root_token, path, &body).await;
        outcome.unwrap_or_else(|error| panic!("{path}: {error:?}"))
    }

    async fn post(&self, token: &str, path: &str, body: &Value) -> Outcome {
        let response = send_as((self.request)("POST", path), token, body).await;
        match response.status {
            200 => Ok(response.json()),
            204 => Ok(Value::Null),
            status => Err((status, response.text())),
        }
    }
}
