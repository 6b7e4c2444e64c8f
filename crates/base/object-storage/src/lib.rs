//! Directories and S3 buckets that hold backups and audit archives, and the AWS credentials that KMS and the AWS engine also use.
//!
//! [`Storage`] blocks, like the code that writes and verifies these files. Its requests to S3 run on one thread of
//! their own, so hashing and TLS take no time from the threads that serve clients.
//!
//! | module | purpose |
//! |---|---|
//! | `storage` | listing, reading, writing and deleting files in either |
//! | `directory` | durable writes to a directory |
//! | `bucket` | the S3 client, ranged reads, multipart uploads and error messages |
//! | `endpoint` | the URLs of a bucket and of AWS's services |
//! | `unusable_keys` | keeps a key that `object_store` rejects from failing a listing |
//! | `credentials`, `credentials_file` | the configured source of AWS credentials |
//! | `stored_key` | an access key that the caller supplies |
//! | `http_client` | the HTTP client that `object_store` is given |
//!
//! May depend on `conclave-config`, `conclave-outbound` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod bucket;
mod credentials;
mod credentials_file;
mod directory;
mod endpoint;
mod http_client;
mod storage;
mod stored_key;
mod unusable_keys;

pub use conclave_config::storage_address::Address;
pub use credentials::{AwsCredentials, AwsError, configured_region};
pub use endpoint::service_url;
pub use storage::{Draft, FileEntry, Listing, Storage, StoredFile, Upload};
