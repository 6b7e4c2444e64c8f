//! A connection with the mount's settings: its binds and searches.

use crate::{
    config::Config,
    protocol::{Connection, Entry, Filter, LdapError, Outcome, Scope, Search},
};
use std::{mem, time::Duration};

pub(crate) struct Session<'a> {
    pub(super) config: &'a Config,
    pub(super) connection: Connection,
    /// The other servers' share of the time, which this one gets once it has accepted the password. A search for nested
    /// groups can take longer than one share, and would be as slow at the others.
    pub(super) reserved_time: Duration,
}

impl<'a> Session<'a> {
    pub(super) fn new(config: &'a Config, connection: Connection) -> Self {
        Self {
            config,
            connection,
            reserved_time: Duration::ZERO,
        }
    }

    /// Binds as the service account, or anonymously if there is none.
    pub(crate) async fn bind_for_searches(&mut self) -> Result<(), LdapError> {
        let Some((dn, password)) = self.config.service_account() else {
            return self.bind_anonymously().await;
        };
        require_success("the bind as binddn", self.connection.bind(dn, password).await?)
    }

    /// Gives up the last bind's permissions if groups are searched anonymously.
    pub(crate) async fn bind_for_groups(&mut self) -> Result<(), LdapError> {
        if self.config.searches_groups_anonymously {
            self.bind_anonymously().await?;
        }
        Ok(())
    }

    async fn bind_anonymously(&mut self) -> Result<(), LdapError> {
        require_success("the anonymous bind", self.connection.bind("", "").await?)
    }

    /// Whether the directory accepts a user's password.
    pub(super) async fn accepts(&mut self, name: &str, password: &str) -> Result<bool, LdapError> {
        // Either would make the bind anonymous, which succeeds.
        if name.is_empty() || password.is_empty() {
            return Ok(false);
        }
        let outcome = self.connection.bind(name, password).await?;
        if outcome.rejects_credentials() {
            return Ok(false);
        }
        require_success("the user's bind", outcome)?;
        self.connection.add_time(mem::take(&mut self.reserved_time));
        Ok(true)
    }

    /// A search without a size limit or paging.
    pub(super) fn search_of<'s>(
        &self,
        base: &'s str,
        scope: Scope,
        filter: &'s Filter,
        attributes: &'s [&'s str],
    ) -> Search<'s> {
        Search {
            base,
            scope,
            dereference: self.config.dereference(),
            filter,
            attributes,
            size_limit: 0,
            page_size: 0,
        }
    }

    /// Reads an entry, if it exists on this server, is visible and matches the filter. `operation` is for errors.
    pub(super) async fn read(
        &mut self,
        operation: &'static str,
        dn: &str,
        filter: &Filter,
        attributes: &[&str],
    ) -> Result<Option<Entry>, LdapError> {
        let search = self.search_of(dn, Scope::Base, filter, attributes);
        let (mut entries, outcome) = self.connection.search(&search).await?;
        if matches!(outcome.code, Outcome::NO_SUCH_OBJECT | Outcome::REFERRAL) {
            return Ok(None);
        }
        require_success(operation, outcome)?;
        match entries.len() {
            0 | 1 => Ok(entries.pop()),
            _ => Err(LdapError::Malformed),
        }
    }

    /// Fails unless the entry that a field of the configuration names can be searched.
    pub(crate) async fn require_base(&mut self, operation: &'static str, dn: &str) -> Result<(), LdapError> {
        let filter = Filter::any();
        let search = self.search_of(dn, Scope::Base, &filter, NO_ATTRIBUTES);
        require_success(operation, self.connection.search(&search).await?.1)
    }

    pub(crate) fn close(self) {
        self.connection.close();
    }
}

/// The attribute list that requests only DNs.
pub(super) const NO_ATTRIBUTES: &[&str] = &["1.1"];

pub(super) fn require_success(operation: &'static str, outcome: Outcome) -> Result<(), LdapError> {
    match outcome.code {
        Outcome::SUCCESS => Ok(()),
        _ => Err(LdapError::Failed { operation, outcome }),
    }
}
