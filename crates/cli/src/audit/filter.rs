//! Of whom and of what records are wanted.

use clap::Args;

/// Of whom and of what.
#[derive(Args, Debug)]
pub(super) struct Filter {
    /// By this principal, as: uri:…, email:…, dns:…, cn:…, tailscale:…, dev.
    #[arg(long)]
    pub(super) principal: Option<String>,
    /// Of this action, as: get, info, list, put, create-version, activate, delete-version, delete,
    /// audit-read, operate.
    #[arg(long)]
    pub(super) action: Option<String>,
    /// With this outcome, as: done, not-found, denied, refused.
    #[arg(long)]
    pub(super) outcome: Option<String>,
    /// By this subject, as the identity provider or the certificate names it.
    #[arg(long)]
    pub(super) subject: Option<String>,
    /// For this purpose, as: read, write, rotate, delete, destroy_versions, undelete, read_metadata, owner_update.
    #[arg(long)]
    pub(super) purpose: Option<String>,
    /// With this effect: permit, deny, or indeterminate where nobody could decide.
    #[arg(long)]
    pub(super) effect: Option<String>,
}
