//! Sends random SSH roles and requests to Vault and Conclave. Both must store the same role, and sign the same terms or refuse.
//!
//! The cases leave out the differences that `docs/api/vault-ssh.md` lists and `ssh::roles` tests, except for critical options.

use super::server::{ROOT_TOKEN, RealServer, send_as};
use crate::engines::ssh::formats::{Certificate, Terms, sample_keys};
use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use proptest::{
    prelude::Rng,
    test_runner::{RngAlgorithm, TestRng},
};
use serde_json::{Map, Value, json};

const SEED: [u8; 32] = [61; 32];
const ROLES: usize = 200;
const REQUESTS_PER_ROLE: usize = 8;

/// Each field's values. `null` leaves it out, and a value that is listed twice is twice as likely.
fn role_choices() -> Value {
    let login = "{{identity.entity.metadata.login}}";
    json!({
        "key_type": ["ca", "CA"],
        "algorithm_signer": [null, "", "default", "rsa-sha2-256", "rsa-sha2-512", "ssh-rsa"],
        "allow_user_certificates": [true, true, true, true, true, true, true, "true", null],
        "allow_host_certificates": [true, true, true, true, true, false],
        "allow_empty_principals": [null, true],
        "allowed_users": ["*", "*", "*", "*", "*", "ada,bob", "ada, bob", "ada,bob,*", format!("{login},bob"), "{{identity.entity.metadata.none}},ada", ""],
        "allowed_users_template": [null, true, true],
        "default_user": [null, "ada", "ada", "bob", login],
        "default_user_template": [null, true, true],
        "allowed_domains": ["*", "*", "*", "example.com", "example.com", "example.org, example.com", format!("{login}.example.com"), null],
        "allowed_domains_template": [null, true],
        "allow_bare_domains": [null, true],
        "allow_subdomains": [null, true, true, true],
        "allowed_critical_options": [null, null, "source-address", "force-command,source-address", "*"],
        "default_critical_options": [null, null, {"force-command": "backup"}, [{"verify-required": ""}]],
        "allowed_extensions": [null, "*", "*", "permit-pty,a", "a, permit-pty"],
        "default_extensions": [null, {"permit-pty": ""}, [{"a": true}, {"b": 7}], {"login": login}],
        "default_extensions_template": [null, true],
        "allow_user_key_ids": [null, true, true, true],
        "key_id_format": [null, null, "{{role_name}} {{token_display_name}} {{public_key_hash}} {{other}}"],
        "allowed_user_key_lengths": [
            null, null, null, null, null, null, null, null, null, {"ssh-rsa": [2048, 4096], "ed25519": 0, "ec": 256},
            {"rsa": "2048,3072", "ecdsa-sha2-nistp256": 1, "ssh-ed25519": []}, {"ecdsa": 384, "ssh-ed25519": ""},
        ],
        "ttl": [null, null, 600, "30m", "9000h"],
        "max_ttl": [null, null, null, "1h", "10000h"],
        "not_before_duration": [null, 0, "5m"],
    })
}

fn request_choices(is_host: bool) -> Value {
    json!({
        "public_key": sample_keys(),
        "cert_type": if is_host { json!(["host"]) } else { json!([null, null, "user"]) },
        "valid_principals": match is_host {
            true => json!(["a.example.com", "a.ada.example.com,b.example.com", "*.example.com", "example.com", "a.Example.com", "xexample.com", null]),
            false => json!([null, null, "", "ada", "ada", "ada", "bob", " bob ,ada,ada", "Ada", "root"]),
        },
        "ttl": [null, null, null, null, null, null, null, 60, "1h", "3601s", "800h"],
        "key_id": [null, null, null, null, null, null, "", "mine"],
        "critical_options": [null, null, null, null, {}, {"source-address": "10.0.0.0/8"}, {"force-command": "sh"}],
        "extensions": [null, null, null, null, {}, {"permit-pty": ""}, [{"a": "b"}]],
    })
}

fn pick(random: &mut TestRng, choices: &Value) -> Value {
    let mut fields = Map::new();
    for (name, values) in choices.as_object().expect("an object") {
        let values = values.as_array().expect("a list");
        let value = &values[random.next_u32() as usize % values.len()];
        fields.extend((!value.is_null()).then(|| (name.clone(), value.clone())));
    }
    fields.into()
}

/// Vault and Conclave, in that order.
struct Servers(RealServer, Vault);

impl Servers {
    async fn send(&self, method: &str, path: &str, tokens: &[String; 2], body: &Value) -> [TestResponse; 2] {
        [
            send_as(self.0.without_token(method, path), &tokens[0], body).await,
            send_as(self.1.without_token(method, path), &tokens[1], body).await,
        ]
    }

    /// Sets up the mount, and logs in a user whose entity has the `login` ada.
    async fn set_up(&self, roots: &[String; 2]) -> [String; 2] {
        let policy = r#"path "ssh/sign/*" { capabilities = ["update"] }"#;
        let mut responses = Vec::new();
        for (path, body) in [
            ("sys/mounts/ssh", json!({"type": "ssh"})),
            ("ssh/config/ca", json!({"key_bits": 2048})),
            ("sys/policies/acl/ssh", json!({ "policy": policy })),
            ("sys/auth/userpass", json!({"type": "userpass"})),
            (
                "auth/userpass/users/ada",
                json!({"password": "a long password", "policies": "ssh"}),
            ),
            ("auth/userpass/login/ada", json!({"password": "a long password"})),
        ] {
            responses = self.send("POST", path, roots, &body).await.into();
            assert!(responses.iter().all(|response| response.status < 300), "{path}");
        }
        let [theirs, ours] = [0, 1].map(|server| responses[server].json()["auth"].take());
        let entity = |auth: &Value| json!({"id": auth["entity_id"], "metadata": {"login": "ada"}});
        self.0.call("POST", "identity/entity", entity(&theirs)).await;
        self.1.post("identity/entity", entity(&ours)).await.expect(204);
        [theirs, ours].map(|auth| auth["client_token"].as_str().expect("a token").to_owned())
    }
}

/// Vault's terms, with the critical options that the role fixes. `None` if the request changes one.
fn with_fixed_options(mut terms: Terms, role: &Value) -> Option<Terms> {
    let settable = role["allowed_critical_options"].as_str().expect("a list");
    let options = terms.critical_options.as_object_mut().expect("a map");
    for (name, value) in role["default_critical_options"].as_object().expect("a map") {
        if !settable.contains(name.as_str()) && options.entry(name).or_insert(value.clone()) != value {
            return None;
        }
    }
    Some(terms)
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn random_roles_sign_what_vault_signs() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let servers = Servers(RealServer::start().await, Vault::root(&cluster));
    let roots = [ROOT_TOKEN.to_owned(), servers.1.token().to_owned()];
    let users = servers.set_up(&roots).await;
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &SEED);
    let (mut requests, mut signed) = (0, 0);
    for _ in 0..ROLES {
        let settings = pick(&mut random, &role_choices());
        let [theirs, ours] = servers.send("POST", "ssh/roles/r", &roots, &settings).await;
        assert_eq!(
            theirs.status < 300,
            ours.status < 300,
            "{settings}: {}{}",
            theirs.text(),
            ours.text()
        );
        if ours.status >= 300 {
            continue;
        }
        let reads = servers.send("GET", "ssh/roles/r", &roots, &Value::Null).await;
        let [mut role, our_role] = reads.map(|response| response.json()["data"].take());
        role["issuer_ref"] = "default".into();
        assert_eq!(our_role, role, "{settings}");

        for number in 0..REQUESTS_PER_ROLE {
            let request = pick(&mut random, &request_choices(number % 3 == 0));
            let responses = servers.send("POST", "ssh/sign/r", &users, &request).await;
            let context = format!(
                "{settings}\n{request}\n{}\n{}",
                responses[0].text(),
                responses[1].text()
            );
            assert!(matches!(responses[1].status, 200 | 400), "{context}");
            let terms = |response: TestResponse| {
                (response.status == 200).then(|| Certificate::of(&response.json()["data"]).terms)
            };
            let [theirs, ours] = responses.map(terms);
            assert_eq!(
                ours,
                theirs.and_then(|terms| with_fixed_options(terms, &role)),
                "{context}"
            );
            requests += 1;
            signed += usize::from(ours.is_some());
        }
    }
    assert!(
        3 * signed >= requests && requests > 800,
        "{signed} of {requests} were signed"
    );
}
