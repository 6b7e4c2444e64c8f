//! The file of `--credentials`: what the source does not reveal, but the team still has. It is TOML or JSON, with one
//! table per API path:
//!
//! ```toml
//! ["auth/userpass/users/alice"]
//! password = "…"
//! ["auth/approle/role/web"]
//! secret_ids = ["…"]
//! ["auth/oidc/config"]
//! oidc_client_secret = "…"
//! ["auth/kubernetes/config"]
//! token_reviewer_jwt = "…"
//! ["auth/token"]
//! tokens = ["…"]
//! ["database/config/orders"]
//! password = "…"
//! ["aws/config/root"]
//! secret_key = "…"
//! ["auth/ldap/config"]
//! bindpass = "…"
//! ```

use serde::Deserialize;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};
use zeroize::{Zeroize, ZeroizeOnDrop};

/// The credentials by path from the root namespace.
#[derive(Default)]
pub struct Credentials(BTreeMap<String, Entry>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    password: Option<Credential>,
    oidc_client_secret: Option<Credential>,
    token_reviewer_jwt: Option<Credential>,
    #[serde(default)]
    secret_ids: Vec<Credential>,
    #[serde(default)]
    tokens: Vec<Credential>,
    username: Option<Credential>,
    private_key: Option<Credential>,
    access_key: Option<Credential>,
    secret_key: Option<Credential>,
    binddn: Option<Credential>,
    bindpass: Option<Credential>,
    client_tls_cert: Option<Credential>,
    client_tls_key: Option<Credential>,
    /// The fields that were asked for.
    #[serde(skip)]
    used_fields: RefCell<BTreeSet<&'static str>>,
}

#[derive(Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(transparent)]
struct Credential(String);

const EXPECTED: &str = "expected one table per path, with one of password, oidc_client_secret, token_reviewer_jwt, \
                        private_key, secret_key, bindpass (strings), secret_ids and tokens (lists of strings)";
/// The fields that one path may combine, in the order of `Entry::fields`. An account's name needs its secret.
const COMBINATIONS: [&[&str]; 8] = [
    &["password", "username"],
    &["password", "private_key"],
    &["password", "username", "private_key"],
    &["access_key", "secret_key"],
    &["binddn", "bindpass"],
    &["client_tls_cert", "client_tls_key"],
    &["bindpass", "client_tls_cert", "client_tls_key"],
    &["binddn", "bindpass", "client_tls_cert", "client_tls_key"],
];

impl Credentials {
    /// # Errors
    /// A message that names the line or the path. The parser's own message is dropped, because it quotes the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim_start_matches('\u{feff}');
        let entries: Result<BTreeMap<String, Entry>, usize> = if text.trim_start().starts_with('{') {
            serde_json::from_str(text).map_err(|error| error.line())
        } else {
            toml::from_str(text).map_err(|error| {
                let before = error.span().map_or(0, |span| span.start);
                1 + text.bytes().take(before).filter(|byte| *byte == b'\n').count()
            })
        };
        let mut credentials = Self::default();
        for (path, entry) in entries.map_err(|line| format!("line {line}: {EXPECTED}"))? {
            let nonempty_fields = entry
                .fields()
                .into_iter()
                .filter(|(_, values)| !values.is_empty());
            let nonempty_fields: Vec<_> = nonempty_fields.collect();
            let names: Vec<&str> = nonempty_fields.iter().map(|(name, _)| *name).collect();
            let is_valid = match names[..] {
                ["username" | "access_key" | "binddn" | "client_tls_cert" | "client_tls_key"] => false,
                [_] => true,
                _ => COMBINATIONS.contains(&names.as_slice()),
            };
            let mut values = nonempty_fields.iter().flat_map(|(_, values)| *values);
            if !is_valid || values.any(|value| value.0.is_empty()) {
                return Err(format!(
                    "{path}: it must have exactly one field, which is not empty; a password may have username and \
                     private_key with it, a secret_key its access_key, and a bindpass its binddn; client_tls_cert \
                     and client_tls_key go together"
                ));
            }
            if credentials
                .0
                .insert(path.trim_matches('/').to_owned(), entry)
                .is_some()
            {
                return Err(format!("{path}: it occurs twice"));
            }
        }
        Ok(credentials)
    }

    /// The values of one field for a path.
    pub(super) fn get(&self, path: &str, field: &str) -> Vec<&str> {
        let Some(entry) = self.0.get(path) else {
            return Vec::new();
        };
        let Some((name, values)) = entry.fields().into_iter().find(|(name, _)| *name == field) else {
            return Vec::new();
        };
        entry.used_fields.borrow_mut().insert(name);
        values.iter().map(|value| value.0.as_str()).collect()
    }

    /// The paths with a field that nothing asked for.
    pub(super) fn unused(&self) -> impl Iterator<Item = &str> {
        let unused_entries = self.0.iter().filter(|(_, entry)| entry.has_unused_field());
        unused_entries.map(|(path, _)| path.as_str())
    }
}

impl Entry {
    fn has_unused_field(&self) -> bool {
        let mut fields = self.fields().into_iter();
        fields.any(|(name, values)| !values.is_empty() && !self.used_fields.borrow().contains(name))
    }

    fn fields(&self) -> [(&'static str, &[Credential]); 13] {
        [
            ("password", self.password.as_slice()),
            ("oidc_client_secret", self.oidc_client_secret.as_slice()),
            ("token_reviewer_jwt", self.token_reviewer_jwt.as_slice()),
            ("secret_ids", self.secret_ids.as_slice()),
            ("tokens", self.tokens.as_slice()),
            ("username", self.username.as_slice()),
            ("private_key", self.private_key.as_slice()),
            ("access_key", self.access_key.as_slice()),
            ("secret_key", self.secret_key.as_slice()),
            ("binddn", self.binddn.as_slice()),
            ("bindpass", self.bindpass.as_slice()),
            ("client_tls_cert", self.client_tls_cert.as_slice()),
            ("client_tls_key", self.client_tls_key.as_slice()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_and_json_are_read_as_editors_save_them() {
        let toml = "[\"auth/approle/role/web\"]\nsecret_ids = [\"a\", \"b\"]\n[\"/auth/oidc/config\"]\npassword = \"c\"\n";
        let json = r#" {"auth/approle/role/web": {"secret_ids": ["a", "b"]}, "auth/oidc/config": {"password": "c"}}"#;
        for text in [toml, json, &format!("\u{feff}{}", toml.replace('\n', "\r\n"))] {
            let credentials = Credentials::parse(text).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(credentials.get("auth/approle/role/web", "secret_ids"), ["a", "b"]);
            assert!(
                credentials
                    .get("auth/oidc/config", "oidc_client_secret")
                    .is_empty()
            );
            assert_eq!(Vec::from_iter(credentials.unused()), ["auth/oidc/config"]);
        }
    }

    #[test]
    fn an_account_name_that_nothing_takes_is_unused() {
        let credentials = Credentials::parse(r#"{"a": {"username": "b", "password": "c"}}"#);
        let credentials = credentials.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(credentials.get("a", "password"), ["c"]);
        assert_eq!(credentials.unused().count(), 1);
        assert_eq!(credentials.get("a", "username"), ["b"]);
        assert_eq!(credentials.unused().count(), 0);
    }

    #[test]
    fn errors_name_the_place_and_quote_no_credential() {
        for (text, start) in [
            ("[\"a\"]\npassword = hunter2\n", "line 2: "),
            ("[\"a\"]\n\nsecret_ids = \"hunter2\"\n", "line 3: "),
            ("{\"a\":\n\"hunter2\"}", "line 2: "),
            ("[\"a\"]\npassword = \"\"\n", "a: "),
            ("[\"a\"]\nusername = \"hunter2\"\n", "a: "),
            ("[\"a\"]\npassword = \"hunter2\"\ntokens = [\"hunter2\"]\n", "a: "),
        ] {
            let error = Credentials::parse(text).err().unwrap_or_default();
            assert!(error.starts_with(start) && !error.contains("hunter2"), "{error}");
        }
    }
}
