//! The company: its people, every credential that was ever issued, and who saw which value. These are facts. Nothing here
//! predicts what a credential may do.

use crate::{
    access::{
        counterparts::{Counterparts, verifies},
        probes::{self, DIRECTORIES, Directory},
    },
    conclave::{Conclave, block_on, text},
    dice::Dice,
    ldap::password_of,
};
use conclave_testkit::Identity;
use serde_json::{Value, json};
use std::collections::BTreeSet;

// There are few names, so that steps collide.
pub(crate) const NAMES: [&str; 4] = ["ada", "ben", "cleo", "dan"];
pub(crate) const GROUPS: [&str; 2] = ["red", "blue"];
pub(crate) const PROVIDERS: [Method; 3] = [Method::Oidc, Method::Ldap, Method::GitHub];

pub(crate) struct Company {
    pub conclave: Conclave,
    pub counterparts: Counterparts,
    pub people: Vec<Person>,
    pub accounts: Vec<Account>,
    pub credentials: Vec<Credential>,
    /// A credential's index, and a value that it read or wrote.
    pub seen: BTreeSet<(usize, String)>,
    /// The same for the values of share links.
    pub received: BTreeSet<(usize, String)>,
    /// The tokens that their holders revoked at their next login, which bounds the number of probes.
    pub replaced: BTreeSet<usize>,
    /// The current step's number before shrinking. It makes labels and values unique.
    pub step_number: u64,
    /// Whether a restore has left a gap in the audit log.
    pub was_restored: bool,
}

#[derive(Clone)]
pub(crate) struct Person {
    /// Unique and permanent, unlike the name.
    pub label: String,
    /// The providers' immutable ID.
    pub number: u64,
    pub name: &'static str,
    /// Each is a provider's mount, and a group there.
    pub groups: BTreeSet<(&'static str, &'static str)>,
    pub has_left: bool,
    pub was_renamed: bool,
}

/// A way for a person or an application to log in.
pub(crate) struct Account {
    /// A person's label, or an application's name.
    pub holder: String,
    pub method: Method,
    /// The entity of its last login.
    pub entity: String,
    /// The groups that the provider had at that login, and when that login expires.
    pub groups: Vec<&'static str>,
    pub expires_s: i64,
    /// Whether Conclave said that it can no longer log in.
    pub is_barred: bool,
}

#[derive(Clone, PartialEq)]
pub(crate) enum Method {
    Oidc,
    Ldap,
    GitHub,
    Password { user: String, password: String },
    AppRole(Value),
    CiJob,
}

pub(crate) struct Credential {
    pub label: String,
    pub holder: String,
    /// How Conclave lists it: an accessor, a principal, a lease ID or a serial number.
    pub id: String,
    pub secret: Secret,
    /// The account from whose login it descends, and that login's entity.
    pub account: Option<usize>,
    pub entity: String,
    /// The token that obtained it.
    pub parent: Option<usize>,
}

pub(crate) enum Secret {
    Token(String),
    ClientCertificate(Identity),
    /// A secret ID, as the body of a login.
    AppRole(Value),
    /// These two have the `data` of the response.
    DatabaseUser(Value),
    ServerCertificate(Value),
}

impl Company {
    pub(crate) fn start(nodes: usize) -> Self {
        let conclave = Conclave::start(nodes, &NAMES);
        let counterparts = Counterparts::start(&conclave);
        conclave.run("pki setup --domain example.com").expect();
        conclave.run("ssh setup --user deploy").expect();
        conclave.write_file("root.pem", &conclave.read("pki-root/ca/pem").text);
        let rule = |path: &str, capability: &str| {
            format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}\n")
        };
        let default = conclave.read("sys/policies/acl/default").expect();
        let creating =
            ["auth/token/create", "auth/approle/role/+/secret-id"].map(|path| rule(path, "update"));
        let denials = ["data", "metadata", "delete", "undelete", "destroy"]
            .map(|route| rule(&format!("secret/{route}/hr/*"), "deny"));
        for (path, body) in [
            (
                "sys/policies/acl/default",
                json!({"policy": format!("{}\n{}", text(&default["data"]["policy"]), creating.concat())}),
            ),
            (
                "sys/policies/acl/encrypt",
                json!({"policy": rule("transit/encrypt/orders", "update")}),
            ),
            ("sys/policies/acl/no-hr", json!({"policy": denials.concat()})),
            ("sys/mounts/transit", json!({"type": "transit"})),
            ("transit/keys/orders", json!({})),
            ("sys/namespaces/eu", json!({})),
            ("sys/mounts/apps", json!({"type": "kv-v2"})),
            ("eu/sys/mounts/apps", json!({"type": "kv-v2"})),
        ] {
            conclave.write(path, body).expect();
        }
        conclave.transcript.take();
        let company = Self {
            conclave,
            counterparts,
            people: Vec::new(),
            accounts: Vec::new(),
            credentials: Vec::new(),
            seen: BTreeSet::new(),
            received: BTreeSet::new(),
            replaced: BTreeSet::new(),
            step_number: 0,
            was_restored: false,
        };
        company.fill_mounts();
        company
    }

    /// Gives each empty directory a secret `db` for work, and a secret `probe` with an old version to destroy.
    pub(crate) fn fill_mounts(&self) {
        for directory in DIRECTORIES {
            if !self.conclave.read(&directory.route("data", "db")).is_success {
                for name in ["db", "probe", "probe"] {
                    self.conclave.write(
                        &directory.route("data", name),
                        json!({"data": {"value": self.new_value(directory)}}),
                    );
                }
            }
        }
    }

    pub(crate) fn new_value(&self, directory: Directory) -> String {
        format!("{}{}", directory.path(), self.step_number)
    }

    pub(crate) fn person(&self, label: &str) -> Option<&Person> {
        self.people.iter().find(|person| person.label == label)
    }

    pub(crate) fn add_account(&mut self, holder: &str, method: Method) -> usize {
        self.accounts.push(Account {
            holder: holder.to_owned(),
            method,
            entity: String::new(),
            groups: Vec::new(),
            expires_s: 0,
            is_barred: false,
        });
        self.accounts.len() - 1
    }

    pub(crate) fn choose_account(&self, dice: &mut Dice, filter: impl Fn(&Account) -> bool) -> Option<usize> {
        let accounts = self
            .accounts
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, account)| filter(account));
        dice.choose(
            accounts
                .map(|(index, account)| (format!("{} {}", account.holder, account.method.mount()), index)),
        )
    }

    /// An account at which a person has logged in.
    pub(crate) fn choose_login(&self, dice: &mut Dice) -> Option<&Account> {
        let index = self.choose_account(dice, |account| {
            !account.entity.is_empty() && self.person(&account.holder).is_some()
        });
        Some(&self.accounts[index?])
    }

    /// Tries to log in, and keeps the token.
    pub(crate) fn log_in(&mut self, index: usize) -> bool {
        let (conclave, account) = (&self.conclave, &self.accounts[index]);
        let (holder, mount, person) = (
            account.holder.clone(),
            account.method.mount(),
            self.person(&account.holder),
        );
        let post = |suffix: &str, body| conclave.vault("", &format!("auth/{mount}/login{suffix}"), body);
        let response = match (&account.method, person.filter(|person| !person.has_left)) {
            (Method::Oidc, Some(person)) => self.counterparts.sign_in(conclave, person),
            (Method::Ldap, Some(person)) => post(
                &format!("/{}", person.name),
                json!({"password": password_of(person.name)}),
            ),
            (Method::Oidc | Method::Ldap, None) => return false,
            (Method::GitHub, _) => post("", json!({"token": holder})),
            (Method::Password { user, password }, _) => {
                post(&format!("/{user}"), json!({"password": password}))
            }
            (Method::AppRole(body), _) => post("", body.clone()),
            (Method::CiJob, _) => post(
                "",
                json!({"role": holder, "jwt": self.counterparts.job_token(conclave)}),
            ),
        };
        if !response.is_success {
            conclave.note(format!(
                "{holder} cannot log in at auth/{mount}: {:.150}",
                response.text.trim()
            ));
            return false;
        }
        let auth = &response.json["auth"];
        let groups = person.map(|person| person.groups_at(&account.method));
        let account = &mut self.accounts[index];
        account.entity = text(&auth["entity_id"]).to_owned();
        account.groups = groups.unwrap_or_default();
        account.expires_s = conclave.now_s() + auth["lease_duration"].as_i64().expect("a TTL");
        let label = format!("{holder}'s {mount} token {}", self.step_number);
        conclave.note(format!(
            "a login returns {label}, of the entity {}",
            account.entity
        ));
        let previous = self
            .credentials
            .iter()
            .rposition(|token| token.is_login() && token.account == Some(index));
        if let Some(previous) = previous
            && self
                .credentials
                .iter()
                .all(|credential| credential.parent != Some(previous))
            && self.credentials[previous].entity == account.entity
            && let Secret::Token(token) = &self.credentials[previous].secret
        {
            conclave.vault(token, "auth/token/revoke-self", json!({}));
            self.replaced.insert(previous);
        }
        self.credentials.push(Credential {
            label,
            holder,
            id: text(&auth["accessor"]).to_owned(),
            secret: Secret::Token(text(&auth["client_token"]).to_owned()),
            account: Some(index),
            entity: account.entity.clone(),
            parent: None,
        });
        true
    }

    /// Tries each account that passes the filter.
    pub(crate) fn log_in_all(&mut self, filter: impl Fn(&Account) -> bool) {
        for index in 0..self.accounts.len() {
            if filter(&self.accounts[index]) {
                self.log_in(index);
            }
        }
    }

    /// Whether any node, or the counterpart, accepts a credential.
    pub(crate) fn works(&self, credential: &Credential) -> bool {
        let conclave = &self.conclave;
        let mut nodes = 0..conclave.cluster.len();
        match &credential.secret {
            Secret::Token(token) => nodes.any(|_| {
                conclave
                    .vault(token, "auth/token/lookup-self", Value::Null)
                    .is_success
            }),
            Secret::ClientCertificate(identity) => probes::accepts_certificate(conclave, identity),
            Secret::AppRole(body) => conclave.vault("", "auth/approle/login", body.clone()).is_success,
            Secret::DatabaseUser(user) => block_on(
                self.counterparts
                    .database
                    .accepts(text(&user["username"]), text(&user["password"])),
            ),
            Secret::ServerCertificate(issued) => verifies(conclave, issued),
        }
    }

    /// The auth method, or the certificate's principal, from which a credential descends.
    pub(crate) fn origin(&self, credential: &Credential) -> String {
        credential.account.map_or_else(
            || credential.id.clone(),
            |account| format!("auth/{}/", self.accounts[account].method.mount()),
        )
    }
}

impl Credential {
    pub(crate) fn is_login(&self) -> bool {
        self.account.is_some() && self.parent.is_none()
    }

    pub(crate) fn can_call(&self) -> bool {
        matches!(self.secret, Secret::Token(_) | Secret::ClientCertificate(_))
    }
}

impl Person {
    pub(crate) fn groups_at(&self, method: &Method) -> Vec<&'static str> {
        GROUPS
            .into_iter()
            .filter(|group| self.groups.contains(&(method.mount(), group)))
            .collect()
    }
}

impl Method {
    pub(crate) fn mount(&self) -> &'static str {
        match self {
            Self::Oidc => "oidc",
            Self::Ldap => "ldap",
            Self::GitHub => "github",
            Self::Password { .. } => "userpass",
            Self::AppRole(_) => "approle",
            Self::CiJob => "github-actions",
        }
    }
}
