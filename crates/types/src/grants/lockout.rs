//! A reload must not lock everybody out, nor keep anybody in.
//!
//! A file of grants is empty for a moment, or cut off, when a disk is full or a template gave nothing; read then, it
//! would take everybody's rights. So a table after which nobody has any right is refused where somebody had one before.
//! Whoever means it says so: all who lose their rights stay in the table, with an empty list for one.
//!
//! Any other table is taken up, also one after which nobody operates the cluster or reads its audit: the line that was
//! deleted may have been a thief's. That nobody has such a right any more is said for as long as it is so.

use super::{Action, Grants, Principal};
use std::{collections::BTreeMap, sync::Arc};

type Table = BTreeMap<Principal, Arc<Grants>>;

/// # Errors
/// Says how to say that it is meant.
pub(super) fn check(before: &Table, after: &Table) -> Result<(), String> {
    let mut had_rights = before.iter().filter(|(_, grants)| !grants.is_empty());
    let has_rights = after.values().any(|grants| !grants.is_empty());
    if !has_rights && had_rights.any(|(principal, _)| !after.contains_key(principal)) {
        return Err(
            "nobody would have any right any more: is the file whole? To mean it, keep everybody who loses rights in \
             the file, with an empty list: \"cn:name\" = []"
                .to_owned(),
        );
    }
    Ok(())
}

/// Which rights over the whole cluster nobody has any more. `lost_before` were lost by earlier tables.
pub(super) fn lost(before: &Table, lost_before: &[Action], after: &Table) -> Vec<Action> {
    let is_given = |table: &Table, action| table.values().any(|grants| grants.allows_cluster(action));
    let mut rights = vec![Action::Operate, Action::Audit];
    rights.retain(|action| {
        !is_given(after, *action) && (is_given(before, *action) || lost_before.contains(action))
    });
    rights
}

/// What to say of them.
pub(super) fn warning(lost: &[Action]) -> Option<String> {
    let rights: Vec<String> = lost.iter().map(|right| format!("`{}`", right.as_str())).collect();
    (!rights.is_empty()).then(|| {
        format!(
            "the grants give nobody the right {} any more, which somebody had before a reload",
            rights.join(" or ")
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

    /// Why a table is refused after another.
    fn refusal(before: &str, after: &str) -> Option<String> {
        let read = |text| GrantsTable::from_toml(text).map_err(|fault| fault.to_string());
        let grants = ConfiguredGrants::new(read(before));
        assert_eq!(grants.status().load_error, None);
        grants.reload(read(after)).load_error
    }

    #[test]
    fn nobody_is_locked_out_by_accident() {
        for (after, named) in [
            ("", "any right"),
            ("# a template gave nothing\n", "any right"),
            ("\"cn:app\" = []", "any right"),
            ("\"cn:other\" = [{ secret = [\"*\"] }]", "any right"),
        ] {
            let refused = refusal(BEFORE, after).expect(after);
            assert!(refused.contains(named), "{after}: {refused}");
        }
    }

    #[test]
    fn what_is_meant_is_done() {
        for after in [
            "\"cn:operator\" = []\n\"cn:app\" = []",
            "\"cn:operator\" = []\n\"cn:app\" = [{ action = [\"get\"], secret = [\"*\"] }]",
            // Another name for the operator, whose certificate was stolen.
            "\"cn:operator-2\" = [{ action = [\"operate\"] }]",
        ] {
            assert_eq!(refusal(BEFORE, after), None, "{after}");
        }
        // Where nobody had any, nobody loses any.
        assert_eq!(refusal("", ""), None);
        assert_eq!(
            refusal(
                "\"cn:app\" = [{ action = [\"get\"] }]",
                "\"cn:b\" = [{ action = [\"get\"] }]"
            ),
            None
        );
    }

    #[test]
    fn the_only_operators_line_can_be_deleted_and_it_is_said() {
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
        for (after, said) in [
            (without_operator, Some("`operate`")),
            // It stays true.
            (without_operator, Some("`operate`")),
            (without_both, Some("`operate` or `audit`")),
            (before, None),
        ] {
            let status = grants.reload(read(after));
            assert_eq!(status.load_error, None, "{after}");
            assert_eq!(grants.of(&operator).is_empty(), said.is_some(), "{after}");
            match (status.warning, said) {
                (None, None) => {}
                (Some(warning), Some(said)) => {
                    assert!(
                        warning.contains(&format!("the right {said} any more")),
                        "{warning}"
                    );
                }
                other => panic!("{after}: {other:?}"),
            }
        }
    }
}
