//! Finds a user's groups. An incomplete result is an error, because a missing group could be the one with a `deny`.

use super::{
    Session,
    session::{NO_ATTRIBUTES, require_success},
    users::User,
};
use crate::{
    config::Config,
    names::dn_value,
    protocol::{Entry, Filter, LdapError, Outcome, Scope, Search},
};
use std::{collections::BTreeSet, fmt::Write};

/// The limit of an entity alias.
const GROUPS_MAX: usize = 1_024;
const TOKEN_GROUPS: &str = "tokenGroups";

impl Session<'_> {
    pub(crate) async fn groups(&mut self, user: &User) -> Result<BTreeSet<String>, LdapError> {
        let config = self.config;
        if !config.uses_token_groups && config.group_dn.is_empty() {
            return Ok(BTreeSet::new());
        }
        self.bind_for_groups().await?;
        let mut groups = match config.uses_token_groups {
            true => self.token_groups(user).await?,
            false => self.search_groups(user).await?,
        };
        groups.remove("");
        check_count(groups.len()).map(|()| groups)
    }

    async fn search_groups(&mut self, user: &User) -> Result<BTreeSet<String>, LdapError> {
        let config = self.config;
        let (filter, attributes) = (
            config.group_filter(&user.name, &user.dn)?,
            [config.group_attribute()],
        );
        let search = Search {
            page_size: config.page_size(),
            ..self.search_of(&config.group_dn, Scope::Subtree, &filter, &attributes)
        };
        let (entries, outcome) = self.connection.search(&search).await?;
        if outcome.code == Outcome::SIZE_LIMIT_EXCEEDED {
            let reason = "the user has more groups than the server returns: set max_page_size, or raise its size limit";
            return Err(LdapError::Mismatch(reason.to_owned()));
        }
        require_success("the search in groupdn", outcome)?;
        let mut groups = BTreeSet::new();
        for entry in &entries {
            groups.extend(names_in(config, entry, &user.dn)?);
        }
        Ok(groups)
    }

    async fn token_groups(&mut self, user: &User) -> Result<BTreeSet<String>, LdapError> {
        let filter = Filter::any();
        let entry = self
            .read("reading tokenGroups", &user.dn, &filter, &[TOKEN_GROUPS])
            .await?;
        let sids = entry
            .iter()
            .flat_map(|entry| entry.values(TOKEN_GROUPS))
            .map(format_sid);
        let sids: Vec<String> = sids.collect::<Option<_>>().ok_or(LdapError::Malformed)?;
        // Every account has a primary group.
        if sids.is_empty() {
            let reason = "use_token_groups is set, but the user's tokenGroups cannot be read";
            return Err(LdapError::Mismatch(reason.to_owned()));
        }
        check_count(sids.len())?;
        let mut groups = BTreeSet::new();
        for sid in sids {
            // The SID of another domain's group, or one from a SID history, has no entry here.
            let entry = self
                .read("reading a group", &format!("<SID={sid}>"), &filter, NO_ATTRIBUTES)
                .await?;
            groups.extend(entry.map(|entry| short_name(self.config, &entry.dn)));
        }
        Ok(groups)
    }
}

fn check_count(count: usize) -> Result<(), LdapError> {
    match count {
        ..=GROUPS_MAX => Ok(()),
        _ => Err(too_many_groups_error()),
    }
}

fn too_many_groups_error() -> LdapError {
    LdapError::Mismatch(format!(
        "the user has more than {GROUPS_MAX} groups: narrow groupdn or groupfilter"
    ))
}

/// The names of the groups that an entry of the group search stands for.
fn names_in(config: &Config, entry: &Entry, user_dn: &str) -> Result<Vec<String>, LdapError> {
    // Active Directory returns only a range of an attribute with very many values.
    if entry.attributes.iter().any(|(name, _)| name.contains(";range=")) {
        return Err(too_many_groups_error());
    }
    let attribute = config.group_attribute();
    // A `cn` that looks like a DN is still a name.
    let name = |value: &str| match attribute.eq_ignore_ascii_case("cn") {
        true => value.to_owned(),
        false => short_name(config, value),
    };
    let mut names: Vec<String> = entry.texts(attribute).map(name).collect();
    // An entry without the attribute is a group itself, unless it is a user without `memberOf`.
    if names.is_empty() && !entry.dn.eq_ignore_ascii_case(user_dn) {
        names.push(short_name(config, &entry.dn));
    }
    Ok(names)
}

/// The first `cn` of a DN. Any other text is returned as it is.
fn short_name(config: &Config, text: &str) -> String {
    let is_cn = |attribute: &str| {
        attribute == "CN" || (!config.requires_uppercase_cn && attribute.eq_ignore_ascii_case("cn"))
    };
    dn_value(text, is_cn).unwrap_or_else(|| text.to_owned())
}

/// The text form of a binary security identifier (MS-DTYP, section 2.4.2).
fn format_sid(bytes: &[u8]) -> Option<String> {
    let (&[revision, count, ref authority @ ..], rest) = bytes.split_first_chunk::<8>()?;
    let (sub_authorities, []) = rest.as_chunks::<4>() else {
        return None;
    };
    let authority = authority
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte));
    let mut sid = format!("S-{revision}-{authority}");
    for sub_authority in sub_authorities {
        write!(sid, "-{}", u32::from_le_bytes(*sub_authority)).ok()?;
    }
    (sub_authorities.len() == usize::from(count)).then_some(sid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sids_have_their_usual_text_form() {
        let sid = b"\x01\x02\0\0\0\0\0\x05\x20\0\0\0\x21\x02\0\0";
        assert_eq!(format_sid(sid).as_deref(), Some("S-1-5-32-545"));
        for length in [0, 7, 12, 15] {
            assert_eq!(format_sid(&sid[..length]), None);
        }
    }

    #[test]
    fn a_range_of_values_is_not_taken_for_all() {
        let entry = Entry {
            dn: "CN=a".to_owned(),
            attributes: vec![("memberOf;range=0-1499".to_owned(), vec![b"CN=b".to_vec()])],
        };
        assert!(names_in(&Config::default(), &entry, "CN=a").is_err());
    }
}
