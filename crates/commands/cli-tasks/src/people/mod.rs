//! `conclave user`: looks at people, manages those who log in with a password, and offboards.
//!
//! | module | purpose |
//! |---|---|
//! | `accounts` | `user create`, `password`, `delete` and `enable` |
//! | `history` | `user history` |
//! | `links` | `user link` and `unlink` |
//! | `names` | finds the userpass user that a name means |
//! | `offboard` | `user offboard` |
//! | `offboarded` | names the offboarded people of an auth method before its deletion, and at a new one |
//! | `roles` | the live view of applications, for `conclave app` |
//! | `views` | the list and details of people |

mod accounts;
mod history;
mod links;
mod names;
mod offboard;
mod offboarded;
pub(crate) mod roles;
mod views;

pub(crate) use names::find_people;
pub use offboarded::{offboarded_warning, report_offboarded};

use crate::removal::OnAbsent;
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{CliError, output::Format};
use futures::{FutureExt, future::LocalBoxFuture};

/// List, show, create and offboard people
///
/// A person is named by an ID, or by a name, email address or login that only they have.
#[derive(Args, Debug)]
pub struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List people, however they log in
    ///
    /// People who use single sign-on appear after their first login.
    List {
        /// Only those with this text in a name, or whose ID starts with these 8 or more characters
        search: Option<String>,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show a person's logins, groups, access, tokens and last activity
    Show {
        /// An ID, name, email address or login
        person: String,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show who changed a person or their userpass user
    ///
    /// Their memberships are in `conclave group history` and `conclave team history`.
    History(ObjectHistory),
    Create(accounts::Create),
    #[command(hide = true)]
    Add(accounts::Create),
    Password(accounts::Password),
    Delete(accounts::Delete),
    #[command(hide = true)]
    Remove(accounts::Remove),
    /// Link a login or certificate to a person
    ///
    /// Linked logins share their access, and are offboarded together. `conclave user show` suggests links.
    Link(links::LinkArgs),
    /// Separate a login or certificate from a person
    ///
    /// A login becomes a person of its own, and the tokens of both are revoked.
    Unlink(links::LinkArgs),
    Offboard(offboard::Offboard),
    Enable(accounts::Enable),
}

impl User {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        let run = async move {
            let action = &self.action;
            VaultSession::run(action.scope(), format, async |session| {
                action.run(session, format).await
            })
            .await
        };
        run.boxed_local()
    }
}

impl Action {
    fn scope(&self) -> &NamespaceArgs {
        match self {
            Self::List { scope, .. } | Self::Show { scope, .. } => scope,
            Self::Create(command) | Self::Add(command) => &command.user.scope,
            Self::History(history) => &history.scope,
            Self::Password(command) => &command.user.scope,
            Self::Delete(command) => &command.removal.user.scope,
            Self::Remove(command) => &command.user.scope,
            Self::Link(command) | Self::Unlink(command) => &command.scope,
            Self::Offboard(command) => &command.scope,
            Self::Enable(command) => &command.scope,
        }
    }

    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::List { search, .. } => views::list_people(session, search.as_deref(), format).await,
            Self::Show { person, .. } => views::show_person(session, person, format).await,
            Self::Create(command) | Self::Add(command) => {
                command.run(session, matches!(self, Self::Add(_)), format).await
            }
            Self::History(history) => history::print(session, history, format).await,
            Self::Password(command) => command.run(session, format).await,
            Self::Delete(accounts::Delete { removal, if_exists }) => {
                removal.run(session, if_exists.into(), format).await
            }
            Self::Remove(command) => command.run(session, OnAbsent::SucceedIfRepeated, format).await,
            Self::Link(command) => command.run(session, true, format).await,
            Self::Unlink(command) => command.run(session, false, format).await,
            Self::Offboard(command) => command.run(session, format).await,
            Self::Enable(command) => command.run(session, format).await,
        }
    }
}
