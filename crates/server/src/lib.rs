//! Serves HTTP by TLS, within limits, to whom the entrance lets in. It is given a router and knows no API.
//!
//! | file            | idea                                                              |
//! |-----------------|-------------------------------------------------------------------|
//! | `tls`           | the API's certificates, replaced as a whole on reload              |
//! | `api_authorities` | by what clients know the nodes                                  |
//! | `listener`      | accepts connections by TLS and serves HTTP/1.1 and HTTP/2          |
//! | `listener_limits` | its limits and timeouts                                          |
//! | `source_limits` | how many connections one address may have                          |
//! | `connection`    | one connection from its first byte to its last                     |
//! | `wakes`         | what wakes it, and whether it is looked at once more for that      |
//! | `activity`      | what it is busy with                                               |
//! | `requests`      | has each request answered, counts and times it                     |
//! | `arrival`       | what is known of a request, until its answer was sent              |
//! | `entrance`      | what is refused before the caller is identified                    |
//! | `slots`         | how many requests are worked on at once                            |
//! | `body_pacer`    | the rate of large bodies from unauthenticated callers              |
//! | `large_answers` | how many bytes of large answers wait to be sent                    |
//!
//! May depend on `conclave-service` and the crates below it.

mod activity;
mod api_authorities;
mod arrival;
mod body_pacer;
mod connection;
mod entrance;
#[cfg(test)]
mod fuzz;
mod large_answers;
mod listener;
mod listener_limits;
mod requests;
mod slots;
mod source_limits;
mod tls;
mod wakes;

pub use api_authorities::ApiAuthorities;
pub use arrival::{Arrival, Asked, BodyError};
pub use entrance::Entrance;
pub use large_answers::NoRoom;
pub use listener::Listener;
pub use listener_limits::ListenerLimits;
pub use requests::Outage;
pub use slots::Slots;
pub use tls::{InUse, Tls, check as check_api_certificates};
