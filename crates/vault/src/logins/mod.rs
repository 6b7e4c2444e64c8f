//! What all auth methods share. Each method is a crate of its own, `conclave-vault-auth-*`.
//!
//! | file         | idea                                                                    |
//! |--------------|-------------------------------------------------------------------------|
//! | `parameters` | what each method lets be said of the tokens that it gives               |
//! | `networks`   | from which addresses somebody may come                                  |
//! | `names`      | how users and roles are called                                          |
//! | `records`    | the same found, made, changed, listed and taken away                    |
//! | `standing`   | what a login was judged by, which has to stand when its token is made   |
//! | `issue`      | the token of whoever logged in, the record of whoever failed to         |
//! | `renewal`    | what a user or a role has to say when its tokens are renewed            |
//! | `lockout`    | who fails too often is kept out for a while                             |
//! | `method_roles` | role endpoints that several methods share                             |

mod issue;
pub mod lockout;
pub mod method_roles;
pub mod names;
pub mod networks;
mod parameters;
pub mod records;
mod renewal;
pub mod standing;

pub use issue::{issue, refused};
pub use parameters::{Former, TokenParameters};
pub use renewal::{Renewal, RenewalFuture, renewed_by};

use super::{errors::Refusal, fields::Fields};
use conclave_service::operations::OperationError;
use conclave_types::credential;
use std::collections::BTreeMap;

/// Who proved to be somebody, in the words of a method.
pub struct LoggedIn {
    /// By which the method knows them, for good: a user's name, a role's id, a claim.
    pub alias: String,
    /// What the method says of that, for templates in policies.
    pub alias_metadata: BTreeMap<String, String>,
    /// The record of the method that decided: the name of a user or a role. While there is none any more, the token is not
    /// renewed.
    pub role: String,
    /// What follows the mount's path in the name of the token's holder. Often nothing.
    pub display_name: String,
    /// What is said of the token.
    pub metadata: BTreeMap<String, String>,
    /// What the role or the user says of its tokens.
    pub parameters: TokenParameters,
    /// The groups that the method says they are in, by the names that it gives these.
    pub groups: Vec<String>,
}

/// A text field of a login, trimmed. `None`: it is missing, empty or malformed.
pub fn login_field(fields: &Fields, name: &'static str) -> Option<String> {
    let value = fields
        .string(name)
        .ok()
        .flatten()
        .filter(|value| !value.is_empty())?;
    Some(credential::trim(&value).to_owned())
}

/// The same refusal for those who change records, and know no dialect.
pub fn within_change(refusal: Refusal) -> OperationError {
    match refusal {
        Refusal::Operation(error) => error,
        Refusal::Field { name, reason } => OperationError::Invalid(format!("{name}: {reason}")),
        other => OperationError::Invalid(format!("{other:?}")),
    }
}
