//! The names of IAM users and STS sessions.

use conclave_name_template::{NameTemplate, TemplateError};
use conclave_vault::errors::VaultError;

/// Vault's default. IAM policies that were written for Vault allow only users whose names start with `vault-`.
const DEFAULT_TEMPLATE: &str = concat!(
    r#"{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}"#,
    r#"{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) (random 20)"#,
    r#" | truncate 64 }}{{ end }}"#,
);

/// What a name is for.
#[derive(Clone, Copy)]
pub(crate) enum NameKind {
    /// An IAM user, or the session of an assumed role.
    Iam,
    /// A federated user.
    Sts,
}

impl NameKind {
    fn type_field(self) -> (&'static str, &'static str) {
        match self {
            Self::Iam => ("Type", "IAM"),
            Self::Sts => ("Type", "STS"),
        }
    }

    /// Checks a name against AWS's rules. The error states them.
    pub(crate) fn check(self, name: &str) -> Result<(), String> {
        let length_max = match self {
            Self::Iam => 64,
            Self::Sts => 32,
        };
        if (2..=length_max).contains(&name.len()) && name.chars().all(is_allowed) {
            return Ok(());
        }
        Err(format!(
            "AWS requires 2 to {length_max} letters, digits and characters of _+=,.@-"
        ))
    }
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_+=,.@-".contains(character)
}

pub(crate) fn source_or_default(source: &str) -> &str {
    if source.is_empty() {
        DEFAULT_TEMPLATE
    } else {
        source
    }
}

fn parse(source: &str) -> Result<NameTemplate, VaultError> {
    NameTemplate::parse(source_or_default(source), &["Type", "DisplayName", "PolicyName"])
        .map_err(template_error)
}

fn template_error(error: TemplateError) -> VaultError {
    VaultError::field("username_template", error)
}

/// Checks the names for IAM only, because a template that is too long for federation suits a mount without it.
pub(crate) fn check_template(source: &str) -> Result<(), VaultError> {
    generate(source, NameKind::Iam, "token", "role").map(drop)
}

pub(crate) fn generate(
    source: &str,
    kind: NameKind,
    display_name: &str,
    role: &str,
) -> Result<String, VaultError> {
    let display_name = display_name.replace(|character| !is_allowed(character), "_");
    let values = [
        kind.type_field(),
        ("DisplayName", &display_name),
        ("PolicyName", role),
    ];
    let name = parse(source)?.render(&values).map_err(template_error)?;
    let invalid_name = |rule| {
        VaultError::field(
            "username_template",
            format!("it generated the name {name:?}, but {rule}"),
        )
    };
    kind.check(&name).map_err(invalid_name)?;
    Ok(name)
}

/// The start of the names of all generated IAM users. It can be empty.
pub(crate) fn user_prefix(source: &str) -> Result<String, VaultError> {
    parse(source)?
        .prefix(&[NameKind::Iam.type_field()])
        .map_err(template_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_names_are_valid_for_any_display_name() {
        let name = generate("", NameKind::Iam, "oidc-Zoë <z>", "deploy").unwrap();
        assert!(name.starts_with("vault-oidc-Zo___z_-deploy-"), "{name}");
        assert_eq!(
            generate("", NameKind::Iam, &"x".repeat(200), "deploy")
                .unwrap()
                .len(),
            64
        );
        assert_eq!(generate("", NameKind::Sts, "token", "deploy").unwrap().len(), 32);
        assert_eq!(user_prefix("").unwrap(), "vault-");
    }
}
