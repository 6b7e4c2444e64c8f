//! JWTs: who somebody is, as a provider says it that an administrator trusts. It knows no API.
//!
//! | file        | idea                                                             |
//! |-------------|-------------------------------------------------------------------|
//! | `algorithm` | by what they may be signed                                        |
//! | `key`       | public keys, and whether one signed something                     |
//! | `token`     | one, taken apart                                                  |
//! | `claims`    | what it says                                                      |
//! | `expected`  | what it has to say                                                |
//! | `published` | the keys that providers publish, held and asked for again         |
//! | `code_flow` | logins at an issuer of OpenID Connect                             |
//! | `calls`     | questions to providers, within bounds                             |

mod algorithm;
mod calls;
mod claims;
mod code_flow;
mod expected;
#[cfg(test)]
mod fuzz;
mod key;
mod published;
#[cfg(test)]
mod signer;
#[cfg(test)]
mod stand_in;
#[cfg(test)]
mod tests;
mod token;

pub use algorithm::{Algorithm, UnknownAlgorithm};
pub use calls::{Answered, Calls, ProviderError, Site, SiteError};
pub use claims::{Claims, Comparison, each};
pub use code_flow::{Attempt, Client, DeviceLogin, FlowError, Tokens};
pub use conclave_outbound::is_loopback as is_of_this_machine;
pub use conclave_types::name::matches_glob;
pub use expected::{ClaimsError, Expected, Leeways};
pub use key::{KeyError, PublicKey};
pub use published::{Endpoints, Keys, Providers, Published, VerifyError};
pub use token::{Jwt, JwtError};
