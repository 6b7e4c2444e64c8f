//! The routes that callers can use without a credential. The benchmark's `flood` part uses this list too.

/// The auth methods that [`ROUTES`] needs, each mounted under the name of its type.
pub(super) const AUTH_METHODS: [&str; 5] = ["approle", "cert", "jwt", "kubernetes", "userpass"];

/// Method and path. The last four need a credential, and represent the cost of rejecting a caller who has
/// none.
pub(super) const ROUTES: [(&str, &str); 26] = [
    ("POST", "/v1/auth/approle/login"),
    ("POST", "/v1/auth/cert/login"),
    ("POST", "/v1/auth/jwt/login"),
    ("POST", "/v1/auth/jwt/oidc/auth_url"),
    ("GET", "/v1/auth/jwt/oidc/callback?state=st_unknown&code=a"),
    ("POST", "/v1/auth/jwt/oidc/poll"),
    ("POST", "/v1/auth/kubernetes/login"),
    ("POST", "/v1/auth/userpass/login/unknown"),
    ("POST", "/v1/sys/wrapping/lookup"),
    ("POST", "/v1/sys/wrapping/unwrap"),
    ("POST", "/v1/sys/init"),
    ("POST", "/v1/sys/unseal"),
    ("POST", "/v1/sys/rekey/update"),
    ("POST", "/v1/sys/rekey/verify"),
    ("POST", "/v1/sys/generate-root/update"),
    ("POST", "/v1/sys/storage/raft/join"),
    ("GET", "/v1/sys/health"),
    ("GET", "/v1/sys/seal-status"),
    ("GET", "/v1/sys/internal/ui/mounts"),
    ("GET", "/conclave/v1/health"),
    ("POST", "/conclave/v1/join"),
    ("POST", "/api/v2/oauth/token"),
    ("GET", "/v1/secret/data/a"),
    ("POST", "/api/get"),
    ("GET", "/api/v2/tailnet/-/keys"),
    ("GET", "/secret-manager/v1beta1/regions/fr-par/secrets"),
];

/// Returns a JSON object with wrong credentials for every login, padded with this many more fields.
pub(super) fn wrong_credentials(extra_fields: usize) -> String {
    let padding: Vec<String> = (0..extra_fields)
        .map(|number| format!(r#","{number:x}":0"#))
        .collect();
    format!(
        r#"{{"role":"r","role_id":"r","secret_id":"s","jwt":"a.b.c","password":"p","token":"t"{}}}"#,
        padding.concat()
    )
}
