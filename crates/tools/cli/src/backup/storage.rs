//! Opens a directory, file or `s3://` address that is given on the command line.

use crate::{CliError, config::overrides_with};
use clap::Args;
use conclave_config::{self as config, Config, Override};
use conclave_object_storage::{Address, AwsError, Storage};
use std::path::{Path, PathBuf};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug, Default)]
pub struct StorageOptions {
    /// A node's configuration, whose [aws] and [s3] sections say how to reach an s3:// address
    #[arg(long = "config", value_name = "FILE", env = "CONCLAVE_CONFIG")]
    config_file: Option<PathBuf>,
    /// Set such a key without a file, or override it, as in: --set aws.credentials=environment
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = Override::from_flag)]
    config_flags: Vec<Override>,
}

impl StorageOptions {
    pub fn new(config_file: PathBuf, config_flags: Vec<Override>) -> Self {
        Self {
            config_file: Some(config_file),
            config_flags,
        }
    }

    /// Prepares access to an address. The configuration is read only for one in S3.
    pub fn open(&self, address: &Path) -> Result<Storage, CliError> {
        let address = match Address::parse(address) {
            Ok(Address::Local(path)) => return Ok(Storage::directory(path)),
            Ok(address) => address,
            Err(reason) => return Err(CliError::Usage(format!("the address: {reason}"))),
        };
        let config = self.load()?;
        Storage::new(address, &config.aws, &config.s3).map_err(|error| match error {
            AwsError::Setting(message) => CliError::Usage(format!(
                "{message}. Give a node's configuration with --config, or single keys with --set KEY=VALUE"
            )),
            error => CliError::Other(error.to_string()),
        })
    }

    /// Loads the configuration without validating it: keys and certificates do not have to exist.
    pub fn load(&self) -> Result<Config, CliError> {
        let overrides = overrides_with(&self.config_flags);
        let config = match &self.config_file {
            Some(file) => config::load(file, &overrides),
            None => config::load_without_file(&overrides),
        };
        config.map_err(|error| CliError::Invalid(error.to_string()))
    }
}

/// Whether an address is a directory or a prefix, and not a file. In a bucket, only its name can tell without a request: a
/// file's name ends in one of `extensions`, or nothing is stored below it.
pub(crate) fn is_directory(storage: &Storage, extensions: &[&str]) -> Result<bool, CliError> {
    let path = storage.address().to_path();
    match storage.address() {
        Address::Local(path) => Ok(path.is_dir()),
        Address::S3 { key, .. } if key.is_empty() => Ok(true),
        _ if extensions.iter().any(|extension| {
            path.extension()
                .is_some_and(|path_extension| path_extension == *extension)
        }) =>
        {
            Ok(false)
        }
        Address::S3 { .. } => {
            let listing = storage.list().map_err(|error| storage_error(storage, &error))?;
            Ok(!listing.files.is_empty() || !listing.directories.is_empty())
        }
    }
}

/// An error that names the address.
pub(crate) fn storage_error(storage: &Storage, error: &std::io::Error) -> CliError {
    CliError::Other(format!("{}: {error}", storage.address()))
}
