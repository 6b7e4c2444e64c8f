//! The stored form and the settings of an AppRole role.

use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::LeaseId;
use conclave_types::{
    audit_details, credential,
    name::{NameError, NamespacePath},
    plaintext,
};
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Codec, Count, Flag, Millis},
        field, setting,
    },
    history,
    logins::{DeprecatedField, TokenParameters, networks},
};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{borrow::Cow, collections::BTreeMap};
use zeroize::Zeroizing;

/// A stored role. Fields added later need a default.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Role {
    /// The role ID that a login presents.
    pub(super) id: String,
    /// Random and immutable. It distinguishes this role from a deleted or future one of the same name.
    pub(super) key: String,
    /// The parent lease of the role's secret IDs.
    pub(super) anchor: Option<LeaseId>,
    /// Whether a login needs a secret ID.
    pub(super) binds_secret_id: bool,
    /// The networks from which logins are allowed. Empty means any.
    pub(super) bound_to: Vec<IpNet>,
    /// The number of logins that a secret ID allows. 0 means unlimited.
    pub(super) secret_id_uses: u32,
    /// A secret ID's TTL. 0 means that it does not expire.
    pub(super) secret_id_ttl_ms: u64,
    /// `local_secret_ids`. It has no effect, because nothing is replicated to other clusters.
    pub(super) are_secret_ids_local: bool,
    pub(super) parameters: TokenParameters,
}

/// An index record from a role ID to the role's name.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RoleIdIndex {
    pub(super) role: String,
}

impl Record for Role {
    const KIND: &'static str = "approle role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self.parameters.writable_with(SETTINGS.writable(self));
        Some(history::named_view("role", "role", name, fields)?.with_secret(ROLE_ID, &self.id))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Record for RoleIdIndex {
    const KIND: &'static str = audit_details::ROLE_ID_INDEX;
    const ARE_MANY: bool = true;

    /// The name is the mount's accessor and the role ID, which can be a whole credential.
    fn audit_name(name: &str) -> Cow<'_, str> {
        let accessor = name.split('/').next().unwrap_or_default();
        format!("{accessor}/(redacted)").into()
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The deprecated token field names that AppRole accepts.
const DEPRECATED_FIELDS: [DeprecatedField; 2] = [DeprecatedField::Period, DeprecatedField::Policies];

const BIND_SECRET_ID: &str = "bind_secret_id";
const BOUND_CIDRS: &str = "secret_id_bound_cidrs";
const BOUND_CIDR_LIST: &str = "bound_cidr_list";
const NUM_USES: &str = "secret_id_num_uses";
const TTL: &str = "secret_id_ttl";
const LOCAL: &str = "local_secret_ids";
pub(super) const ROLE_ID: &str = "role_id";

/// Clients such as Terraform repeat the path's parameter in the body.
pub(super) const ROLE_NAME: Field =
    field("role_name", Kind::Text, "Not read: the path names the role.").informational();

/// The role's settings other than those of its tokens.
const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        BIND_SECRET_ID,
        Flag,
        Role.binds_secret_id,
        "Whether a login needs a secret ID."
    )
    .default_json("true"),
    setting!(
        BOUND_CIDR_LIST,
        CidrList,
        Role.bound_to,
        "Deprecated name of `secret_id_bound_cidrs`."
    )
    .replaced_by(BOUND_CIDRS)
    .write_only(),
    setting!(
        BOUND_CIDRS,
        CidrList,
        Role.bound_to,
        "The networks from which logins are allowed."
    ),
    setting!(
        NUM_USES,
        Count,
        Role.secret_id_uses,
        "How many logins a secret ID allows; 0 means no limit."
    ),
    setting!(
        TTL,
        Millis,
        Role.secret_id_ttl_ms,
        "A secret ID's TTL; 0 means that it does not expire."
    ),
    setting!(
        LOCAL,
        Flag,
        Role.are_secret_ids_local,
        "Secret IDs are never replicated to another cluster."
    )
    .create_only()
    .informational(),
    setting!(
        ROLE_ID,
        RoleId,
        Role.id,
        "The ID that a login presents. Random by default."
    )
    .write_only(),
    Setting::unstored(ROLE_NAME),
]);

impl Role {
    /// The request fields.
    pub(super) fn fields() -> Vec<Field> {
        [SETTINGS.fields(), TokenParameters::fields(&DEPRECATED_FIELDS)].concat()
    }

    /// A role with default settings.
    pub(super) fn new(id: String, key: String) -> Self {
        Self {
            id,
            key,
            anchor: None,
            binds_secret_id: true,
            bound_to: Vec::new(),
            secret_id_uses: 0,
            secret_id_ttl_ms: 0,
            are_secret_ids_local: false,
            parameters: TokenParameters::default(),
        }
    }

    /// Stores what the request sets and leaves the rest unchanged.
    pub(super) fn update(&mut self, fields: &Fields, is_new: bool) -> Result<(), VaultError> {
        self.apply_fields(fields, is_new)?;
        if !self.binds_secret_id && self.bound_to.is_empty() && self.parameters.bound_cidrs.is_empty() {
            return Err(invalid("at least one constraint should be enabled on the role"));
        }
        Ok(())
    }

    /// Validates the fields that do not depend on the stored role.
    pub(super) fn check(fields: &Fields) -> Result<(), VaultError> {
        Self::new(String::new(), String::new()).apply_fields(fields, true)
    }

    fn apply_fields(&mut self, fields: &Fields, is_new: bool) -> Result<(), VaultError> {
        if !is_new && fields.has(LOCAL) {
            return Err(VaultError::field(
                LOCAL,
                "it can only be set when the role is created",
            ));
        }
        SETTINGS.update(self, fields)?;
        self.parameters.update(fields, &DEPRECATED_FIELDS)
    }

    /// The role as a read returns it.
    pub(super) fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut view = self.parameters.render();
        view.extend(SETTINGS.render(self));
        view
    }

    /// The storage path of the role's secret IDs. Each role has its own, so that they can be listed by role.
    pub(super) fn storage_path(&self, home: &NamespacePath) -> Result<NamespacePath, NameError> {
        let key = &self.key;
        match home.as_str() {
            "" => NamespacePath::new(format!("approle~{key}")),
            home => NamespacePath::new(format!("{home}/approle~{key}")),
        }
    }

    /// The credential under which a secret ID's lease is found. It includes the role's key, so it is valid
    /// for this role only.
    pub(super) fn lease_credential(&self, secret_id: &str) -> Zeroizing<String> {
        Zeroizing::new(format!("{}/{secret_id}", self.key))
    }
}

const ID_BYTES_MAX: usize = 4096;

/// A role ID, without the white space around it.
struct RoleId;

impl Codec for RoleId {
    type Stored = String;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        match fields.string(name)? {
            Some(id)
                if credential::trim(&id).is_empty()
                    || id.len() > ID_BYTES_MAX
                    || id.contains(char::is_control) =>
            {
                let reason = "it must have 1 to 4096 bytes and no control characters";
                Err(VaultError::field(name, reason))
            }
            id => Ok(id.map(|id| credential::trim(&id).to_owned())),
        }
    }

    fn render(text: &String) -> Value {
        json!(text)
    }
}

/// A list of networks as AppRole renders it: always with prefix lengths, and `null` if it is empty.
struct CidrList;

impl Codec for CidrList {
    type Stored = Vec<IpNet>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<IpNet>>, VaultError> {
        networks::parse(fields, name)
    }

    fn render(cidrs: &Vec<IpNet>) -> Value {
        if cidrs.is_empty() {
            return Value::Null;
        }
        cidrs.iter().map(ToString::to_string).collect()
    }
}

/// A setting of a role that also has a path of its own.
pub(super) struct RoleSetting {
    pub(super) route: &'static str,
    /// The field names at that path: the current one, then any deprecated one.
    pub(super) names: &'static [&'static str],
    /// A request body that resets the setting to its default.
    pub(super) default_body: &'static str,
    pub(super) description: &'static str,
}

const fn role_setting(
    route: &'static str,
    names: &'static [&'static str],
    default_body: &'static str,
    description: &'static str,
) -> RoleSetting {
    RoleSetting {
        route,
        names,
        default_body,
        description,
    }
}

/// The settings that can be read, written and reset at their own paths.
pub(super) const ROLE_SETTINGS: [RoleSetting; 11] = [
    role_setting(
        "/approle/role/{name}/policies",
        &["token_policies", "policies"],
        r#"{"token_policies":[]}"#,
        "The policies of a role's tokens.",
    ),
    role_setting(
        "/approle/role/{name}/bound-cidr-list",
        &[BOUND_CIDR_LIST],
        r#"{"bound_cidr_list":[]}"#,
        "Deprecated path of `secret-id-bound-cidrs`.",
    ),
    role_setting(
        "/approle/role/{name}/secret-id-bound-cidrs",
        &[BOUND_CIDRS],
        r#"{"secret_id_bound_cidrs":[]}"#,
        "The networks from which logins are allowed.",
    ),
    role_setting(
        "/approle/role/{name}/token-bound-cidrs",
        &["token_bound_cidrs"],
        r#"{"token_bound_cidrs":[]}"#,
        "The networks from which a role's tokens can be used.",
    ),
    role_setting(
        "/approle/role/{name}/bind-secret-id",
        &[BIND_SECRET_ID],
        r#"{"bind_secret_id":true}"#,
        "Whether a login needs a secret ID.",
    ),
    role_setting(
        "/approle/role/{name}/secret-id-num-uses",
        &[NUM_USES],
        r#"{"secret_id_num_uses":0}"#,
        "How many logins a secret ID allows.",
    ),
    role_setting(
        "/approle/role/{name}/secret-id-ttl",
        &[TTL],
        r#"{"secret_id_ttl":0}"#,
        "The TTL of a role's secret IDs.",
    ),
    role_setting(
        "/approle/role/{name}/period",
        &["token_period", "period"],
        r#"{"token_period":0}"#,
        "The period of a role's tokens: their TTL after each renewal, with no maximum.",
    ),
    role_setting(
        "/approle/role/{name}/token-num-uses",
        &["token_num_uses"],
        r#"{"token_num_uses":0}"#,
        "How many requests a role's tokens can make.",
    ),
    role_setting(
        "/approle/role/{name}/token-ttl",
        &["token_ttl"],
        r#"{"token_ttl":0}"#,
        "The TTL of a role's tokens.",
    ),
    role_setting(
        "/approle/role/{name}/token-max-ttl",
        &["token_max_ttl"],
        r#"{"token_max_ttl":0}"#,
        "The maximum TTL of a role's tokens.",
    ),
];

impl RoleSetting {
    /// Finds the setting by the last segment of a request's path.
    pub(super) fn from_path(path: &str) -> Result<&'static Self, VaultError> {
        let last = |path: &str| path.rsplit('/').next().map(str::to_owned);
        let part = ROLE_SETTINGS.iter().find(|part| last(part.route) == last(path));
        part.ok_or(VaultError::UnsupportedPath)
    }

    /// The setting as a read returns it.
    pub(super) fn render(&self, role: &Role) -> BTreeMap<&'static str, Value> {
        let mut view = role.render();
        view.insert(BOUND_CIDR_LIST, CidrList::render(&role.bound_to));
        view.retain(|name, _| self.names.contains(name));
        view
    }

    /// The request fields.
    pub(super) fn fields(&self) -> Vec<Field> {
        let mut fields = Role::fields();
        fields.retain(|field| self.names.contains(&field.name));
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role() -> Role {
        Role::new("id".to_owned(), "key".to_owned())
    }

    fn apply_update(role: &mut Role, body: &str) -> Result<(), VaultError> {
        role.update(&Fields::read(body.as_bytes())?, false)
    }

    #[test]
    fn each_setting_is_written_read_and_reset() {
        for (path, body, expected) in [
            (
                "policies",
                r#"{"policies":"a,b"}"#,
                json!({"token_policies": ["a", "b"], "policies": ["a", "b"]}),
            ),
            (
                "bound-cidr-list",
                r#"{"bound_cidr_list":["10.0.0.0/8"]}"#,
                json!({"bound_cidr_list": ["10.0.0.0/8"]}),
            ),
            (
                "secret-id-bound-cidrs",
                r#"{"secret_id_bound_cidrs":"127.0.0.1/32"}"#,
                json!({"secret_id_bound_cidrs": ["127.0.0.1/32"]}),
            ),
            (
                "token-bound-cidrs",
                r#"{"token_bound_cidrs":"::1"}"#,
                json!({"token_bound_cidrs": ["::1"]}),
            ),
            (
                "bind-secret-id",
                r#"{"bind_secret_id":true}"#,
                json!({"bind_secret_id": true}),
            ),
            (
                "secret-id-num-uses",
                r#"{"secret_id_num_uses":5}"#,
                json!({"secret_id_num_uses": 5}),
            ),
            (
                "secret-id-ttl",
                r#"{"secret_id_ttl":"1h"}"#,
                json!({"secret_id_ttl": 3600}),
            ),
            ("period", r#"{"token_period":60}"#, json!({"token_period": 60})),
            (
                "token-num-uses",
                r#"{"token_num_uses":3}"#,
                json!({"token_num_uses": 3}),
            ),
            ("token-ttl", r#"{"token_ttl":60}"#, json!({"token_ttl": 60})),
            (
                "token-max-ttl",
                r#"{"token_max_ttl":60}"#,
                json!({"token_max_ttl": 60}),
            ),
        ] {
            let part = RoleSetting::from_path(&format!("role/web/{path}")).unwrap();
            let (before, mut role) = (role(), role());
            apply_update(&mut role, body).unwrap_or_else(|error| panic!("{path}: {error:?}"));
            assert_eq!(serde_json::to_value(part.render(&role)).unwrap(), expected);
            assert!(!part.fields().is_empty(), "{path}");
            apply_update(&mut role, part.default_body).unwrap_or_else(|error| panic!("{path}: {error:?}"));
            assert!(role == before, "{path}");
        }
        assert!(RoleSetting::from_path("role/web/other").is_err());
    }

    #[test]
    fn a_role_needs_a_constraint() {
        assert!(apply_update(&mut role(), r#"{"bind_secret_id":false}"#).is_err());
        let bound = r#"{"bind_secret_id":false,"secret_id_bound_cidrs":["10.0.0.0/8"]}"#;
        assert!(apply_update(&mut role(), bound).is_ok());
    }

    #[test]
    fn errors_name_the_invalid_field() {
        for (name, values) in [
            (BIND_SECRET_ID, &["2", "[]"][..]),
            (BOUND_CIDRS, &["\"here\"", "{}"]),
            (BOUND_CIDR_LIST, &["\"here\""]),
            (NUM_USES, &["-1", "\"many\""]),
            (TTL, &["-1", "\"long\""]),
            (LOCAL, &["true", "[]"]),
            (ROLE_ID, &["\"\"", "{}", "\"a\\u0000\""]),
        ] {
            for value in values {
                let rejected = apply_update(&mut role(), &format!("{{{name:?}:{value}}}"));
                assert!(
                    matches!(rejected, Err(VaultError::Field { name: named, .. }) if named == name),
                    "{name}: {value}: {rejected:?}"
                );
            }
        }
    }
}
