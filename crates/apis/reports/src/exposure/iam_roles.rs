//! Warns that an IAM role's ARN does not select its sessions, which log in under their own ARNs.

use conclave_proto::audit_gap::{AuditGap, GapKind};

/// The gap of a report on `identity`, if that is an IAM role's ARN.
pub(super) fn session_gap(identity: &str) -> Option<AuditGap> {
    let sessions = session_pattern(identity)?;
    let text = format!(
        "the sessions of an IAM role log in under their own ARNs, and were not searched for; run the report for '{sessions}'"
    );
    Some(AuditGap::new(GapKind::CredentialNotFollowed, text))
}

/// The identity that selects a role's sessions. Their ARNs lack the role's path.
fn session_pattern(identity: &str) -> Option<String> {
    let ("user" | "role", arn) = identity.split_once(':')? else {
        return None;
    };
    let (partition, resource) = arn.strip_prefix("arn:")?.split_once(":iam::")?;
    let (account, path) = resource.split_once(":role/")?;
    let name = path.rsplit('/').next()?;
    Some(format!(
        "user:arn:{partition}:sts::{account}:assumed-role/{name}/*"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_iam_role_has_sessions() {
        for (identity, pattern) in [
            (
                "user:arn:aws:iam::1:role/web",
                Some("user:arn:aws:sts::1:assumed-role/web/*"),
            ),
            (
                "role:arn:aws-cn:iam::1:role/team/web",
                Some("user:arn:aws-cn:sts::1:assumed-role/web/*"),
            ),
            ("user:arn:aws:iam::1:user/role/web", None),
            ("user:arn:aws:sts::1:assumed-role/web/*", None),
            ("role:web", None),
        ] {
            assert_eq!(session_pattern(identity).as_deref(), pattern, "{identity}");
        }
    }
}
