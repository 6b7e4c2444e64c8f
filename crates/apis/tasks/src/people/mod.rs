//! The tasks about people, and about the roles with which applications log in.
//!
//! | module | purpose |
//! |---|---|
//! | `inquiry` | a task's reads, and what they could not find out |
//! | `directory` | lists people, and resolves a name to one of them |
//! | `tokens`, `activity`, `holdings`, `memberships` | someone's tokens, last request, groups and policies |
//! | `mappings` | the policies of LDAP and GitHub logins, and what offboarding leaves of those |
//! | `details`, `applications` | the view of a person, and the list and view of applications |
//! | `app_tokens` | revokes the tokens of an application's former login |
//! | `users` | adds and removes userpass users, and sets their passwords |
//! | `offboard` | disables a person and revokes their tokens; enables them again |
//! | `administrators` | whether another administrator remains |
//! | `exposure` | what the audit log knows about a person, and the rotation checklist |
//! | `created`, `secret_ids`, `passwords` | the credentials that a person created for others |
//! | `certificates` | the X.509 and SSH certificates that a person obtained |
//! | `acme` | the ACME binding keys that a person created, and their accounts |
//! | `links`, `questions` | links logins and certificates to a person; finds what may be theirs too |
//! | `remaining`, `issued` | the access that offboarding cannot remove |

mod acme;
mod activity;
mod administrators;
mod app_tokens;
mod applications;
mod certificates;
mod created;
mod details;
mod directory;
mod dynamic_credentials;
mod exposure;
mod holdings;
mod inquiry;
mod issued;
mod links;
mod mappings;
mod memberships;
mod offboard;
mod passwords;
mod questions;
mod remaining;
mod secret_ids;
mod tokens;
mod users;

pub(crate) use app_tokens::{revoke_all_app_tokens, revoke_app_tokens};
pub use applications::{list_applications, show_application};
pub use details::show;
pub(crate) use directory::load_entity;
pub use directory::{find, list, list_disabled};
pub use links::{link, unlink};
pub use offboard::{enable, offboard};
pub use users::{add_user, remove_user, set_password};

use crate::TaskError;
use conclave_proto::tasks::{Step, StepOutcome};
use futures::future::BoxFuture;

/// A running task. It is boxed so that it is compiled only in this crate.
type Running<T> = BoxFuture<'static, Result<T, TaskError>>;

fn step(kind: &str, path: &str, outcome: StepOutcome) -> Step {
    Step {
        kind: kind.to_owned(),
        path: path.to_owned(),
        outcome,
        data: None,
    }
}
