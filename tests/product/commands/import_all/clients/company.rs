//! A company's Vault as `company.txt` describes it, its identity provider and its applications, and an empty Conclave.

use super::server::{Api, VaultServer};
use crate::commands::import_all::command::Import;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use conclave_testkit::{
    Identity, TIMEOUT, TestCluster, eventually, providers, repository,
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs};

pub(super) struct Company {
    pub vault: VaultServer,
    pub cluster: TestCluster,
    /// The cluster's root client.
    pub conclave: Api,
    /// A Vault token with the policy that the manual gives for an import.
    pub import_token: String,
    pub gateway: Identity,
    pub workload_ca: providers::Ca,
    reviewer_jwt: String,
    provider: MockProviderServer,
    /// The variables of `company.txt`.
    variables: BTreeMap<String, String>,
}

/// Everyone who logs in. Each name's method is in [`Company::log_in`].
pub(super) const CALLERS: [&str; 12] = [
    "shop/web",
    "blog/web",
    "billing/worker",
    "pipeline",
    "gateway",
    "batch",
    "reports",
    "retired",
    "ada",
    "bob",
    "sso:ada",
    "sso:eve",
];
pub(super) const CLIENT_SECRET: &str = "HIDDEN-client-secret";
pub(super) const GATEWAY_SERIAL: u64 = 4_711;
const KV_MOUNTS: [&str; 6] = ["secret", "apps", "payments", "teams/people", "legacy", "empty"];
const REVIEWER: &str = "system:serviceaccount:vault:reviewer";

impl Company {
    /// Returns `None` if the test is skipped.
    pub(super) async fn start() -> Option<Self> {
        let cluster = TestCluster::builder().nodes(1).start().await;
        let vault = VaultServer::start(&cluster).await?;
        let (provider_ca, workload_ca) = (providers::ca("provider CA"), providers::ca("workload CA"));
        let (certificate, key) = providers::issue(&provider_ca, &providers::params("provider"));
        let mut gateway = providers::params("gateway");
        gateway.serial_number = Some(GATEWAY_SERIAL.into());
        let respond = |request: ProviderRequest| std::future::ready(provider_reply(&request));
        let mut company = Self {
            vault,
            conclave: Api::of_cluster(&cluster),
            import_token: String::new(),
            gateway: providers::client_identity(&cluster, &workload_ca, &gateway),
            reviewer_jwt: String::new(),
            provider: MockProviderServer::start_with_certificate(&certificate, &key, respond).await,
            variables: BTreeMap::new(),
            workload_ca,
            cluster,
        };
        company.reviewer_jwt = company.service_account_jwt("vault", "reviewer");
        let escaped = |pem: String| pem.replace('\n', "\\n");
        let variables = [
            ("PROVIDER", company.provider.url.clone()),
            ("PROVIDER_CA", escaped(provider_ca.pem())),
            ("WORKLOAD_CA", escaped(company.workload_ca.pem())),
            ("REVIEWER", company.reviewer_jwt.clone()),
        ];
        company.variables = variables.map(|(name, value)| (name.to_owned(), value)).into();
        company.fill_vault().await;
        // Logins create entities, and join external groups.
        for caller in CALLERS {
            let login = company.log_in(&company.vault.root, caller).await;
            assert_eq!(login.is_some(), caller != "retired", "{caller}");
        }
        company.import_token = company.source_token("import", "").await;
        Some(company)
    }

    async fn fill_vault(&mut self) {
        let text = include_str!("company.txt").replace("\n ", "\r ");
        for entry in text
            .lines()
            .filter(|entry| !entry.is_empty() && !entry.starts_with('#'))
        {
            let entry = self.expand(&entry.replace('\r', "\n"));
            let (verb, rest) = entry.split_once(' ').expect("a verb");
            let (name, rest) = rest.split_once([' ', '\n']).expect("a name");
            let (path, body) = match verb {
                "POST" => (name.to_owned(), serde_json::from_str(rest).expect("JSON")),
                "POLICY" => (format!("sys/policies/acl/{name}"), json!({"policy": rest})),
                _ => {
                    let (path, pointer) = rest.split_once(" /data").expect("a pointer");
                    let data = self.vault.root.read(path).await;
                    let value = data.pointer(pointer).and_then(Value::as_str).expect("a string");
                    self.variables.insert(name.to_owned(), value.to_owned());
                    continue;
                }
            };
            // A new KV mount rejects requests for a moment.
            let response = eventually("the mount is ready", TIMEOUT, async || {
                let response = self.vault.root.call("POST", &path, body.clone()).await;
                match response.text().contains("Upgrading from non-versioned") {
                    true => Err(response.text()),
                    false => Ok(response),
                }
            });
            let response = response.await;
            assert!(response.status < 300, "{path}: {}", response.text());
        }
    }

    /// Replaces the variables of `company.txt`.
    pub(super) fn expand(&self, text: &str) -> String {
        // In reverse order, a name comes before the names that are its prefixes.
        let variables = self.variables.iter().rev();
        variables.fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("${name}"), value)
        })
    }

    /// A Vault token with the policy of the manual, its rule for `secret/` repeated for each mount, and further rules.
    pub(super) async fn source_token(&self, name: &str, more_rules: &str) -> String {
        let manual = fs::read_to_string(repository().join("docs/reference/import.md")).expect("the manual");
        let block = manual
            .split("```hcl\n")
            .nth(1)
            .and_then(|rest| rest.split("```").next());
        let block = block.expect("a policy in the manual");
        let kv_rule = block
            .lines()
            .find(|line| line.contains("\"secret/*\""))
            .expect("a rule for secret/");
        let kv_rules = KV_MOUNTS.map(|mount| kv_rule.replace("secret/", &format!("{mount}/")));
        let policy = json!({"policy": format!("{block}\n{}\n{more_rules}", kv_rules.join("\n"))});
        let root = &self.vault.root;
        root.write(&format!("sys/policies/acl/{name}"), policy).await;
        let created = root.write("auth/token/create", json!({"policies": [name]})).await;
        created["auth"]["client_token"]
            .as_str()
            .expect("a token")
            .to_owned()
    }

    pub(super) fn import(&self) -> Import<'_> {
        self.import_with(&self.import_token)
    }

    pub(super) fn import_with(&self, token: &str) -> Import<'_> {
        Import::new(&self.cluster, &self.vault.root.url, token)
    }

    /// A credentials file with everything that Vault does not reveal, except for these paths.
    pub(super) fn credentials(&self, except: &[&str]) -> String {
        let mut file = json!({
            "auth/kubernetes/config": {"token_reviewer_jwt": self.reviewer_jwt},
            "auth/oidc/config": {"oidc_client_secret": CLIENT_SECRET},
            "auth/userpass/users/ada": {"password": "HIDDEN-ada"},
            "auth/userpass/users/bob": {"password": "HIDDEN-bob"},
            "auth/approle/role/batch": {"secret_ids": ["HIDDEN-secret-batch"]},
            "auth/approle/role/reports": {"secret_ids": ["HIDDEN-secret-reports"]},
            "auth/approle/role/retired": {"secret_ids": ["HIDDEN-secret-retired"]},
        });
        let entries = file.as_object_mut().expect("an object");
        entries.retain(|path, _| !except.contains(&path.as_str()));
        self.import().file(&toml::to_string(&file).expect("TOML"))
    }

    /// Logs in at either server. Returns the response's `auth`, or `None` if the login fails.
    pub(super) async fn log_in(&self, server: &Api, caller: &str) -> Option<Value> {
        let mut server = server.with_token("");
        let request = if let Some((namespace, name)) = caller.split_once('/') {
            let login = json!({"role": name, "jwt": self.service_account_jwt(namespace, name)});
            server.request("POST", "auth/kubernetes/login", login)
        } else if let Some(user) = caller.strip_prefix("sso:") {
            server.request("GET", &self.oidc_callback(&server, user).await?, Value::Null)
        } else if caller == "pipeline" {
            server.request(
                "POST",
                "auth/ci/login",
                json!({"role": "deploy", "jwt": self.pipeline_jwt()}),
            )
        } else if caller == "gateway" {
            server.http = self.cluster.http(Some(&self.gateway));
            server.request("POST", "auth/cert/login", json!({}))
        } else if matches!(caller, "ada" | "bob") {
            let login = json!({"password": format!("HIDDEN-{caller}")});
            server.request("POST", &format!("auth/userpass/login/{caller}"), login)
        } else {
            let login = json!({"role_id": format!("HIDDEN-{caller}"), "secret_id": format!("HIDDEN-secret-{caller}")});
            server.request("POST", "auth/approle/login", login)
        };
        // Conclave ends the handshake if nothing trusts the client's certificate.
        let response = request.send().await.ok()?.error_for_status().ok()?;
        Some(response.json::<Value>().await.expect("JSON")["auth"].take())
    }

    /// A client with the token of a new login.
    pub(super) async fn session(&self, server: &Api, caller: &str) -> Option<Api> {
        let auth = self.log_in(server, caller).await?;
        Some(server.with_token(auth["client_token"].as_str().expect("a token")))
    }

    /// Starts an OIDC login, and returns the path that completes it. The provider exchanges a code for itself.
    async fn oidc_callback(&self, server: &Api, user: &str) -> Option<String> {
        let redirect = json!({"redirect_uri": "http://localhost:8250/oidc/callback"});
        let started = server
            .call("POST", "auth/oidc/oidc/auth_url", redirect)
            .await
            .json();
        let query = form_fields(started["data"]["auth_url"].as_str()?.split_once('?')?.1);
        let groups = &["engineering", "contractors"][..1 + usize::from(user == "eve")];
        let code = self.jwt(json!({"sub": user, "nonce": query["nonce"], "groups": groups}));
        let mut callback = form_urlencoded::Serializer::new(String::new());
        let callback = callback
            .append_pair("state", &query["state"])
            .append_pair("code", &code);
        Some(format!("auth/oidc/oidc/callback?{}", callback.finish()))
    }

    pub(super) fn service_account_jwt(&self, namespace: &str, name: &str) -> String {
        let account = json!({"name": name, "uid": format!("uid-{namespace}-{name}")});
        self.jwt(json!({
            "sub": format!("system:serviceaccount:{namespace}:{name}"),
            "kubernetes.io": {"namespace": namespace, "serviceaccount": account},
        }))
    }

    pub(super) fn pipeline_jwt(&self) -> String {
        self.jwt(json!({"sub": "repo:acme/shop", "project": "shop"}))
    }

    fn jwt(&self, mut claims: Value) -> String {
        let now_s = Timestamp::now().as_second();
        claims["iss"] = json!(self.provider.url);
        claims["aud"] = json!(["vault"]);
        claims["iat"] = json!(now_s);
        claims["exp"] = json!(now_s + 3_600);
        signer().sign(&claims)
    }
}

fn signer() -> Signer {
    Signer::rsa("company")
}

/// The identity provider and the Kubernetes API server. Each requires the credential that Vault does not reveal.
fn provider_reply(request: &ProviderRequest) -> Reply {
    let url = format!("https://{}", request.headers["host"].to_str().expect("a host"));
    match request.path.as_str() {
        "/keys" => Reply::of(json!({"keys": [signer().jwk()]})),
        "/.well-known/openid-configuration" => Reply::of(json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
        })),
        "/token"
            if request.authorization
                == format!("Basic {}", STANDARD.encode(format!("vault:{CLIENT_SECRET}"))) =>
        {
            let id_token = &form_fields(&request.body)["code"];
            Reply::of(json!({"access_token": "unused", "token_type": "Bearer", "id_token": id_token}))
        }
        "/apis/authentication.k8s.io/v1/tokenreviews"
            if claims(&request.authorization)["sub"] == REVIEWER =>
        {
            let review: Value = serde_json::from_str(&request.body).expect("JSON");
            let claims = claims(review["spec"]["token"].as_str().expect("a token"));
            let user =
                json!({"username": claims["sub"], "uid": claims["kubernetes.io"]["serviceaccount"]["uid"]});
            Reply::with(
                201,
                json!({"status": {"authenticated": true, "audiences": ["vault"], "user": user}}),
            )
        }
        _ => Reply::with(401, json!({"error": "invalid_client"})),
    }
}

/// A JWT's claims, or `null`.
fn claims(jwt: &str) -> Value {
    let payload = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1).unwrap_or_default());
    serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default()
}

fn form_fields(text: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}
