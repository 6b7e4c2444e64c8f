//! The audit details that reports and tables recognize. The code that writes one and the code that reads it share the constant.
//!
//! These strings are in released audit logs, and some name a kind of stored record, so they never change.

/// A namespace's count of permission changes was incremented.
pub const PERMISSION_COUNTER: &str = "a change of rights was counted";
/// The count of changes to Vault's groups.
pub const GROUP_COUNTER: &str = "changes of vault groups";
/// The index from a role ID to its AppRole.
pub const ROLE_ID_INDEX: &str = "approle role-id";
/// The indexes from a name or alias to its entity.
pub const ENTITY_INDEX: &str = "vault entity found by";
/// The index from a name to its device.
pub const DEVICE_NAME_INDEX: &str = "name of device";
/// The CAs that the TLS listener offers to clients.
pub const HANDSHAKE_CERTIFICATES: &str = "certificates for handshakes";
/// The CAs that the roles of a cert mount trust.
pub const ROLE_CERTIFICATES: &str = "certificates that roles name";
/// The lease that expires an ephemeral device.
pub const DEVICE_LEASE: &str = "life of device";
/// The parent lease of an auth mount's tokens.
pub const TOKEN_PARENT: &str = "what its tokens hang on";
/// The start of the detail of the parent lease of an AppRole's secret IDs.
pub const SECRET_ID_PARENT: &str = "what the secret-ids of";
/// The record that outlives an API key, so that listings can show it as revoked or expired.
pub const KEY_TRACE: &str = "trace of API key";
/// A backup was taken.
pub const BACKUP: &str = "backup";
/// The start of the detail of every export of the audit log.
pub const AUDIT_EXPORT: &str = "audit export";
/// The `exposure` report decrypted versions of a secret to compare their fields.
pub const FIELD_COMPARISON: &str = "report exposure compared the fields of its versions";
/// The start of the detail of a credential that the database or AWS engine returned. The kind of account and its name follow.
pub const ISSUED_CREDENTIAL: &str = "issued ";
/// What follows the name of such a credential that cannot be revoked. Its TTL is next, such as `900 s`.
pub const IRREVOCABLE_FOR: &str = ", irrevocable for ";
