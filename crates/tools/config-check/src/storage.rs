//! Checks where backups and the audit archive go, and the settings for S3. It contacts no server.

use super::Checker;
use conclave_config::Config;
use conclave_object_storage::{Address, AwsError, Storage};

impl Checker<'_> {
    pub(super) fn check_storage(&mut self, config: &Config) {
        let problems = [
            config.backup.problems(),
            config.aws.problems(),
            config.s3.problems(),
        ]
        .concat();
        for (key, message) in &problems {
            self.error(key, *message);
        }
        let settings = [
            ("backup.to", &config.backup.to),
            ("audit.archive", &config.audit.archive),
        ];
        let [backups, archive] = settings.map(|(key, value)| {
            let address = Address::parse(value.as_deref()?);
            address.map_err(|reason| self.error(key, reason)).ok()
        });
        let mut addresses = [&backups, &archive].into_iter().flatten();
        let bucket = addresses.find(|address| matches!(address, Address::S3 { .. }));
        if let Some(bucket) = bucket.filter(|_| problems.is_empty()) {
            self.check_bucket_settings(bucket, config);
        }
        if let Some(Address::Local(directory)) = &backups {
            if directory.starts_with(&config.data_dir) {
                self.warning("backup.to", "is in data_dir, and would be lost with the data");
            } else if !directory.is_dir()
                && !directory.parent().is_some_and(|parent| parent.join(".").is_dir())
            {
                let message = format!("neither {} nor its parent is a directory", directory.display());
                self.warning("backup.to", message);
            }
        }
        if let Some((backups, archive)) = backups.as_ref().zip(archive.as_ref()) {
            const REASON: &str = "the archive holds names and identities in plaintext";
            if archive.contains(backups) {
                self.error(
                    "audit.archive",
                    format!("must have its own prefix, without the backups: {REASON}"),
                );
            } else if backups.contains(archive) {
                self.warning(
                    "audit.archive",
                    format!("is below backup.to, so anyone with access to the backups can read it: {REASON}"),
                );
            }
        }
    }

    fn check_bucket_settings(&mut self, bucket: &Address, config: &Config) {
        let storage = match Storage::new(bucket.clone(), &config.aws, &config.s3) {
            Ok(storage) => storage,
            Err(error) => {
                let text = error.to_string();
                let (key, message) = text.split_once(": ").unwrap_or(("aws", &text));
                match error {
                    AwsError::File(_) => self.file_error(key, message.to_owned()),
                    AwsError::Setting(_) | AwsError::Unavailable(_) => self.error(key, message),
                }
                return;
            }
        };
        let key = match config.s3.credentials_file {
            Some(_) => "s3.credentials_file",
            None => "aws.credentials_file",
        };
        // The file is read for each request, so a node can start without it.
        match storage.check_credentials_file() {
            Ok(()) => {}
            Err(error) if self.is_strict => self.file_error(key, error.to_string()),
            Err(error) => self.warning(key, format!("{error}; requests to S3 will fail")),
        }
        if config.s3.allow_http {
            self.warning(
                "s3.allow_http",
                "lets audit bundles and session tokens cross the network unencrypted",
            );
        }
    }
}
