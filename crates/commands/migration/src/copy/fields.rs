//! Compares the fields of an object on two servers, and builds the request that writes it.

use crate::snapshot::{
    Fields, MOUNT_FLAGS, Object,
    normalize::{
        DEFAULT_LOCKOUT, GROUP_MAX_AGE, LITERAL_OPTIONS, LOCKOUT, LOCKOUT_DISABLE, LOCKOUT_NUMBERS,
        SYSTEM_TTL_S, is_unset,
    },
    oidc, to_fields,
};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Fields that a read returns, but that are not settings.
const READ_ONLY_FIELDS: [&str; 13] = [
    DEFAULT_LOCKOUT,
    LITERAL_OPTIONS,
    oidc::EFFECTIVE_ISSUER,
    "accessor",
    "bindpass_set",
    "client_tls_cert",
    "client_tls_key_set",
    "has_credentials",
    "is_fetched",
    "oidc_client_secret_set",
    "password_set",
    "secret_key_set",
    "token_reviewer_jwt_set",
];
/// An entity's read has these, but a request adds to them in a field beside the entity. Older nodes ignore it.
pub(super) const EARLIER_NAMES: &str = "earlier_names";
/// It can be set only when an AppRole role is created, and has no effect without replication.
const LOCAL_SECRET_IDS: &str = "local_secret_ids";
/// Settings that Conclave rejects. They are listed so that a dry run reports them too.
const UNSUPPORTED_FIELDS: [&str; 10] = [
    "identity_token_audience",
    "metadata_cas_required",
    "ocsp_ca_certificates",
    "ocsp_enabled",
    "ocsp_fail_open",
    "ocsp_query_all_servers",
    "ocsp_servers_override",
    "override_allowed_server_names",
    "provider_config",
    "secondary_rate",
];

/// The names of the fields in `source_fields` that have another value in `destination_fields`. Fields that only Conclave has are ignored.
pub(super) fn differences(
    object: &Object,
    source_fields: &Fields,
    destination_fields: &Fields,
) -> Vec<String> {
    let destination_fields = canonical(object, destination_fields);
    let differs =
        |(name, value): &(String, Value)| destination_fields.get(name).unwrap_or(&Value::Null) != value;
    let source_fields = canonical(object, source_fields).into_iter();
    source_fields.filter(differs).map(|(name, _)| name).collect()
}

/// A digest that changes if and only if a setting does.
pub(super) fn digest(object: &Object, fields: &Fields) -> String {
    let mut fields = canonical(object, fields);
    fields.retain(|_, value| !value.is_null());
    digest_of(&fields)
}

/// The digest of a value's JSON, whose maps are sorted.
pub(super) fn digest_of(value: &impl Serialize) -> String {
    hex::encode(&Sha256::digest(json!(value).to_string())[..16])
}

/// Whether no setting has a value.
pub(super) fn are_unset(object: &Object, fields: &Fields) -> bool {
    canonical(object, fields).values().all(Value::is_null)
}

/// Whether a role or an auth mount asks for batch tokens, always or by default.
pub(super) fn asks_for_batch_tokens(fields: &Fields) -> bool {
    matches!(
        fields.get("token_type").and_then(Value::as_str),
        Some("batch" | "default-batch")
    )
}

/// The names of the settings that Conclave would reject.
pub(super) fn unsupported(fields: &Fields) -> Vec<&str> {
    let is_unsupported = |name: &str, value: &Value| match name {
        "oidc_response_mode" => value != "query" && value != "form_post",
        "oidc_response_types" => *value != json!(["code"]),
        "group_by" => value != "ip",
        _ => UNSUPPORTED_FIELDS.contains(&name),
    };
    let unsupported_fields = fields
        .iter()
        .filter(|(name, value)| !is_unset(value) && is_unsupported(name, value));
    unsupported_fields.map(|(name, _)| name.as_str()).collect()
}

/// The path and body of the request that gives an object the `source_fields`. `destination_fields` is `None` if it is new.
pub(super) fn request(
    object: &Object,
    source_fields: &Fields,
    destination_fields: Option<&Fields>,
) -> (String, Fields) {
    let mut body = Fields::new();
    for (name, value) in without_read_only(object, source_fields) {
        // A write ignores `null`, so a setting is cleared with the empty value of its type.
        let empty_value = || {
            destination_fields?
                .get(&name)
                .filter(|value| !is_unset(value))
                .map(empty_like)
        };
        if let Some(value) = Some(value).filter(|value| !value.is_null()).or_else(empty_value) {
            body.insert(name, value);
        }
    }
    // An older Conclave rejects these fields, so they are sent only to set or clear a value.
    for name in ["certificate_principals", "member_ends_ms"] {
        let old_value = destination_fields.and_then(|fields| fields.get(name));
        if body.get(name).into_iter().chain(old_value).all(is_unset) {
            body.remove(name);
        }
    }
    match object {
        Object::SecretMount(_) | Object::AuthMount(_) => {
            // Terraform compares options literally, so the copy must not name a version that the source leaves out.
            if let Some(options) = source_fields.get(LITERAL_OPTIONS) {
                body.insert("options".to_owned(), options.clone());
            }
            if let Some(lockout) = body.get_mut(LOCKOUT).and_then(Value::as_object_mut) {
                // A tune request keeps the lockout settings that it omits.
                for (name, _) in LOCKOUT_NUMBERS {
                    lockout.entry(name).or_insert("0".into());
                }
                lockout.entry(LOCKOUT_DISABLE).or_insert(false.into());
            }
            return mount_request(object, body, destination_fields.is_none());
        }
        Object::Entity(_) => {
            return (
                "sys/import/entity".to_owned(),
                to_fields(&json!({"entity": body})),
            );
        }
        Object::Group(_) => return ("sys/import/group".to_owned(), to_fields(&json!({"group": body}))),
        Object::Oidc(route) => {
            if let ("client", name) = oidc::split(route) {
                body.remove(oidc::SECRET_DIGEST);
                return (format!("sys/import/oidc-client/{name}"), body);
            }
        }
        Object::Role { .. } if destination_fields.is_some() => drop(body.remove(LOCAL_SECRET_IDS)),
        Object::AuthConfig(_) => body.retain(|name, value| name != "ocsp_cache_size" || !is_unset(value)),
        Object::Policy(_) => body.retain(|name, value| name != "expiration" || !is_unset(value)),
        _ => {}
    }
    (object.path(), body)
}

fn mount_request(object: &Object, mut settings: Fields, is_new: bool) -> (String, Fields) {
    for name in ["default_lease_ttl", "max_lease_ttl"] {
        if let Some(ttl_s) = settings.get_mut(name).filter(|ttl_s| **ttl_s == SYSTEM_TTL_S) {
            *ttl_s = "system".into();
        }
    }
    let top_level_names = MOUNT_FLAGS.iter().chain(&["type"]);
    let mut body: Fields = top_level_names
        .filter_map(|name| settings.remove_entry(*name))
        .collect();
    if !is_new {
        return (format!("{}/tune", object.path()), settings);
    }
    body.extend(
        ["description", "options"]
            .into_iter()
            .filter_map(|name| settings.remove_entry(name)),
    );
    if let Object::AuthMount(_) = object {
        // Otherwise Conclave's default would limit groups that never become stale at the source.
        settings.entry(GROUP_MAX_AGE).or_insert("unlimited".into());
    }
    body.insert("config".to_owned(), settings.into());
    (object.path(), body)
}

fn without_read_only(object: &Object, fields: &Fields) -> Fields {
    let mut fields = fields.clone();
    fields.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    if let Object::Entity(_) = object {
        fields.retain(|name, _| {
            ![EARLIER_NAMES, "merged_entity_ids", "last_update_time"].contains(&name.as_str())
        });
        let aliases = fields.get_mut("aliases").and_then(Value::as_array_mut);
        for alias in aliases.into_iter().flatten().filter_map(Value::as_object_mut) {
            alias.retain(|name, _| name != EARLIER_NAMES && name != "verified_email");
        }
    }
    if let Object::Group(_) = object {
        // Logins determine the members of an external group, and its alias has no metadata.
        if fields.get("type").is_some_and(|kind| kind == "external") {
            fields.remove("member_entity_ids");
        }
        if let Some(alias) = fields.get_mut("alias").and_then(Value::as_object_mut) {
            alias.retain(|name, _| !name.ends_with("metadata"));
        }
    }
    fields
}

/// The settings, each in the one spelling of its value.
fn canonical(object: &Object, fields: &Fields) -> Fields {
    let mut fields = without_read_only(object, fields);
    fields.retain(|name, _| name != LOCAL_SECRET_IDS && !MOUNT_FLAGS.contains(&name.as_str()));
    // What a login reports is not a setting.
    let aliases = fields.get_mut("aliases").and_then(Value::as_array_mut);
    for alias in aliases.into_iter().flatten().filter_map(Value::as_object_mut) {
        alias.retain(|name, _| {
            !["metadata", "groups", "has_unconfirmed_groups", "provider_id"].contains(&name.as_str())
        });
    }
    for (name, value) in &mut fields {
        match value {
            value if is_unset(value) => *value = Value::Null,
            Value::String(text) => *text = text.trim().to_owned(),
            Value::Number(number) => *value = json!(number.as_f64()),
            Value::Array(items) => {
                for item in items.iter_mut() {
                    if let Value::String(text) = item {
                        *text = canonical_item(name, text);
                    }
                }
                items.sort_by_cached_key(Value::to_string);
                items.dedup();
            }
            _ => {}
        }
    }
    fields
}

fn canonical_item(field: &str, text: &str) -> String {
    let text = text.trim();
    match text.split_once('/') {
        _ if field.contains("policies") => text.to_lowercase(),
        Some((address, "32")) if field.ends_with("cidrs") && !address.contains(':') => address.to_owned(),
        Some((address, "128")) if field.ends_with("cidrs") => address.to_owned(),
        _ => text.to_owned(),
    }
}

fn empty_like(value: &Value) -> Value {
    match value {
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
        Value::Bool(_) => json!(false),
        Value::Number(_) => json!(0),
        Value::String(_) | Value::Null => json!(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role() -> Object {
        Object::Role {
            mount: "jwt".to_owned(),
            directory: "role".to_owned(),
            name: "web".to_owned(),
        }
    }

    #[test]
    fn spellings_of_one_value_do_not_differ() {
        let one = to_fields(&json!({
            "token_policies": ["B", "a"], "token_bound_cidrs": ["10.0.0.1/32"], "scopes": null, "rate": 5, "key": "k\n",
        }));
        let other = to_fields(&json!({
            "token_policies": ["a", "b"], "token_bound_cidrs": ["10.0.0.1"], "scopes": [], "rate": 5.0, "key": "k",
            "only_here": false, "password_set": false,
        }));
        assert!(differences(&role(), &one, &other).is_empty());
        assert_eq!(digest(&role(), &one), digest(&role(), &other));
    }

    #[test]
    fn a_constraint_that_one_side_lacks_differs() {
        let empty = to_fields(&json!({"bound_claims": null}));
        for claims in [json!({"admin": false}), json!({"team": ""})] {
            let bound = to_fields(&json!({ "bound_claims": claims }));
            assert_eq!(differences(&role(), &bound, &empty), ["bound_claims"]);
            assert_eq!(differences(&role(), &empty, &bound), ["bound_claims"]);
            assert_eq!(differences(&role(), &bound, &Fields::new()), ["bound_claims"]);
        }
    }

    #[test]
    fn an_update_clears_what_the_source_no_longer_sets() {
        let source_fields =
            to_fields(&json!({"bound_audiences": null, "claim_mappings": null, "local_secret_ids": false}));
        let present = to_fields(&json!({"bound_audiences": ["a"], "claim_mappings": null}));
        let (path, body) = request(&role(), &source_fields, Some(&present));
        assert_eq!(
            (path.as_str(), Value::from(body)),
            ("auth/jwt/role/web", json!({"bound_audiences": []}))
        );
    }

    #[test]
    fn a_mount_is_enabled_with_its_settings_in_config_and_tuned_without() {
        let mount = Object::AuthMount("ci".to_owned());
        let source_fields = to_fields(&json!({
            "type": "jwt", "accessor": "a", "local": true, "description": "d", "default_lease_ttl": 60,
            "max_lease_ttl": SYSTEM_TTL_S,
        }));
        let config =
            json!({"default_lease_ttl": 60, "max_lease_ttl": "system", "group_max_age": "unlimited"});
        let (path, body) = request(&mount, &source_fields, None);
        assert_eq!(path, "sys/auth/ci");
        assert_eq!(
            Value::from(body),
            json!({"type": "jwt", "local": true, "description": "d", "config": config})
        );
        let (path, body) = request(&mount, &source_fields, Some(&source_fields));
        assert_eq!(path, "sys/auth/ci/tune");
        assert_eq!(
            Value::from(body),
            json!({"description": "d", "default_lease_ttl": 60, "max_lease_ttl": "system"})
        );
    }
}
