//! The filter options that `audit list` and `audit follow` share.

use clap::Args;

/// Filters by caller, action and result.
#[derive(Args, Debug)]
pub(super) struct Filter {
    /// Only this principal: uri:…, email:…, dns:…, cn:…, device:…, tailscale:…, token:…, key:…, jwt:… or dev
    #[arg(long)]
    pub(super) principal: Option<String>,
    /// Only this action, such as get, info, list, put, create-version, activate, delete-version, delete,
    /// login, grant, redeem, revoke, configure, audit-read or operate
    #[arg(long)]
    pub(super) action: Option<String>,
    /// Only this outcome, such as done, not-found, denied or refused
    #[arg(long)]
    pub(super) outcome: Option<String>,
    /// Only this subject, as named by the identity provider or the certificate
    #[arg(long)]
    pub(super) subject: Option<String>,
    /// Only this purpose, such as read, write, rotate, delete, destroy_versions, undelete, read_metadata or
    /// owner_update
    #[arg(long)]
    pub(super) purpose: Option<String>,
    /// Only this authorization result: permit, deny, or indeterminate if no decision was available
    #[arg(long)]
    pub(super) effect: Option<String>,
}
