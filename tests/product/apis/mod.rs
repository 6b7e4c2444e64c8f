//! The HTTP APIs, the web console, and the rules that they share.

pub(crate) mod api_layer;
pub(crate) mod authorization;
pub(crate) mod bad_input;
pub(crate) mod console_browser;
pub(crate) mod console_server;
pub(crate) mod crud;
pub(crate) mod interop_setec;
pub(crate) mod native_api;
pub(crate) mod native_tokens;
pub(crate) mod proxy;
pub(crate) mod report_access;
pub(crate) mod reports;
pub(crate) mod resource_limits;
pub(crate) mod scaleway;
pub(crate) mod setec_conformance;
pub(crate) mod shared_rules;
pub(crate) mod store_api;
pub(crate) mod store_browse;
pub(crate) mod tailscale;
pub(crate) mod tasks;
pub(crate) mod token_limits;
pub(crate) mod unrouted;
pub(crate) mod vault;
pub(crate) mod vault_reference;
