//! Issues the token for a successful login, and audits failed logins.

use super::{AuthResult, TokenParameters, renewal_secret};
use crate::{
    address::MountAddress,
    envelope,
    errors::{VaultError, invalid},
    identity::{
        self, ConfirmationLimits, GroupMaxAge, LoginAlias,
        offboarded::{FormerLogin, find_former_login},
    },
    import_blocks,
    token_namespace::{namespace_for_audit, token_names},
    tokens::{Auth, MountTtls, TtlSettings, cleaned_policies, current_mount, identity_policies},
};
use conclave_api::{ApiResponse, AppState};
use conclave_audit::Subject;
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_proto::kinds::AuthKind;
use conclave_service::{
    leases::{IssuingRole, NewLease, Subgroup, Token},
    mounts::Engine,
    operations::{AuthzPreconditions, Caller, OperationError},
};
use conclave_types::grants::{Principal, PrincipalKind};
use futures::future::BoxFuture;
use ipnet::IpNet;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The maximum total size of a login's token and alias metadata.
const METADATA_BYTES_MAX: usize = 16 * 1024;
/// The maximum length of a display name.
const NAME_BYTES_MAX: usize = 512;

/// Issues a token for a login. It is a child of the mount's lease, so disabling the mount revokes it.
pub fn issue<'a>(
    app: &'a AppState,
    caller: &'a Caller,
    address: &'a MountAddress,
    auth_result: AuthResult,
) -> BoxFuture<'a, Result<ApiResponse, VaultError>> {
    issue_token(app, caller, address, auth_result, None)
}

/// Like [`issue`], and retains `secret` for the [rechecks](super::Recheck) of a renewable token.
pub fn issue_with_secret<'a>(
    app: &'a AppState,
    caller: &'a Caller,
    address: &'a MountAddress,
    auth_result: AuthResult,
    secret: Zeroizing<String>,
) -> BoxFuture<'a, Result<ApiResponse, VaultError>> {
    issue_token(app, caller, address, auth_result, Some(secret))
}

fn issue_token<'a>(
    app: &'a AppState,
    caller: &'a Caller,
    address: &'a MountAddress,
    auth_result: AuthResult,
    secret: Option<Zeroizing<String>>,
) -> BoxFuture<'a, Result<ApiResponse, VaultError>> {
    Box::pin(async move {
        let mount = &address.mounted.mount;
        let policies = policies(&auth_result.parameters)?;
        check_metadata_size(&auth_result)?;
        let deadline = app.deadline();
        let (current, _) = current_mount(app, &address.namespace, Some(&mount.accessor)).await?;
        if let Err(error) = import_blocks::check_role(app, &current, &auth_result.role).await? {
            return Err(reject_login(app, caller, address, &auth_result.role, error).await);
        }
        let settings = ttl_settings(
            &auth_result.parameters,
            MountTtls::from_config(&current.mount.config),
        );
        let mut lifetime = settings.for_new_token(false);
        let is_batch = auth_result.parameters.issues_batch_tokens(&current.mount.config);
        if is_batch {
            lifetime.warnings.push(TokenParameters::BATCH_WARNING.to_owned());
        }
        let ttl_ms = to_ms(lifetime.ttl.unwrap_or_default());
        let display_name = display_name(address.mount_path(), &auth_result.display_name);
        let alias = sanitize_name(&auth_result.alias);
        let account = format!("{}/{alias}", mount.accessor);
        let role = IssuingRole {
            method: mount.engine.name().to_owned(),
            accessor: mount.accessor.clone(),
            name: auth_result.role.clone(),
        };
        // The entity identifies the user, so a JWT's readable name can stand in for its opaque subject.
        let user = match mount.engine {
            Engine::Jwt | Engine::Oidc => sanitize_name(&auth_result.display_name),
            _ => alias,
        };
        let mut audit_identity = role.audit_identity(Some(&user), Some(&auth_result.metadata));
        // A method whose alias does not name the user, such as AWS, has put the name into the caller's identity.
        let named_user = caller
            .identity
            .as_ref()
            .and_then(|identity| identity.user.as_deref());
        audit_identity.user = named_user.map(sanitize_name).or(audit_identity.user);
        audit_identity.auth_mount = Some(address.mount_path().to_owned());
        audit_identity.auth_namespace = namespace_for_audit(&address.namespace);
        let secret_id_accessor = caller
            .identity
            .as_ref()
            .and_then(|identity| identity.secret_id_accessor.clone());
        let job = caller.identity.as_ref().and_then(|identity| identity.job.clone());
        let mut caller = Caller {
            principal: to_principal(&display_name),
            identity: Some(Arc::new(audit_identity.clone())),
            account: Some(to_principal(&account)),
            ..caller.clone()
        };
        let limits = ConfirmationLimits {
            max_age: GroupMaxAge::read(&current.mount.config),
            // With a secret, each renewal of a periodic token confirms the groups again.
            max_ttl_ms: lifetime.last.map(to_ms).or(secret.is_some().then_some(ttl_ms)),
            login_ms: None,
        };
        let (entity, entity_name) =
            login_entity(app, &caller, address, &auth_result, limits, deadline).await?;
        audit_identity.entity_id = Some(entity.clone());
        audit_identity.entity_name = Some(entity_name);
        caller.identity = Some(Arc::new(audit_identity));
        let new = NewLease {
            parent: mount.logins,
            lifetime_ms: Some(ttl_ms),
            last_ms: lifetime.last.map(to_ms),
            uses: Some(auth_result.parameters.num_uses).filter(|uses| *uses > 0),
            content: Token {
                policies,
                display_name,
                path: address.path.to_string(),
                meta: Some(auth_result.metadata),
                is_orphan: true,
                is_renewable: !is_batch,
                is_batch,
                ttl_ms,
                period_ms: auth_result.parameters.period_ms,
                explicit_max_ms: auth_result.parameters.explicit_max_ttl_ms,
                max_ms: to_ms(settings.max()),
                renewal_ttl_ms: None,
                bound_to: token_bound_cidrs(&auth_result.parameters, &caller),
                role: Some(role),
                entity: Some(entity),
                account: Some(account),
                identity: caller.identity.clone(),
            },
        };
        // Only the login's entry names the secret ID and the CI job, not those of the token.
        let login_identity = Arc::make_mut(caller.identity.get_or_insert_default());
        (login_identity.secret_id_accessor, login_identity.job) = (secret_id_accessor, job);
        // Backups get no directory password for a renewal that extends nothing. An older node needs it for any renewal.
        let omits_password = mount.engine.name() == AuthKind::Ldap.name()
            && lifetime.last.is_some_and(|last| lifetime.ttl >= Some(last))
            && app.cluster.state_machine_version() >= CLUSTER_SETTINGS;
        let secret = secret
            .as_deref()
            .filter(|_| !is_batch && !omits_password)
            .map(String::as_str);
        grant_token(app, &caller, address, new, secret, &lifetime.warnings, deadline).await
    })
}

fn check_metadata_size(auth_result: &AuthResult) -> Result<(), VaultError> {
    let entries = auth_result.metadata.iter().chain(&auth_result.alias_metadata);
    let metadata_bytes: usize = entries.map(|(key, value)| key.len() + value.len()).sum();
    if metadata_bytes > METADATA_BYTES_MAX {
        let reason = format!("the login's metadata has more than {METADATA_BYTES_MAX} bytes");
        return Err(invalid(reason));
    }
    Ok(())
}

/// Returns the ID and name of the login's entity. A first login creates it, even if the token is then not issued.
async fn login_entity(
    app: &AppState,
    caller: &Caller,
    address: &MountAddress,
    auth_result: &AuthResult,
    limits: ConfirmationLimits,
    deadline: Instant,
) -> Result<(String, String), VaultError> {
    let mount_accessor = &address.mounted.mount.accessor;
    let login_alias = LoginAlias {
        mount_accessor,
        name: &auth_result.alias,
        metadata: &auth_result.alias_metadata,
        role_metadata: &auth_result.parameters.alias_metadata,
        groups: &auth_result.groups,
        account: auth_result.account.clone(),
        limits,
    };
    // `current_mount` has taken the read barrier.
    if let Some(former_login) = find_former_login(app, &address.namespace, &login_alias, deadline).await? {
        let name = &auth_result.alias;
        let error = VaultError::Forbidden(match former_login {
            FormerLogin::Account => {
                "permission denied: a disabled entity had this account at a deleted auth method".to_owned()
            }
            FormerLogin::Name => format!(
                "permission denied: a disabled entity had this name at a deleted auth method. If you are someone else, ask an \
                 administrator to create an entity alias with the name {name:?} and the mount accessor {mount_accessor}"
            ),
        });
        return Err(reject_login(app, caller, address, name, error).await);
    }
    let (newcomer, home) = (without_preconditions(caller), address.namespace_path());
    match identity::find_or_create_entity(app, &newcomer, home, login_alias, deadline).await {
        Err(OperationError::Denied) => {
            let error = OperationError::Denied.into();
            let alias = identity::audit_alias(mount_accessor, &auth_result.alias);
            Err(reject_login(app, caller, address, alias, error).await)
        }
        entity => Ok(entity?),
    }
}

/// Stores the token, which audits the login, and builds the response.
async fn grant_token(
    app: &AppState,
    caller: &Caller,
    address: &MountAddress,
    new: NewLease<Token>,
    secret: Option<&str>,
    warnings: &[String],
    deadline: Instant,
) -> Result<ApiResponse, VaultError> {
    let (names, home) = (token_names(&address.namespace), address.namespace_path());
    let subgroup = Subgroup::by_segment(&new.content);
    let grant_future =
        app.leases
            .grant_indexed(caller, Action::Login, (home, &subgroup), names, new, deadline);
    let grant = match grant_future.await {
        // All of the mount's tokens were just revoked. A retry is ordered after that.
        Err(OperationError::NotFound) => return Err(OperationError::JudgedAnew.into()),
        grant => grant?,
    };
    if secret.is_some() {
        // After a failure here no one has the token, so it only expires.
        renewal_secret::set(app, caller, home, &grant.lease, secret).await?;
    }
    let entity_policies = identity_policies(app, home, &grant.lease.content).await;
    let entity_policies = entity_policies.unwrap_or_default();
    let auth = Auth::new(&grant.lease, &grant.bearer, &entity_policies);
    Ok(envelope::ok_with_auth(caller, &auth, warnings))
}

/// Audits a failed login, possibly aggregated with others from the same address. `login_name` is the name that the
/// caller tried. Returns `rejection`, or the error that prevented the audit entry.
pub fn reject_login<'a>(
    app: &'a AppState,
    caller: &'a Caller,
    address: &'a MountAddress,
    login_name: &'a str,
    rejection: VaultError,
) -> BoxFuture<'a, VaultError> {
    Box::pin(async move {
        let description = format!("{}login as {}", address.mount_path(), sanitize_name(login_name));
        let caller = without_preconditions(caller);
        let (subject, deadline) = (Subject::Other(&description), app.deadline());
        match app
            .operations
            .deny(&caller, Action::Login, subject, deadline)
            .await
        {
            OperationError::Denied => rejection,
            error => error.into(),
        }
    })
}

/// The caller without the login's preconditions, for commands that must apply even if those fail.
pub(super) fn without_preconditions(caller: &Caller) -> Caller {
    Caller {
        basis: AuthzPreconditions::default(),
        ..caller.clone()
    }
}

/// The policies of a login's token. `root` and `response-wrapping` are rejected.
pub(super) fn policies(parameters: &TokenParameters) -> Result<Vec<String>, VaultError> {
    let mut policies = parameters.policies.clone();
    if !parameters.no_default_policy {
        policies.push("default".to_owned());
    }
    let policies = cleaned_policies(policies);
    match policies
        .iter()
        .find(|policy| matches!(policy.as_str(), "root" | "response-wrapping"))
    {
        Some(root) if root == "root" => Err(invalid("auth methods cannot create root tokens")),
        Some(other) => Err(invalid(format!("cannot assign policy {other:?}"))),
        None => Ok(policies),
    }
}

/// Combines the role's TTL settings with the mount's.
fn ttl_settings(parameters: &TokenParameters, mount: MountTtls) -> TtlSettings {
    let ms = Duration::from_millis;
    TtlSettings {
        ttl: ms(parameters.ttl_ms),
        period: ms(parameters.period_ms),
        explicit_max: ms(parameters.explicit_max_ttl_ms),
        max: ms(parameters.max_ttl_ms),
        mount,
    }
}

fn token_bound_cidrs(parameters: &TokenParameters, caller: &Caller) -> Vec<IpNet> {
    if parameters.strictly_bind_ip {
        vec![caller.remote.ip().to_canonical().into()]
    } else {
        parameters.bound_cidrs.clone()
    }
}

/// The token's display name, which the audit log shows: the mount's path, then the login's name, if any.
fn display_name(mount: &str, name: &str) -> String {
    let mount = mount.strip_prefix("auth/").unwrap_or(mount).replace('/', "-");
    match sanitize_name(&format!("{mount}{name}")).trim_end_matches('-') {
        "" => "login".to_owned(),
        name => name.to_owned(),
    }
}

/// Makes a name fit for the audit log: truncated, and without control characters.
fn sanitize_name(name: &str) -> String {
    let sanitize_char = |character: char| if character.is_control() { '-' } else { character };
    let mut name: String = name.chars().map(sanitize_char).collect();
    let mut offsets = (0..=name.len().min(NAME_BYTES_MAX)).rev();
    let end = offsets.find(|end| name.is_char_boundary(*end));
    name.truncate(end.unwrap_or_default());
    name
}

fn to_principal(sanitized_name: &str) -> Principal {
    let principal = Principal::new(PrincipalKind::Token, sanitized_name);
    principal.expect("sanitized names are valid principal names")
}

fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_names_start_with_the_mount() {
        for (mount, name, expected) in [
            ("auth/userpass/", "alice", "userpass-alice"),
            ("auth/team/approle/", "", "team-approle"),
            ("auth/jwt/", "a\nb", "jwt-a-b"),
            ("auth/-/", "", "login"),
        ] {
            assert_eq!(display_name(mount, name), expected);
        }
        assert_eq!(sanitize_name(&"ü".repeat(300)).len(), NAME_BYTES_MAX);
    }

    #[test]
    fn a_login_never_gives_the_root_policy() {
        let policies_for = |policies: &[&str], no_default_policy| {
            let parameters = TokenParameters {
                policies: policies.iter().map(|&policy| policy.to_owned()).collect(),
                no_default_policy,
                ..TokenParameters::default()
            };
            super::policies(&parameters).ok()
        };
        let some = |policies: &[&str]| {
            Some(
                policies
                    .iter()
                    .map(|&policy| policy.to_owned())
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(policies_for(&[], false), some(&["default"]));
        assert_eq!(
            policies_for(&["B", "a", "b"], false),
            some(&["a", "b", "default"])
        );
        assert_eq!(policies_for(&["a"], true), some(&["a"]));
        for rejected in ["root", "Root", "response-wrapping"] {
            assert_eq!(policies_for(&["a", rejected], false), None, "{rejected}");
        }
    }
}
