//! Gives an object the same form whichever server and version returned it, so that it can be compared and written.

use super::{
    Entity, Fields, Group,
    object::{MOUNT_FLAGS, Object, from_fields, to_fields},
    oidc,
};
use conclave_client::ClientError;
use conclave_vault_policy::Policy;
use jiff::Timestamp;
use serde_json::{Value, json};

/// The default of both TTLs of a mount, in seconds.
pub const SYSTEM_TTL_S: u64 = 768 * 60 * 60;

/// The field that has the literal options of a KV mount, if they name no version.
pub const LITERAL_OPTIONS: &str = "options_without_version";

pub(super) const ALLOWS_SLASHES: &str = "allow_slashes_in_identity_templates";
pub(super) const ALLOWS_WILDCARDS: &str = "allow_wildcards_in_identity_templates";

/// Settings that a mount table omits when they are empty.
const OPTIONAL_MOUNT_SETTINGS: [&str; 7] = [
    "allowed_response_headers",
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "force_no_cache",
    "listing_visibility",
    "passthrough_request_headers",
    "trim_request_trailing_slashes",
];

/// A setting of auth mounts that only Conclave has.
pub const GROUP_MAX_AGE: &str = "group_max_age";

/// The setting of an auth mount that holds [`LOCKOUT_NUMBERS`] and [`LOCKOUT_DISABLE`].
pub const LOCKOUT: &str = "user_lockout_config";
/// The name of each number in a request, and in a mount table.
pub const LOCKOUT_NUMBERS: [(&str, &str); 3] = [
    (
        "lockout_counter_reset_duration",
        "user_lockout_counter_reset_duration",
    ),
    ("lockout_duration", "user_lockout_duration"),
    ("lockout_threshold", "user_lockout_threshold"),
];
pub const LOCKOUT_DISABLE: &str = "lockout_disable";

/// Marks an AppRole mount whose [`LOCKOUT`] is explicit, but has only default values. Conclave then locks no one out.
pub const DEFAULT_LOCKOUT: &str = "has_default_lockout";

/// The deprecated fields of roles, and their current names.
const DEPRECATED_ROLE_FIELDS: [(&str, &str); 8] = [
    ("bound_cidr_list", "secret_id_bound_cidrs"),
    ("bound_cidrs", "token_bound_cidrs"),
    ("explicit_max_ttl", "token_explicit_max_ttl"),
    ("max_ttl", "token_max_ttl"),
    ("num_uses", "token_num_uses"),
    ("period", "token_period"),
    ("policies", "token_policies"),
    ("ttl", "token_ttl"),
];

/// The options of a KV mount that an import copies and compares. In Conclave `repeated_read_window` needs `audit`, which
/// a user who could set any option at the source must not bypass.
pub fn copied_options(entry: &Value) -> Value {
    let mut options = entry["options"].clone();
    if let Some(options) = options.as_object_mut() {
        options.remove("repeated_read_window");
    }
    options
}

/// A mount's fields. `entry` is from the mount table, and may have the response of its `tune` path in `effective`.
pub fn mount(entry: &Value, is_auth: bool) -> Fields {
    let config = &entry["config"];
    let ttl_s = |name: &str| {
        let ttl_s = entry["effective"][name].as_u64().or(config[name].as_u64());
        ttl_s.filter(|ttl_s| *ttl_s > 0).unwrap_or(SYSTEM_TTL_S)
    };
    let engine = match entry["type"].as_str().unwrap_or_default() {
        "generic" => "kv",
        engine => engine.trim_start_matches("ns_"),
    };
    let mut fields = to_fields(&json!({
        "type": engine,
        "accessor": entry.get("store").unwrap_or(&entry["accessor"]),
        "description": entry["description"],
        "default_lease_ttl": ttl_s("default_lease_ttl").min(ttl_s("max_lease_ttl")),
        "max_lease_ttl": ttl_s("max_lease_ttl"),
    }));
    fields.extend(OPTIONAL_MOUNT_SETTINGS.map(|name| (name.to_owned(), config[name].clone())));
    // Terraform clears a list by sending one empty name, which Vault stores.
    for names in fields.values_mut().filter_map(Value::as_array_mut) {
        names.retain(|name| name != "");
    }
    fields.insert(LOCKOUT.to_owned(), lockout(&config[LOCKOUT]));
    if engine == "approle" && config[LOCKOUT].is_object() && fields[LOCKOUT].is_null() {
        fields.insert(DEFAULT_LOCKOUT.to_owned(), true.into());
    }
    fields.extend(MOUNT_FLAGS.map(|name| (name.to_owned(), entry[name].clone())));
    if engine == "kv" {
        let literal_options = copied_options(entry);
        let mut options = literal_options.as_object().cloned().unwrap_or_default();
        let version = if entry["options"]["version"] == "2" {
            "2"
        } else {
            "1"
        };
        if options.insert("version".to_owned(), version.into()).is_none() {
            fields.insert(LITERAL_OPTIONS.to_owned(), literal_options);
        }
        fields.insert("options".to_owned(), options.into());
    }
    if is_auth && engine != "token" {
        let token_type = config["token_type"].as_str().unwrap_or("default-service");
        fields.insert("token_type".to_owned(), token_type.into());
        fields.extend(
            config
                .get(GROUP_MAX_AGE)
                .map(|age| (GROUP_MAX_AGE.to_owned(), age.clone())),
        );
    }
    fields
}

/// The lockout settings that have a value, as a request has them. `null` if none has.
fn lockout(config: &Value) -> Value {
    let mut settings = Fields::new();
    for (name, table_name) in LOCKOUT_NUMBERS {
        if let Some(number) = config[table_name].as_u64().filter(|number| *number > 0) {
            settings.insert(name.to_owned(), number.to_string().into());
        }
    }
    if config["user_lockout_disable"] == true {
        settings.insert(LOCKOUT_DISABLE.to_owned(), true.into());
    }
    json!((!settings.is_empty()).then_some(settings))
}

/// Whether these are the defaults that an LDAP mount returns until it is configured.
pub(super) fn is_unconfigured_ldap(config: &Fields) -> bool {
    let has_default_url = config
        .get("url")
        .is_none_or(|url| is_unset(url) || url == "ldap://127.0.0.1");
    let is_missing = |name: &str| config.get(name).is_none_or(is_unset);
    has_default_url && ["binddn", "upndomain", "userdn"].into_iter().all(is_missing)
}

/// The fields of any object but a mount.
pub(super) fn object(object: &Object, mut fields: Fields) -> Result<Fields, ClientError> {
    let parse_error = || ClientError::Other(format!("{}: cannot parse the server's response", object.path()));
    match object {
        Object::Namespace(_) => {
            fields = to_fields(&json!({"custom_metadata": fields.get("custom_metadata")}))
        }
        Object::Policy(_) => fields = policy(&fields),
        Object::PasswordPolicy(_) => fields.retain(|name, _| name == "policy"),
        Object::Entity(_) => {
            let mut entity: Entity = from_fields(fields).ok_or_else(parse_error)?;
            entity.aliases.sort_by(|alias, other| alias.id.cmp(&other.id));
            entity.policies = entity.policies.iter().map(|name| name.to_lowercase()).collect();
            fields = to_fields(&entity);
        }
        Object::Group(_) => {
            let mut group: Group = from_fields(fields).ok_or_else(parse_error)?;
            group.alias.take_if(|alias| alias.id.is_empty());
            group.policies = group.policies.iter().map(|name| name.to_lowercase()).collect();
            if !group.is_external() {
                group.kind = "internal".to_owned();
            }
            fields = to_fields(&group);
        }
        Object::Role { .. } => {
            fields.remove("name");
            if let Some(Value::String(bundle)) = fields.get_mut("certificate") {
                *bundle = without_private_keys(bundle);
            }
            // A token role omits these when they are not set.
            fields.entry("token_bound_cidrs").or_insert(Value::Null);
            fields.entry("token_num_uses").or_insert(Value::Null);
            rename_deprecated_fields(&mut fields);
        }
        Object::Crl { .. } => {
            let serials = fields.get("serials").and_then(Value::as_object);
            let serials: Vec<&String> = serials.into_iter().flat_map(Fields::keys).collect();
            let is_fetched = fields.get("cdp").is_some_and(|point| !is_unset(&point["url"]));
            fields = to_fields(&json!({"serials": serials, "is_fetched": is_fetched}));
        }
        Object::AuthConfig(_) => {
            fields.remove("status");
            rename_deprecated_fields(&mut fields);
        }
        // Vault stores every field of the request that wrote a GitHub mapping, and uses only this one.
        Object::AuthEntry { route, .. } if route.starts_with("map/") => {
            let policies = fields.get("value").and_then(Value::as_str).unwrap_or_default();
            fields = to_fields(&json!({ "value": policies }));
        }
        Object::Oidc(route) => oidc::normalize(route, &mut fields),
        Object::Quota(_) => fields.retain(|name, _| name != "name" && name != "type"),
        _ => {}
    }
    Ok(fields)
}

/// Vault stores a private key that was pasted into a certificate role, and Conclave leaves it out.
fn without_private_keys(bundle: &str) -> String {
    let mut is_key = false;
    let lines = bundle.split_inclusive('\n').filter(|line| {
        let is_boundary = line.starts_with("-----") && line.trim_end().ends_with("PRIVATE KEY-----");
        is_key ^= is_boundary;
        !is_key && !is_boundary
    });
    lines.collect()
}

fn rename_deprecated_fields(fields: &mut Fields) {
    for (old_name, current) in DEPRECATED_ROLE_FIELDS {
        if let Some(value) = fields.remove(old_name)
            && fields.get(current).is_none_or(is_unset)
            && !is_unset(&value)
        {
            fields.insert(current.to_owned(), value);
        }
    }
}

fn policy(fields: &Fields) -> Fields {
    let text = |name: &str| fields.get(name).and_then(Value::as_str).unwrap_or_default();
    let flag = |name: &str| fields.get(name).and_then(Value::as_bool);
    // Vault has no such option, and always fills a template with a value that contains slashes.
    let is_templated = || Policy::parse(text("policy")).is_ok_and(|policy| policy.is_templated());
    let expiry_s = text("expiration").parse::<Timestamp>().map(Timestamp::as_second);
    let expiration = expiry_s
        .and_then(Timestamp::from_second)
        .ok()
        .filter(|time| time.as_second() > 0);
    to_fields(&json!({
        "policy": text("policy"),
        ALLOWS_SLASHES: flag(ALLOWS_SLASHES).unwrap_or_else(is_templated),
        ALLOWS_WILDCARDS: flag(ALLOWS_WILDCARDS).unwrap_or_default(),
        "expiration": expiration.map(|time| time.to_string()),
    }))
}

/// Whether a value is one of the spellings of "not set".
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0s"),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_for_repeated_reads_is_neither_copied_nor_compared() {
        let fields = |options: Value| mount(&json!({"type": "kv", "options": options}), false);
        assert_eq!(fields(json!({"repeated_read_window": "60s"})), fields(json!({})));
    }

    #[test]
    fn a_mount_has_its_effective_ttls() {
        let ttls = |entry: Value| {
            let fields = mount(&entry, true);
            (
                fields["default_lease_ttl"].as_u64(),
                fields["max_lease_ttl"].as_u64(),
            )
        };
        let config = json!({"default_lease_ttl": 0, "max_lease_ttl": 600});
        assert_eq!(ttls(json!({})), (Some(SYSTEM_TTL_S), Some(SYSTEM_TTL_S)));
        assert_eq!(ttls(json!({"config": config})), (Some(600), Some(600)));
        let effective = json!({"default_lease_ttl": 60, "max_lease_ttl": 600});
        assert_eq!(
            ttls(json!({"config": config, "effective": effective})),
            (Some(60), Some(600))
        );
    }

    #[test]
    fn deprecated_role_fields_get_their_current_names() {
        let role = Object::Role {
            mount: "jwt".to_owned(),
            directory: "role".to_owned(),
            name: "web".to_owned(),
        };
        let read = json!({"policies": ["a"], "token_policies": [], "ttl": 60, "token_ttl": 90, "period": 0});
        let normalized = object(&role, to_fields(&read)).expect("a role");
        assert_eq!(
            Value::from(normalized),
            json!({"token_policies": ["a"], "token_ttl": 90, "token_bound_cidrs": null, "token_num_uses": null})
        );
    }
}
