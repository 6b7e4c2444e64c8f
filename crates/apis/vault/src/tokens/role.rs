//! Token roles, which set the policies and lifetimes of the tokens created from them.

use super::{
    super::{
        errors::VaultError,
        fields::{
            Field, Fields, Kind, Setting, Table,
            codec::{Codec, Flag},
            field, setting,
        },
        history,
        logins::{DeprecatedField, TokenParameters},
    },
    policies::{normalize_names, normalize_policies},
};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_identity::jwt::matches_glob;
use conclave_types::plaintext;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A stored token role. Fields added later need a default.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TokenRole {
    /// The policies that its tokens may have. If this and `disallowed` are empty, the rules without a role
    /// apply.
    pub(super) allowed: PolicySet,
    pub(super) disallowed: PolicySet,
    /// Lowercase globs for the entity aliases that a request may name.
    pub(super) entity_aliases: Vec<String>,
    pub(super) are_orphans: bool,
    pub(super) are_renewable: bool,
    /// Appended to the creation path of its tokens.
    pub(super) path_suffix: String,
    /// Whether `token_type` begins with `default-`, so that a request can choose the type.
    pub(super) is_type_open: bool,
    pub(super) parameters: TokenParameters,
}

/// A set of policies, given by names and globs.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PolicySet {
    pub(super) names: Vec<String>,
    /// `*` matches any characters.
    pub(super) globs: Vec<String>,
}

impl PolicySet {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.globs.is_empty()
    }

    pub(super) fn contains(&self, policy: &str) -> bool {
        self.names.iter().any(|name| name == policy) || matches_any(&self.globs, policy)
    }
}

/// Whether a text matches one of the globs. `*` matches any characters, anywhere in a glob.
pub(super) fn matches_any(globs: &[String], text: &str) -> bool {
    globs.iter().any(|glob| matches_glob(glob, text))
}

impl Default for TokenRole {
    fn default() -> Self {
        Self {
            allowed: PolicySet::default(),
            disallowed: PolicySet::default(),
            entity_aliases: Vec::new(),
            are_orphans: false,
            are_renewable: true,
            path_suffix: String::new(),
            is_type_open: true,
            parameters: TokenParameters::default(),
        }
    }
}

impl Record for TokenRole {
    const KIND: &'static str = "token role";
    const ARE_MANY: bool = true;

    fn history_view(&self, record_name: &str) -> Option<HistoryView> {
        let (_, name) = record_name.split_once('/')?;
        let mut fields = self.parameters.writable_with(SETTINGS.writable(self));
        fields.retain(|field, _| !UNSUPPORTED_FIELDS.contains(field));
        fields.insert("token_type", self.token_type().into());
        Some(history::view(
            "role",
            name,
            format!("auth/token/roles/{name}"),
            fields,
        ))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

const ALLOWED: &str = "allowed_policies";
const ALLOWED_GLOB: &str = "allowed_policies_glob";
const DISALLOWED: &str = "disallowed_policies";
const DISALLOWED_GLOB: &str = "disallowed_policies_glob";
const ALIASES: &str = "allowed_entity_aliases";
const ORPHAN: &str = "orphan";
const RENEWABLE: &str = "renewable";
const PATH_SUFFIX: &str = "path_suffix";

const SETTINGS: Table<TokenRole> = Table::new(&[
    setting!(
        ALLOWED,
        AllowedPolicies,
        TokenRole.allowed.names,
        "The policies that a token may have. It gets all of them if the request names none."
    ),
    setting!(
        ALLOWED_GLOB,
        AllowedPolicies,
        TokenRole.allowed.globs,
        "Globs for further policies that a token may have. `*` matches any characters."
    ),
    setting!(
        DISALLOWED,
        Names,
        TokenRole.disallowed.names,
        "The policies that no token may have."
    ),
    setting!(
        DISALLOWED_GLOB,
        Names,
        TokenRole.disallowed.globs,
        "Globs for further policies that no token may have."
    ),
    setting!(
        ALIASES,
        Names,
        TokenRole.entity_aliases,
        "Globs for the entity aliases that a request may name."
    ),
    setting!(
        ORPHAN,
        Flag,
        TokenRole.are_orphans,
        "Whether tokens have no parent."
    ),
    setting!(
        RENEWABLE,
        Flag,
        TokenRole.are_renewable,
        "Whether tokens can be renewed."
    )
    .default_json("true"),
    setting!(
        PATH_SUFFIX,
        PathSuffix,
        TokenRole.path_suffix,
        "A segment appended to the path of new tokens, by which they can be revoked."
    ),
    Setting::unstored(field("name", Kind::Text, "Unused: the path names the role.").informational()),
    Setting::unstored(field("role_name", Kind::Text, "Unused: the path names the role.").informational()),
]);

/// The deprecated field names that token roles accept.
const DEPRECATED_FIELDS: [DeprecatedField; 3] = [
    DeprecatedField::BoundCidrs,
    DeprecatedField::ExplicitMaxTtl,
    DeprecatedField::Period,
];
/// The token settings of auth methods that token roles do not have.
const UNSUPPORTED_FIELDS: [&str; 5] = [
    "alias_metadata",
    "token_max_ttl",
    "token_policies",
    "token_strictly_bind_ip",
    "token_ttl",
];

/// The maximum number of names in a list, and the maximum length of one.
const NAMES_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 512;

impl TokenRole {
    /// The request fields.
    pub(super) fn fields() -> Vec<Field> {
        let token_fields = TokenParameters::fields(&DEPRECATED_FIELDS).into_iter();
        let token_fields = token_fields.filter(|field| !UNSUPPORTED_FIELDS.contains(&field.name));
        let token_fields = token_fields.map(|field| match field.name {
            "token_type" => field
                .one_of(&["default-service", "default-batch", "service", "batch"])
                .default_json(r#""default-service""#),
            _ => field,
        });
        SETTINGS.fields().into_iter().chain(token_fields).collect()
    }

    /// Stores what the request sets and leaves the rest unchanged.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), VaultError> {
        SETTINGS.update(self, fields)?;
        if let Some(token_type) = fields.string("token_type")? {
            self.is_type_open = !matches!(token_type.as_str(), "service" | "batch");
        }
        let parameters = &mut self.parameters;
        parameters.update(fields, &DEPRECATED_FIELDS)?;
        // Reads do not show these and the write warns that they are ignored, so they must not affect renewals.
        (
            parameters.ttl_ms,
            parameters.max_ttl_ms,
            parameters.strictly_bind_ip,
        ) = (0, 0, false);
        parameters.policies.clear();
        parameters.alias_metadata.clear();
        Ok(())
    }

    /// Whether a request with this `type`, which may be empty, yields the substitute for a batch token.
    pub(super) fn issues_batch_tokens(&self, requested_type: &str) -> bool {
        self.parameters.wants_batch && !(self.is_type_open && requested_type == "service")
    }

    /// The role as a read returns it.
    pub(super) fn render<'a>(&'a self, name: &'a str) -> BTreeMap<&'static str, Value> {
        let mut view = self.parameters.render();
        view.retain(|name, value| {
            let is_included = !matches!(*name, "token_bound_cidrs" | "token_num_uses")
                || (*value != json!([]) && *value != json!(0));
            is_included && !UNSUPPORTED_FIELDS.contains(name)
        });
        for deprecated_name in ["explicit_max_ttl", "period"] {
            view.entry(deprecated_name).or_insert_with(|| json!(0));
        }
        view.extend(SETTINGS.render(self));
        view.extend([("name", json!(name)), ("token_type", json!(self.token_type()))]);
        view
    }

    fn token_type(&self) -> &'static str {
        match (self.is_type_open, self.parameters.wants_batch) {
            (true, false) => "default-service",
            (true, true) => "default-batch",
            (false, false) => "service",
            (false, true) => "batch",
        }
    }
}

/// A list of names or globs.
struct Names;

impl Codec for Names {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        let Some(names) = fields.strings(name)? else {
            return Ok(None);
        };
        let is_wrong = |name: &String| name.len() > NAME_BYTES_MAX || name.contains(char::is_control);
        if names.len() > NAMES_MAX || names.iter().any(is_wrong) {
            let reason = "it has more than 1024 names, or one with control characters or more than 512 bytes";
            return Err(VaultError::field(name, reason));
        }
        Ok(Some(normalize_names(&names)))
    }

    fn render(stored_value: &Vec<String>) -> Value {
        json!(stored_value)
    }
}

/// Like [`Names`], but `root` replaces all other names. In a deny list that would allow them.
struct AllowedPolicies;

impl Codec for AllowedPolicies {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        Ok(Names::parse(fields, name)?.map(normalize_policies))
    }

    fn render(stored_value: &Vec<String>) -> Value {
        json!(stored_value)
    }
}

struct PathSuffix;

impl Codec for PathSuffix {
    type Stored = String;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        let suffix = fields.string(name)?.map(|suffix| suffix.to_string());
        if suffix.as_deref().is_some_and(|suffix| !is_valid_suffix(suffix)) {
            let reason = "given role path suffix contains invalid characters; it may have letters, digits and \
                 '_', and '.' or '-' between them";
            return Err(VaultError::field(name, reason));
        }
        Ok(suffix)
    }

    fn render(stored_value: &String) -> Value {
        json!(stored_value)
    }
}

/// Whether a path suffix is valid. An empty one means no suffix.
fn is_valid_suffix(suffix: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_inner = |character: char| is_word(character) || matches!(character, '-' | '.');
    suffix.is_empty()
        || (suffix.len() <= NAME_BYTES_MAX
            && suffix.starts_with(is_word)
            && suffix.ends_with(is_word)
            && suffix.chars().all(is_inner)
            && !suffix.contains(".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_update(role: &mut TokenRole, body: &str) -> Result<(), VaultError> {
        role.update(&Fields::read(body.as_bytes())?)
    }

    #[test]
    fn a_new_role_has_the_openbao_defaults() {
        let view = serde_json::to_value(TokenRole::default().render("ci")).unwrap();
        let expected = json!({
            "allowed_entity_aliases": [], "allowed_policies": [], "allowed_policies_glob": [],
            "disallowed_policies": [], "disallowed_policies_glob": [], "explicit_max_ttl": 0, "name": "ci",
            "orphan": false, "path_suffix": "", "period": 0, "renewable": true, "token_explicit_max_ttl": 0,
            "token_no_default_policy": false, "token_period": 0, "token_type": "default-service",
        });
        assert_eq!(view, expected);
    }

    #[test]
    fn written_settings_are_read_back() {
        let mut role = TokenRole::default();
        let body = r#"{"allowed_policies":"B,a","disallowed_policies_glob":["prod-*"],"orphan":true,"period":"1h",
            "token_bound_cidrs":["10.0.0.0/8"],"token_num_uses":3,"path_suffix":"v1","token_type":"service"}"#;
        apply_update(&mut role, body).unwrap();
        let view = role.render("ci");
        for (name, value) in [
            ("allowed_policies", json!(["a", "b"])),
            ("disallowed_policies_glob", json!(["prod-*"])),
            ("orphan", json!(true)),
            ("period", json!(3600)),
            ("token_period", json!(3600)),
            ("token_bound_cidrs", json!(["10.0.0.0/8"])),
            ("token_num_uses", json!(3)),
            ("path_suffix", json!("v1")),
            ("token_type", json!("service")),
        ] {
            assert_eq!(view[name], value, "{name}");
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (name, values) in [
            (ALLOWED, &["{}", "[[]]"][..]),
            (DISALLOWED_GLOB, &["[\"a\\u0000\"]"]),
            (ORPHAN, &["2"]),
            (RENEWABLE, &["[]"]),
            (PATH_SUFFIX, &["\"a/b\"", "\"..\"", "\"a..b\"", "{}"]),
            ("token_type", &["\"x\""]),
            ("token_period", &["-1"]),
        ] {
            for value in values {
                let refused = apply_update(&mut TokenRole::default(), &format!("{{{name:?}:{value}}}"));
                assert!(
                    matches!(refused, Err(VaultError::Field { name: named, .. }) if named == name),
                    "{name}: {value}: {refused:?}"
                );
            }
        }
    }

    #[test]
    fn globs_match_any_characters() {
        for (glob, text, expected) in [
            ("*", "", true),
            ("prod-*", "prod-a", true),
            ("prod-*", "a-prod-", false),
            ("*-ro", "a-ro", true),
            ("*ro*", "prod", true),
            ("**", "a", true),
            ("team-*-admin", "team-a-admin", true),
            ("team-*-admin", "team-a-ro", false),
            ("a", "ab", false),
        ] {
            assert_eq!(matches_any(&[glob.to_owned()], text), expected, "{glob} {text}");
        }
    }
}
