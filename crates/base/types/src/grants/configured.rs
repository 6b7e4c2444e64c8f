//! The grants file: a table of principals and their rules, replaced atomically on reload.
//!
//! If the new table is invalid or would lock everyone out (`lockout`), the old one stays active and the
//! status shows the error. The digest shows whether two nodes have the same table.

use super::{Action, Grants, Principal, WrittenGrant, capability::KEYS, lockout, redact_quoted};
use crate::name::{Tags, misleading_character};
use conclave_files::FileContentError;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    sync::{Arc, RwLock},
};
use toml::de::{DeTable, DeValue};

/// Principals (`type:name`) and their rules, as written in TOML or JSON: `"email:alice@example.org" = [{
/// action = ["get"], secret = ["dev/*"] }]`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GrantsTable(pub BTreeMap<String, Vec<WrittenGrant>>);

/// The active grants. Reading is cheap and never waits while a reload parses.
pub struct ConfiguredGrants {
    state: RwLock<State>,
}

/// The state of the grants, for the node's status and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantsStatus {
    /// The SHA-256 of the active table's canonical form (RFC 8785), in hexadecimal.
    pub digest: String,
    /// Why the last reload failed, if it did.
    pub load_error: Option<String>,
    /// Names the cluster-wide permissions that a reload left to no principal.
    pub warning: Option<String>,
}

/// Why a grants table is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct GrantsTableError {
    /// The offending key. Log messages give its line number instead, because log readers must not learn who
    /// has which permissions, and an invalid key may be a misplaced secret name.
    key: String,
    reason: String,
}

struct State {
    grants: BTreeMap<Principal, Arc<Grants>>,
    /// Whether a table has ever been loaded.
    has_read: bool,
    /// The cluster-wide permissions that no principal has had since a reload.
    lost_permissions: Vec<Action>,
    status: GrantsStatus,
}

impl GrantsTable {
    /// The maximum size of a grants file.
    pub const FILE_LIMIT_BYTES: usize = 4 * 1024 * 1024;

    /// Parses and validates TOML. The error gives a line number and quotes nothing, because it is logged and
    /// the line names secrets.
    pub fn from_toml(text: &str) -> Result<Self, FileContentError> {
        let table: Self = toml::from_str(text).map_err(|error| {
            let before = error.span().map_or(0, |span| span.start);
            FileContentError::at(line_at(text, before), parse_error(error.message()))
        })?;
        match table.check() {
            Ok(()) => Ok(table),
            Err(error) => Err(FileContentError {
                line: error.line_in_toml(text, &[]),
                reason: error.reason,
            }),
        }
    }

    /// Parses and validates JSON. The error gives a line number and quotes nothing.
    pub fn from_json(text: &str) -> Result<Self, FileContentError> {
        let table: Self = serde_json::from_str(text).map_err(|error| {
            // serde_json puts the line number at the end of its message. Move it to the front.
            let message = parse_error(&error.to_string());
            let reason = message.split(" at line ").next().unwrap_or_default();
            FileContentError::at(error.line().max(1), reason)
        })?;
        match table.check() {
            Ok(()) => Ok(table),
            Err(error) => Err(FileContentError {
                line: line_in_json(&error.key, text),
                reason: error.reason,
            }),
        }
    }

    /// Checks every rule.
    pub fn check(&self) -> Result<(), GrantsTableError> {
        self.resolve().map(drop)
    }

    /// Whether any principal has any permission, and whether any has `operate`. The table must be valid.
    pub fn permission_summary(&self) -> (bool, bool) {
        let grants = self.resolve().unwrap_or_default();
        let any_grants = |right: fn(&Grants) -> bool| grants.values().any(|grants| right(grants));
        (
            any_grants(|grants| !grants.is_empty()),
            any_grants(|grants| grants.allows_cluster(Action::Operate)),
        )
    }

    /// Warnings about principals whose names could be mistaken for others, with their lines in `text`. Such a
    /// name may be intended. The warnings do not quote it, because they are logged.
    pub fn misleading_names(&self, text: &str) -> Vec<FileContentError> {
        let warning_for = |key: &String| {
            let (_, name) = key.split_once(':')?;
            let character = u32::from(misleading_character(name)?);
            Some(FileContentError {
                line: line_in_toml(key, text, &[]).or_else(|| line_in_json(key, text)),
                reason: format!(
                    "a principal's name is misleading, because it contains U+{character:04X}; a caller \
                     with the name that it resembles does not get these permissions"
                ),
            })
        };
        self.0.keys().filter_map(warning_for).collect()
    }

    fn resolve(&self) -> Result<BTreeMap<Principal, Arc<Grants>>, GrantsTableError> {
        let entries = self.0.iter().map(|(key, rules)| {
            let table_error = |reason: String| GrantsTableError {
                key: key.clone(),
                reason,
            };
            let principal = key
                .parse()
                .map_err(|error| table_error(format!("a key is not a principal: {error}")))?;
            let grants = Grants::from_written(rules).map_err(|error| table_error(error.to_string()))?;
            Ok((principal, Arc::new(grants)))
        });
        entries.collect()
    }

    fn digest(&self) -> String {
        let canonical =
            serde_json_canonicalizer::to_vec(self).expect("a table of strings always has a canonical form");
        hex::encode(Sha256::digest(canonical))
    }
}

impl GrantsTableError {
    /// The 1-based line of the offending key in `text`, where the table is nested under the keys `parent_keys`.
    pub fn line_in_toml(&self, text: &str, parent_keys: &[&str]) -> Option<usize> {
        line_in_toml(&self.key, text, parent_keys)
    }
}

fn line_in_toml(key: &str, text: &str, parent_keys: &[&str]) -> Option<usize> {
    let document = DeTable::parse(text).ok()?;
    let mut table = document.get_ref();
    for name in parent_keys {
        let (_, value) = table.iter().find(|(key, _)| key.get_ref() == name)?;
        let DeValue::Table(inner) = value.get_ref() else {
            return None;
        };
        table = inner;
    }
    let (key, _) = table.iter().find(|(candidate, _)| *candidate.get_ref() == key)?;
    Some(line_at(text, key.span().start))
}

fn line_in_json(key: &str, text: &str) -> Option<usize> {
    let key = serde_json::to_string(key).ok()?;
    let mut occurrences = text.match_indices(&key);
    let (position, _) = occurrences.find(|(position, _)| {
        let behind = &text[position + key.len()..];
        behind.trim_start().starts_with(':')
    })?;
    Some(line_at(text, position))
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

impl ConfiguredGrants {
    /// Loads the initial table. If it is invalid, no principal has permissions and the status shows the
    /// error.
    pub fn new(table: Result<GrantsTable, String>) -> Self {
        let empty = GrantsTable::default();
        let state = State {
            grants: BTreeMap::new(),
            has_read: false,
            lost_permissions: Vec::new(),
            status: GrantsStatus {
                digest: empty.digest(),
                load_error: None,
                warning: None,
            },
        };
        let grants = Self {
            state: RwLock::new(state),
        };
        grants.reload(table);
        grants
    }

    /// Activates a new table, or keeps the old one and records the error.
    pub fn reload(&self, table: Result<GrantsTable, String>) -> GrantsStatus {
        let new_table = table.and_then(|table| {
            let grants = table.resolve().map_err(|error| error.to_string())?;
            Ok((grants, table.digest()))
        });
        let mut state = self
            .state
            .write()
            .unwrap_or_else(|poisoned| poisoned.into_inner());
        let new_table = new_table.and_then(|(grants, digest)| {
            lockout::check(&state.grants, &grants)?;
            Ok((grants, digest))
        });
        match new_table {
            Ok((grants, digest)) => {
                let lost_permissions =
                    lockout::lost_permissions(&state.grants, &state.lost_permissions, &grants);
                let status = GrantsStatus {
                    digest,
                    load_error: None,
                    warning: lockout::warning(&lost_permissions),
                };
                *state = State {
                    grants,
                    has_read: true,
                    lost_permissions,
                    status,
                }
            }
            Err(reason) => state.status.load_error = Some(reason),
        }
        state.status.clone()
    }

    /// Whether no table has been loaded yet, so that no principal has permissions.
    pub fn are_missing(&self) -> bool {
        let state = self.state.read().unwrap_or_else(|poisoned| poisoned.into_inner());
        !state.has_read
    }

    /// A principal's grants. Empty if it is not in the table.
    pub fn of(&self, principal: &Principal) -> Arc<Grants> {
        let state = self.state.read().unwrap_or_else(|poisoned| poisoned.into_inner());
        state.grants.get(principal).cloned().unwrap_or_default()
    }

    /// The union of the grants of a device or key and of its tags.
    pub fn of_tagged(&self, principal: &Principal, tags: &Tags) -> Arc<Grants> {
        let state = self.state.read().unwrap_or_else(|poisoned| poisoned.into_inner());
        let principal_grants = state.grants.get(principal);
        let tag_grants = tags.iter().map(|tag| state.grants.get(&Principal::tagged(tag)));
        let several: Vec<_> = tag_grants.flatten().chain(principal_grants).collect();
        match &several[..] {
            [] => Arc::default(),
            // The common case: one tag and no grants of its own.
            [grants] => Arc::clone(grants),
            several => Arc::new(Grants::together(several.iter().map(|grants| &***grants))),
        }
    }

    /// Every principal with its grants.
    pub fn all(&self) -> BTreeMap<Principal, Arc<Grants>> {
        let state = self.state.read().unwrap_or_else(|poisoned| poisoned.into_inner());
        state.grants.clone()
    }

    /// The digest of the active table and the result of the last reload.
    pub fn status(&self) -> GrantsStatus {
        self.state
            .read()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
            .status
            .clone()
    }
}

/// A parser's message in a form that can be logged. An unknown key is named only if it resembles a known one: any other
/// could be a secret's name in the wrong place.
fn parse_error(message: &str) -> String {
    const TYPO_BYTES_MAX: usize = 12;
    const COMMON_PREFIX_BYTES: usize = 3;
    let Some(rest) = message.strip_prefix("unknown field `") else {
        return redact_quoted(message);
    };
    let key = rest.split('`').next().unwrap_or_default();
    let is_similar = |known_key: &&str| {
        key.to_ascii_lowercase()
            .starts_with(&known_key[..COMMON_PREFIX_BYTES])
    };
    let is_typo = key.len() <= TYPO_BYTES_MAX
        && key.bytes().all(|byte| byte.is_ascii_alphabetic())
        && KEYS.iter().any(is_similar);
    let quoted_key = if is_typo {
        format!(" `{key}`")
    } else {
        String::new()
    };
    format!(
        "unknown field{quoted_key}; a rule has the keys {}",
        KEYS.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::FullName;

    const TABLE: &str = r#"
        "email:alice@example.org" = [{ action = ["get"], secret = ["dev/*"] }]
        "cn:auditor" = [{ action = ["audit"] }]
    "#;

    fn alice() -> Principal {
        "email:alice@example.org".parse().unwrap()
    }

    fn read(text: &str) -> Result<GrantsTable, String> {
        GrantsTable::from_toml(text).map_err(|fault| fault.to_string())
    }

    #[test]
    fn an_invalid_table_keeps_the_old_one_and_is_reported() {
        let configured = ConfiguredGrants::new(Err("missing".to_owned()));
        assert!(configured.are_missing());
        configured.reload(read(TABLE));
        assert!(!configured.are_missing());
        let digest = configured.status().digest;
        let name = FullName::setec("dev/x").unwrap();
        assert!(configured.of(&alice()).allows(Action::Get, &name));
        for broken in [
            "\"alice\" = []",
            "\"cn:x\" = [{ action = [\"fetch\"] }]",
            "\"cn:x\" = [{ secrets = [] }]",
            "=",
            // An empty file would lock everyone out.
            "",
        ] {
            let status = configured.reload(read(broken));
            assert!(status.load_error.is_some(), "{broken}");
            assert_eq!(status.digest, digest);
            assert!(configured.of(&alice()).allows(Action::Get, &name));
        }
        let status = configured.reload(read("\"cn:auditor\" = [{ action = [\"audit\"] }]"));
        assert_eq!(status.load_error, None);
        assert_ne!(status.digest, digest);
        assert!(configured.of(&alice()).is_empty());
    }

    #[test]
    fn a_tags_grants_apply_to_its_holders() {
        let configured = ConfiguredGrants::new(read(
            r#"
            "tag:ci" = [{ action = ["get"], secret = ["ci/*"] }]
            "tag:web" = [{ action = ["get"], secret = ["web/*"] }]
            "device:one" = [{ action = ["info"], secret = ["*"] }]
            "#,
        ));
        assert_eq!(configured.status().load_error, None);
        let may = |device: &str, tags: &[&str]| {
            let tags = Tags::new(tags.iter().map(|tag| tag.parse().unwrap())).unwrap();
            let grants = configured.of_tagged(&device.parse().unwrap(), &tags);
            [
                (Action::Get, "ci/x"),
                (Action::Get, "web/x"),
                (Action::Info, "ci/x"),
            ]
            .map(|(action, name)| grants.allows(action, &FullName::setec(name).unwrap()))
        };
        assert_eq!(may("device:two", &[]), [false; 3]);
        assert_eq!(may("device:two", &["tag:ci"]), [true, false, false]);
        assert_eq!(may("device:one", &["tag:db"]), [false, false, true]);
        assert_eq!(may("device:one", &["tag:ci", "tag:web"]), [true; 3]);
        assert!(read("\"tag:7\" = []").is_err(), "nobody has such a tag");
    }

    #[test]
    fn an_error_names_the_line_and_does_not_quote_it() {
        for (broken, named) in [
            (
                "\n\"cn:a\" = [{ action = [\"get\"], secret = [\"marked/*\" }]\n",
                "line 2: ",
            ),
            (
                "\"cn:a\" = []\n\"cn:b\" = [{ action = [\"get\"], secret = \"marked\" }]",
                "line 2: invalid type",
            ),
            (
                "\"cn:a\" = [{ action = [\"get\"], marked = [\"*\"] }]",
                "line 1: unknown field",
            ),
            (
                "# \"cn:marked\"\n\n\"cn:marked\" = [{ action = [\"marked\"] }]",
                "line 3: unknown action",
            ),
            (
                "dev = []\n\"marked\" = [{ action = [\"get\"] }]",
                "line 2: a key is not a principal",
            ),
            ("\"cn:a\" = [\"ma\\\"rked\"]", "line 1: invalid type"),
        ] {
            let error = read(broken).unwrap_err();
            assert!(error.starts_with(named), "{broken}: {error}");
            assert!(
                !error.contains("marked") && !error.contains("rked\""),
                "{broken}: {error}"
            );
        }
        for (broken, named) in [
            ("{\n\"cn:a\": [{\"secret\": \"marked\"}]}", "line 2: invalid type"),
            ("{\"cn:a\": [{\"marked\": 1}]}", "line 1: unknown field"),
            ("{\"cn:a\": [\"marked]}", "line 1: "),
            ("", "line 1: EOF"),
            (
                "{\"cn:a\": [{\"action\": [\"get\"], \"secret\": [\"cn:marked\"]}],\n\"cn:marked\" : [{\"action\": [\"x\"]}]}",
                "line 2: unknown action",
            ),
        ] {
            let error = GrantsTable::from_json(broken).unwrap_err().to_string();
            assert!(
                error.starts_with(named) && !error.contains("marked"),
                "{broken}: {error}"
            );
        }
    }

    #[test]
    fn a_misleading_name_is_reported_by_its_line() {
        let toml = "\"cn:operator\" = []\n\"cn:oper\u{200b}ator\" = []\n\"email:\\u043Ep@x\" = []\n";
        let json = "{\"cn:operator\": [],\n\"cn:oper\u{200b}ator\": []}";
        for (table, text, lines) in [
            (GrantsTable::from_toml(toml), toml, &[2, 3][..]),
            (GrantsTable::from_json(json), json, &[2]),
        ] {
            let warnings = table.unwrap().misleading_names(text);
            let warning_lines: Vec<_> = warnings.iter().filter_map(|fault| fault.line).collect();
            assert_eq!(warning_lines, lines, "{warnings:?}");
            assert!(warnings[0].reason.contains("U+200B"), "{warnings:?}");
        }
    }

    #[test]
    fn the_digest_is_of_the_canonical_form() {
        let json = r#"{"cn:auditor":[{"action":["audit"]}],
            "email:alice@example.org":[{"secret":["dev/*"],"action":["get"]}]}"#;
        assert_eq!(
            GrantsTable::from_toml(TABLE).unwrap().digest(),
            GrantsTable::from_json(json).unwrap().digest()
        );
    }
}
