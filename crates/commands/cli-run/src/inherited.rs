//! The variables that the program inherits: all except Conclave's credentials.

use reqwest::Url;
use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
};

/// The `CONCLAVE_` variables that give no access. Listing these instead of the credentials keeps a future one from leaking.
const HARMLESS: [&str; 5] = [
    "CONCLAVE_ADDRESSES",
    "CONCLAVE_CA",
    "CONCLAVE_CA_SHA256",
    "CONCLAVE_TIMEOUT_S",
    "CONCLAVE_USE_PROXY",
];
/// These are removed whatever VAULT_ADDR says, because it may name a load balancer in front of the cluster.
const VAULT_CREDENTIALS: [&str; 6] = [
    "VAULT_TOKEN",
    "VAULT_CLIENT_CERT",
    "VAULT_CLIENT_KEY",
    "BAO_TOKEN",
    "BAO_CLIENT_CERT",
    "BAO_CLIENT_KEY",
];
const SCALEWAY_CREDENTIALS: [&str; 2] = ["SCW_ACCESS_KEY", "SCW_SECRET_KEY"];

/// Removes the credentials from an environment, except the variables in `kept_names`. `is_in_use` recognizes the
/// credential in use by a variable's name and value.
pub(super) fn without_credentials(
    mut environment: BTreeMap<OsString, OsString>,
    is_in_use: &dyn Fn(&OsStr, &OsStr) -> bool,
    kept_names: &[String],
) -> BTreeMap<OsString, OsString> {
    let scaleway_url = environment.get(&OsString::from("SCW_API_URL"));
    let scaleway_url = scaleway_url.and_then(|url| Url::parse(url.to_str()?).ok());
    // Keys for Scaleway's own API, which is the default, belong to the program.
    let is_scaleway_emulated = scaleway_url.is_some_and(|url| url.host_str() != Some("api.scaleway.com"));
    environment.retain(|name, value| {
        let is_used = is_in_use(name, value);
        let name = name.to_string_lossy();
        let name: &str = &name;
        let is_credential = (name.starts_with("CONCLAVE_") && !HARMLESS.contains(&name))
            || VAULT_CREDENTIALS.contains(&name)
            || (is_scaleway_emulated && SCALEWAY_CREDENTIALS.contains(&name))
            || is_used;
        !is_credential || kept_names.iter().any(|kept_name| kept_name == name)
    });
    environment
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remaining(assignments: &str, kept_names: &[String]) -> String {
        let pairs = assignments.split(' ').map(|text| text.split_once('=').unwrap());
        let environment = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        let names = without_credentials(environment, &|_, value| value == "s.token", kept_names).into_keys();
        let names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
        names.join(" ")
    }

    #[test]
    fn credentials_are_removed_unless_they_are_kept() {
        let all =
            "CONCLAVE_CA=a CONCLAVE_CLIENT_KEY=b CONCLAVE_TOKEN=s.token COPY=s.token HOME=c VAULT_TOKEN=d";
        assert_eq!(remaining(all, &[]), "CONCLAVE_CA HOME");
        assert_eq!(
            remaining(all, &["VAULT_TOKEN".to_owned()]),
            "CONCLAVE_CA HOME VAULT_TOKEN"
        );
    }

    #[test]
    fn keys_for_scaleway_itself_are_inherited() {
        assert_eq!(remaining("SCW_SECRET_KEY=a", &[]), "SCW_SECRET_KEY");
        let emulated = "SCW_API_URL=https://127.0.0.1:8200 SCW_SECRET_KEY=a";
        assert_eq!(remaining(emulated, &[]), "SCW_API_URL");
    }
}
