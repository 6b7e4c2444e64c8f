//! Scaleway's secret types, and the validation of a version's data against them.

use super::pem;
use conclave_types::object::{self, Object};
use std::fmt;
use zeroize::Zeroizing;

/// The type of a secret's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SecretType {
    /// Any bytes.
    Opaque,
    /// Concatenated PEM blocks of any kind.
    Certificate,
    /// A flat JSON object.
    KeyValue,
    /// A flat JSON object with a username and a password.
    BasicCredentials,
    /// A flat JSON object with the parameters of a database connection.
    DatabaseCredentials,
    /// A flat JSON object with a private key.
    SshKey,
}

/// Data that does not match the secret's type. The message names fields but never quotes their values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SecretTypeError {
    secret_type: SecretType,
    reason: String,
}

impl fmt::Display for SecretTypeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the secret's type is {}: {}",
            self.secret_type.as_str(),
            self.reason
        )
    }
}

impl SecretType {
    /// All types, in listing order.
    pub(super) const ALL: [Self; 6] = [
        Self::Opaque,
        Self::Certificate,
        Self::KeyValue,
        Self::BasicCredentials,
        Self::DatabaseCredentials,
        Self::SshKey,
    ];

    /// Parses a type's name. Clients send `unknown_type` or nothing if the user chose none.
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "unknown_type" => Some(Self::Opaque),
            text => Self::ALL
                .into_iter()
                .find(|secret_type| secret_type.as_str() == text),
        }
    }

    /// The type of a secret with this `kind` in its metadata. Kinds that other APIs set are opaque.
    pub(super) fn from_kind(kind: &str) -> Self {
        Self::parse(kind).unwrap_or(Self::Opaque)
    }

    /// The type's name in responses.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Opaque => "opaque",
            Self::Certificate => "certificate",
            Self::KeyValue => "key_value",
            Self::BasicCredentials => "basic_credentials",
            Self::DatabaseCredentials => "database_credentials",
            Self::SshKey => "ssh_key",
        }
    }

    /// Validates a version's data.
    pub(super) fn check(self, data: &[u8]) -> Result<(), SecretTypeError> {
        let validation = match self {
            Self::Opaque => Ok(()),
            Self::Certificate => pem::check(data).map_err(|error| error.to_string()),
            Self::KeyValue => FlatObject::parse(data).map(drop),
            Self::BasicCredentials => {
                FlatObject::parse(data).and_then(|flat| flat.require_strings(&["username", "password"]))
            }
            Self::DatabaseCredentials => {
                FlatObject::parse(data).and_then(|flat| check_database_credentials(&flat))
            }
            Self::SshKey => FlatObject::parse(data).and_then(|flat| {
                let key = flat.text("ssh_private_key")?;
                require_non_empty(&key, "ssh_private_key")
            }),
        };
        validation.map_err(|reason| SecretTypeError {
            secret_type: self,
            reason,
        })
    }
}

/// A JSON object whose fields are strings, numbers or booleans.
struct FlatObject(Object);

impl FlatObject {
    fn parse(data: &[u8]) -> Result<Self, String> {
        let object = Object::parse(data)
            .map_err(|error| format!("the data must be a flat JSON object, but {error}"))?;
        for (name, value) in object.fields() {
            let actual_type = match value.as_bytes().first() {
                Some(b'{') => "an object",
                Some(b'[') => "a list",
                Some(b'n') => "null",
                _ => continue,
            };
            let name = quote_field_name(&name);
            return Err(format!(
                "{name} must be a string, a number or a boolean, but is {actual_type}"
            ));
        }
        Ok(Self(object))
    }

    fn text(&self, name: &str) -> Result<Zeroizing<String>, String> {
        let value = self.0.field(name).ok_or_else(|| format!("{name} is missing"))?;
        object::decode_json_string(value).ok_or_else(|| format!("{name} must be a string"))
    }

    fn require_strings(&self, names: &[&str]) -> Result<(), String> {
        names.iter().try_for_each(|name| self.text(name).map(drop))
    }
}

/// A field's name for an error message. A long one is withheld, because it may be a misplaced secret.
fn quote_field_name(name: &str) -> String {
    const QUOTED_NAME_MAX: usize = 64;
    if name.len() <= QUOTED_NAME_MAX {
        format!("{name:?}")
    } else {
        "a field with a long name".to_owned()
    }
}

fn check_database_credentials(flat: &FlatObject) -> Result<(), String> {
    flat.require_strings(&["username", "password", "host", "dbname"])?;
    let engine = flat.text("engine")?.to_ascii_lowercase();
    // Scaleway's managed databases have engine names such as "PostgreSQL-15", which users copy.
    if engine != "other" && !engine.starts_with("postgres") && !engine.starts_with("mysql") {
        return Err("engine must be postgres, mysql or other".to_owned());
    }
    let port = flat.text("port")?;
    let is_number = port.bytes().all(|digit| digit.is_ascii_digit()) && port.parse::<u16>().is_ok();
    if is_number {
        Ok(())
    } else {
        Err("port must be an integer from 0 to 65535".to_owned())
    }
}

fn require_non_empty(text: &str, name: &str) -> Result<(), String> {
    if text.trim().is_empty() {
        return Err(format!("{name} is empty"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use SecretType::{BasicCredentials, Certificate, DatabaseCredentials, KeyValue, Opaque, SshKey};

    const DATABASE: &str =
        r#"{"engine":"mysql","username":"u","password":"p","host":"h","dbname":"d","port":"8080"}"#;

    fn error_message(secret_type: SecretType, data: &str) -> String {
        match secret_type.check(data.as_bytes()) {
            Ok(()) => panic!("{data} is a {}", secret_type.as_str()),
            Err(refused) => refused.to_string(),
        }
    }

    #[test]
    fn names_are_scaleways() {
        for secret_type in SecretType::ALL {
            assert_eq!(SecretType::parse(secret_type.as_str()), Some(secret_type));
        }
        for none in ["", "unknown_type"] {
            assert_eq!(SecretType::parse(none), Some(Opaque));
        }
        for unknown in ["Opaque", "password", "opaque "] {
            assert_eq!(SecretType::parse(unknown), None);
            assert_eq!(SecretType::from_kind(unknown), Opaque);
        }
    }

    /// The samples in Scaleway's documentation of types, and variants that users write.
    #[test]
    fn scaleways_documented_samples_are_accepted() {
        let database = DATABASE.replace("mysql", "PostgreSQL-15");
        for (secret_type, data) in [
            (Opaque, "\u{0} anything"),
            (Opaque, r#"{"opaque_data": "any-data-can-go-here"}"#),
            (
                BasicCredentials,
                r#"{"username": "your-username", "password": "your-password"}"#,
            ),
            (
                BasicCredentials,
                "\n{\"username\":\"\",\"password\":\"\",\"note\":1}\n",
            ),
            (DatabaseCredentials, DATABASE),
            (DatabaseCredentials, &database),
            (KeyValue, r#"{"key": "value", "toto": "titi"}"#),
            (KeyValue, r#"{"text":"a","number":1.5e3,"boolean":true}"#),
            (KeyValue, "{}"),
            (SshKey, r#"{"ssh_private_key": "<ssh-private-key>"}"#),
            (Certificate, "-----BEGIN X-----\naGk=\n-----END X-----\n"),
        ] {
            assert_eq!(secret_type.check(data.as_bytes()), Ok(()), "{data}");
        }
    }

    #[test]
    fn an_error_names_the_field_and_not_its_value() {
        let number = DATABASE.replace("\"8080\"", "8080");
        let port = DATABASE.replace("8080", "65536");
        let engine = DATABASE.replace("mysql", "oracle");
        for (secret_type, data, expected) in [
            (KeyValue, r#"{"key":"value","invalid":{}}"#, "\"invalid\""),
            (KeyValue, r#"{"a":["hunter2"]}"#, "a list"),
            (KeyValue, r#"{"a":null}"#, "null"),
            (KeyValue, "hunter2", "JSON"),
            (KeyValue, r#"{"a":"1","a":"2"}"#, "same key twice"),
            (BasicCredentials, r#"{"username":"u"}"#, "password is missing"),
            (
                BasicCredentials,
                r#"{"username":"u","password":2}"#,
                "password must be a string",
            ),
            (DatabaseCredentials, "{}", "username is missing"),
            (DatabaseCredentials, &number, "port must be a string"),
            (DatabaseCredentials, &port, "port must be an integer"),
            (DatabaseCredentials, &engine, "engine must be"),
            (SshKey, r#"{"ssh_private_key":" "}"#, "ssh_private_key is empty"),
            (
                SshKey,
                "-----BEGIN OPENSSH PRIVATE KEY-----",
                "must be a flat JSON object",
            ),
            (Certificate, "hunter2", "PEM"),
        ] {
            let refused = error_message(secret_type, data);
            assert!(refused.contains(expected), "{data}: {refused}");
            assert!(refused.contains(secret_type.as_str()) && !refused.contains("hunter2"));
        }
        let misplaced = format!(r#"{{"{}":{{}}}}"#, "s".repeat(65));
        assert!(error_message(KeyValue, &misplaced).contains("a field with a long name"));
    }
}
