//! The systems around Conclave: an OIDC provider, GitHub, OpenLDAP, Valkey, and OpenSSL as the verifier.

use crate::{
    access::company::{GROUPS, Method, Person},
    conclave::{Conclave, Response, block_on, items, text},
    github::{Fault, GitHub, User},
    ldap::{self, BIND_DN, BIND_PASSWORD, Directory, GROUP_DN, USER_DN},
};
use conclave_testkit::{
    databases::{DatabaseKind, DatabaseServer},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

pub(crate) struct Counterparts {
    pub issuer: MockProviderServer,
    signer: Signer,
    /// The provider's responses during the current login, by endpoint. Any other endpoint is overloaded.
    responses: Arc<Mutex<Value>>,
    github: GitHub,
    directory: Directory,
    pub database: DatabaseServer,
    is_failing: bool,
}

impl Counterparts {
    /// Starts them, and connects them to the cluster.
    pub(crate) fn start(conclave: &Conclave) -> Self {
        let (signer, responses) = (Signer::new("one"), Arc::new(Mutex::new(Value::Null)));
        let (key, shared) = (signer.jwk(), responses.clone());
        let handler =
            move |request| std::future::ready(reply(&request, &key, &shared.lock().expect("a lock")));
        let counterparts = Self {
            issuer: block_on(MockProviderServer::start(handler)),
            signer,
            responses,
            github: GitHub::start(),
            directory: block_on(Directory::start()),
            database: block_on(DatabaseServer::start(DatabaseKind::Valkey)).expect("Valkey"),
            is_failing: false,
        };
        counterparts.connect(conclave);
        counterparts
    }

    fn connect(&self, conclave: &Conclave) {
        self.github.set_organization(1, "acme");
        self.directory
            .modify(&GROUPS.map(|group| ldap::group_ldif(group, &["carol"])).concat());
        conclave.write_file("password", BIND_PASSWORD);
        conclave.write_file("ldap-ca.pem", self.directory.ca_pem());
        let sso = json!({"issuer": format!("{}/one", self.issuer.url), "client_id": "first", "client_secret": "secret"});
        conclave.task("sso/setup", sso).expect();
        let ldap = format!(
            "sso ldap setup --preset openldap --url {} --directory-ca ldap-ca.pem --bind-dn {BIND_DN} \
             --bind-password-file password --user-dn {USER_DN} --group-dn {GROUP_DN}",
            self.directory.url()
        );
        conclave.run(&ldap).expect();
        let github = json!({"organization": "acme", "base_url": self.github.base_url(), "token_ttl": "8h", "token_max_ttl": "8h"});
        let role = json!({"db_name": "shop", "creation_statements": [self.database.creation_statements()], "default_ttl": "8h"});
        for (path, body) in [
            ("sys/auth/github", json!({"type": "github"})),
            ("auth/github/config", github),
            ("sys/mounts/database", json!({"type": "database"})),
            ("database/config/shop", self.database.connection_config()),
            ("database/roles/shop", role),
        ] {
            conclave.write(path, body).expect();
        }
    }

    /// Brings the providers in line with a person who joined or changed.
    pub(crate) fn update(&self, before: Option<&Person>, person: &Person) {
        let entry = |person: &Person| format!("uid={},{USER_DN}", person.name);
        let memberships = |person: &Person, change: &str| {
            let changes = person.groups_at(&Method::Ldap).into_iter().map(|group| {
                format!(
                    "dn: cn={group},{GROUP_DN}\nchangetype: modify\n{change}: member\nmember: {}\n\n",
                    entry(person)
                )
            });
            changes.collect::<Vec<_>>().concat()
        };
        let (name, token) = (person.name, &person.label);
        let mut ldif = before.map_or_else(|| ldap::user_ldif(name), |before| memberships(before, "delete"));
        if let Some(before) = before.filter(|before| before.name != name) {
            ldif += &format!(
                "dn: {}\nchangetype: modrdn\nnewrdn: uid={name}\ndeleteoldrdn: 1\n\n\
                 dn: {}\nchangetype: modify\nreplace: mail\nmail: {name}@example.com\n-\n\
                 replace: userPassword\nuserPassword: {}\n\n",
                entry(before),
                entry(person),
                ldap::password_of(name)
            );
        }
        if person.has_left {
            ldif += &format!("dn: {}\nchangetype: delete\n\n", entry(person));
            self.github.revoke(token);
        } else {
            ldif += &memberships(person, "add");
            self.github.set_user(
                token,
                User::new(person.number, name, 1, &person.groups_at(&Method::GitHub)),
            );
        }
        self.directory.modify(&ldif);
    }

    /// Starts or ends an outage of all providers.
    pub(crate) fn set_failing(&mut self, is_failing: bool) {
        self.is_failing = is_failing;
        self.github.set_fault(is_failing.then_some(Fault::Html(503)));
        if is_failing {
            self.directory.stop();
        } else {
            block_on(self.directory.restart());
        }
    }

    /// The browser's flow. Subjects differ by client, as at Entra, and groups come from UserInfo, as at Okta.
    pub(crate) fn sign_in(&self, conclave: &Conclave, person: &Person) -> Response {
        let redirect = json!({"redirect_uri": "http://localhost:8250/oidc/callback"});
        let start = conclave.vault("", "auth/oidc/oidc/auth_url", redirect).expect();
        let (issuer, query) = text(&start["data"]["auth_url"])
            .split_once("/authorize?")
            .expect("a URL");
        let query: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
        let subject = format!("{}-{}", query["client_id"], person.number);
        let claims = json!({
            "iss": issuer, "sub": subject, "aud": query["client_id"], "nonce": query["nonce"],
            "email": format!("{}@example.com", person.name), "email_verified": true,
        });
        let user_info = json!({"sub": subject, "groups": person.groups_at(&Method::Oidc)});
        *self.responses.lock().expect("a lock") = json!({
            "token": {"token_type": "Bearer", "access_token": "a", "id_token": self.sign(conclave, claims)},
            "userinfo": (!self.is_failing).then_some(user_info),
        });
        conclave.vault(
            "",
            &format!("auth/oidc/oidc/callback?code=c&state={}", query["state"]),
            Value::Null,
        )
    }

    pub(crate) fn job_token(&self, conclave: &Conclave) -> String {
        let claims = json!({
            "iss": self.issuer.url, "aud": "ci", "sub": "repo:acme/shop:ref:refs/heads/main", "repository": "acme/shop",
            "repository_id": "7", "ref": "refs/heads/main", "event_name": "push", "run_id": "1", "actor": "robot",
        });
        self.sign(conclave, claims)
    }

    fn sign(&self, conclave: &Conclave, mut claims: Value) -> String {
        (claims["iat"], claims["exp"]) = (json!(conclave.now_s()), json!(conclave.now_s() + 600));
        self.signer.sign(&claims)
    }
}

/// Every directory of the server is an issuer.
fn reply(request: &ProviderRequest, key: &Value, responses: &Value) -> Reply {
    if let Some(directory) = request.path.strip_suffix("/.well-known/openid-configuration") {
        let url = format!(
            "http://{}{directory}",
            request.headers["host"].to_str().expect("a host")
        );
        return Reply::of(json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
            "authorization_endpoint": format!("{url}/authorize"), "userinfo_endpoint": format!("{url}/userinfo"),
            "subject_types_supported": ["pairwise"], "scopes_supported": ["openid", "email", "groups"],
            "id_token_signing_alg_values_supported": ["ES256"],
        }));
    }
    match request.path.rsplit('/').next().unwrap_or_default() {
        "keys" => Reply::of(json!({"keys": [key]})),
        endpoint if responses[endpoint].is_object() => Reply::of(&responses[endpoint]),
        _ => Reply::with(429, "{}"),
    }
}

/// Whether OpenSSL accepts the `data` of an issued certificate, given the root CA and the current CRLs.
pub(crate) fn verifies(conclave: &Conclave, issued: &Value) -> bool {
    let issuers = conclave.read("pki/issuers?list=true").expect();
    let lists = items(&issuers["data"]["keys"])
        .iter()
        .map(|id| conclave.read(&format!("pki/issuer/{}/crl/pem", text(id))).text);
    conclave.write_file("crls.pem", &lists.collect::<Vec<_>>().join("\n"));
    conclave.write_file("leaf.pem", text(&issued["certificate"]));
    conclave.write_file("issuer.pem", text(&issued["issuing_ca"]));
    let arguments = format!(
        "verify -CAfile root.pem -untrusted issuer.pem -CRLfile crls.pem -crl_check -attime {} leaf.pem",
        conclave.now_s() + 60
    );
    conclave.tool("openssl", &arguments).is_success
}
