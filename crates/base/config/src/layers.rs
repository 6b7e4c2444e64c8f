//! Loads the configuration file and applies overrides from the environment and from flags.

use super::{AwsSection, BackupSection, Config, S3Section, TailnetName, crud};
use conclave_files::{FileError, text};
use conclave_types::grants::redact_quoted;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};

/// A key that is set outside the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Override {
    /// The key's path, such as `api.listen`.
    pub key: String,
    /// The value. It is parsed as TOML, or used as a string if it is not TOML of the key's type.
    pub value: String,
    /// The source, for messages: `environment variable CONCLAVE_API__LISTEN` or `--set`.
    pub origin: String,
}

/// A configuration cannot be loaded. `conclave-config-check` validates one that can.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] FileError),
    /// The file has a syntax error, an unknown key or a value of the wrong type.
    #[error("{}:{line}: {message}", path.display())]
    Malformed {
        path: PathBuf,
        line: usize,
        message: String,
    },
    /// An override names an unknown key or has an invalid value.
    #[error("{origin}: {message}")]
    Override { origin: String, message: String },
}

impl Override {
    /// Parses `key=value` as given to the flag `--set`.
    pub fn from_flag(text: &str) -> Result<Self, String> {
        let (key, value) = text
            .split_once('=')
            .ok_or_else(|| format!("{text:?} is not KEY=VALUE"))?;
        Ok(Self {
            key: key.trim().to_owned(),
            value: value.to_owned(),
            origin: format!("--set {key}"),
        })
    }
}

/// Reads a file and applies `overrides`. Later ones take precedence.
pub fn load(path: &Path, overrides: &[Override]) -> Result<Config, ConfigError> {
    parse(path, &text::read(path, FILE_LIMIT_BYTES)?, overrides)
}

/// Whether the file or an override sets `key` in `section`, even if only to its default.
pub fn is_set(path: &Path, overrides: &[Override], section: &str, key: &str) -> Result<bool, ConfigError> {
    let (table, _) = merge(path, &text::read(path, FILE_LIMIT_BYTES)?, overrides)?;
    Ok(table.get(section).and_then(|keys| keys.get(key)).is_some())
}

/// The defaults with `overrides`, for a command that needs only a few keys. Paths are relative to the working directory.
pub fn load_without_file(overrides: &[Override]) -> Result<Config, ConfigError> {
    parse(Path::new(""), "", overrides)
}

/// The maximum size of a configuration file, which may contain grants.
pub const FILE_LIMIT_BYTES: u64 = 16 << 20;

const PREFIX: &str = "CONCLAVE_";

/// Finds the overrides among environment variables: `CONCLAVE_SECTION__KEY`, and `CONCLAVE_KEY` for top-level
/// keys. Other variables, such as those of the CLI, are ignored.
pub fn overrides_from_environment(variables: impl Iterator<Item = (String, String)>) -> Vec<Override> {
    const TOP_LEVEL_KEYS: [&str; 5] = ["node_name", "cluster_name", "data_dir", "dev", "root_token_file"];
    let mut overrides: Vec<Override> = variables
        .filter_map(|(variable, value)| {
            if let Some((_, key)) = crud::VARIABLES.iter().find(|(name, _)| *name == variable) {
                // Other programs read these variables too, and treat an empty one as unset.
                return (!value.trim().is_empty()).then(|| Override {
                    key: (*key).to_owned(),
                    value: crud::variable_to_toml(key, &value),
                    origin: format!("environment variable {variable}"),
                });
            }
            let key = variable.strip_prefix(PREFIX)?.to_lowercase().replace("__", ".");
            let is_config_key = key.contains('.') || TOP_LEVEL_KEYS.contains(&key.as_str());
            is_config_key.then(|| Override {
                key,
                value,
                origin: format!("environment variable {variable}"),
            })
        })
        .collect();
    // If two variables set the same key, the one with our prefix sorts last and takes precedence.
    overrides.sort_by(|a, b| (&a.key, has_conclave_prefix(a)).cmp(&(&b.key, has_conclave_prefix(b))));
    overrides
}

fn has_conclave_prefix(setting: &Override) -> bool {
    setting.origin.contains(PREFIX)
}

/// The correct name of a variable that has one underscore between section and key instead of two. `None` if
/// it matches no key: it then belongs to another program (Kubernetes sets such variables for a service named
/// `conclave`).
pub fn suggested_variable(variable: &str) -> Option<String> {
    let key = variable.strip_prefix(PREFIX)?.to_lowercase();
    let (section, key) = match key.strip_prefix("audit_devices_") {
        Some(key) => ("audit_devices", key),
        None => key.split_once('_')?,
    };
    let is_key = every_key().get(section)?.as_table()?.contains_key(key);
    is_key.then(|| format!("{PREFIX}{}__{}", section.to_uppercase(), key.to_uppercase()))
}

/// All keys with their defaults, or with a placeholder if they have none.
fn every_key() -> toml::Table {
    let mut config = Config::default();
    config.proxy.listen = Some(config.api.listen);
    config.pki.listen = Some(config.api.listen);
    config.cluster.advertise = Some(String::new());
    config.cluster.election_timeout_ms = Some(150);
    config.tls.client_authority = Some(PathBuf::new());
    config.tls.client_revocations = Some(PathBuf::new());
    config.tls.node_revocations = Some(PathBuf::new());
    config.seal.key_file = Some(PathBuf::new());
    config.grants.file = Some(PathBuf::new());
    config.audit.archive = Some(PathBuf::new());
    config.audit_devices.syslog_socket = Some(PathBuf::new());
    config.backup = BackupSection::with_every_key();
    config.aws = AwsSection::with_every_key();
    config.s3 = S3Section::with_every_key();
    config.root_token_file = Some(PathBuf::new());
    config.crud = config.crud.with_every_key();
    config.tailnet.name = TailnetName::try_from(config.cluster_name.clone()).ok();
    toml::Table::try_from(config).expect("a configuration is serializable")
}

pub(super) fn parse(path: &Path, text: &str, overrides: &[Override]) -> Result<Config, ConfigError> {
    let (_, mut config) = merge(path, text, overrides)?;
    config.resolve_paths(path.parent().unwrap_or(Path::new("")));
    Ok(config)
}

/// Returns the keys that the file and the overrides set, and the resulting configuration.
fn merge(path: &Path, text: &str, overrides: &[Override]) -> Result<(toml::Table, Config), ConfigError> {
    let malformed_error = |error: &toml::de::Error| ConfigError::Malformed {
        path: path.to_owned(),
        line: error.span().map_or(1, |span| line_at(text, span.start)),
        message: error.message().to_owned(),
    };
    let mut config: Config = toml::from_str(text).map_err(|error| malformed_error(&error))?;
    let mut table: toml::Table = toml::from_str(text).map_err(|error| malformed_error(&error))?;
    for setting in overrides {
        (table, config) = apply_override(&table, setting)?;
    }
    Ok((table, config))
}

/// Sets one key: as TOML if that gives a value of the key's type, otherwise as a string.
fn apply_override(table: &toml::Table, setting: &Override) -> Result<(toml::Table, Config), ConfigError> {
    let string = toml::Value::String(setting.value.clone());
    let parse_result = toml::from_str::<toml::Table>(&format!("value = {}", setting.value));
    let candidates = parse_result
        .ok()
        .and_then(|mut table| table.remove("value"))
        .into_iter()
        .chain([string]);
    let mut message = String::new();
    for value in candidates {
        let mut new_table = table.clone();
        set(&mut new_table, &setting.key, value).map_err(|message| override_error(setting, message))?;
        match deserialize(&new_table) {
            Ok(config) => return Ok((new_table, config)),
            // The key takes no string, so the error about the TOML value is the relevant one.
            Err(error) if !message.is_empty() && error.starts_with("invalid type: string") => {}
            Err(error) => message = error,
        }
    }
    if message.ends_with("expected a sequence") {
        message.push_str("; write a TOML array, which a shell needs in single quotes");
    }
    Err(override_error(setting, message))
}

/// The maximum depth of an override's key, because nested tables are dropped recursively.
const KEY_PARTS_LIMIT: usize = 32;

fn set(table: &mut toml::Table, key: &str, value: toml::Value) -> Result<(), String> {
    let mut parts: Vec<&str> = key.split('.').collect();
    if parts.len() > KEY_PARTS_LIMIT {
        return Err(format!("the key has more than {KEY_PARTS_LIMIT} parts"));
    }
    let last = parts.pop().unwrap_or_default();
    let mut section = table;
    for part in parts {
        let entry = section
            .entry(part.to_owned())
            .or_insert_with(|| toml::Value::Table(toml::Table::new()));
        section = entry
            .as_table_mut()
            .ok_or_else(|| format!("{part} is not a section"))?;
    }
    section.insert(last.to_owned(), value);
    Ok(())
}

fn deserialize<T: DeserializeOwned>(table: &toml::Table) -> Result<T, String> {
    toml::Value::Table(table.clone())
        .try_into()
        .map_err(|error: toml::de::Error| error.message().to_owned())
}

/// The error for an invalid override. It quotes no value of `[grants]`, which names secrets, because it is
/// logged.
fn override_error(setting: &Override, message: String) -> ConfigError {
    let is_of_grants = setting.key.split('.').next() == Some("grants");
    let message = if is_of_grants {
        redact_quoted(&message)
    } else {
        message
    };
    ConfigError::Override {
        origin: setting.origin.clone(),
        message: format!("{}: {message}", setting.key),
    }
}

/// The 1-based line that holds the byte at `offset`.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.as_bytes()
        .iter()
        .take(offset)
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LimitsSection;
    use proptest::prelude::*;

    const FILE: &str = "node_name = \"a\"\ndata_dir = \"data\"\n\n[api]\nlisten = \"127.0.0.1:0\"\n";

    fn parsed(text: &str, overrides: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let overrides: Vec<Override> = overrides
            .iter()
            .map(|(key, value)| Override {
                key: (*key).into(),
                value: (*value).into(),
                origin: "--set".into(),
            })
            .collect();
        parse(Path::new("/etc/conclave/node.toml"), text, &overrides)
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let config = parsed(FILE, &[]).unwrap();
        assert_eq!(config.data_dir, Path::new("/etc/conclave/data"));
        assert_eq!(config.tls.api_certificate, Path::new(""));
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line) in [
            (format!("{FILE}listne = 1\n"), 6),
            (format!("{FILE}[limits]\nvalue_bytes = \"many\"\n"), 7),
            (format!("{FILE}[nowhere]\n"), 6),
            ("node_name = \n".to_owned(), 1),
        ] {
            match parsed(&text, &[]) {
                Err(ConfigError::Malformed {
                    line: actual_line, ..
                }) => assert_eq!(actual_line, line, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }

    #[test]
    fn later_layers_win_and_take_the_type_of_the_key() {
        let config = parsed(
            FILE,
            &[
                ("api.listen", "127.0.0.1:1"),
                ("api.listen", "127.0.0.1:2"),
                ("node_name", "12"),
                ("dev", "true"),
            ],
        )
        .unwrap();
        assert_eq!(config.api.listen.port(), 2);
        assert_eq!(config.node_name, "12");
        assert!(config.dev);
        assert!(matches!(
            parsed(FILE, &[("api.nothing", "1")]),
            Err(ConfigError::Override { .. })
        ));
        assert!(matches!(
            parsed(FILE, &[("dev.x", "1")]),
            Err(ConfigError::Override { .. })
        ));
        assert!(matches!(
            parsed(FILE, &[("dev", "perhaps")]),
            Err(ConfigError::Override { .. })
        ));
    }

    #[test]
    fn an_invalid_override_reports_its_cause() {
        for (key, value, cause) in [
            ("proxy.addresses", r#"["proxy.example"]"#, "not an IP address"),
            ("proxy.addresses", "[10.0.0.5]", "single quotes"),
            ("limits.connections", "-1", "integer `-1`"),
        ] {
            let error = parsed(FILE, &[(key, value)]).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_deep_key_is_rejected() {
        let key = "a.".repeat(100_000);
        let error = parsed(FILE, &[(&key, "1")]).unwrap_err().to_string();
        assert!(error.contains("more than 32 parts"));
    }

    #[test]
    fn errors_do_not_quote_grants() {
        for (key, value) in [
            ("grants.principals", "marked"),
            ("grants.principals", "{ \"cn:a\" = [\"marked\"] }"),
            ("grants", "marked"),
        ] {
            let error = parsed(FILE, &[(key, value)]).unwrap_err().to_string();
            assert!(error.contains("grants") && !error.contains("marked"), "{error}");
        }
        let error = parsed(FILE, &[("dev", "perhaps")]).unwrap_err().to_string();
        assert!(error.contains("perhaps"), "{error}");
    }

    #[test]
    fn environment_overrides_ignore_cli_variables() {
        let variables = [
            ("CONCLAVE_API__LISTEN", "127.0.0.1:9"),
            ("CONCLAVE_DATA_DIR", "/d"),
            ("CONCLAVE_CA", "/ca"),
            ("PATH", "/bin"),
            ("SECRETS_AUDIENCE", ""),
            ("SECRETS_ENFORCE_SCOPES", "1"),
        ];
        let keys: Vec<String> =
            overrides_from_environment(variables.map(|(k, v)| (k.into(), v.into())).into_iter())
                .into_iter()
                .map(|setting| setting.key)
                .collect();
        assert_eq!(keys, ["api.listen", "crud.enforce_scopes", "data_dir"]);
    }

    #[test]
    fn single_underscore_variable_suggests_the_correct_name() {
        for (variable, meant) in [
            ("CONCLAVE_LOG_LEVEL", Some("CONCLAVE_LOG__LEVEL")),
            ("CONCLAVE_SEAL_KEY_FILE", Some("CONCLAVE_SEAL__KEY_FILE")),
            ("CONCLAVE_DATA_DIR", None),
            ("CONCLAVE_CLIENT_KEY", None),
            ("CONCLAVE_PORT_8200_TCP", None),
            ("CONCLAVE_API_SERVICE_HOST", None),
            ("LOG_LEVEL", None),
        ] {
            assert_eq!(suggested_variable(variable).as_deref(), meant, "{variable}");
        }
    }

    #[test]
    fn defaults_match_the_documentation() {
        let config = parsed("", &[]).unwrap();
        assert_eq!(config.cluster_name, "conclave");
        assert_eq!(config.api.listen.port(), 8200);
        assert_eq!(config.cluster.listen.port(), 8201);
        assert!(config.metrics.listen.ip().is_loopback() && config.metrics.listen.port() == 8202);
        assert_eq!(config.limits.value_bytes, LimitsSection::default().value_bytes);
        assert_eq!(config.limits.value_bytes, 1_048_576);
    }

    #[test]
    fn every_key_is_documented_with_unit_and_default() {
        let document = include_str!("../../../../docs/reference/configuration.md");
        for (name, value) in every_key() {
            let (heading, keys): (String, Vec<(String, toml::Value)>) = match value {
                toml::Value::Table(section) => (format!("## `[{name}]`\n"), section.into_iter().collect()),
                value => ("## Top-level keys\n".to_owned(), vec![(name, value)]),
            };
            let section = document
                .split_once(&heading)
                .unwrap_or_else(|| panic!("{heading}"))
                .1;
            let section = section.split("\n## ").next().unwrap();
            for (key, value) in keys {
                let row = section
                    .lines()
                    .find(|line| line.starts_with(&format!("| `{key}` | ")))
                    .unwrap_or_else(|| panic!("{heading} {key}"));
                let tells = defaults_as_written(&value)
                    .iter()
                    .any(|written| row.to_lowercase().contains(written));
                let has_no_default = row.contains("| unset |") || row.contains("| required |");
                assert!(tells || has_no_default, "its default {value} is not in: {row}");
                let unit = [
                    ("_ms", "milliseconds"),
                    ("_bytes", "ytes"),
                    ("_per_s", "per second"),
                ];
                for (ending, unit) in unit {
                    assert!(
                        !key.ends_with(ending) || row.contains(unit),
                        "no {unit} in: {row}"
                    );
                }
            }
        }
    }

    /// The accepted spellings of a default in a table row, in lower case.
    fn defaults_as_written(value: &toml::Value) -> Vec<String> {
        match value {
            toml::Value::Integer(number) => {
                let units = [(0, ""), (10, " kib"), (20, " mib"), (30, " gib")];
                let whole = units.iter().filter(|(bits, _)| number % (1_i64 << bits) == 0);
                whole
                    .map(|(bits, unit)| format!("default {}{unit}", number >> bits))
                    .collect()
            }
            toml::Value::Boolean(flag) => vec![format!("default {flag}")],
            toml::Value::String(text) if !text.is_empty() => {
                vec![format!("default `{text}`"), format!("`{text}` (default")]
            }
            toml::Value::Array(items) if !items.is_empty() => vec![format!("default `{value}`")],
            _ => ["required.", "default none", "default:"]
                .map(str::to_owned)
                .into(),
        }
    }

    #[test]
    fn config_round_trips() {
        let config = parsed(FILE, &[("seal.key_file", "/k")]).unwrap();
        let text = toml::to_string(&config).unwrap();
        assert_eq!(toml::to_string(&parsed(&text, &[]).unwrap()).unwrap(), text);
    }

    proptest! {
        #[test]
        fn garbage_never_panics(text: String, key: String, value: String) {
            let _ = parsed(&text, &[]);
            let _ = parsed(FILE, &[(&key, &value)]);
        }
    }
}
