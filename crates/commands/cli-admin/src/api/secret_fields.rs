//! The fields whose values must not be arguments, which other users and the shell history can see.
//!
//! The rule depends only on the path and the key, so it gives the same result with every node and needs no request.

/// The fields of `sys/`, `auth/` and `identity/` that hold a credential.
const CREDENTIALS: [&str; 16] = [
    "bindpass",
    "client_secret",
    "client_tls_key",
    "code_verifier",
    // A signed AWS request logs in whoever has it. Its signature is in the headers or in the URL.
    "iam_request_headers",
    "iam_request_url",
    "id_token",
    "jwt",
    "oidc_client_secret",
    "otp",
    "password",
    "password_hash",
    "secret_id",
    "secret_key",
    "token",
    "token_reviewer_jwt",
];

/// The fields of KV v2 and transit mounts that are settings. Any field of a secrets engine that is not a known setting may be a secret's value.
const ENGINE_SETTINGS: [&str; 10] = [
    "apply_to_setec",
    "cas_required",
    "custom_metadata",
    "delete_version_after",
    "disable_upsert",
    "max_versions",
    "metadata_cas",
    "metadata_cas_required",
    "options",
    "versions",
];

/// The segments with which the routes of PKI and SSH mounts begin.
const CA_ROUTES: &str =
    "acme config crl intermediate issue issuer issuers key keys krl revoke roles root sign sign-verbatim";
/// The settings of those routes, and the prefixes of further ones.
const CA_SETTINGS: &str = "add_basic_constraints aia_path algorithm_signer alt_names auto_rebuild auto_rebuild_grace_period \
    basic_constraints_valid_for_non_ca cert_type challenge_excluded_ip_ranges challenge_permitted_ip_ranges \
    client_flag cn_validations code_signing_flag common_name country crl_distribution_points default \
    default_critical_options default_directory_policy default_extensions default_extensions_template \
    default_follows_latest_issuer default_user default_user_template delta_crl_distribution_points \
    delta_rebuild_interval disable dns_resolver eab_exempt_roles eab_policy eab_required_roles email_protection_flag enable_aia_url_templating \
    enable_delta enable_templating enabled enforce_hostnames enforce_leaf_not_after_behavior enforce_rfc5280 \
    exclude_cn_from_sans expiry expiry_warning ext_key_usage ext_key_usage_oids format generate_lease generate_signing_key \
    ip_sans issuer_id issuer_name issuer_ref issuing_certificates key_bits key_id_format key_name key_ref \
    key_type key_usage leaf_not_after_behavior locality manual_chain max_crl_entries max_path_length max_ttl \
    no_store not_after not_before_duration ocsp_disable ocsp_expiry ocsp_servers only organization other_sans ou \
    path policy_identifiers postal_code private_key_format province remove_roots_from_chain renews require_cn \
    revocation_signature_algorithm serial_number serial_number_source server_flag set_default signature_bits \
    status street_address ttl uri_sans usage use_csr_common_name use_csr_sans use_csr_values use_pss \
    user_ids valid_principals";
const CA_SETTING_PREFIXES: [&str; 4] = ["allow_", "allowed_", "excluded_", "permitted_"];

/// The settings of a transit key, at `keys/NAME` and below it.
const KEY_SETTINGS: &str = "allow_plaintext_backup auto_rotate_period convergent_encryption deletion_allowed derived dry_run \
    exportable key_size log_every_use min_available_version min_decryption_version min_encryption_version type";

/// The settings of AWS and database mounts, by the last two segments of their routes. `*` is any name. `connection_url` is not
/// among them, because it can contain a password.
const ROUTE_SETTINGS: [(&str, &str); 9] = [
    ("config/lease", "lease lease_max"),
    (
        "config/root",
        "access_key iam_endpoint identity_token_audience identity_token_ttl max_retries region role_arn sts_endpoint \
         sts_fallback_endpoints sts_fallback_regions sts_region",
    ),
    (
        "config/*",
        "allowed_roles auth_type ca_cert disable_automated_rotation disable_escaping disable_reconciliation hold_rotation host insecure_tls \
         max_connection_lifetime max_idle_connections max_open_connections password_authentication password_policy \
         persistence_mode plugin_name plugin_version port root_rotation_statements rotation_period rotation_policy \
         rotation_schedule rotation_window self_managed skip_static_role_import_rotation tls tls_ca tls_certificate \
         tls_server_name tls_skip_verify use_private_ip use_psc username username_template verify_connection",
    ),
    (
        "roles/*",
        "arn credential_type default_sts_ttl external_id iam_groups iam_tags max_sts_ttl mfa_serial_number \
         permissions_boundary_arn policy policy_arns policy_document role_arns session_tags user_path",
    ),
    (
        "roles/*",
        "creation_statements credential_config db_name default_ttl max_ttl renew_statements revocation_statements \
         rollback_statements",
    ),
    (
        "static-roles/*",
        "alternate_username credential_config credential_type db_name hold_rotation last_vault_rotation publish_to \
         rotation_period rotation_schedule rotation_statements rotation_window skip_import_rotation username",
    ),
    ("creds/*", "role_arn role_session_name ttl"),
    ("sts/*", "role_arn role_session_name ttl"),
    ("drop-leftovers/*", "only_own usernames"),
];

/// Whether this query parameter is a credential.
pub(super) fn is_secret_in_query(key: &str) -> bool {
    CREDENTIALS.contains(&key.to_lowercase().as_str())
}

/// Whether this field of a write to `path` is a credential, or may be a secret's value.
pub(super) fn is_secret_in_body(path: &str, key: &str) -> bool {
    match path.split('/').next() {
        _ if path == "sys/wrapping/wrap" => true,
        // `key` is an unseal key, and the input of an audit hash is usually a token.
        Some("sys")
            if key.eq_ignore_ascii_case("key") || (key == "input" && path.starts_with("sys/audit-hash/")) =>
        {
            true
        }
        // An authorization code, and the LDAP settings to try, which include `bindpass`.
        Some("identity") if key == "code" => true,
        Some("auth") if key == "config" && path.ends_with("/check") => true,
        Some("sys" | "auth" | "identity") => is_secret_in_query(key),
        _ => {
            !ENGINE_SETTINGS.contains(&key)
                && !is_ca_setting(path, key)
                && !is_key_setting(path, key)
                && !is_route_setting(path, key)
        }
    }
}

/// A KV v1 secret can have such a path, so the key must be known too.
fn is_ca_setting(path: &str, key: &str) -> bool {
    path.split('/')
        .skip(1)
        .any(|segment| is_among(CA_ROUTES, segment))
        && (is_among(CA_SETTINGS, key) || CA_SETTING_PREFIXES.iter().any(|prefix| key.starts_with(prefix)))
}

fn is_key_setting(path: &str, key: &str) -> bool {
    path.contains("/keys/") && is_among(KEY_SETTINGS, key)
}

/// Whether this is a setting of an AWS or database mount. As with a CA, both the route and the key must be known.
fn is_route_setting(path: &str, key: &str) -> bool {
    let segments: Vec<&str> = path.split('/').collect();
    let [_, .., directory, name] = segments[..] else {
        return false;
    };
    ROUTE_SETTINGS.iter().any(|(route, settings)| {
        let route_name = route
            .strip_prefix(directory)
            .and_then(|rest| rest.strip_prefix('/'));
        route_name.is_some_and(|route_name| route_name == "*" || route_name == name)
            && is_among(settings, key)
    })
}

fn is_among(words: &str, text: &str) -> bool {
    words.split(' ').any(|word| word == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_of_a_ca_can_be_arguments() {
        for (path, key, is_secret) in [
            ("pki/roles/web", "allowed_domains", false),
            ("team/ca/config/cluster", "path", false),
            ("pki/keys/import", "pem_bundle", true),
            ("ssh/config/ca", "private_key", true),
            ("kv/config/db", "default_password", true),
            ("kv/db", "path", true),
        ] {
            assert_eq!(is_secret_in_body(path, key), is_secret, "{path} {key}");
        }
    }

    #[test]
    fn logins_and_dynamic_engines_take_only_their_settings_as_arguments() {
        for (path, settings, secrets) in [
            ("aws/roles/ci", "credential_type role_arns", "secret_key"),
            (
                "team/aws/config/root",
                "access_key region username_template",
                "secret_key",
            ),
            ("aws/sts/ci", "ttl", "mfa_code"),
            (
                "database/config/db",
                "password_policy username",
                "password connection_url private_key tls_certificate_key",
            ),
            ("database/roles/app", "credential_type db_name", "password"),
            (
                "database/static-roles/app",
                "rotation_period",
                "password self_managed_password",
            ),
            (
                "auth/ldap/config",
                "token_type password_policy client_tls_cert",
                "bindpass client_tls_key",
            ),
            ("auth/ldap/check", "username", "config"),
            (
                "auth/aws/config/client",
                "iam_server_id_header_value access_key",
                "secret_key",
            ),
            ("auth/aws/login", "role", "iam_request_headers iam_request_url"),
            ("identity/oidc/key/k", "allowed_client_ids", "token"),
            ("identity/oidc/client/web", "key", "client_secret"),
            (
                "identity/oidc/provider/p/token",
                "grant_type",
                "code code_verifier",
            ),
            ("tr/keys/k", "type exportable", "ciphertext value"),
            ("tr/keys/k/config", "deletion_allowed", "key"),
            ("kv/db", "options", "username credential_type type"),
            ("config/db", "options", "username"),
            ("kv/config/db", "options", "access_key"),
        ] {
            for key in settings.split(' ') {
                assert!(!is_secret_in_body(path, key), "{path} {key}");
            }
            for key in secrets.split(' ') {
                assert!(is_secret_in_body(path, key), "{path} {key}");
            }
        }
    }
}
