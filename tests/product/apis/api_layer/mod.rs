//! The API layer on real processes over TLS: authentication, limits, reloads, startup, logging and the
//! interactive CLI.

mod command_line;
mod files;
mod head;
mod identity_certificate;
mod identity_device;
mod identity_key;
mod identity_tailscale;
mod limits;
mod load_balancers;
mod membership;
mod reload;
mod request_ids;
mod startup;
mod unread_log;
