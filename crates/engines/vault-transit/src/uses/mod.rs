//! The routes that compute: with a key, and `hash` and `random`.
//!
//! A handler turns each item of its request into a task. `execution` then audits the uses of all tasks in one step, and
//! computes them. A request without `batch_input` is a batch of one item.
//!
//! | module | purpose |
//! |---|---|
//! | `encryption` | `encrypt`, `decrypt`, `rewrap` and `datakey` |
//! | `signatures` | `sign`, `hmac` and `verify` |
//! | `fields` | the request fields of those routes |
//! | `request` | reads a request's items |
//! | `task` | the computation for one item, and the versions that it may use |
//! | `execution` | finds the key, audits its use and runs the tasks |
//! | `response` | the results, by position |

mod encryption;
mod execution;
mod fields;
mod request;
mod response;
mod signatures;
mod task;

use crate::key;
use conclave_cluster::model::Action;
use conclave_vault::{
    routes::{RouteOptions, RouteSpec},
    tools,
};

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let encrypt = RouteSpec::new("Encrypts data. With the capability `create`, it creates a missing key.")
        .write(Action::Use, encryption::encrypt)
        .fields(fields::ENCRYPT)
        .with_options(RouteOptions::with_existence_check(key::exists));
    let decrypt = RouteSpec::new("Decrypts data.")
        .write(Action::Use, encryption::decrypt)
        .fields(fields::DECRYPT);
    let rewrap =
        RouteSpec::new("Encrypts a ciphertext again with another version, without returning the plaintext.")
            .write(Action::Use, encryption::rewrap)
            .fields(fields::REWRAP);
    let data_key = RouteSpec::new(
        "Generates a data key and encrypts it. The type `plaintext` also returns it unencrypted, and `wrapped` does not.",
    )
    .write(Action::Use, encryption::generate_data_key)
    .fields(fields::DATA_KEY);
    let sign = || {
        RouteSpec::new("Signs data. The path may give the hash algorithm.")
            .write(Action::Use, signatures::sign)
            .fields(fields::SIGN)
    };
    let hmac = || {
        RouteSpec::new("Computes an HMAC. The path may give the hash algorithm.")
            .write(Action::Use, signatures::compute_hmac)
            .fields(fields::HMAC)
    };
    let verify = || {
        RouteSpec::new("Verifies a signature or an HMAC. The path may give the hash algorithm.")
            .write(Action::Use, signatures::verify)
            .fields(fields::VERIFY)
    };
    let routes = [
        ("/transit/encrypt/{name}", encrypt),
        ("/transit/decrypt/{name}", decrypt),
        ("/transit/rewrap/{name}", rewrap),
        ("/transit/datakey/{type}/{name}", data_key),
        ("/transit/sign/{name}", sign()),
        ("/transit/sign/{name}/{algorithm}", sign()),
        ("/transit/hmac/{name}", hmac()),
        ("/transit/hmac/{name}/{algorithm}", hmac()),
        ("/transit/verify/{name}", verify()),
        ("/transit/verify/{name}/{algorithm}", verify()),
        ("/transit/hash", tools::hash_route()),
        ("/transit/hash/{*algorithm}", tools::hash_route()),
        ("/transit/random", tools::random_route()),
        ("/transit/random/{*wanted}", tools::random_route()),
    ];
    let advice = "send smaller batches, encrypt large data with a data key, and sign its hash with prehashed";
    routes
        .map(|(path, route)| (path, route.with_size_advice(advice)))
        .into()
}
