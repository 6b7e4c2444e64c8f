//! The tables `[seal.transit.NAME]`, `[seal.awskms.NAME]` and `[seal.command.NAME]`: keys outside the node that open a
//! seal slot.
//!
//! Each `validate` returns a message that starts with the key's name. `conclave-seal-providers` checks the URLs.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

/// `[seal.transit.NAME]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransitSeal {
    /// The URL of Vault or OpenBao. Plain HTTP is accepted only on loopback.
    pub address: String,
    /// The name of the transit key.
    pub key: String,
    /// The path at which the transit engine is mounted. Default `transit`.
    pub mount: String,
    /// The Vault namespace of the engine and the auth method. Default: the root namespace.
    pub namespace: Option<String>,
    /// PEM file of the CA that signs the server's certificate. Default: the system's trusted CAs.
    pub authority: Option<PathBuf>,
    /// How the node authenticates: `token` (default), `approle`, `kubernetes` or `cert`.
    pub auth: TransitAuth,
    /// The path at which the auth method is mounted. Default: the value of `auth`.
    pub auth_mount: Option<String>,
    /// With `token`: the file with the Vault token. With `kubernetes`: the file with the service account token, by
    /// default the one that Kubernetes mounts. It is read for each use.
    pub token_file: Option<PathBuf>,
    /// With `approle`: the role ID. With `kubernetes`: the role's name. With `cert`: optionally, the role's name.
    pub role: Option<String>,
    /// With `approle`: the file with the secret ID. It is read for each use.
    pub secret_id_file: Option<PathBuf>,
    /// PEM file of a TLS client certificate. Required with `cert`.
    pub certificate: Option<PathBuf>,
    /// The private key of `certificate`.
    pub private_key: Option<PathBuf>,
}

/// `seal.transit.NAME.auth`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TransitAuth {
    #[default]
    Token,
    AppRole,
    Kubernetes,
    Cert,
}

/// `[seal.awskms.NAME]`
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AwsKmsSeal {
    /// The ARN of a symmetric key. An alias is rejected, because it can be pointed at another key. The credentials
    /// are those of `[aws]`.
    pub key: String,
    /// The URL of KMS, such as that of a VPC endpoint. Plain HTTP is accepted only on loopback. Default:
    /// `AWS_ENDPOINT_URL_KMS`, and otherwise AWS in the key's region.
    pub endpoint: Option<String>,
}

/// `[seal.command.NAME]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CommandSeal {
    /// The program to run. It gets `wrap` or `unwrap` as its last argument, reads its standard input and writes the
    /// result to its standard output. `PATH` is not searched.
    pub program: PathBuf,
    /// The arguments before `wrap` or `unwrap`.
    pub args: Vec<String>,
    /// Variables to add to the node's environment, which the program inherits.
    pub environment: BTreeMap<String, String>,
    /// Time after which the program and its children are killed, in milliseconds; at most 10000. Default 10000.
    pub timeout_ms: u64,
}

const COMMAND_TIMEOUTS_MS: RangeInclusive<u64> = 1..=10_000;

impl TransitSeal {
    /// Rejects keys that are missing or malformed, or that the auth method would ignore.
    pub fn validate(&self) -> Result<(), String> {
        use TransitAuth::{AppRole, Cert, Kubernetes, Token};
        for (key, value) in [("address", &self.address), ("key", &self.key)] {
            if value.is_empty() {
                return Err(format!("{key}: is required"));
            }
        }
        if self.key.contains('/') {
            return Err("key: must be a name without `/`; set the engine's path in `mount`".to_owned());
        }
        let paths = [
            ("key", Some(&self.key)),
            ("mount", Some(&self.mount)),
            ("namespace", self.namespace.as_ref()),
            ("auth_mount", self.auth_mount.as_ref()),
        ];
        for (key, path) in paths {
            if path.is_some_and(|path| !is_vault_path(path)) {
                return Err(format!(
                    "{key}: must consist of letters, digits, `-`, `_` and `.`, with `/` between the parts of a path"
                ));
            }
        }
        // Each key, whether it is set, the methods that require it, and those that only accept it.
        let uses: [(&str, bool, &[TransitAuth], &[TransitAuth]); 5] = [
            ("token_file", self.token_file.is_some(), &[Token], &[Kubernetes]),
            ("role", self.role.is_some(), &[AppRole, Kubernetes], &[Cert]),
            ("secret_id_file", self.secret_id_file.is_some(), &[AppRole], &[]),
            (
                "auth_mount",
                self.auth_mount.is_some(),
                &[],
                &[AppRole, Kubernetes, Cert],
            ),
            (
                "certificate",
                self.certificate.is_some(),
                &[Cert],
                &[Token, AppRole, Kubernetes],
            ),
        ];
        let method = self.auth.as_str();
        for (key, is_set, required_methods, optional_methods) in uses {
            let is_required = required_methods.contains(&self.auth);
            if is_required && !is_set {
                return Err(format!("{key}: is required with auth = \"{method}\""));
            }
            if is_set && !is_required && !optional_methods.contains(&self.auth) {
                return Err(format!("{key}: is not used with auth = \"{method}\""));
            }
        }
        if self.certificate.is_some() != self.private_key.is_some() {
            return Err("private_key: must be set together with `certificate`".to_owned());
        }
        Ok(())
    }

    pub(super) fn resolve_paths(&mut self, directory: &Path) {
        let paths = [
            &mut self.authority,
            &mut self.token_file,
            &mut self.secret_id_file,
            &mut self.certificate,
            &mut self.private_key,
        ];
        for path in paths.into_iter().flatten() {
            *path = directory.join(&path);
        }
    }
}

impl TransitAuth {
    /// The name in the configuration. For an auth method, it is also Vault's default mount path.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::AppRole => "approle",
            Self::Kubernetes => "kubernetes",
            Self::Cert => "cert",
        }
    }
}

/// Whether the text can be part of a URL's path without escaping. Vault prints mount paths with a trailing slash.
fn is_vault_path(path: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let mut parts = path.trim_matches('/').split('/');
    parts.all(|part| !matches!(part, "" | "." | "..") && part.bytes().all(is_allowed))
}

impl AwsKmsSeal {
    /// Rejects anything but a key's ARN.
    pub fn validate(&self) -> Result<(), String> {
        self.partition_and_region().map(drop)
    }

    /// The partition and the region in the key's ARN.
    pub fn partition_and_region(&self) -> Result<(&str, &str), String> {
        let is_name = |name: &str| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        match self.key.split(':').collect::<Vec<_>>()[..] {
            ["arn", partition, "kms", region, account, resource]
                if [partition, region, account].into_iter().all(is_name)
                    && resource.strip_prefix("key/").is_some_and(is_name) =>
            {
                Ok((partition, region))
            }
            _ => Err(
                "key: must be a key's ARN (arn:aws:kms:REGION:ACCOUNT:key/ID), not an alias or a bare ID; \
                 `aws kms describe-key` prints it"
                    .to_owned(),
            ),
        }
    }
}

impl CommandSeal {
    /// Rejects a missing program, an invalid timeout and invalid variable names.
    pub fn validate(&self) -> Result<(), String> {
        if self.program.as_os_str().is_empty() {
            return Err("program: is required".to_owned());
        }
        if !COMMAND_TIMEOUTS_MS.contains(&self.timeout_ms) {
            let (least, max_ms) = COMMAND_TIMEOUTS_MS.into_inner();
            return Err(format!("timeout_ms: must be between {least} and {max_ms}"));
        }
        let mut names = self.environment.keys();
        match names.find(|name| name.is_empty() || name.contains(['=', '\0'])) {
            Some(_) => Err("environment: a variable's name must not be empty or contain `=`".to_owned()),
            None => Ok(()),
        }
    }

    pub(super) fn resolve_paths(&mut self, directory: &Path) {
        if !self.program.as_os_str().is_empty() {
            self.program = directory.join(&self.program);
        }
    }
}

impl Default for TransitSeal {
    fn default() -> Self {
        Self {
            address: String::new(),
            key: String::new(),
            mount: "transit".to_owned(),
            namespace: None,
            authority: None,
            auth: TransitAuth::Token,
            auth_mount: None,
            token_file: None,
            role: None,
            secret_id_file: None,
            certificate: None,
            private_key: None,
        }
    }
}

impl Default for CommandSeal {
    fn default() -> Self {
        Self {
            program: PathBuf::new(),
            args: Vec::new(),
            environment: BTreeMap::new(),
            timeout_ms: *COMMAND_TIMEOUTS_MS.end(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transit_key_is_used_or_rejected() {
        for (keys, error) in [
            ("token_file = 't'\nmount = 'team/transit/'", None),
            ("auth = 'approle'\nrole = 'r'\nsecret_id_file = 's'", None),
            ("auth = 'kubernetes'\nrole = 'r'\nauth_mount = 'k'", None),
            ("auth = 'cert'\ncertificate = 'c'\nprivate_key = 'k'", None),
            ("", Some("token_file: is required")),
            ("token_file = 't'\nrole = 'r'", Some("role: is not used")),
            ("token_file = 't'\nmount = '../sys'", Some("mount: must")),
            ("token_file = 't'\nnamespace = 'a?b'", Some("namespace: must")),
            ("token_file = 't'\ncertificate = 'c'", Some("private_key: must")),
            (
                "auth = 'approle'\nrole = 'r'",
                Some("secret_id_file: is required"),
            ),
            ("auth = 'cert'", Some("certificate: is required")),
        ] {
            let text = format!("address = 'https://vault.example'\nkey = 'k'\n{keys}");
            let actual_error = toml::from_str::<TransitSeal>(&text).unwrap().validate().err();
            match (&actual_error, error) {
                (Some(actual_error), Some(error)) => {
                    assert!(actual_error.starts_with(error), "{keys}: {actual_error}")
                }
                _ => assert_eq!(actual_error.as_deref(), error, "{keys}"),
            }
        }
    }

    #[test]
    fn only_the_arn_of_a_key_is_accepted() {
        let seal = |key: &str| AwsKmsSeal {
            key: key.to_owned(),
            endpoint: None,
        };
        assert_eq!(
            seal("arn:aws-cn:kms:cn-north-1:111122223333:key/mrk-12ab").partition_and_region(),
            Ok(("aws-cn", "cn-north-1"))
        );
        for key in [
            "",
            "12ab-34cd",
            "alias/seal",
            "arn:aws:kms:eu-west-1:111122223333:alias/seal",
            "arn:aws:kms:evil.example/:111122223333:key/12ab",
            "arn:aws:s3:eu-west-1:111122223333:key/12ab",
        ] {
            assert!(seal(key).validate().is_err(), "{key}");
        }
    }
}
