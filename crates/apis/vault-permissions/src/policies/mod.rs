//! The stored policies, and the ACLs that are built from them.
//!
//! | module | purpose |
//! |---|---|
//! | `stored` | the stored and built-in policies |
//! | `token_acl`, `acl_cache` | a token's ACL |
//! | `access_end` | when a membership's end date takes a lease's route from a token |
//! | `separate` | one ACL for each policy, for the `access` report |
//! | `validation`, `outline` | check and summarize a policy's text |

pub mod access_end;
pub mod acl_cache;
pub mod outline;
pub mod separate;
pub mod stored;
pub mod token_acl;
pub mod validation;
