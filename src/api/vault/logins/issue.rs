//! The token of whoever logged in, and the record of whoever failed to.

use super::{LoggedIn, TokenParameters};
use crate::{
    api::{
        Answer, Edge,
        vault::{
            address::Address,
            belonging::token_names,
            envelope,
            errors::{Refusal, invalid},
            identity::{self, Met},
            tokens::{Auth, Terms, cleaned_policies, identity_policies},
        },
    },
    audit::Subject,
    grants::{Principal, PrincipalKind},
    leases::{NewLease, Role, Token},
    mounts,
    operations::{Basis, Caller, OperationError},
};
use conclave_cluster::model::Action;
use ipnet::IpNet;
use std::time::Duration;

/// The most bytes of what a method says of a login, in all its pairs.
const SAID_BYTES_MAX: usize = 16 * 1024;
/// The longest name of a token's holder, in bytes.
const NAME_BYTES_MAX: usize = 512;

/// Gives whoever logged in a token. It hangs on the mount: disabling that ends it.
pub(in crate::api::vault) async fn issue(
    edge: &Edge,
    caller: &Caller,
    address: &Address,
    who: LoggedIn,
) -> Result<Answer, Refusal> {
    let mount = &address.mounted.mount;
    let policies = policies(&who.parameters)?;
    let said = who.metadata.iter().chain(&who.alias_metadata);
    if said.map(|(key, value)| key.len() + value.len()).sum::<usize>() > SAID_BYTES_MAX {
        let reason = format!("what is said of the login has more than {SAID_BYTES_MAX} bytes");
        return Err(invalid(reason));
    }
    let deadline = edge.deadline();
    let allowed = terms(&who.parameters, &mount.config);
    let lifetime = allowed.of_new(false);
    let ttl_ms = ms(lifetime.ttl.unwrap_or_default());
    let display_name = display_name(address.mount_path(), &who.display_name);
    let account = format!("{}/{}", mount.accessor, plain(&who.alias));
    let named = |name: &str| {
        let principal = Principal::new(PrincipalKind::Token, name);
        principal.expect("names are made short and plain")
    };
    let caller = Caller {
        principal: named(&display_name),
        account: Some(named(&account)),
        ..caller.clone()
    };
    let met = Met {
        mount_accessor: &mount.accessor,
        name: &who.alias,
        metadata: &who.alias_metadata,
        role_metadata: &who.parameters.alias_metadata,
        groups: &who.groups,
    };
    // Whoever comes for the first time is made known, whatever becomes of the login.
    let newcomer = without_basis(&caller);
    let entity = match identity::entity(edge, &newcomer, address.home(), met, deadline).await {
        Err(OperationError::Denied) => {
            let denied = OperationError::Denied.into();
            let alias = identity::audit_alias(&mount.accessor, &who.alias);
            return Err(refused(edge, &caller, address, alias, denied).await);
        }
        entity => entity?,
    };
    let new = NewLease {
        parent: mount.logins,
        lifetime_ms: Some(ttl_ms),
        last_ms: lifetime.last.map(ms),
        uses: Some(who.parameters.num_uses).filter(|uses| *uses > 0),
        content: Token {
            policies,
            display_name,
            path: address.path.to_string(),
            meta: Some(who.metadata),
            is_orphan: true,
            is_renewable: true,
            ttl_ms,
            period_ms: who.parameters.period_ms,
            explicit_max_ms: who.parameters.explicit_max_ttl_ms,
            max_ms: ms(allowed.max),
            bound_to: bound_to(&who.parameters, &caller),
            role: Some(Role {
                method: mount.engine.name().to_owned(),
                accessor: mount.accessor.clone(),
                name: who.role,
            }),
            entity: Some(entity),
            account: Some(account),
        },
    };
    let (names, home) = (token_names(&address.namespace), address.home());
    let granting = edge
        .leases
        .grant_as(&caller, Action::Login, home, names, new, deadline);
    let granted = match granting.await {
        // All who logged in there were just logged out: whoever asks again comes after that.
        Err(OperationError::NotFound) => return Err(OperationError::JudgedAnew.into()),
        granted => granted?,
    };
    let of_identity = identity_policies(edge, home, &granted.lease.content).await;
    let of_identity = of_identity.unwrap_or_default();
    let auth = Auth::new(&granted.lease, &granted.bearer, &of_identity);
    Ok(envelope::of_token(&caller, &auth, &lifetime.warnings))
}

/// Records that somebody failed to log in, alone or with others from the same address. `who`: as whom, in the caller's own
/// words. Answers `refusal`, or why it could not be recorded.
pub(in crate::api::vault) async fn refused(
    edge: &Edge,
    caller: &Caller,
    address: &Address,
    who: &str,
    refusal: Refusal,
) -> Refusal {
    let what = format!("{}login as {}", address.mount_path(), plain(who));
    let caller = without_basis(caller);
    let (subject, deadline) = (Subject::Other(&what), edge.deadline());
    match edge
        .operations
        .deny(&caller, Action::Login, subject, deadline)
        .await
    {
        OperationError::Denied => refusal,
        error => error.into(),
    }
}

/// The same caller, for what is done whatever became of what the login was judged by.
fn without_basis(caller: &Caller) -> Caller {
    Caller {
        basis: Basis::default(),
        ..caller.clone()
    }
}

/// Those of a token that a login gets. What allows everything is never among them.
pub(super) fn policies(parameters: &TokenParameters) -> Result<Vec<String>, Refusal> {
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

/// How long tokens live that are made by these, where such a mount allows it.
pub(super) fn terms(parameters: &TokenParameters, mount: &mounts::Config) -> Terms {
    let (ms, seconds) = (Duration::from_millis, Duration::from_secs);
    let first = |own: Duration, other: Duration| if own.is_zero() { other } else { own };
    let mount_max = seconds(mount.max_lease_ttl);
    let max = first(ms(parameters.max_ttl_ms), mount_max);
    Terms {
        ttl: first(ms(parameters.ttl_ms), seconds(mount.default_lease_ttl)),
        period: ms(parameters.period_ms),
        explicit_max: ms(parameters.explicit_max_ttl_ms),
        max: max.min(first(mount_max, max)),
    }
}

fn bound_to(parameters: &TokenParameters, caller: &Caller) -> Vec<IpNet> {
    if parameters.strictly_bind_ip {
        vec![caller.remote.ip().to_canonical().into()]
    } else {
        parameters.bound_cidrs.clone()
    }
}

/// What records call the holder: after the mount, and perhaps after the name by which somebody logged in.
fn display_name(mount: &str, name: &str) -> String {
    let mount = mount.strip_prefix("auth/").unwrap_or(mount).replace('/', "-");
    match plain(&format!("{mount}{name}")).trim_end_matches('-') {
        "" => "login".to_owned(),
        name => name.to_owned(),
    }
}

/// A name that fits into records: short, on one line.
fn plain(name: &str) -> String {
    let plain = |character: char| if character.is_control() { '-' } else { character };
    let mut name: String = name.chars().map(plain).collect();
    let mut ends = (0..=name.len().min(NAME_BYTES_MAX)).rev();
    let end = ends.find(|end| name.is_char_boundary(*end));
    name.truncate(end.unwrap_or_default());
    name
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holders_are_named_after_their_mount() {
        for (mount, name, expected) in [
            ("auth/userpass/", "alice", "userpass-alice"),
            ("auth/team/approle/", "", "team-approle"),
            ("auth/jwt/", "a\nb", "jwt-a-b"),
            ("auth/-/", "", "login"),
        ] {
            assert_eq!(display_name(mount, name), expected);
        }
        assert_eq!(plain(&"ü".repeat(300)).len(), NAME_BYTES_MAX);
    }

    #[test]
    fn no_login_gives_everything() {
        let given = |policies: &[&str], no_default_policy| {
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
        assert_eq!(given(&[], false), some(&["default"]));
        assert_eq!(given(&["B", "a", "b"], false), some(&["a", "b", "default"]));
        assert_eq!(given(&["a"], true), some(&["a"]));
        for refused in ["root", "Root", "response-wrapping"] {
            assert_eq!(given(&["a", refused], false), None, "{refused}");
        }
    }

    #[test]
    fn a_mount_limits_what_a_role_says() {
        let hours = |hours: u64| Duration::from_secs(3_600 * hours);
        let terms = |ttl: u64, max: u64, mount_ttl: u64, mount_max: u64| {
            let parameters = TokenParameters {
                ttl_ms: ttl * 3_600_000,
                max_ttl_ms: max * 3_600_000,
                ..TokenParameters::default()
            };
            let mount = mounts::Config {
                default_lease_ttl: mount_ttl * 3_600,
                max_lease_ttl: mount_max * 3_600,
                ..mounts::Config::default()
            };
            let terms = super::terms(&parameters, &mount);
            (terms.ttl, terms.max)
        };
        assert_eq!(terms(0, 0, 0, 0), (hours(0), hours(0)));
        assert_eq!(terms(0, 0, 1, 2), (hours(1), hours(2)));
        assert_eq!(terms(3, 4, 1, 0), (hours(3), hours(4)));
        assert_eq!(terms(3, 4, 1, 2), (hours(3), hours(2)));
        assert_eq!(terms(3, 1, 1, 2), (hours(3), hours(1)));
    }
}
