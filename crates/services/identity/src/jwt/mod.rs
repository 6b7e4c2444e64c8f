//! JWT verification and OpenID Connect logins, independent of any API.
//!
//! | module | purpose |
//! |---|---|
//! | `algorithm` | the accepted signature algorithms |
//! | `jose` | the encodings of JWS and JWK |
//! | `key` | public keys and signature verification |
//! | `token` | parsing a JWT |
//! | `claims` | reading and matching claims |
//! | `expected_claims` | validating the registered claims |
//! | `key_cache` | the cache of providers' keys and endpoints |
//! | `code_flow` | OpenID Connect logins |
//! | `metadata_guard` | keeps the requests of new mounts away from metadata addresses |
//! | `provider_http` | bounded HTTP requests to providers |

mod algorithm;
mod claims;
mod code_flow;
mod expected_claims;
#[cfg(test)]
mod fuzz;
pub mod jose;
mod key;
mod key_cache;
mod metadata_guard;
mod provider_http;
#[cfg(test)]
#[expect(unreachable_pub, reason = "the testkit exports this file")]
mod signer;
#[cfg(test)]
#[expect(unreachable_pub, reason = "the testkit exports this file")]
mod stand_in;
#[cfg(test)]
mod tests;
mod token;

pub use algorithm::{Algorithm, UnknownAlgorithm};
pub use claims::{Claims, Comparison, as_list};
pub use code_flow::{Client, DeviceLogin, FlowError, OidcLoginAttempt, TokenEndpointResponse};
pub use conclave_outbound::is_loopback as is_of_this_machine;
pub use conclave_types::name::matches_glob;
pub use expected_claims::{ClaimsError, ExpectedClaims, Leeways};
pub use key::{KeyError, PublicKey};
pub use key_cache::{Endpoints, KeySource, ProviderCache, VerificationKeys, VerifyError};
pub use provider_http::{
    ProviderClients, ProviderError, ProviderResponse, ProviderUrl, ProviderUrlError, null_as_default,
};
pub use token::{Jwt, JwtError};
