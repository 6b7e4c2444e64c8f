//! Decides whether a role admits a principal.

use crate::{arn::IamArn, config::Config, iam::Iam, role::Role, sts::Principal};
use conclave_api::AppState;
use conclave_aws_client::PrincipalKind;
use conclave_service::{mounts::LocatedMount, operations::Caller};
use conclave_vault::{errors::VaultError, logins::provider};
use std::sync::Arc;
use tokio::time::Instant;

/// What the identity that STS reports is enough to decide.
#[derive(PartialEq, Eq, Debug)]
enum Binding {
    Bound,
    NotBound,
    /// A wildcard may match, depending on the ARN that IAM has.
    NeedsLookup,
}

/// Whether a role admits a principal. IAM is called only if a wildcard depends on it.
pub(crate) async fn is_bound(
    app: &AppState,
    mount: &Arc<LocatedMount>,
    caller: &Caller,
    config: &Config<'_>,
    role: &Role,
    principal: &Principal,
) -> Result<bool, VaultError> {
    match evaluate(role, principal) {
        Binding::NeedsLookup => {
            let iam = Iam::new(app, mount, config);
            let lookup = |deadline| matches_full_arn(&iam, role, principal, deadline);
            provider::call(app, mount, caller, provider::TIMEOUT, lookup).await
        }
        binding => Ok(binding == Binding::Bound),
    }
}

fn evaluate(role: &Role, principal: &Principal) -> Binding {
    if matches_exactly(role, principal) {
        return Binding::Bound;
    }
    // STS reports a user's path, but not a role's.
    let (known_start, is_complete) = match principal.arn.kind {
        PrincipalKind::User => (principal.client_arn.clone(), true),
        PrincipalKind::Role => (principal.arn.kind_prefix(), false),
    };
    let account_prefix = principal.arn.account_prefix();
    let mut binding = Binding::NotBound;
    for prefix in role.prefixes() {
        let is_match = known_start.starts_with(prefix);
        // Anyone can open an AWS account. So a wildcard that names none matches only in those that the mount can read.
        if is_match && prefix.starts_with(account_prefix.trim_end_matches(':')) {
            return Binding::Bound;
        }
        if is_match || (!is_complete && prefix.starts_with(&known_start)) {
            binding = Binding::NeedsLookup;
        }
    }
    binding
}

/// Decides a binding that needs a lookup.
async fn matches_full_arn(
    iam: &Iam<'_>,
    role: &Role,
    principal: &Principal,
    deadline: Instant,
) -> Result<bool, VaultError> {
    let full_arn = iam.full_arn(principal, deadline).await?;
    Ok(full_arn.is_some_and(|arn| role.prefixes().any(|prefix| arn.starts_with(prefix))))
}

fn matches_exactly(role: &Role, principal: &Principal) -> bool {
    let arn = &principal.arn;
    if !role.resolves_unique_ids {
        let canonical_arn = arn.canonical();
        return role.exact_arns().any(|bound_arn| bound_arn == canonical_arn);
    }
    // An ID counts only in the account that it was bound in. A user keeps its ID when it is renamed, and a role cannot be.
    let could_be_principal = |bound_arn: IamArn| {
        bound_arn.kind_prefix() == arn.kind_prefix()
            && (arn.kind == PrincipalKind::User || bound_arn.name.eq_ignore_ascii_case(&arn.name))
    };
    role.unique_ids.contains(&principal.unique_id)
        && role
            .exact_arns()
            .filter_map(IamArn::parse)
            .any(could_be_principal)
}

#[cfg(test)]
mod tests {
    use super::{Binding::*, *};

    const SESSION: &str = "arn:aws:sts::111111111111:assumed-role/web/i-1";
    const USER: &str = "arn:aws:iam::111111111111:user/team/alice";

    fn binding(bound_arn: &str, unique_id: Option<&str>, client_arn: &str) -> Binding {
        let mut role = Role::default();
        role.arns.push(bound_arn.to_owned());
        role.resolves_unique_ids = unique_id.is_some();
        role.unique_ids.extend(unique_id.map(str::to_owned));
        evaluate(&role, &Principal::new(client_arn, "ID1").unwrap())
    }

    #[test]
    fn a_wildcard_needs_a_lookup_for_a_path_or_an_unnamed_account() {
        for (pattern, of_session, of_user) in [
            ("arn:aws:iam::111111111111:*", Bound, Bound),
            ("arn:aws:iam::111111111111:role/*", Bound, NotBound),
            ("arn:aws:iam::111111111111:role/web*", NeedsLookup, NotBound),
            ("arn:aws:iam::111111111111:user/team/*", NotBound, Bound),
            ("arn:aws:iam::111111111111:user/alice*", NotBound, NotBound),
            ("arn:aws:iam::1111*", NeedsLookup, NeedsLookup),
            ("arn:*", NeedsLookup, NeedsLookup),
            ("arn:aws:iam::*:role/*", NotBound, NotBound),
            ("arn:aws:iam::222222222222:*", NotBound, NotBound),
            ("arn:aws-cn:iam::111111111111:*", NotBound, NotBound),
            ("arn:aws:sts::111111111111:assumed-role/*", NotBound, NotBound),
        ] {
            assert_eq!(
                (binding(pattern, None, SESSION), binding(pattern, None, USER)),
                (of_session, of_user),
                "{pattern}"
            );
        }
    }

    #[test]
    fn a_unique_id_replaces_the_name_within_its_account() {
        let role = "arn:aws:iam::111111111111:role/web";
        assert_eq!(binding(role, None, SESSION), Bound);
        assert_eq!(binding(role, Some("ID1"), SESSION), Bound);
        assert_eq!(binding(role, Some("ID2"), SESSION), NotBound);
        assert_eq!(
            binding("arn:aws-cn:iam::111111111111:role/web", Some("ID1"), SESSION),
            NotBound
        );
        assert_eq!(
            binding("arn:aws:iam::111111111111:user/former", Some("ID1"), USER),
            Bound
        );
    }
}
