//! A node's configuration: one TOML file, environment variables and flags over it.
//!
//! The file is the whole truth about a node; nothing is configured elsewhere. Every key is a field
//! below, documented with its unit and default; unknown keys are refused. Three layers, later ones
//! win: the file, the environment (`CONCLAVE_API__LISTEN` sets `listen` in `[api]`, `CONCLAVE_DATA_DIR`
//! sets `data_dir`), flags (`--set api.listen=…`). Relative paths are relative to the file's folder.
//!
//! May depend on `conclave-types`, `conclave-files` and `conclave-audit-retention`.

mod authorities;
mod crud;
mod data_dir;
mod faults;
#[cfg(test)]
mod fuzz;
mod layers;
mod limits;
mod listen_address;
mod root_token;
mod scaleway;
mod sections;
mod tailnet;

pub use authorities::{ClientAuthorities, check_authorities};
pub use crud::CrudSection;
pub use data_dir::make_data_dir;
pub use faults::{Fault, faults};
pub use layers::{ConfigError, Override, load, overrides_from_environment};
pub use layers::{FILE_LIMIT_BYTES, line_at, meant_by};
pub use limits::LimitsSection;
pub use root_token::{NoToken, RootToken};
pub use scaleway::{NoRegion, Region, ScalewaySection};
pub use sections::{
    ApiSection, AuditSection, ClusterSection, Config, GrantsSection, LogFormat, LogSection, MetricsSection,
    NodeAddress, RejoinMode, SealSection, TailscaleSection, TlsSection, keep_days, keep_ms,
};
pub use tailnet::{NoTailnetName, TailnetName, TailnetSection};
