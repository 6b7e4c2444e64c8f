//! A Kubernetes role: the service accounts and namespaces that may log in, and its token settings.

use super::{account::ServiceAccount, selector::Selector};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_identity::jwt::matches_glob;
use conclave_types::plaintext;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Codec, Text, Texts},
        field, setting,
    },
    history,
    logins::{DeprecatedField, TokenParameters, method_roles::MethodRole},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A stored role. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub(super) parameters: TokenParameters,
    names: Vec<String>,
    namespaces: Vec<String>,
    /// A label selector for further namespaces. May be empty.
    selector: String,
    /// The required audience. Empty means any.
    pub(super) audience: String,
    pub(super) alias: AliasSource,
}

/// The source of a service account's entity alias name.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AliasSource {
    /// Its UID, so that a recreated account is a different entity.
    #[default]
    Uid,
    /// Its namespace and name.
    Name,
}

const NAMES: &str = "bound_service_account_names";
const NAMESPACES: &str = "bound_service_account_namespaces";
const SELECTOR: &str = "bound_service_account_namespace_selector";
const ALIAS: &str = "alias_name_source";

const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        NAMES,
        Texts,
        Role.names,
        "Patterns for the names of service accounts; `*` matches all."
    )
    .required(),
    setting!(
        NAMESPACES,
        Texts,
        Role.namespaces,
        "Patterns for their namespaces."
    ),
    setting!(
        SELECTOR,
        Text,
        Role.selector,
        "Further namespaces, selected by labels: `{\"matchLabels\": {\"team\": \"a\"}}`."
    )
    .reset_if_omitted(),
    setting!(
        "audience",
        Text,
        Role.audience,
        "The audience (`aud`) that a JWT must have."
    )
    .omitted_if_empty(),
    setting!(
        ALIAS,
        AliasSource,
        Role.alias,
        "The alias name: `serviceaccount_uid` or `serviceaccount_name`."
    )
    .one_of(&["serviceaccount_uid", "serviceaccount_name"])
    .default_json(r#""serviceaccount_uid""#),
    Setting::unstored(
        field("name", Kind::Text, "The role's name, which is part of the path.").informational(),
    ),
]);

impl Codec for AliasSource {
    type Stored = Self;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self>, VaultError> {
        match fields.string(name)?.as_deref().map(String::as_str) {
            None => Ok(None),
            Some("serviceaccount_uid") => Ok(Some(Self::Uid)),
            Some("serviceaccount_name") => Ok(Some(Self::Name)),
            Some(_) => Err(invalid(format!(
                "invalid {name}, must be one of: serviceaccount_uid, serviceaccount_name"
            ))),
        }
    }

    fn render(source: &Self) -> Value {
        match source {
            Self::Uid => json!("serviceaccount_uid"),
            Self::Name => json!("serviceaccount_name"),
        }
    }
}

const DEPRECATED_FIELDS: [DeprecatedField; 6] = [
    DeprecatedField::BoundCidrs,
    DeprecatedField::MaxTtl,
    DeprecatedField::NumUses,
    DeprecatedField::Period,
    DeprecatedField::Policies,
    DeprecatedField::Ttl,
];

impl Record for Role {
    const KIND: &'static str = "kubernetes role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self.parameters.writable_with(SETTINGS.writable(self));
        history::named_view("role", "role", name, fields)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// Whether a role allows a service account's namespace.
pub(super) enum NamespaceMatch {
    Yes,
    /// Only if the namespace has the selected labels.
    WithLabels(Selector),
    No,
}

impl Role {
    /// Whether the role allows the service account's name.
    pub(super) fn allows_name(&self, account: &ServiceAccount) -> bool {
        self.names.iter().any(|name| matches_glob(name, &account.name))
    }

    /// Whether the role allows the service account's namespace.
    pub(super) fn allows_namespace(&self, account: &ServiceAccount) -> NamespaceMatch {
        if self
            .namespaces
            .iter()
            .any(|namespace| matches_glob(namespace, &account.namespace))
        {
            return NamespaceMatch::Yes;
        }
        let selector = Some(&self.selector).filter(|selector| !selector.is_empty());
        let selector = selector.and_then(|selector| Selector::parse_stored(selector));
        selector.map_or(NamespaceMatch::No, NamespaceMatch::WithLabels)
    }

    fn check(&self) -> Result<(), VaultError> {
        if self.names.is_empty() {
            return Err(invalid(format!("{NAMES:?} can not be empty")));
        }
        if self.namespaces.is_empty() && self.selector.is_empty() {
            return Err(invalid(format!(
                "{NAMESPACES:?} can not be empty if {SELECTOR:?} is not set"
            )));
        }
        let is_mixed = |names: &[String]| names.len() > 1 && names.iter().any(|name| name == "*");
        if is_mixed(&self.names) || is_mixed(&self.namespaces) {
            return Err(invalid("can not mix \"*\" with values"));
        }
        if !self.selector.is_empty() && Selector::parse(&self.selector).is_none() {
            return Err(invalid(format!("invalid {SELECTOR:?} configured")));
        }
        Ok(())
    }
}

impl MethodRole for Role {
    fn fields() -> Vec<Field> {
        [SETTINGS.fields(), TokenParameters::fields(&DEPRECATED_FIELDS)].concat()
    }

    fn update(&mut self, fields: &Fields) -> Result<Vec<String>, VaultError> {
        self.parameters.update(fields, &DEPRECATED_FIELDS)?;
        // A write that omits the selector removes it.
        self.selector.clear();
        SETTINGS.update(self, fields)?;
        self.check().map(|()| Vec::new())
    }

    fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut view = self.parameters.render();
        view.extend(SETTINGS.render(self));
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_must_bind_names_and_namespaces() {
        let updated = |body: Value| {
            let mut role = Role::default();
            let fields =
                Fields::read(body.to_string().as_bytes()).unwrap_or_else(|error| panic!("{error:?}"));
            role.update(&fields).map(|_| role)
        };
        let role = updated(json!({NAMES: "web,api-*", NAMESPACES: ["team-*"]}));
        let role = role.unwrap_or_else(|error| panic!("{error:?}"));
        let account = |namespace: &str, name: &str| ServiceAccount {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..ServiceAccount::default()
        };
        assert!(
            role.allows_name(&account("team-a", "api-1")) && !role.allows_name(&account("team-a", "other"))
        );
        assert!(matches!(
            role.allows_namespace(&account("team-a", "web")),
            NamespaceMatch::Yes
        ));
        assert!(matches!(
            role.allows_namespace(&account("ateam-a", "web")),
            NamespaceMatch::No
        ));
        for rejected in [
            json!({}),
            json!({NAMES: "a"}),
            json!({NAMESPACES: "a"}),
            json!({NAMES: "a,*", NAMESPACES: "a"}),
            json!({NAMES: "a", NAMESPACES: "*,b"}),
            json!({NAMES: "a", SELECTOR: "team=a"}),
            json!({NAMES: "a", NAMESPACES: "a", ALIAS: "pod"}),
        ] {
            assert!(updated(rejected.clone()).is_err(), "{rejected}");
        }
    }
}
