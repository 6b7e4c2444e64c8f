//! A mount as history shows it: the body of a tune that gives it its settings.

use super::{Engine, Mount};
use conclave_catalog::registry::HistoryView;
use conclave_proto::kinds::AuthKind;
use serde_json::{Value, json};

/// The only settings that the built-in secrets engines accept.
const AUDIT_LISTS: [&str; 2] = ["audit_non_hmac_request_keys", "audit_non_hmac_response_keys"];
const OTHER_LISTS: [&str; 4] = [
    "passthrough_request_headers",
    "allowed_response_headers",
    "allowed_managed_keys",
    "delegated_auth_accessors",
];
const READ_WINDOW: &str = "repeated_read_window";

/// A tune keeps what it omits, so the view also has the settings that are not set.
pub(super) fn view(mount: &Mount, path: &str) -> HistoryView {
    let mut fields = json!({"type": mount.type_name(), "accessor": mount.accessor});
    add_lists(&mut fields, mount, &AUDIT_LISTS);
    if !matches!(
        mount.engine,
        Engine::Cubbyhole | Engine::Identity | Engine::System
    ) {
        add_settings(&mut fields, mount);
    }
    let route = match mount.engine.is_login() {
        true => format!("sys/{path}tune"),
        false => format!("sys/mounts/{path}tune"),
    };
    HistoryView::new("mount", path, route, fields)
}

fn add_lists(fields: &mut Value, mount: &Mount, names: &[&str]) {
    for name in names {
        fields[name] = mount.config.kept.get(*name).cloned().unwrap_or_else(|| json!([]));
    }
}

fn add_settings(fields: &mut Value, mount: &Mount) {
    let config = &mount.config;
    fields["description"] = json!(mount.description);
    fields["default_lease_ttl"] = json!(config.default_lease_ttl);
    fields["max_lease_ttl"] = json!(config.max_lease_ttl);
    fields["listing_visibility"] = json!(config.listing_visibility);
    fields["trim_request_trailing_slashes"] = json!(config.trim_request_trailing_slashes);
    add_lists(fields, mount, &OTHER_LISTS);
    // These two stored options can differ from what is in effect.
    let mut options = mount.options.clone().unwrap_or_default();
    options.retain(|name, _| name != READ_WINDOW && name != "version");
    if mount.engine.is_readable() {
        let version = if mount.engine == Engine::KvV1 { "1" } else { "2" };
        options.insert("version".to_owned(), version.to_owned());
        fields[READ_WINDOW] = json!(config.repeated_read_window);
    }
    fields["options"] = json!(options);
    if mount.engine.is_login() && mount.engine != Engine::Token {
        add_login_settings(fields, mount);
    }
}

/// `LockoutSettings` and `GroupMaxAge` in the Vault API define the stored forms.
fn add_login_settings(fields: &mut Value, mount: &Mount) {
    let (config, kind) = (&mount.config, AuthKind::parse(mount.engine.name()));
    fields["token_type"] = json!(config.token_type);
    if matches!(
        kind,
        Some(AuthKind::Userpass | AuthKind::Ldap | AuthKind::Approle)
    ) {
        let lockout = config.kept.get("user_lockout_config").unwrap_or(&Value::Null);
        let number = |name: &str| lockout[name].as_u64().unwrap_or(0);
        let is_disabled = lockout["user_lockout_disable"].as_bool();
        fields["user_lockout_config"] = json!({
            "lockout_threshold": number("user_lockout_threshold"),
            "lockout_duration": number("user_lockout_duration"),
            "lockout_counter_reset_duration": number("user_lockout_counter_reset_duration"),
            "lockout_disable": is_disabled.unwrap_or(mount.engine == Engine::Approle),
        });
    }
    if kind.is_some_and(|kind| kind.traits().has_external_groups) {
        fields["group_max_age"] = match config.kept.get("group_max_age") {
            None => json!("unlimited"),
            Some(name @ Value::String(_)) => name.clone(),
            Some(age) => json!(format!("{}s", age["seconds"])),
        };
    }
}
