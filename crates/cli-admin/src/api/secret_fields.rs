//! The fields whose values must not be arguments, which other users and the shell history can see.
//!
//! The rule depends only on the path and the key, so it gives the same result with every node and needs no request.

/// The fields of `sys/`, `auth/` and `identity/` that hold a credential.
const CREDENTIALS: [&str; 10] = [
    "client_secret",
    "id_token",
    "jwt",
    "oidc_client_secret",
    "otp",
    "password",
    "password_hash",
    "secret_id",
    "token",
    "token_reviewer_jwt",
];

/// The fields of KV v2 and transit mounts that are settings. Everything else that is written to a secrets engine may be a secret's value.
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
        Some("sys" | "auth" | "identity") => is_secret_in_query(key),
        _ => !ENGINE_SETTINGS.contains(&key),
    }
}
