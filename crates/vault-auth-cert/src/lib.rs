//! Logins by client certificate: whoever shows one for which a role speaks gets a token. The handshake lets such certificates
//! through and knows nobody by them (`crates/identity/src/vouching.rs`); here the role decides, as it is when the login comes.
//!
//! | file          | idea                                                       |
//! |---------------|-------------------------------------------------------------|
//! | `certificate` | what a certificate says of its holder                       |
//! | `role`        | whose certificates count, and what they have to say         |
//! | `roles`       | roles made, changed, shown and taken away                   |
//! | `revoked`     | certificates that count no more, by the lists that say so   |
//! | `config`      | what holds for all of a mount                               |
//! | `beside`      | that the last two are the same still when the token is made |
//! | `shown`       | what the client of a request showed                         |
//! | `login`       | all of that together                                        |
//! | `renewal`     | and once more when its token is renewed                     |
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.

mod beside;
mod certificate;
mod config;
mod login;
mod renewal;
mod revoked;
mod role;
mod roles;
mod shown;

use conclave_service::mounts::Engine;
use conclave_vault::{
    backend::{AuthMethod, Backend},
    routes::At,
};

/// The TLS certificate auth method.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        renewal_requires_same_policies: true,
        ..AuthMethod::new(|request| Box::pin(renewal::parameters(request)))
    }),
    ..Backend::new(Engine::Cert, "cert", routes)
};

fn routes() -> Vec<(&'static str, At)> {
    let mut routes = roles::routes();
    routes.extend(revoked::routes());
    routes.extend([config::route(), login::route()]);
    routes
}
