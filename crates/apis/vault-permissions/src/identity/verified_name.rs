//! The name by which a person is shown. An administrator or a login's provider is its source.

use super::entity::{Alias, Entity, fold_case};
use conclave_proto::{kinds::AuthKind, tasks::READABLE_NAME_KEY};

impl Entity {
    /// The name that an administrator chose, or otherwise that of a login, or otherwise the generated one.
    pub fn verified_name(&self) -> &str {
        if !self.name.starts_with("entity_") {
            return &self.name;
        }
        let names = self.aliases.iter().filter_map(Alias::ranked_name);
        names.min().map_or(self.name.as_str(), |(_, name)| name)
    }

    /// The address that an administrator put into the metadata, or otherwise one that a provider verified.
    pub fn verified_email(&self) -> Option<&str> {
        self.verified_emails().next()
    }

    /// The verified names and addresses of all its logins.
    pub fn verified_names(&self) -> impl Iterator<Item = &str> {
        let names = self.aliases.iter().filter_map(Alias::ranked_name);
        names.map(|(_, name)| name).chain(self.verified_emails())
    }

    /// Whether it has this name from a source where no user can pick another person's. Only such a name may select who is
    /// given access.
    pub fn has_assigned_name(&self, name: &str) -> bool {
        let own_names = self.metadata.get("email").into_iter().chain([&self.name]);
        let login_names = self.aliases.iter().filter_map(Alias::assigned_name);
        let mut names = own_names.map(String::as_str).chain(login_names);
        names.any(|assigned_name| fold_case(assigned_name) == fold_case(name))
    }

    fn verified_emails(&self) -> impl Iterator<Item = &str> {
        let reported = self
            .aliases
            .iter()
            .filter_map(|alias| alias.verified_email.as_ref());
        let emails = self.metadata.get("email").into_iter().chain(reported);
        emails.map(String::as_str).filter(|email| !email.is_empty())
    }
}

impl Alias {
    pub(super) fn kind(&self) -> Option<AuthKind> {
        AuthKind::parse(self.mount_accessor.split('_').nth(1)?)
    }

    /// Users choose their GitHub names, and may be able to edit an LDAP `mail` or an OIDC user name.
    fn assigned_name(&self) -> Option<&str> {
        use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
        match self.kind()? {
            Oidc | Jwt => self.verified_email.as_deref(),
            Ldap | Userpass => self.ranked_name().map(|(_, name)| name),
            Github | Approle | Kubernetes | Aws | Cert | Token => None,
        }
    }

    /// The person's name at this login. The lowest rank is shown, and GitHub's is last because users choose it.
    fn ranked_name(&self) -> Option<(u8, &str)> {
        let (rank, name) = match self.kind()? {
            AuthKind::Oidc | AuthKind::Jwt => (0, self.metadata.get(READABLE_NAME_KEY)?),
            // An LDAP alias can be a DN.
            AuthKind::Ldap => (1, self.metadata.get("name").unwrap_or(&self.name)),
            AuthKind::Userpass => (2, &self.name),
            AuthKind::Github => (3, &self.name),
            AuthKind::Approle | AuthKind::Kubernetes | AuthKind::Aws | AuthKind::Cert | AuthKind::Token => {
                return None;
            }
        };
        Some((rank, name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_a_user_can_choose_is_only_shown() {
        for (kind, expected) in [
            ("github", [false, false]),
            ("ldap", [true, false]),
            ("oidc", [false, true]),
        ] {
            let mut alias = Alias::new(&format!("auth_{kind}_1"), "ada", 0);
            alias
                .metadata
                .insert(READABLE_NAME_KEY.to_owned(), "ada".to_owned());
            alias.verified_email = Some("ada@example.org".to_owned());
            let mut entity = Entity::new(0);
            entity.aliases.push(alias);
            assert_eq!(entity.verified_name(), "ada");
            assert_eq!(
                ["Ada", "ada@example.org"].map(|name| entity.has_assigned_name(name)),
                expected
            );
        }
    }
}
