//! Keeps a reload of the grants file from locking everyone out by accident.
//!
//! A full disk or a failed template can leave the file empty or truncated. So a table that leaves no
//! principal any permission is rejected if the previous one granted some. To do that on purpose, keep the
//! principals in the table with empty rule lists.
//!
//! Every other table is accepted, even if it leaves no operator or auditor, because the deleted line may have
//! been an attacker's. The status then shows a warning until a principal has that permission again.

use super::{Action, Grants, Principal};
use std::{collections::BTreeMap, sync::Arc};

type Table = BTreeMap<Principal, Arc<Grants>>;

/// Rejects a table that removes all permissions implicitly.
///
/// # Errors
/// The message explains how to remove them on purpose.
pub(super) fn check(before: &Table, after: &Table) -> Result<(), String> {
    let mut previous_grantees = before.iter().filter(|(_, grants)| !grants.is_empty());
    let has_permissions = after.values().any(|grants| !grants.is_empty());
    if !has_permissions && previous_grantees.any(|(principal, _)| !after.contains_key(principal)) {
        return Err(
            "this would remove every principal's permissions; is the file complete? To do that on \
             purpose, keep each principal in the file with an empty list: \"cn:name\" = []"
                .to_owned(),
        );
    }
    Ok(())
}

/// The cluster-wide permissions that no principal has any more. `lost_before` were removed by previous
/// reloads.
pub(super) fn lost_permissions(before: &Table, lost_before: &[Action], after: &Table) -> Vec<Action> {
    let is_given = |table: &Table, action| table.values().any(|grants| grants.allows_cluster(action));
    let mut permissions = vec![Action::Operate, Action::Audit];
    permissions.retain(|action| {
        !is_given(after, *action) && (is_given(before, *action) || lost_before.contains(action))
    });
    permissions
}

/// The warning about lost permissions.
pub(super) fn warning(permissions: &[Action]) -> Option<String> {
    let names: Vec<String> = permissions
        .iter()
        .map(|right| format!("`{}`", right.as_str()))
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "since a reload of the grants, no principal has the permission {} any more",
            names.join(" or ")
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::grants::{ConfiguredGrants, GrantsTable};

    const BEFORE: &str = r#"
        "cn:operator" = [{ action = ["operate"] }, { action = ["get"], secret = ["*"] }]
        "cn:app" = [{ action = ["get"], secret = ["app/*"] }]
    "#;

    /// The error of loading `after` while `before` is active.
    fn rejection(before: &str, after: &str) -> Option<String> {
        let read = |text| GrantsTable::from_toml(text).map_err(|fault| fault.to_string());
        let grants = ConfiguredGrants::new(read(before));
        assert_eq!(grants.status().load_error, None);
        grants.reload(read(after)).load_error
    }

    #[test]
    fn an_accidental_lockout_is_rejected() {
        for (after, named) in [
            ("", "every principal"),
            ("# a template gave nothing\n", "every principal"),
            ("\"cn:app\" = []", "every principal"),
            ("\"cn:other\" = [{ secret = [\"*\"] }]", "every principal"),
        ] {
            let refused = rejection(BEFORE, after).expect(after);
            assert!(refused.contains(named), "{after}: {refused}");
        }
    }

    #[test]
    fn an_explicit_removal_is_accepted() {
        for after in [
            "\"cn:operator\" = []\n\"cn:app\" = []",
            "\"cn:operator\" = []\n\"cn:app\" = [{ action = [\"get\"], secret = [\"*\"] }]",
            // The operator gets a new name because their certificate was stolen.
            "\"cn:operator-2\" = [{ action = [\"operate\"] }]",
        ] {
            assert_eq!(rejection(BEFORE, after), None, "{after}");
        }
        // If there were no permissions, none are lost.
        assert_eq!(rejection("", ""), None);
        assert_eq!(
            rejection(
                "\"cn:app\" = [{ action = [\"get\"] }]",
                "\"cn:b\" = [{ action = [\"get\"] }]"
            ),
            None
        );
    }

    #[test]
    fn removing_the_only_operator_is_accepted_with_a_warning() {
        let before = r#"
            "cn:operator" = [{ action = ["operate", "audit"] }]
            "cn:auditor" = [{ action = ["audit"] }]
            "cn:app" = [{ action = ["get"], secret = ["app/*"] }]
        "#;
        let (without_operator, without_both) = (
            "\"cn:auditor\" = [{ action = [\"audit\"] }]",
            "\"cn:app\" = [{ action = [\"get\"], secret = [\"app/*\"] }]",
        );
        let read = |text| GrantsTable::from_toml(text).map_err(|fault| fault.to_string());
        let grants = ConfiguredGrants::new(read(before));
        assert_eq!(grants.status().warning, None);
        let operator = "cn:operator".parse().unwrap();
        for (after, expected) in [
            (without_operator, Some("`operate`")),
            // The warning persists across reloads.
            (without_operator, Some("`operate`")),
            (without_both, Some("`operate` or `audit`")),
            (before, None),
        ] {
            let status = grants.reload(read(after));
            assert_eq!(status.load_error, None, "{after}");
            assert_eq!(grants.of(&operator).is_empty(), expected.is_some(), "{after}");
            match (status.warning, expected) {
                (None, None) => {}
                (Some(warning), Some(permissions)) => {
                    assert!(
                        warning.contains(&format!("the permission {permissions} any more")),
                        "{warning}"
                    );
                }
                other => panic!("{after}: {other:?}"),
            }
        }
    }
}
