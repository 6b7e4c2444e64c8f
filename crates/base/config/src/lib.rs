//! A node's configuration, from a TOML file, environment variables and flags.
//!
//! Every key is a field of [`Config`], whose doc comment gives its unit and default and becomes the
//! configuration reference. Unknown keys are rejected. Environment variables override the file
//! (`CONCLAVE_API__LISTEN` sets `listen` in `[api]`, and `CONCLAVE_DATA_DIR` sets `data_dir`), and flags
//! (`--set api.listen=…`) override both. Relative paths are resolved against the file's directory.
//!
//! May depend on `conclave-types`, `conclave-files` and `conclave-audit-retention`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit_devices;
mod aws;
pub mod aws_profile;
mod backup;
mod ca_bundles;
mod console;
mod crud;
mod data_dir;
#[cfg(test)]
mod fuzz;
mod layers;
mod limits;
mod listen_address;
mod outbound;
mod parse_errors;
mod pki;
mod proxy;
mod root_token;
mod scaleway;
mod seal_providers;
mod sections;
pub mod storage_address;
mod tailnet;
mod usage;

pub use audit_devices::AuditDevicesSection;
pub use aws::{AwsCredentialSource, AwsSection, S3Addressing, S3Encryption, S3Section};
pub use backup::{BackupInterval, BackupSection, is_url};
pub use ca_bundles::{ClientCaBundle, check_ca_separation};
pub use console::ConsoleSection;
pub use crud::CrudSection;
pub use data_dir::create_data_dir;
pub use layers::{ConfigError, Override, load, load_without_file, overrides_from_environment};
pub use layers::{FILE_LIMIT_BYTES, is_set, line_at, suggested_variable};
pub use limits::LimitsSection;
pub use outbound::{OutboundNetwork, OutboundSection};
pub use parse_errors::{ConfigParseError, collect_parse_errors};
pub use pki::{AcmeSection, PkiSection};
pub use proxy::{ClientAddressSource, ProxyNetwork, ProxySection};
pub use root_token::{InvalidTokenError, RootToken};
pub use scaleway::{InvalidRegionError, Region, ScalewaySection};
pub use seal_providers::{AwsKmsSeal, CommandSeal, TransitAuth, TransitSeal};
pub use sections::{
    ApiSection, AuditSection, ClusterSection, Config, GrantsSection, LogFormat, LogSection, MetricsSection,
    NodeAddress, RejoinMode, SealSection, TailscaleSection, TlsSection, keep_days, keep_ms,
};
pub use tailnet::{InvalidTailnetNameError, TailnetName, TailnetSection};
pub use usage::UsageSection;
