//! The ARNs of IAM users and roles, and of the sessions of roles.

use conclave_aws_client::PrincipalKind;

/// AWS's limit.
pub(crate) const ARN_BYTES_MAX: usize = 2048;

/// A user or role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct IamArn {
    pub(crate) partition: String,
    pub(crate) account: String,
    pub(crate) kind: PrincipalKind,
    pub(crate) name: String,
}

pub(crate) fn is_account_id(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a text can be the name of a user, role or session.
fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte))
}

/// The partition, account and resource of an ARN of a global service.
fn split<'a>(arn: &'a str, service: &str) -> Option<(&'a str, &'a str, &'a str)> {
    // A path can contain colons.
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let ["arn", partition, arn_service, "", account, resource] = parts[..] else {
        return None;
    };
    let is_valid = arn_service == service
        && is_name(partition)
        && is_account_id(account)
        && arn.len() <= ARN_BYTES_MAX
        && arn.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then_some((partition, account, resource))
}

impl IamArn {
    /// Parses `arn:aws:iam::ACCOUNT:user/PATH/NAME`, or the same with `role`.
    pub(crate) fn parse(arn: &str) -> Option<Self> {
        let (partition, account, resource) = split(arn, "iam")?;
        let kind = match resource.split_once('/')?.0 {
            "user" => PrincipalKind::User,
            "role" => PrincipalKind::Role,
            _ => return None,
        };
        Self::new(partition, account, kind, resource.rsplit_once('/')?.1)
    }

    /// Parses `arn:aws:sts::ACCOUNT:assumed-role/NAME/SESSION`, which lacks the role's path. Also returns the session's name.
    pub(crate) fn parse_session(arn: &str) -> Option<(Self, &str)> {
        let (partition, account, resource) = split(arn, "sts")?;
        let (name, session) = resource.strip_prefix("assumed-role/")?.split_once('/')?;
        let role = Self::new(partition, account, PrincipalKind::Role, name)?;
        is_name(session).then_some((role, session))
    }

    fn new(partition: &str, account: &str, kind: PrincipalKind, name: &str) -> Option<Self> {
        is_name(name).then(|| Self {
            partition: partition.to_owned(),
            account: account.to_owned(),
            kind,
            name: name.to_owned(),
        })
    }

    /// The start of every IAM ARN in its account.
    pub(crate) fn account_prefix(&self) -> String {
        format!("arn:{}:iam::{}:", self.partition, self.account)
    }

    /// The part of its ARN before the path.
    pub(crate) fn kind_prefix(&self) -> String {
        let kind = match self.kind {
            PrincipalKind::User => "user",
            PrincipalKind::Role => "role",
        };
        format!("{}{kind}/", self.account_prefix())
    }

    /// Its ARN without the path.
    pub(crate) fn canonical(&self) -> String {
        format!("{}{}", self.kind_prefix(), self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_form_has_no_path_or_session() {
        let user = IamArn::parse("arn:aws-cn:iam::123456789012:user/a:b/c/Alice").unwrap();
        assert_eq!(user.canonical(), "arn:aws-cn:iam::123456789012:user/Alice");
        let (role, session) =
            IamArn::parse_session("arn:aws:sts::123456789012:assumed-role/web/i-1").unwrap();
        assert_eq!(
            (role.canonical().as_str(), session),
            ("arn:aws:iam::123456789012:role/web", "i-1")
        );
    }

    #[test]
    fn other_arns_are_not_principals() {
        for arn in [
            "",
            "arn:aws:iam::123456789012:root",
            "arn:aws:iam::123456789012:role/",
            "arn:aws:iam::123456789012:instance-profile/web",
            "arn:aws:iam::1234:role/web",
            "arn:aws:s3::123456789012:role/web",
            "arn:aws:sts::123456789012:federated-user/web",
            "arn:aws:sts::123456789012:assumed-role/web",
            "arn:aws:sts::123456789012:assumed-role/web/a/b",
        ] {
            assert!(
                IamArn::parse(arn).is_none() && IamArn::parse_session(arn).is_none(),
                "{arn}"
            );
        }
    }
}
