//! Directories and S3 buckets that hold backups and audit archives, and the AWS credentials that KMS also uses.
//!
//! May depend on `conclave-config`, `conclave-outbound` and the crates below them.

mod credentials;
mod credentials_file;
mod http_client;

pub use credentials::{AwsCredentials, AwsError, configured_region};
