//! What the edge promises, on real processes over real TLS: one file a promise.

mod command_line;
mod files;
mod head;
mod identity_certificate;
mod identity_key;
mod identity_machine;
mod identity_tailscale;
mod limits;
mod load_balancers;
mod membership;
mod reload;
mod request_ids;
mod starting;
mod unread_log;
