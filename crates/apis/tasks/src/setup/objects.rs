//! The objects that a task writes besides its policy, and the digests by which it recognizes them.

use super::{SetupName, record::Record};
use crate::{Api, TaskError, api::strings, permissions::unless_denied};
use conclave_proto::tasks::SecretText;
use conclave_types::name::Uuid;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

pub const GROUPS_PATH: &str = "identity/group/name/";
/// The end dates of a group's members. They are not part of a digest, because a merge changes them.
pub const ENDS_FIELD: &str = "member_ends_ms";
/// A team has no more named users.
const SUCCESSORS_MAX: usize = 500;

/// The fields of a read that no write sets.
const GENERATED_FIELDS: [&str; 12] = [
    "alias",
    "bindpass_set",
    "bound_iam_principal_id",
    "creation_time",
    "id",
    "last_update_time",
    "modify_index",
    "name",
    "namespace_id",
    "parent_group_ids",
    "role_id",
    "status",
];

/// An object that belongs to one setup.
pub(crate) struct OwnedObject {
    pub(crate) path: String,
    /// Every field that a read returns with a value that is not empty, spelled as it does. A write keeps the fields that it
    /// omits, so those that other settings would set are here too.
    pub(crate) data: Value,
    pub(crate) secret: Option<SecretField>,
}

/// A write-only field.
pub(crate) struct SecretField {
    pub(crate) name: &'static str,
    /// `None` if the caller did not give it. The object cannot be written then.
    pub(crate) value: Option<SecretText>,
}

/// An object that several setups may use. It is created if it is missing, grants nothing by itself, and is never changed.
pub(crate) struct SharedObject {
    pub(crate) kind: &'static str,
    pub(crate) path: String,
    pub(crate) data: Value,
    pub(crate) secret: Option<SecretField>,
    /// Whether a write would replace an object that another task has just created, so that it is read again first.
    pub(crate) is_replaceable: bool,
    /// A placeholder that stands for its ID in later objects, and where the ID comes from.
    pub(crate) id: Option<(String, IdSource)>,
}

pub(crate) enum IdSource {
    /// This field of the response.
    Response(&'static str),
    /// The accessor of the auth method at this path.
    Accessor(String),
}

/// An owned object as it exists.
pub(crate) struct ExistingObject {
    pub(super) view: Value,
    pub(crate) digest: String,
    /// The digest under which the record lists it. `None` if no task wrote it like this.
    pub(crate) known_digest: Option<String>,
}

impl OwnedObject {
    /// The internal group that has a setup's policy.
    pub(crate) fn group(setup: &SetupName, entity_ids: &[String], group_ids: &[String]) -> Self {
        let sorted = |ids: &[String]| ids.iter().cloned().collect::<BTreeSet<_>>();
        let data = json!({
            "type": "internal",
            "metadata": { "managed_by": format!("conclave {}", setup.kind.command()) },
            "policies": [setup.policy()],
            "member_entity_ids": sorted(entity_ids),
            "member_group_ids": sorted(group_ids),
        });
        Self::new(setup.group_path(), data)
    }

    pub(crate) fn new(path: String, data: Value) -> Self {
        Self {
            path,
            data,
            secret: None,
        }
    }
}

impl ExistingObject {
    pub(crate) async fn read(
        api: &Api,
        path: &str,
        record: Option<&Record>,
    ) -> Result<Option<Self>, TaskError> {
        let Some(view) = api
            .read(path)
            .await?
            .filter(|view| !is_unconfigured_directory(view))
        else {
            return Ok(None);
        };
        let digest = digest_of(&view);
        let mut known_digest = None;
        if let Some(record) = record {
            let mut candidate = digest.clone();
            if !record.knows(path, &candidate) && path.starts_with(GROUPS_PATH) {
                candidate = digest_of(&with_former_members(api, &view, record).await?);
            }
            known_digest = record.knows(path, &candidate).then_some(candidate);
        }
        Ok(Some(Self {
            view,
            digest,
            known_digest,
        }))
    }

    /// Whether writing `data` would change one of the fields that it has.
    pub(super) fn is_changed_by(&self, data: &Value) -> bool {
        let ends = |object: &Value| object[ENDS_FIELD].as_object().cloned().unwrap_or_default();
        self.differences(data).iter().any(|name| data.get(name).is_some())
            || (data.get(ENDS_FIELD).is_some() && ends(data) != ends(&self.view))
    }

    /// The fields in which it differs from `data`.
    pub(crate) fn differences(&self, data: &Value) -> Vec<String> {
        let (own, wanted) = (set_fields(&self.view), set_fields(data));
        let names: BTreeSet<&str> = own.keys().chain(wanted.keys()).copied().collect();
        let names = names.into_iter().filter(|name| own.get(name) != wanted.get(name));
        names.map(str::to_owned).collect()
    }
}

/// An LDAP method responds with its defaults until it is configured.
fn is_unconfigured_directory(view: &Value) -> bool {
    view["url"] == "ldap://127.0.0.1"
        && ["binddn", "userdn", "groupdn", "upndomain"]
            .iter()
            .all(|field| view[field] == "")
}

/// A group as it would be if none of the team's users had been deleted or merged. Both change an entity's groups, which is not
/// an edit of those.
async fn with_former_members(api: &Api, view: &Value, record: &Record) -> Result<Value, TaskError> {
    let mut members = BTreeSet::from_iter(strings(&view["member_entity_ids"]));
    let users = record
        .settings
        .get("users")
        .or(record.settings.get("admin_users"));
    let users = users.and_then(Value::as_array).into_iter().flatten();
    let user_ids: BTreeSet<String> = users
        .filter_map(|user| user["id"].as_str().map(str::to_owned))
        .collect();
    if user_ids.is_subset(&members) {
        return Ok(view.clone());
    }
    let mut ids = Vec::from_iter(&members - &user_ids);
    ids.truncate(SUCCESSORS_MAX);
    ids.extend(&user_ids - &members);
    ids.retain(|id| is_entity_id(id));
    for id in ids {
        match unless_denied(api.read(&format!("identity/entity/id/{id}")).await)? {
            Some(None) => {
                members.insert(id);
            }
            Some(Some(entity))
                if strings(&entity["merged_entity_ids"])
                    .iter()
                    .any(|id| user_ids.contains(id)) =>
            {
                members.remove(&id);
            }
            _ => {}
        }
    }
    let mut view = view.clone();
    view["member_entity_ids"] = json!(members);
    Ok(view)
}

pub(crate) fn is_entity_id(text: &str) -> bool {
    Uuid::is_valid(text.as_bytes())
}

/// The noun for an owned object.
pub(crate) fn kind_of(path: &str) -> &'static str {
    match path.rsplit_once('/') {
        _ if path.starts_with(GROUPS_PATH) => "group",
        Some((directory, _)) if directory.ends_with("/role") => "role",
        _ => CONFIGURATION,
    }
}

/// The kind of an auth method's `config`, which cannot be deleted.
pub(crate) const CONFIGURATION: &str = "configuration";

/// The digest of an object, which is the same for the body of a write and for the read that follows it.
pub fn digest_of(object: &Value) -> String {
    digest_text(&json!(set_fields(object).into_iter().collect::<Vec<_>>()).to_string())
}

pub fn digest_text(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..16])
}

/// The fields that are neither generated nor empty, each in a canonical form.
fn set_fields(object: &Value) -> BTreeMap<&str, String> {
    let empty_values = [
        json!(null),
        json!(false),
        json!(0),
        json!(""),
        json!([]),
        json!({}),
    ];
    let fields = object.as_object().into_iter().flatten();
    let fields = fields.filter(|(name, value)| {
        *name != ENDS_FIELD && !GENERATED_FIELDS.contains(&name.as_str()) && !empty_values.contains(value)
    });
    fields
        .map(|(name, value)| (name.as_str(), canonical(value)))
        .collect()
}

/// The order of a list never matters in these objects.
fn canonical(value: &Value) -> String {
    let (mut parts, brackets): (Vec<String>, _) = match value {
        Value::Array(items) => (items.iter().map(canonical).collect(), ('[', ']')),
        Value::Object(fields) => {
            let pairs = fields
                .iter()
                .map(|(name, value)| format!("{}:{}", json!(name), canonical(value)));
            (pairs.collect(), ('{', '}'))
        }
        scalar => return scalar.to_string(),
    };
    parts.sort_unstable();
    format!("{}{}{}", brackets.0, parts.join(","), brackets.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored policies hold these digests, so a change would make every existing object count as edited.
    #[test]
    fn the_digest_is_stable() {
        let written = json!({"policies": ["b", "a"], "metadata": {"k": "v"}});
        let read =
            json!({"id": "1", "metadata": {"k": "v"}, "policies": ["a", "b"], "ttl": 0, "members": null});
        let text = r#"[["metadata","{\"k\":\"v\"}"],["policies","[\"a\",\"b\"]"]]"#;
        assert_eq!(
            [digest_of(&written), digest_of(&read)],
            [digest_text(text), digest_text(text)]
        );
        assert_eq!(digest_text(""), "e3b0c44298fc1c149afbf4c8996fb924");
        assert_ne!(
            digest_of(&json!({"policies": ["a", "b"], "metadata": {"k": "v"}, "ttl": 1})),
            digest_of(&read)
        );
    }
}
